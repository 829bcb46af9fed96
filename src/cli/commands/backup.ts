import { existsSync } from 'node:fs';
import { Command } from 'commander';
import { download } from '../../client/http-call.js';
import { retryThroughProxy } from '../../client/retry.js';
import { openBackup, saveBackup } from '../../manager/backup/file.js';
import type { BackupHeader } from '../../manager/backup/header.js';
import { createRecoveryKey } from '../../manager/keys/recovery-key.js';
import { fromProblem, QuorateError } from '../../protocol/errors.js';
import { systemClock } from '../../shared/clock.js';
import { systemRandom } from '../../shared/random.js';
import { UsageError } from '../../terminal/exit.js';
import { formatTime, pluralize, printResult, printStderr } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import { createTokenFile } from '../../terminal/token-file.js';
import {
  type ClusterFlags,
  createClusterCommand,
  jsonOption,
  openTunnel,
  replaceStoppedDefault,
  resolveTarget,
  withClient,
} from '../lib/command.js';
import { rethrowReadError } from '../lib/file-error.js';
import { parseDurationFlag } from '../lib/parse.js';
import { ProgressBar } from '../lib/progress.js';
import { recoveryKeyOption } from '../lib/recovery-key.js';

interface Flags extends ClusterFlags {
  readonly force?: boolean;
  readonly dataDir?: string;
}

export const command = (): Command =>
  createClusterCommand('backup', 'The cluster keeps working while the backup is written.')
    .argument(
      '<file>',
      'the file to write. The backup appears under this name only when it is complete',
    )
    .option('--force', 'overwrite an existing file')
    .option(
      '--data-dir <directory>',
      'make the backup from the data directory of a stopped manager, instead of from the running cluster',
    )
    .action(async (file: string, flags: Flags) => {
      if (flags.force !== true && existsSync(file))
        throw new UsageError(
          `${file} exists already: choose another name, or overwrite it with --force`,
        );
      const bytes = await withProgress('backup', async (onBytes) =>
        flags.dataDir === undefined
          ? saveBackup(file, await downloadBackup(flags), onBytes)
          : backUpDirectory(flags.dataDir, file, onBytes),
      );
      const { header } = await openBackup(file);
      const summary = `${formatSize(bytes)}, ${formatTaskCounts(header)}, revision ${header.meta.index}`;
      printResult(flags, toJson(file, bytes, header), `${file}: ${summary}`);
      if (header.tls && header.cas === null) printStderr(NO_KEY);
      if (header.secrets === null) printStderr(NO_SECRETS);
    })
    .addCommand(inspect())
    .addCommand(newKey());

const inspect = (): Command =>
  new Command('inspect')
    .description('Check a backup, and show what it contains.')
    .argument('<file>')
    .addOption(jsonOption())
    .action(async (file: string, _flags: unknown, self: Command) => {
      const { header, bytes } = await withProgress('checking', (onBytes) =>
        openBackup(file, onBytes),
      ).catch(rethrowReadError(file));
      printResult(self.optsWithGlobals(), toJson(file, bytes, header), formatBackup(header, bytes));
    });

const newKey = (): Command =>
  createClusterCommand(
    'key',
    'Create a new recovery key. The new key opens the backups that are made from now on. Earlier backups still need the earlier key.',
  )
    .addOption(
      recoveryKeyOption(
        'write the key into this file, which only you can read, instead of printing it',
      ),
    )
    .action(async (flags: ClusterFlags & { readonly recoveryKeyFile?: string }) => {
      const { recoveryKeyFile } = flags;
      const file = recoveryKeyFile === undefined ? null : createTokenFile(recoveryKeyFile);
      const { text, publicKey } = createRecoveryKey();
      // The key must be stored before the cluster uses it, or backups could not be opened.
      file?.write(text);
      const { revision } = await withClient(flags, (client) =>
        client.ca.setRecoveryKey(publicKey),
      ).catch((error: unknown) => {
        if (file === null && error instanceof QuorateError && error.code === 'outcomeUnknown') {
          printResult(flags, { revision: null, recoveryKey: text }, text);
          printStderr(
            'the cluster may be using this key already: keep it together with the previous one',
          );
        }
        throw error;
      });
      const stored = `the recovery key is in ${recoveryKeyFile}: keep it apart from the backups`;
      if (file === null) printResult(flags, { revision, recoveryKey: text }, text);
      else printResult(flags, { revision }, stored);
    });

const NO_KEY =
  'this cluster has no recovery key, so the backup does not contain its CA, and after a restore every worker must join again. Make a key with quorate backup key';

const NO_SECRETS =
  'this cluster has no recovery key, so the backup does not contain the values of its secrets. Make a key with quorate backup key';

async function backUpDirectory(
  directory: string,
  file: string,
  onBytes: (bytes: number) => void,
): Promise<number> {
  // Loaded only here, because it takes time.
  const { backUpStopped } = await import('../../manager/bootstrap/offline-backup.js');
  const { bytes, warnings } = await backUpStopped(directory, file, onBytes);
  for (const warning of warnings) printStderr(sanitize(warning));
  return bytes;
}

/** Tries one manager after the other, because some can be down. */
async function downloadBackup(flags: ClusterFlags): Promise<AsyncIterable<Uint8Array>> {
  const idleTimeoutMs = parseDurationFlag(flags.requestTimeout, '--request-timeout');
  let rejection: QuorateError | null = null;
  await replaceStoppedDefault(flags);
  const target = resolveTarget(flags);
  const { managers, credentials } = target;
  await openTunnel(target, idleTimeoutMs);
  for (const address of managers) {
    const response = await retryThroughProxy(
      { clock: systemClock, random: systemRandom },
      idleTimeoutMs,
      () => download(address, 'getBackup', idleTimeoutMs, credentials),
    );
    if (response.kind === 'ok') return response.bytes;
    if (response.kind === 'rejected') rejection = fromProblem(response.problem);
    else
      rejection ??= new QuorateError(
        response.permanent?.code ?? 'noLeader',
        `the manager at ${address} could not be reached: ${response.reason}`,
      );
  }
  throw rejection ?? new QuorateError('noLeader', '--managers names none');
}

/** Shows the progress of work that reports how many bytes it has processed. */
export async function withProgress<T>(
  label: string,
  work: (onBytes: (bytes: number) => void) => Promise<T>,
): Promise<T> {
  let bytes = 0;
  const bar = new ProgressBar(`${label}, MiB`, () => ({ done: Math.floor(bytes / MIB) }));
  try {
    return await work((sum) => {
      bytes = sum;
    });
  } finally {
    bar.stop();
  }
}

const MIB = 1 << 20;
const formatSize = (bytes: number): string =>
  bytes < MIB ? `${Math.ceil(bytes / 1024)} KiB` : `${(bytes / MIB).toFixed(1)} MiB`;

const sum = ({ tasks }: BackupHeader, states: readonly (keyof BackupHeader['tasks'])[]): number =>
  states.reduce((all, state) => all + tasks[state], 0);
const countUnfinished = (header: BackupHeader): number =>
  sum(header, ['pending', 'assigned', 'running']);
const countFinished = (header: BackupHeader): number =>
  sum(header, ['succeeded', 'failed', 'cancelled']);
const formatTaskCounts = (header: BackupHeader): string =>
  `${pluralize(countUnfinished(header), 'task')} not finished, ${pluralize(countFinished(header), 'finished one')}`;

export const formatBackup = (header: BackupHeader, bytes: number): string =>
  [
    `Cluster ${header.clusterId}, timeline ${header.timeline}, as of revision ${header.meta.index}.`,
    `Made ${formatTime(header.createdAt)} by manager ${header.createdBy} (Quorate ${header.version}); ${formatSize(bytes)}, complete.`,
    `It holds ${formatTaskCounts(header)}.`,
    ...(header.secrets === null
      ? ['It lacks the values of secrets: the cluster had no recovery key.']
      : []),
  ].join('\n');

const toJson = (
  file: string,
  bytes: number,
  {
    clusterId,
    timeline,
    meta,
    createdAt,
    createdBy,
    version,
    tasks,
    tls,
    cas,
    secrets,
  }: BackupHeader,
): object => ({
  file,
  bytes,
  clusterId,
  timeline,
  revision: meta.index,
  createdAt,
  createdBy,
  version,
  tasks,
  /** Whether workers can continue after a restore. Otherwise each must join again. */
  keepsWorkers: !tls || cas !== null,
  ...(secrets !== undefined && { keepsSecrets: secrets !== null }),
});
