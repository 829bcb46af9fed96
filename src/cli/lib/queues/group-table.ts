/** Formats the groups of a queue. A group is a set of tasks, such as those of one customer. */
import type { GroupView } from '../../../protocol/schemas/queues.ts';
import { formatCount, formatDuration, formatTime } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { clusterNowMs } from '../cluster-clock.ts';
import { column, formatFields, formatItems, numberColumn } from '../text/table.ts';

const formatName = ({ name }: GroupView): string => sanitize(name) || '(no group)';
const formatOldest = ({ backlog, oldestDueAgeMs }: GroupView): string =>
  backlog === 0 ? '-' : formatDuration(oldestDueAgeMs);
const formatRunning = ({ id, since }: GroupView['runningTasks'][number]): string =>
  `${id} (for ${formatDuration(clusterNowMs() - since)})`;

/** The task that the others wait for, or else the one that has been running for longest. */
function formatOccupants({ bottleneck, runningTasks, running: count }: GroupView): string {
  const id = bottleneck?.taskId ?? runningTasks[0]?.id;
  const running = runningTasks.find((task) => task.id === id);
  if (running === undefined) return id ?? '-';
  return formatRunning(running) + (count > 1 ? `, and ${formatCount(count - 1)} more` : '');
}

export const formatGroups = (groups: readonly GroupView[]): string =>
  formatItems(groups, [
    column('GROUP', formatName),
    numberColumn('RUNNING', ({ running }) => formatCount(running)),
    numberColumn('BACKLOG', ({ backlog }) => formatCount(backlog)),
    numberColumn('RETRYING', ({ retrying }) => formatCount(retrying)),
    numberColumn('OLDEST', formatOldest),
    column('HELD BACK BY', ({ bottleneck }) => bottleneck?.detail ?? '-', { shrinks: true }),
    column('OCCUPIED BY', formatOccupants),
  ]);

function formatState({ pausedAt, bottleneck }: GroupView): string {
  if (pausedAt !== undefined) return `paused since ${formatTime(pausedAt)}`;
  return bottleneck?.code === 'paused' && bottleneck.limitedBy ? bottleneck.detail : 'active';
}

export function formatGroup(group: GroupView): string {
  const { detail = '-', taskId } = group.bottleneck ?? {};
  return formatFields([
    ['group', formatName(group)],
    ['state', formatState(group)],
    ['running', formatCount(group.running)],
    ['pending', formatCount(group.pending)],
    ['backlog', formatCount(group.backlog)],
    ['retrying', formatCount(group.retrying)],
    ['oldest due', formatOldest(group)],
    ['held back by', taskId === undefined ? detail : `${detail} (${taskId})`],
    ...group.runningTasks.map((task): [string, string] => ['running task', formatRunning(task)]),
  ]);
}
