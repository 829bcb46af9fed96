/* What the commands share that download backups and write them to files. */
import { existsSync } from 'node:fs';
import { streamBackup } from '../../../client/transport/http-call.ts';
import { retryThroughProxy } from '../../../client/transport/retry.ts';
import { fromProblem, QuorateError } from '../../../protocol/errors.ts';
import { systemClock } from '../../../shared/clock.ts';
import { systemRandom } from '../../../shared/random.ts';
import { UsageError } from '../../../terminal/exit.ts';
import {
  type ClusterFlags,
  openTunnel,
  replaceStoppedDefault,
  resolveTarget,
} from '../../lib/command.ts';
import { parseDurationFlag } from '../../lib/flags/parse.ts';
import { ProgressBar } from '../../lib/text/progress-bar.ts';

const MIB = 1 << 20;

export function requireNewFile(file: string, { force }: { readonly force?: boolean }): void {
  if (force !== true && existsSync(file))
    throw new UsageError(
      `${file} exists already: choose another name, or overwrite it with --force`,
    );
}

/**
 * Downloads a new backup or, with an id, the encrypted data of a backup in the store. Tries one
 * manager after the other, because some can be down.
 */
export async function downloadBackup(
  flags: ClusterFlags,
  query: { readonly id?: string } = {},
): Promise<AsyncIterable<Uint8Array>> {
  const idleTimeoutMs = parseDurationFlag(flags.requestTimeout, '--request-timeout');
  // If the default manager is down, this adds the other local managers to `flags.managers`.
  await replaceStoppedDefault(flags);
  const target = resolveTarget(flags);
  const { managers, credentials } = target;
  await openTunnel(target, idleTimeoutMs);

  // If all managers fail, a manager's own answer says more than a failure to connect.
  let rejection: QuorateError | null = null;
  for (const address of managers) {
    const response = await retryThroughProxy(
      { clock: systemClock, random: systemRandom },
      idleTimeoutMs,
      () => streamBackup(address, idleTimeoutMs, credentials, query),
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

/** Passes the chunks on, and reports their total size so far. */
export async function* countBytes(
  chunks: AsyncIterable<Uint8Array>,
  onBytes: (bytes: number) => void,
): AsyncIterable<Uint8Array> {
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.byteLength;
    onBytes(bytes);
    yield chunk;
  }
}
