import { hostname } from 'node:os';
import { Command } from 'commander';
import { systemClock } from '../../clock.js';
import { type Backup, openBackup } from '../../manager/backup/file.js';
import type { BackupHead } from '../../manager/backup/head.js';
import { authoritiesOf, restore } from '../../manager/founding/restore.js';
import { systemRandom } from '../../random.js';
import { agreed } from '../agree.js';
import { jsonOption } from '../command.js';
import { EXIT, ExitWith } from '../exit.js';
import { notReadable } from './file-error.js';
import { announce } from '../lifetime.js';
import { note, print } from '../output.js';
import { id } from '../parse.js';
import { backupText, withProgress } from './backup.js';
import { readRecoveryKey, recoveryKeyOption } from './recovery-key.js';

interface Flags {
  readonly data: string;
  readonly name?: string;
  readonly recoveryKeyFile?: string;
  readonly yes?: boolean;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('restore')
    .description('Restore a backup into an empty data directory. Its manager continues the cluster in a new era, and starts no tasks before quorate resume.')
    .argument('<file>', 'a backup')
    .requiredOption('--data <directory>', 'the empty data directory of the manager')
    .option('--name <name>', 'the name of the manager (default: the name of this machine)')
    .addOption(recoveryKeyOption('the file with the recovery key that quorate init has shown; with it the workers reconnect by themselves'))
    .option('--yes', 'do not ask for confirmation')
    .addOption(jsonOption())
    .action(run);

async function run(file: string, { data, name, recoveryKeyFile, yes, json }: Flags): Promise<void> {
  const own = id(name ?? hostname().replace(/[^A-Za-z0-9._:-]/g, '-'), '--name');
  const backup = await withProgress('checking', (onBytes) => openBackup(file, onBytes)).catch(notReadable(file));
  const { head, bytes } = backup;
  const authorities = recoveryKeyFile === undefined ? null : authoritiesOf(head, readRecoveryKey(recoveryKeyFile));
  if (json !== true) print(backupText(head, bytes));
  if (head.tls && authorities === null) {
    note(withoutAuthorityText(head, recoveryKeyFile));
    if (yes !== true && !(await agreed('Continue without it?'))) throw new ExitWith(EXIT.failed);
  }
  const { directory, era } = await withProgress('restoring', (onBytes) =>
    restore(counting(backup, onBytes), { directory: data, name: own, authorities, random: systemRandom, wallMs: systemClock.wallMs() }),
  );
  announce(
    json === true,
    { event: 'restored', cluster: head.clusterId, era, data: directory, manager: own, revision: head.meta.index },
    [
      `Era ${era} begins when its manager starts: quorate manager --data ${directory} --name ${own} --listen HOST:PORT`,
      'No task is started before you run: quorate resume',
      'Let the other managers join again, each with: quorate join HOST:PORT --again --data DIRECTORY (add --token-file FILE if the cluster uses tokens)',
    ].join('\n'),
  );
}

/** Reports how many uncompressed bytes of the state were read. */
function counting(backup: Backup, onBytes: (bytes: number) => void): Backup {
  return {
    ...backup,
    async *chunks() {
      let bytes = 0;
      for await (const chunk of backup.chunks()) {
        bytes += chunk.byteLength;
        onBytes(bytes);
        yield chunk;
      }
    },
  };
}

const withoutAuthorityText = ({ authorities }: BackupHead, file: string | undefined): string =>
  `${
    authorities === null
      ? 'This backup was made without a recovery key, so it does not contain the authority of the cluster.'
      : 'Without its recovery key (--recovery-key-file) the authority in this backup cannot be read.'
  } The cluster gets a new authority: every worker must join again with a new token, and you need a new token, too (quorate tokens reset --data DIRECTORY).${
    authorities === null && file !== undefined ? ' The given recovery key is not used.' : ''
  }`;
