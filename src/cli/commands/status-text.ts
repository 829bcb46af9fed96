/** The text that `quorate status` prints for people. */
import { type Alert, getRunbookPath } from '../../model/alert.ts';
import { TASK_STATES } from '../../model/task.ts';
import type { ClusterView } from '../../protocol/schemas/cluster.ts';
import type { ManagerView } from '../../protocol/schemas/managers.ts';
import { formatFailureTolerance, formatManagerRole } from '../../protocol/text/managers.ts';
import { colorize, colorizeState, formatCount, formatMemory } from '../../terminal/output.ts';
import { formatAlert } from '../lib/text/describe.ts';
import { column, formatFields, formatItems, numberColumn } from '../lib/text/table.ts';
import { formatLastBackup } from './backups/text.ts';
import { formatClusterVersion } from './upgrade.ts';

/** What one manager has answered. It has either a view of the cluster, or an error. */
export interface ManagerStatus {
  readonly address: string;
  readonly view: ClusterView | null;
  readonly error: string | null;
}

export function formatStatus(
  best: ClusterView,
  statuses: readonly ManagerStatus[],
  alerts: readonly Alert[],
  members: readonly ManagerView[],
): string {
  const leader =
    best.managers.find(({ serverId }) => serverId === best.leader)?.name ??
    colorize(process.stdout, 'red', 'none');
  const tolerance = best.failureTolerance;
  const reached = new Map(statuses.map(({ view }) => [view?.serverId, view]));
  const rows = best.managers.map((manager) => ({
    ...manager,
    view: reached.get(manager.serverId),
  }));
  const viewColumn = (title: string, format: (view: ClusterView) => string) =>
    numberColumn<(typeof rows)[number]>(title, ({ view }) => (view ? format(view) : '-'));

  const parts = [
    formatFields([
      ['cluster', best.clusterName ? `${best.clusterName} (${best.clusterId})` : best.clusterId],
      ['leader', leader],
      tolerance !== undefined && ['quorum', formatFailureTolerance(tolerance)],
      ['tasks', formatCounts(TASK_STATES, best.tasks) + formatKept(best.tasks.kept)],
      ['nodes', formatCounts(['ready', 'draining', 'lost'], best.nodes)],
      best.backupStore != null && ['backup', formatLastBackup(best.backupStore)],
      ['version', formatReleases(best, statuses)],
      ['upgrade', formatClusterVersion(best.clusterVersion)],
    ]),
    formatItems(rows, [
      column('MANAGER', ({ name }) => name),
      column('ADDRESS', ({ address }) => address, { shrinks: true }),
      column('ROLE', (row) => colorizeState(formatRole(row, row.view, members))),
      viewColumn('TERM', ({ term }) => formatCount(term)),
      viewColumn('COMMIT', ({ commit }) => formatCount(commit)),
      viewColumn('REVISION', ({ revision }) => formatCount(revision)),
      viewColumn('LAG', ({ revision }) => formatCount(Math.max(0, best.revision - revision))),
      viewColumn('DISK FREE', ({ disk }) =>
        disk === null ? '-' : formatMemory(Math.floor(disk.freeBytes / 1_048_576)),
      ),
    ]),
  ];

  if (alerts.length > 0) parts.push(alerts.map(formatWithRunbook).join('\n'));
  return parts.join('\n\n');
}

function formatRole(
  { serverId, active }: ClusterView['managers'][number],
  ownView: ClusterView | null | undefined,
  members: readonly ManagerView[],
): string {
  if (ownView) {
    // A manager that is cut off from the leader may still answer this command.
    const isCutOff = active === false && ownView.role !== 'diverged';
    return isCutOff ? 'unreachable' : ownView.role;
  }

  // A manager that has not answered this command may still be connected to the leader.
  const member = members.find((other) => other.serverId === serverId);
  return member === undefined ? 'unreachable' : formatManagerRole(member);
}

const formatWithRunbook = (alert: Alert): string =>
  `${formatAlert(alert)} (${getRunbookPath(alert.code)})`;

/** While managers are upgraded one by one they run different releases. */
function formatReleases({ version }: ClusterView, statuses: readonly ManagerStatus[]): string {
  const releases = new Map<string, string[]>();
  for (const { view } of statuses) {
    if (view === null) continue;
    const name =
      view.managers.find(({ serverId }) => serverId === view.serverId)?.name ??
      String(view.serverId);
    releases.set(view.version, [...(releases.get(view.version) ?? []), name]);
  }

  return releases.size < 2
    ? version
    : [...releases].map(([release, names]) => `${release} (${names.join(', ')})`).join(', ');
}

const formatKept = (kept = 0): string =>
  kept === 0 ? '' : `, ${formatCount(kept)} kept for failures and dependents`;

const formatCounts = <State extends string>(
  states: readonly State[],
  counts: Record<State, number>,
): string =>
  states.map((state) => `${formatCount(counts[state])} ${colorizeState(state)}`).join(', ');
