import { hostname } from 'node:os';
import { Command } from 'commander';
import { getStartCommand } from '../../../agent/files.js';
import { findLeftVolumes, findVolumesDir } from '../../../agent/volumes-dir.js';
import { type Backup, openBackup } from '../../../manager/backups/file.js';
import type { BackupHeader } from '../../../manager/backups/header.js';
import {
  decryptCas,
  decryptSecrets,
  type RestoreOptions,
  readStoredCas,
  restore,
} from '../../../manager/bootstrap/restore.js';
import { decrypt } from '../../../manager/keys/recovery-key.js';
import { parseAddressBook } from '../../../manager/members/address-book.js';
import { describeUnset } from '../../../model/secret.js';
import { systemClock } from '../../../shared/clock.js';
import { systemRandom } from '../../../shared/random.js';
import { EXIT, ExitError, UsageError } from '../../../terminal/exit.js';
import { print, printStderr } from '../../../terminal/output.js';
import { listTaskChecks } from '../../../terminal/restore-checks.js';
import { withProgress } from './files.js';
import {
  addChoiceOptions,
  addStoreOptions,
  type ChoiceFlags,
  type StoreFlags,
  withDownloadedBackup,
} from './source.js';
import { jsonOption } from '../../lib/command.js';
import { confirm } from '../../lib/confirm.js';
import { rethrowReadError } from '../../lib/file-error.js';
import { withFirstCredentials } from '../../lib/first-credentials.js';
import { announce } from '../../lib/lifetime.js';
import { parseId } from '../../lib/parse.js';
import { readRecoveryKeys, recoveryKeysOption } from '../../lib/recovery-key.js';
import { formatBackup } from './backup.js';

interface Flags extends StoreFlags, ChoiceFlags {
  readonly dataDir: string;
  readonly name?: string;
  readonly recoveryKeyFile?: readonly string[];
  readonly takeOver?: boolean;
  readonly withSecrets?: boolean;
  readonly replace?: boolean;
  readonly out?: string;
  readonly yes?: boolean;
  readonly json?: boolean;
}

export const command = (): Command =>
  addChoiceOptions(addStoreOptions(new Command('restore')))
    .description(
      'The backup is restored into an empty data directory, as an independent cluster with a new id, a new CA and new tokens. That cluster starts no tasks until you run quorate resume.',
    )
    .argument(
      '<source>',
      'a backup file, or a store as s3://BUCKET/PREFIX, whose credentials come from the AWS_* variables',
    )
    .requiredOption('--data-dir <directory>', 'the empty data directory of the manager')
    .option(
      '--replace',
      'restore into the directory of a stopped manager or agent. The existing data is first moved into a subdirectory, and an agent keeps its volumes',
    )
    .option(
      '--name <name>',
      'the name of the manager (default: the name of this machine, or its previous name with --take-over --replace)',
    )
    .option(
      '--out <file>',
      'write the new admin token into this file, which only you can read, instead of printing it',
    )
    .option(
      '--take-over',
      'replace the lost cluster, and keep its id, tokens and workers. This is rejected if the old cluster still has a quorum',
    )
    .addOption(
      recoveryKeysOption(
        'the file with the recovery key that quorate init printed. With --take-over, the key restores the secrets, and lets the workers reconnect by themselves',
      ),
    )
    .option(
      '--with-secrets',
      'also restore the secrets when you restore an independent copy. This needs the recovery key',
    )
    .option('--yes', 'do not ask for confirmation')
    .addOption(jsonOption())
    .action(run);

async function run(source: string, flags: Flags): Promise<void> {
  const { takeOver, withSecrets, out, recoveryKeyFile } = flags;
  if (takeOver === true && out !== undefined)
    throw new UsageError('--out: a take-over keeps the tokens of the backup, and creates none');
  if (withSecrets === true && recoveryKeyFile === undefined)
    throw new UsageError(
      '--with-secrets: only the recovery key opens them: add --recovery-key-file',
    );

  const keys = readRecoveryKeys(recoveryKeyFile);
  if (!source.startsWith('s3://')) return restoreFile(source, keys, flags);
  return withDownloadedBackup(source, keys, flags, (file) => restoreFile(file, keys, flags));
}

async function restoreFile(
  file: string,
  keys: readonly string[],
  { dataDir, name, takeOver, withSecrets, replace, out, yes, json }: Flags,
): Promise<void> {
  const backup = await withProgress('checking', (onBytes) => openBackup(file, onBytes, keys)).catch(
    rethrowReadError(file),
  );
  const { header, bytes } = backup;

  const managerName = parseId(
    name ?? getDefaultName(header, takeOver === true && replace === true),
    '--name',
  );

  const box = header.cas ?? header.secrets;
  const key = keys.find((each) => box && decrypt(each, box) !== null) ?? keys[0] ?? null;
  const cas = key === null ? null : decryptCas(header, key);
  const values = key === null ? null : decryptSecrets(header, key);
  if (json !== true) print(formatBackup(header, bytes));

  const restoreAs = (mode: Pick<RestoreOptions, 'takeOver'>) =>
    withProgress('restoring', (onBytes) =>
      restore(withByteCount(backup, onBytes), {
        directory: dataDir,
        name: managerName,
        ...mode,
        // A user may give the key to a drill only to check it. The copy gets the secrets only on
        // request, because it could use them to reach the databases of production.
        secrets: takeOver || withSecrets ? values : null,
        ...(replace === true && {
          onReplaced: (path: string) => printStderr(`The previous data is in ${path}.`),
        }),
        random: systemRandom,
        wallMs: systemClock.wallMs(),
      }),
    );
  const event = {
    event: 'restored',
    takeOver: takeOver === true,
    manager: managerName,
    revision: header.meta.index,
  };

  if (takeOver !== true) {
    if ((cas ?? values) !== null && !withSecrets)
      printStderr(
        'The recovery key opens this backup. It is used only with --take-over or --with-secrets.',
      );
    const {
      directory,
      clusterId,
      timeline,
      missingSecrets,
      offChannels,
      atMostOnce,
      secrets,
      lines,
    } = await withFirstCredentials(out, undefined, () => restoreAs({}));
    announce(
      json === true,
      {
        ...event,
        cluster: clusterId,
        timeline,
        data: directory,
        missingSecrets,
        atMostOnce,
        ...secrets,
      },
      [
        `Cluster ${clusterId} is an independent copy, without the tokens and workers of ${header.clusterId}. To replace that cluster, restore with --take-over instead.`,
        `Start the copy: quorate manager --data-dir ${directory} --name ${managerName} --listen HOST:PORT`,
        'No task is started before you run: quorate resume',
        ...listTaskChecks(atMostOnce).map((check) => `- ${check}`),
        ...formatMissingSecrets(header, missingSecrets),
        ...formatOffChannels(offChannels),
        ...lines,
      ].join('\n'),
    );
    return;
  }

  const storedCas = cas === null ? readStoredCas(header, dataDir) : null;
  if (header.tls && storedCas !== null)
    printStderr(`The cluster keeps the CA that is in ${dataDir}.`);
  else if (header.tls && cas === null) {
    printStderr(formatMissingCaWarning(header, key !== null));
    if (yes !== true && !(await confirm('Continue without it?'))) throw new ExitError(EXIT.failed);
  }

  const { directory, timeline, missingSecrets, offChannels, atMostOnce } = await restoreAs({
    takeOver: { cas: cas ?? storedCas },
  });
  for (const path of findLeftVolumes(directory, managerName))
    printStderr(
      `Agent ${managerName} has volumes in ${path}. To keep using them, run this before you start it: mv ${path} ${findVolumesDir(directory)}`,
    );

  announce(
    json === true,
    { ...event, cluster: header.clusterId, timeline, data: directory, missingSecrets, atMostOnce },
    [
      `Timeline ${timeline} begins when its manager starts: quorate ${getStartCommand(directory)} --data-dir ${directory} --name ${managerName} --listen HOST:PORT`,
      'No task is started before you run: quorate resume',
      ...listTaskChecks(atMostOnce).map((check) => `- ${check}`),
      ...formatMissingSecrets(header, missingSecrets),
      ...formatOffChannels(offChannels),
      'Let the other managers join again, each with: quorate join HOST:PORT --rejoin --data-dir DIRECTORY (add --token-file FILE if the cluster uses tokens)',
    ].join('\n'),
  );
}

/** A manager that is restored in place keeps its name, because an agent's token is tied to that. */
function getDefaultName({ meta }: BackupHeader, isInPlace: boolean): string {
  const host = hostname().replace(/[^A-Za-z0-9._:-]/g, '-');
  const names = parseAddressBook(meta.configuration).managers.map(({ name }) => name);
  if (!isInPlace || names.includes(host)) return host;
  if (names.length === 1) return names[0] as string;
  throw new UsageError(`give this manager's name with --name. The backup has ${names.join(', ')}`);
}

/** Reports how many uncompressed bytes of the state were read. */
function withByteCount(backup: Backup, onBytes: (bytes: number) => void): Backup {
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

const formatMissingCaWarning = ({ cas }: BackupHeader, hasKey: boolean): string =>
  `${
    cas === null
      ? 'This backup was made without a recovery key, so it does not contain the CA of the cluster.'
      : 'Without its recovery key (--recovery-key-file) the CA in this backup cannot be read.'
  } The cluster gets a new CA: every worker must join again with a new token, and you need a new token, too (quorate tokens reset --data-dir DIRECTORY).${
    cas === null && hasKey ? ' The given recovery key is not used.' : ''
  }`;

const formatOffChannels = (names: readonly string[]): string[] =>
  names.length === 0
    ? []
    : [
        `These notification channels are switched off until you give their URLs again with quorate notify add: ${names.join(', ')}`,
      ];

function formatMissingSecrets({ secrets }: BackupHeader, ids: readonly string[]): string[] {
  if (ids.length === 0) return [];
  const cause = secrets
    ? 'A restore with --recovery-key-file and --with-secrets gives back the values in this backup'
    : 'This backup has no values of secrets';
  return [
    `${cause}. What needs these waits until they are set:`,
    ...ids.map((id) => `- ${describeUnset(id)}`),
  ];
}
