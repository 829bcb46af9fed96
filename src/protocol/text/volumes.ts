/*
 * The texts about the backups of volumes that the command line, the installer and the dashboard
 * share.
 */
import { formatBytes } from '../../model/text/bytes.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { WallTime } from '../../model/time.ts';
import type { RestorePlan } from '../backups/volume-schemas.ts';
import type { VolumeView } from '../schemas/volumes.ts';

/** What follows the age of the last backup, or the word `none`, in each state. */
const REMARKS = {
  ok: '',
  waiting: ' yet',
  failing: ' (failing)',
  overdue: ' (overdue)',
  noStore: ' (no store)',
  off: ' (backup: false)',
};

/** The time of a backup has whole seconds, so its age has whole seconds too. */
export function formatAge(createdAt: WallTime, nowMs: WallTime): string {
  const seconds = Math.max(1, Math.round((nowMs - createdAt) / 1000));
  return `${formatDuration(seconds * 1000)} ago`;
}

/** The age of a volume's last good backup for a table, such as `12m ago` or `none (no store)`. */
export function formatBackupStatus(backup: VolumeView['backup'], nowMs: WallTime): string {
  if (backup === undefined) return 'none';
  const { last, state } = backup;
  const age = last === null ? 'none' : formatAge(last.createdAt, nowMs);
  return `${age}${REMARKS[state]}`;
}

type PlannedSizes = Pick<RestorePlan['volumes'][number], 'size' | 'predecessor'>;

const formatSize = ({ bytes, plainBytes }: NonNullable<PlannedSizes['size']>): string =>
  `${formatBytes(plainBytes)} (${formatBytes(bytes)} in the store)`;

/**
 * An indented line that compares a backup with its predecessor, or no line if the plan has no size.
 */
export function describeSizes({ size, predecessor }: PlannedSizes): string[] {
  if (size === undefined) return [];
  const comparison =
    predecessor === undefined
      ? 'There is no earlier backup to compare it with'
      : `The backup before it, ${predecessor.id}, holds ${formatSize(predecessor.size)}`;
  return [`  This backup holds ${formatSize(size)}. ${comparison}.`];
}

/** What a user must know before a restore, as whole sentences. */
export function describeRestorePlan(
  { nodeId, volumes, services, temporaryServices = [], isTest, warnings }: RestorePlan,
  nowMs: WallTime,
): string[] {
  const lines: string[] = [];
  if (isTest) lines.push('This is only a test. Nothing will be stopped or replaced.');

  const place = isTest ? `in a temporary directory on node ${nodeId}` : `on node ${nodeId}`;
  for (const volume of volumes) {
    const { name, backup, replaces } = volume;
    const summary =
      backup === null
        ? `Volume ${name} says backup: false, so it will be created EMPTY ${place}.`
        : `Volume ${name} will be restored ${place} as it was at ${new Date(backup.createdAt).toISOString()} (${formatAge(backup.createdAt, nowMs)}), from the backup ${backup.id}.`;
    lines.push(summary, ...describeSizes(volume));
    if (replaces !== null && !isTest)
      lines.push(
        `  Any data that the volume has on node ${replaces.nodeId} will be set aside there, and will no longer be used.`,
      );
  }

  if (services.length > 0)
    lines.push(
      `These services will be stopped once the backups are checked, and then started again: ${services.join(', ')}.`,
    );

  const reach = isTest
    ? 'It will have no network, and no access to the live data'
    : 'It will get no requests, but it may act on that data unless it looks at QUORATE_TEMPORARY_INSTANCE';
  for (const id of temporaryServices)
    lines.push(`A temporary instance of ${id} will be started on the restored data. ${reach}.`);

  return [...lines, ...warnings.map((text) => `Warning: ${text}.`)];
}
