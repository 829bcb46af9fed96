import { ALL_SERVICES } from '../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { downtimeSince } from '../../model/dates.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { ClusterTime } from '../../model/time.ts';

const MAX_PAUSE_MS = 3_600_000;

/** A restored cluster starts paused, and the last step of a recovery is easy to forget. */
export function computeRestorePauseAlerts(state: ClusterState, nowMs: ClusterTime): Alert[] {
  // Only a restore pauses the services as well as the tasks.
  const pausedAt = state.paused.get(ALL_SERVICES);
  if (pausedAt === undefined) return [];

  // `pausedAt` is the time of the backup, and not the time of the restore. The cluster's clock has
  // recorded the gap between the two as downtime, which must not count as part of the pause.
  const pausedMs = nowMs - pausedAt - downtimeSince(state.clockSegments, pausedAt);
  if (pausedMs < MAX_PAUSE_MS || isDrill(state)) return [];

  const text = `The cluster was restored from a backup, and is still paused after ${formatDuration(pausedMs)}. No task or service will start until you run quorate resume.`;
  return [createAlert('restoreNotResumed', null, text, 'queues')];
}

/**
 * Whether the latest restore was a drill, which makes an independent copy of a cluster. `copyOf`
 * alone does not prove that: a copy can become the real cluster, and be restored with `--take-over`
 * a year later. Only such a takeover leaves the backup's notification channels switched on.
 */
function isDrill({ access, notifications, recorder }: ClusterState): boolean {
  // `timelineStart` is the revision of the latest restore, so an older channel came from the
  // backup. `isCopy` marks a channel that the restore has switched off.
  const hasKeptChannel = [...notifications.channels.values()].some(
    ({ isCopy, revision }) => !isCopy && revision < recorder.timelineStart,
  );
  return access.copyOf !== undefined && !hasKeptChannel;
}
