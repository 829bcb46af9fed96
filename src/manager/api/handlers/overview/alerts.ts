import type { RunKind } from '../../../../cluster/state/entries.js';
import type { Overview } from '../../../../protocol/overview-schemas.js';

const MAX_NAMED_NODES = 5;
const HOUR_MS = 3_600_000;
/** A disk with a smaller share of free space is reported. */
const MIN_FREE_DISK_SHARE = 0.1;
/** The end of a warning that is left out, because silent managers have their own entry. */
const UNRESPONSIVE_WARNING = 'does not respond to the leader.';

/** A group of similar tasks that no node can run. */
export interface UnschedulableGroup {
  readonly tasks: number;
  readonly run: RunKind;
  /** The first of them. */
  readonly id: string;
  /** What would let it run. */
  readonly help: string;
}
/** The maximum number of kinds that are listed individually. */
export const MAX_LISTED_GROUPS = 3;
const KINDS = { exec: 'programs', container: 'containers' } as const;

const NO_GROUPS = { listed: [], more: 0 };

/** Lists the problems that need a person, worst first. */
export function computeAlerts(
  { cluster, managers, nodes, finished }: Omit<Overview, 'alerts'>,
  stuck: { readonly listed: readonly UnschedulableGroup[]; readonly more: number } = NO_GROUPS,
): Overview['alerts'] {
  const alerts: Overview['alerts'] = [];
  for (const { name, role, silentMs } of managers ?? [])
    if (silentMs > 0 && role !== 'leader')
      alerts.push({
        level: 'bad',
        text: `Manager ${name} has been silent for ${Math.ceil(silentMs / 1000)} s: start it again, or replace its disk.`,
        about: null,
      });
  const lost = nodes.ids.filter((_, index) => nodes.states[index] === 'l');
  if (lost.length > 0) {
    const names = `${lost.slice(0, MAX_NAMED_NODES).join(', ')}${lost.length > MAX_NAMED_NODES ? ` and ${lost.length - MAX_NAMED_NODES} more` : ''}`;
    alerts.push({
      level: 'bad',
      text: `${lost.length === 1 ? 'A node is' : `${lost.length} nodes are`} lost: ${names}. What ran there runs elsewhere.`,
      about: null,
    });
  }
  if (cluster.nodes.ready > 0) {
    for (const { tasks, run, id, help } of stuck.listed) {
      const subject =
        tasks === 1
          ? `Task ${id}`
          : `${tasks.toLocaleString('en')} tasks of ${run.type === 'handler' ? run.name : KINDS[run.type]}`;
      alerts.push({
        level: 'bad',
        text: `${subject} can run on no node. ${help}`,
        about: `tasks/${encodeURIComponent(id)}`,
      });
    }
    if (stuck.more > 0) {
      const text = `Tasks of ${stuck.more.toLocaleString('en')} more ${stuck.more === 1 ? 'kind' : 'kinds'} can run on no node.`;
      alerts.push({ level: 'bad', text, about: 'tasks?state=pending' });
    }
  }
  for (const text of cluster.warnings)
    if (managers === null || !text.endsWith(UNRESPONSIVE_WARNING))
      alerts.push({ level: 'warn', text, about: null });
  const { disk } = cluster;
  if (disk !== null && disk.freeBytes < disk.sizeBytes * MIN_FREE_DISK_SHARE)
    alerts.push({
      level: 'warn',
      text: `The disk of this manager has ${Math.round(disk.freeBytes / 2 ** 20)} MiB left.`,
      about: null,
    });
  const failed = finished.failed
    .slice(-Math.ceil(HOUR_MS / finished.stepMs))
    .reduce((sum, count) => sum + count, 0);
  if (failed > 0)
    alerts.push({
      level: 'warn',
      text: `${failed === 1 ? 'A task' : `${failed} tasks`} failed in the last hour.`,
      about: 'failures',
    });
  return alerts;
}
