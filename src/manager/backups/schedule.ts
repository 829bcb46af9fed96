/* The automatic backups that each manager writes to the directory in its --backup-to. */
import { createReadStream } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import { createDirectory } from '../../../storage/directory.ts';
import { getOverdueMs } from '../../model/backups/store.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { WallTime } from '../../model/time.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import type { Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { getLargest } from '../shared/cluster-flags.ts';
import type { BackupPlan } from '../shared/config.ts';
import { type BackupContext, createBackup, PROGRESS_PERIOD_MS } from './create.ts';
import { PART_SUFFIX, readBackupHeader, saveBackup } from './file.ts';

const CHECK_INTERVAL_MS = 10_000;
/**
 * A follower waits this many checks for each manager whose turn comes earlier. The managers check
 * at different moments, so a single check would not keep their turns apart.
 */
const CHECKS_PER_TURN = 2;
const RETRY_MS = 60_000;
/** A backup of another manager may be this far in the future, because clocks differ. */
const CLOCK_SKEW_MS = 60_000;
/** A partial file that has not changed for this long is no longer being written. */
const MAX_WRITE_PAUSE_MS = 60_000;
/** However short the interval is, a backup may take this long before it counts as failing. */
const MIN_PATIENCE_MS = 15 * 60_000;
const SUFFIX = '.backup';

export interface BackupStats {
  succeeded: number;
  failed: number;
  /** Why the backup that is due has failed, or null. */
  error: string | null;
  /** When the newest known backup was made, in milliseconds since 1970; null if there is none. */
  newestAt: WallTime | null;
}

interface BackupFile {
  readonly name: string;
  readonly at: WallTime;
}

export interface BackupSchedule {
  readonly stats: BackupStats;
  readonly everyMs: number;
  /** Resolves when no backup is being written any more. */
  stop(): Promise<void>;
}

/**
 * Keeps a recent backup in this manager's directory. The names of the existing files say when the
 * next backup is due, also after a restart. A revocation makes a backup due early, because a
 * restore would make the token valid again.
 *
 * The managers cannot tell whether they share the directory, so they take turns. The leader goes
 * first, and each follower waits for a few more checks. In a shared directory, a follower then
 * finds the new file, and has nothing to do. In a directory of its own, the follower makes a backup
 * too.
 */
export function scheduleBackups(
  source: BackupContext & { readonly logger: Logger },
  plan: BackupPlan,
): BackupSchedule {
  const { replica, clock, logger } = source;
  const stats: BackupStats = { succeeded: 0, failed: 0, error: null, newestAt: null };
  const prefix = `${replica.config.clusterId}-`;
  let stopping = false;
  let timer: Timer | null = null;
  /** How many checks in a row have found that a backup is due. */
  let dueChecks = 0;
  /** The revision of the last revocation that a backup in the directory is known to have. */
  let savedRevocation: number | undefined;

  const lacksRevocation = async ({ name }: BackupFile): Promise<boolean> => {
    const { revokedRevision } = replica.state.access;
    if (revokedRevision === undefined || revokedRevision === savedRevocation) return false;

    const path = join(plan.directory, name);
    // An unreadable backup is no reason to make none.
    const header = await readBackupHeader(path, createReadStream(path)).catch(() => null);
    const isSaved =
      header?.timeline === formatTimeline(replica.members.book.timeline) &&
      header.meta.index >= revokedRevision;
    if (isSaved) savedRevocation = revokedRevision;
    return !isSaved;
  };

  const isOwnTurn = async (): Promise<boolean> => {
    const { leadership, leaderId, monitor, config } = replica;
    if (leadership !== null) return true;

    const managersAhead = monitor
      .listBackupManagers()
      .filter(({ id }) => id === leaderId || id < config.serverId);
    if (dueChecks <= CHECKS_PER_TURN * managersAhead.length) return false;
    return !(await isBeingWritten(plan.directory, prefix, clock.wallMs()));
  };

  const backUpIfDue = async (): Promise<void> => {
    const hasLeader = replica.leadership !== null || replica.leader !== null;
    if (!hasLeader) return;

    await createDirectory(plan.directory);
    const nowMs = clock.wallMs();
    const files = await listBackupFiles(plan.directory, prefix);
    const newest = files.findLast(({ at }) => at <= nowMs + CLOCK_SKEW_MS);
    stats.newestAt = newest?.at ?? null;

    const isDue =
      newest === undefined || nowMs - newest.at >= plan.everyMs || (await lacksRevocation(newest));
    dueChecks = isDue ? dueChecks + 1 : 0;
    if (isDue && (await isOwnTurn())) await backUp(nowMs);
  };

  const backUp = async (nowMs: WallTime): Promise<void> => {
    const path = join(plan.directory, `${prefix}${formatTimestamp(nowMs)}${SUFFIX}`);
    const startedAt = clock.nowMs();
    const bytes = await saveBackup(
      path,
      abortable(await createBackup(source), () => stopping),
    );

    dueChecks = 0;
    stats.succeeded += 1;
    stats.newestAt = nowMs;
    logger.log('info', 'a backup was made', {
      path,
      bytes,
      ms: Math.round(clock.nowMs() - startedAt),
    });

    await removeOld(nowMs);
  };

  const removeOld = async (nowMs: WallTime): Promise<void> => {
    const files = await listBackupFiles(plan.directory, prefix);
    // Managers that share a directory must not delete what another manager wants to keep.
    const keepCount = Math.max(plan.keep, getLargest(replica.monitor.listFlags(), 'backupKeep'));
    // Backups from before the clock was set back sort last, and must not displace newer backups.
    const past = files.filter(({ at }) => at <= nowMs + CLOCK_SKEW_MS);
    const superseded = findSuperseded(past, plan.everyMs);
    const old = past.filter((file) => !superseded.includes(file)).slice(0, -keepCount);

    // A manager that crashes leaves a partial file, but a recent partial file may be in progress.
    const partialFiles = await listBackupFiles(plan.directory, prefix, PART_SUFFIX);
    const abandoned = partialFiles.filter(({ at }) => at < nowMs - 2 * PROGRESS_PERIOD_MS);

    for (const { name } of [...superseded, ...old, ...abandoned])
      await fsp.rm(join(plan.directory, name), { force: true });
  };

  const run = async (): Promise<void> => {
    // A write to a dead network mount never returns, so it would never report an error.
    const patienceMs = Math.max(MIN_PATIENCE_MS, getOverdueMs(plan.everyMs));
    const watchdog = clock.after(patienceMs, () => {
      stats.error = `the backup has not finished within ${formatDuration(patienceMs)}`;
      replica.monitor.isBackupFailing = true;
    });

    let nextCheckMs = Math.min(CHECK_INTERVAL_MS, plan.everyMs);
    try {
      await backUpIfDue();
      stats.error = null;
    } catch (error) {
      if (!stopping) {
        stats.failed += 1;
        stats.error = (error as Error).message;
        nextCheckMs = Math.min(RETRY_MS, plan.everyMs);
        logger.log(
          'error',
          `the backup failed, and will be tried again: ${(error as Error).message}`,
          { directory: plan.directory, againMs: nextCheckMs },
        );
      }
    }

    watchdog.cancel();
    replica.monitor.isBackupFailing = stats.error !== null;
    if (!stopping) timer = clock.after(nextCheckMs, startCheck);
  };

  let running = Promise.resolve();
  const startCheck = (): void => {
    running = run();
  };
  startCheck();

  return {
    stats,
    everyMs: plan.everyMs,
    stop: () => {
      stopping = true;
      timer?.cancel();
      return running;
    },
  };
}

/**
 * If the last three backups are within one interval, returns the second of them. Otherwise an
 * operator who revokes many tokens after an attack would push out the backups from before it.
 */
function findSuperseded(files: readonly BackupFile[], everyMs: number): BackupFile[] {
  const [first, second, third] = files.slice(-3);
  if (first === undefined || second === undefined || third === undefined) return [];
  return third.at - first.at < everyMs ? [second] : [];
}

/** Such as 2026-12-22T13-36-29Z: sorts by time, and is valid on every file system. */
const formatTimestamp = (wallMs: WallTime): string =>
  new Date(wallMs)
    .toISOString()
    .replace(/\.\d+Z$/, 'Z')
    .replaceAll(':', '-');

/** This cluster's backups, oldest first. With PART_SUFFIX, only the unfinished ones. */
async function listBackupFiles(
  directory: string,
  prefix: string,
  extraSuffix = '',
): Promise<BackupFile[]> {
  const all: BackupFile[] = [];
  for (const name of (await fsp.readdir(directory)).sort()) {
    if (!name.startsWith(prefix) || !name.endsWith(`${SUFFIX}${extraSuffix}`)) continue;
    // This reverses `formatTimestamp`. Files with other names are ignored.
    const [, day, hours, minutes, seconds] =
      /^(\d{4}-\d\d-\d\d)T(\d\d)-(\d\d)-(\d\d)Z\./.exec(name.slice(prefix.length)) ?? [];
    if (day !== undefined)
      all.push({ name, at: Date.parse(`${day}T${hours}:${minutes}:${seconds}Z`) });
  }
  return all;
}

/** Whether another manager has recently written to an unfinished backup in the directory. */
async function isBeingWritten(
  directory: string,
  prefix: string,
  nowMs: WallTime,
): Promise<boolean> {
  for (const { name } of await listBackupFiles(directory, prefix, PART_SUFFIX)) {
    // A file that has vanished since the listing has just been finished.
    const stats = await fsp.stat(join(directory, name)).catch(() => null);
    if (stats === null || Math.abs(nowMs - stats.mtimeMs) < MAX_WRITE_PAUSE_MS) return true;
  }
  return false;
}

async function* abortable(
  bytes: AsyncIterable<Uint8Array>,
  stopping: () => boolean,
): AsyncGenerator<Uint8Array> {
  for await (const chunk of bytes) {
    if (stopping()) throw new Error('the manager is stopping');
    yield chunk;
  }
}
