/*
 * Checks the restored data before it replaces the old volume.
 *
 * A restore command can exit with 0 and leave an empty database, for example because the server
 * overwrites the restored file when it stops. So the worker starts the service on the new data,
 * dumps that data, and compares the dump's size with the backup's size.
 */

import { must } from '../../model/util/invariant.ts';
import type { DumpCheck, Loader } from '../../protocol/backups/volume-steps.ts';
import { pause } from '../../shared/clock.ts';
import type { InstanceAttempt } from '../services/instance.ts';
import { readDump } from './commands.ts';
import { AdvisedError, announce, type RestoreContext } from './context.ts';
import { withIdleTimeout } from './idle-timeout.ts';
import { type TemporaryInstanceOptions, withTemporaryInstance } from './temporary-instance.ts';

/** A dump of the restored data must have this share of the backup's uncompressed size. */
const MIN_SHARE = 0.5;
/**
 * An open port does not mean that a server has read its data, so a dump is retried for this long.
 */
const SETTLE_MS = 30_000;
const RETRY_MS = 1000;
/**
 * The longest wait for an offline instance, if the instance can be started with a network instead.
 */
const OFFLINE_START_MS = 60_000;

const FILE_ADVICE =
  'If the restore command only writes a file, as cat > dump.rdb does, the running server overwrites that file: declare restore: { file: NAME } instead, apply the change, and restore again';

export interface CheckedDump extends DumpCheck {
  readonly name: string;
  /** The uncompressed size of the backup. */
  readonly bytes: number;
}

/** Throws unless the service finds the data of each dump in the new directories. */
export async function checkRestored(
  context: RestoreContext,
  loader: Loader,
  dumps: readonly CheckedDump[],
): Promise<void> {
  const refuse = (refused: readonly CheckedDump[], reason: string): Error => {
    const names = refused.map(({ name }) => name);
    const message = `the restored data of ${names.join(' and ')} has not passed its check: ${reason}`;
    if (context.isTest) return new Error(message);
    const flags = names.map((name) => `--skip-check ${name}`).join(' ');
    const usesCommand = loader.dumps.some(
      ({ name, command }) => names.includes(name) && !('file' in command),
    );
    const advice = [
      'No volume was replaced',
      ...(usesCommand ? [FILE_ADVICE] : []),
      `Only if you expect this result, as for a cache whose keys have expired, restore again with ${flags}`,
    ];
    return new AdvisedError(message, advice.join('. '));
  };

  const sizes = await measureAll(context, loader, dumps).catch((error: Error) => {
    throw refuse(dumps, error.message);
  });

  for (const [dump, bytes] of sizes) {
    if (isEnough(dump, bytes)) {
      announce(context, `the restored data of ${dump.name} has passed its check`);
      continue;
    }

    const sizesDiffer = `a new dump has only ${bytes} bytes, but the backup has ${dump.bytes} bytes`;
    const hint = dump.hasDumpChanged
      ? '. The reason may be that the dump command has changed since the backup'
      : '';
    throw refuse([dump], `${sizesDiffer}${hint}`);
  }
}

const isEnough = (dump: CheckedDump, bytes: number): boolean => bytes >= dump.bytes * MIN_SHARE;

/**
 * Starts the service on the restored data, and measures a new dump of each volume. The instance
 * runs without a network if possible, so that an application cannot send the mails in its restored
 * outbox.
 */
async function measureAll(context: RestoreContext, loader: Loader, dumps: readonly CheckedDump[]) {
  const options = must(loader.assignment.instance, 'a loader is an instance');
  const knowsReadiness = loader.ready !== null || options.healthCheck?.type === 'command';
  const settleMs = knowsReadiness ? 0 : Math.min(SETTLE_MS, options.healthyDeadline);
  const measureIn = (temporary: TemporaryInstanceOptions) =>
    withTemporaryInstance(context, temporary, async (instance) => {
      const sizes = new Map<CheckedDump, number>();
      for (const dump of dumps)
        sizes.set(dump, await measureWithRetries(context, instance, dump, settleMs));
      return sizes;
    });

  announce(context, `starting service ${options.service} on the restored data, to check that data`);
  // In a real restore, a dump that is not just saved as a file was loaded by an online instance.
  const wasOnline = !context.isTest && loader.dumps.some(({ command }) => !('file' in command));
  if (!wasOnline) return measureIn({ ...loader, isOffline: true });

  // The instance that has loaded the dump had a network, and the service may not work without one.
  try {
    const healthyDeadline = Math.min(options.healthyDeadline, OFFLINE_START_MS);
    const assignment = { ...loader.assignment, instance: { ...options, healthyDeadline } };
    return await measureIn({ ...loader, assignment, isOffline: true, keepsData: true });
  } catch (error) {
    context.signal.throwIfAborted();
    announce(context, `repeating the check with a network, because ${(error as Error).message}`);
    return measureIn({ ...loader, isOffline: false });
  }
}

async function measureWithRetries(
  context: RestoreContext,
  instance: InstanceAttempt,
  dump: CheckedDump,
  settleMs: number,
): Promise<number> {
  const { clock } = context.leader;
  const untilMs = clock.nowMs() + settleMs;
  for (; ; await pause(clock, RETRY_MS, context.signal)) {
    try {
      return await measure(context, instance, dump);
    } catch (error) {
      const hasEnded = context.signal.aborted || instance.execTarget === null;
      if (hasEnded || clock.nowMs() >= untilMs) throw error;
    }
  }
}

/**
 * Counts the bytes of a new dump. During a real restore the service is down, so the dump is cut
 * short as soon as it is large enough to pass the check.
 */
async function measure(
  context: RestoreContext,
  instance: InstanceAttempt,
  dump: CheckedDump,
): Promise<number> {
  let bytes = 0;
  const chunks = readDump(context, instance, dump.dump);
  for await (const chunk of withIdleTimeout(chunks, context.leader.clock, dump.idleTimeoutMs)) {
    bytes += chunk.byteLength;
    if (isEnough(dump, bytes)) break;
  }
  return bytes;
}
