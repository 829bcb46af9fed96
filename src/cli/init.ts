import { Command } from 'commander';
import { systemClock } from '../clock.js';
import { keepFirstRecoveryKey, makeFirstToken } from '../manager/founding/initial-access.js';
import { makeFirstAuthority } from '../manager/founding/keyring.js';
import { intentToFound, prepare } from '../manager/founding/prepare.js';
import { makeRecoveryKey } from '../manager/keys/recovery-key.js';
import { systemRandom } from '../random.js';
import { newTokenFile, outOption } from './access/token-file.js';
import { recoveryKeyOption } from './backup/recovery-key.js';
import { jsonOption } from './command.js';
import { announce } from './lifetime.js';

interface Flags {
  readonly data: string;
  readonly out?: string;
  readonly recoveryKeyFile?: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('init')
    .description('Prepare an empty data directory. Its manager will found a new cluster, which others can join.')
    .requiredOption('--data <directory>', 'the empty data directory of the manager')
    .addOption(outOption())
    .addOption(recoveryKeyOption('write the recovery key into this file, which only you can read, instead of printing it'))
    .addOption(jsonOption())
    .addHelpText('after', '\nThen: quorate manager --data DIRECTORY. docs/tls.md shows three machines, step by step.')
    .action(init);

async function init({ data, out, recoveryKeyFile, json }: Flags): Promise<void> {
  const files: (ReturnType<typeof newTokenFile> | null)[] = [];
  const intent = intentToFound(systemRandom);
  let directory: string;
  try {
    for (const path of [out, recoveryKeyFile]) files.push(path === undefined ? null : newTokenFile(path));
    directory = await prepare(data, intent);
  } catch (error) {
    for (const file of files) file?.drop();
    throw error;
  }
  const clusterId = intent.founds as string;
  const nowMs = Math.round(systemClock.wallMs());
  const token = makeFirstToken(systemRandom, directory, { clusterId, authority: makeFirstAuthority(systemRandom, directory, clusterId, nowMs) }, nowMs);
  const recovery = makeRecoveryKey();
  keepFirstRecoveryKey(directory, recovery.publicKey);
  const [tokenFile, recoveryFile] = files;
  tokenFile?.write(token);
  recoveryFile?.write(recovery.text);
  announce(
    json === true,
    {
      event: 'prepared',
      cluster: clusterId,
      data: directory,
      ...(tokenFile == null ? { adminToken: token } : {}),
      ...(recoveryFile == null ? { recoveryKey: recovery.text } : {}),
    },
    [
      `${directory} is ready. Its manager founds cluster ${clusterId} when you start it: quorate manager --data ${directory}`,
      tokenFile == null ? `The first admin token, for managers that require tokens. It is shown only once:\n${token}` : `The first admin token is in ${out}`,
      recoveryFile == null
        ? `The recovery key. It is shown only once. Keep it apart from the backups. With both you can restore a lost cluster together with its workers:\n${recovery.text}`
        : `The recovery key is in ${recoveryKeyFile}: keep it apart from the backups`,
    ].join('\n'),
  );
}
