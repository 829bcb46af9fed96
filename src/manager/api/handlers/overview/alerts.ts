import type { RunKind } from '../../../../cluster/state/entries.js';
import type { Overview } from '../../../../protocol/schemas/overview.js';
import type { ServiceSummary } from '../../../../protocol/schemas/services.js';
import { describePause } from '../pauses.js';
import { computeQueueAlerts } from './queue-alerts.js';

const MAX_NAMED_NODES = 5;
const MAX_NAMED_SERVICES = 5;
const HOUR_MS = 3_600_000;
/** A disk with a smaller share of free space is reported. */
const MIN_FREE_DISK_SHARE = 0.1;

export const describeUnresponsive = (manager: string): string =>
  `Manager ${manager} does not respond to the leader.`;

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
const KINDS = { exec: 'programs', container: 'containers', workflow: 'workflows' } as const;

type Alert = Overview['alerts'][number];

const NO_GROUPS = { listed: [], more: 0 };

/** Lists the problems that need a person, worst first. */
export function computeAlerts(
  { at, cluster, managers, nodes, finished, queues }: Omit<Overview, 'alerts'>,
  stuck: { readonly listed: readonly UnschedulableGroup[]; readonly more: number } = NO_GROUPS,
  services: readonly ServiceSummary[] = [],
  ofState: readonly Alert[] = [],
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
      about: lost.length === 1 ? `nodes/${encodeURIComponent(names)}` : 'nodes?text=lost',
    });
  }
  alerts.push(...ofState.filter(({ level }) => level === 'bad'));
  const ofServices = computeServiceAlerts(services, at);
  alerts.push(...ofServices.filter(({ level }) => level === 'bad'));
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
      alerts.push({ level: 'bad', text, about: 'tasks?state=pending&pendingReason=noSuchNode' });
    }
  }
  alerts.push(...ofServices.filter(({ level }) => level !== 'bad'));
  alerts.push(...computeQueueAlerts(queues, cluster.paused));
  alerts.push(...ofState.filter(({ level }) => level !== 'bad'));
  // These warnings have their own entries.
  const listed = new Set([
    ...cluster.paused.map(describePause),
    ...ofState.map(({ text }) => text),
    ...(managers ?? []).map(({ name }) => describeUnresponsive(name)),
  ]);
  for (const text of cluster.warnings.filter((each) => !listed.has(each)))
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
  const isCounted = finished.completeSince <= Math.max(finished.startAt, at - HOUR_MS);
  if (failed > 0)
    alerts.push({
      level: 'warn',
      text: `${failed === 1 ? 'A task' : `${failed} tasks`}${isCounted ? '' : ' or more'} failed in the last hour.`,
      about: 'failures?since=1h',
    });
  return alerts;
}

/** At most one for each service, worst first. `at` is the date. */
function computeServiceAlerts(services: readonly ServiceSummary[], at: number): Alert[] {
  const all = services
    .flatMap((service) => findServiceAlert(service, at) ?? [])
    .sort((a, b) => a.level.localeCompare(b.level) || a.text.localeCompare(b.text));
  const more = all.splice(MAX_NAMED_SERVICES);
  if (more[0] === undefined) return all;
  const text = `${more.length} more ${more.length === 1 ? 'service needs' : 'services need'} attention: see quorate services.`;
  return [...all, { level: more[0].level, text, about: 'services' }];
}

function findServiceAlert(service: ServiceSummary, at: number): Alert | null {
  const { id, state, counts, blocked, rollout } = service;
  if (state === 'removing' || service.held) return null;
  const { failure } = rollout;
  const about = `services/${id}`;
  const isShort = counts.healthy < counts.desired;
  const health = `Service ${id} has ${counts.healthy} of ${counts.desired} instances healthy`;
  if (blocked !== null)
    return {
      level: isShort ? 'bad' : 'warn',
      text: `${health}, and is blocked: ${blocked}.`,
      about,
    };
  // Report a rollback for an hour only: it stays the latest rollout until the next update, if any.
  if (failure !== null && (rollout.state !== 'rolledBack' || at - failure.at < HOUR_MS))
    return {
      level: isShort || rollout.state === 'failed' ? 'bad' : 'warn',
      text: `${health}. Version ${failure.version} failed${rollout.state === 'failed' ? '' : ' and was rolled back'}: ${failure.reason}`,
      about,
    };
  return state === 'degraded'
    ? { level: 'bad', text: `${health}: see quorate services ${id}.`, about }
    : null;
}
