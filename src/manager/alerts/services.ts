import {
  CRASH_LOOP_CRASHES,
  CRASH_LOOP_WINDOW_MS,
  findCrashLoop,
} from '../../cluster/queries/services/crash-loops.ts';
import { findEligibleNodes, observeAll } from '../../cluster/queries/services/services.ts';
import { getLabel } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import { inScope } from '../../model/access/scope.ts';
import {
  type Alert,
  type AlertCode,
  compareAlerts,
  createAlert,
  type DetailedAlert,
} from '../../model/alert.ts';
import { taskId } from '../../model/ids.ts';
import { queueOf } from '../../model/queue.ts';
import { asRunning, getVersion, type Service, toInstanceSpec } from '../../model/service.ts';
import { describeUnkeptPath, listUnkeptPaths } from '../../model/services/image-volumes.ts';
import { summarizeError } from '../../model/tasks/error-text.ts';
import { shell } from '../../model/text/shell.ts';
import type { WallTime } from '../../model/time.ts';
import { formatHealthy, isDegradedAfterRollback } from '../../protocol/text/instances.ts';
import type { Replica } from '../replica/replica.ts';
import type { ServiceStatus } from '../summaries/services.ts';
import type { DiagnosedService } from './service-causes.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_SERVICES = 5;
const HOUR_MS = 3_600_000;

/** At most one alert for each service, worst first. */
export function computeServiceAlerts(
  services: readonly DiagnosedService[],
  dateMs: WallTime,
  maxNamed = MAX_NAMED_SERVICES,
): DetailedAlert[] {
  const all = services
    .flatMap((service) => findServiceAlert(service, dateMs) ?? [])
    .sort((a, b) => compareAlerts(a, b) || a.text.localeCompare(b.text));
  const worstUnnamed = all[maxNamed];
  if (worstUnnamed === undefined) return all;

  // The remaining services share one alert, which has the code and level of the worst of them.
  const more = all.length - maxNamed;
  const servicesNeed = more === 1 ? 'service needs' : 'services need';
  const text = `${more} more ${servicesNeed} attention: see quorate services.`;
  return [...all.slice(0, maxNamed), { ...worstUnnamed, subject: null, text, about: 'services' }];
}

interface Finding {
  readonly code: AlertCode;
  /** The end of the sentence that counts the healthy instances. */
  readonly detail: string;
}

function findServiceAlert(status: DiagnosedService, dateMs: WallTime): DetailedAlert | null {
  const { id, counts } = status;
  if (status.state === 'removing') return null;

  const about = `services/${id}`;

  if (status.cause === 'lastNodeLost') {
    const text = `Service ${id} has no healthy instance, because the last node that could run the service is lost.`;
    return { ...createAlert('serviceDegraded', id, text, about), facts: { isDown: true } };
  }

  // An update that waits for its migration or its image is no problem, unless the old version goes
  // down meanwhile. That can happen if the migration locks a table, and may then last for an hour.
  const isDown = counts.desired > 0 && counts.healthy === 0;
  const isOldVersionDown = isDown && status.version > 1;
  const isOldVersionInTrouble =
    isOldVersionDown || status.cause === 'oldVersionUnhealthy' || status.cause === 'notRepaired';
  const isUpdateWaiting = status.held;
  if (isUpdateWaiting && !isOldVersionInTrouble) return null;

  const finding = findRolloutTrouble(status, dateMs) ?? findShortage(status);
  if (finding === null) return null;

  const text = `Service ${id} has ${formatHealthy(counts.healthy, counts.desired)} instances healthy${finding.detail}`;
  // An outage keeps one code while its reason changes. Otherwise, Prometheus would report it as
  // resolved when, for example, a repair is deployed and waits for its migration.
  const lacksInstances = counts.healthy < counts.desired || status.cause === 'notRepaired';
  const alert = createAlert(lacksInstances ? 'serviceDegraded' : finding.code, id, text, about);
  return isDown ? { ...alert, facts: { isDown } } : alert;
}

function findRolloutTrouble(
  { id, state, blocked, held, rollout }: ServiceStatus,
  dateMs: WallTime,
): Finding | null {
  if (blocked !== null) return { code: 'serviceBlocked', detail: `, and is blocked: ${blocked}.` };
  if (held)
    return {
      code: 'serviceBlocked',
      detail: shell`, and its update is waiting: see quorate services ${id}.`,
    };

  const { failure } = rollout;
  if (failure === null) return null;
  if (rollout.state === 'failed')
    return {
      code: 'rolloutFailed',
      detail: `. Version ${failure.version} failed: ${failure.reason}`,
    };

  if (isDegradedAfterRollback({ state, rollout })) return null;
  // Report a rollback for an hour only: it stays the latest rollout until the next update, if any.
  if (rollout.state === 'rolledBack' && dateMs - failure.at >= HOUR_MS) return null;
  return {
    code: 'rolloutRolledBack',
    detail: `. Version ${failure.version} failed and was rolled back: ${failure.reason}`,
  };
}

function findShortage({ id, state, counts, version, cause }: DiagnosedService): Finding | null {
  const degraded = (why: string): Finding => ({
    code: 'serviceDegraded',
    detail: `${why}: see ${shell`quorate services ${id}`}.`,
  });

  if (cause === 'notRepaired') return degraded(`, and version ${version} has not repaired it yet`);
  if (cause === 'startOverdue')
    return degraded(`, and version ${version} has not started within its healthyDeadline`);
  if (cause === 'stopOverdue')
    return degraded(`, and an instance has been stopping for longer than its healthyDeadline`);
  if (cause === 'oldVersionUnhealthy')
    return degraded(', and an instance of the previous version does not pass its health check');
  if (state !== 'degraded' || cause === 'recycling') return null;

  const isRecovering = counts.desired > 0 && counts.healthy >= counts.desired;
  return degraded(isRecovering ? ', but an instance was restarted just now' : '');
}

/** Warns of services with an instance that the kernel may soon kill for its memory. */
export function computeMemoryAlerts({ leadership }: Replica, query: AlertQuery): DetailedAlert[] {
  const { state, scope, maxNamed = MAX_NAMED_SERVICES } = query;
  const byService = new Map<string, DetailedAlert>();
  for (const id of leadership?.taskUsage.listNearLimit() ?? []) {
    const task = state.tasks.get(taskId(id));
    const used = task && leadership?.taskUsage.get(task)?.used;
    if (!task || !used || !inScope(scope, queueOf(task))) continue;

    const service = task.options.serviceId as string;
    const text = `Instance ${id} uses ${used.memoryMiB} of its ${task.options.resources.memoryMiB} MiB of memory, and will be killed if it needs more. Look for a leak, or raise the limit: see ${shell`quorate services ${service}`}.`;
    byService.set(service, createAlert('serviceMemoryHigh', service, text, `services/${service}`));
    if (byService.size === maxNamed) break;
  }
  return [...byService.values()];
}

/**
 * The services that have crashed three times within ten minutes. Each crash leaves the service
 * degraded for a moment. The alert goes on during that moment, because Prometheus would otherwise
 * begin its wait again at every crash, and would never fire.
 */
export function computeCrashLoopAlerts(
  statuses: readonly ServiceStatus[],
  query: AlertQuery,
): Alert[] {
  const { state, nowMs, maxNamed = MAX_NAMED_SERVICES } = query;
  return statuses
    .filter(isLeftAlone)
    .flatMap(({ id }) => {
      const service = state.services.byId.get(id);
      const last = service && findCrashLoop(service, asRunning(service).version, nowMs);
      if (!last) return [];

      const text = `Service ${id} keeps crashing: its instances have failed at least ${CRASH_LOOP_CRASHES} times within ${CRASH_LOOP_WINDOW_MS / 60_000} minutes. The last reason was: ${summarizeError(last.reason)}`;
      return createAlert('serviceCrashLooping', id, text, `services/${id}`);
    })
    .slice(0, maxNamed);
}

/**
 * Whether the service should have instances, and nothing is replacing them. An update that is held
 * replaces nothing, and may wait for its migration for an hour.
 */
function isLeftAlone({ state, held, counts }: ServiceStatus): boolean {
  const isReplacing = state === 'removing' || (state === 'updating' && !held);
  return !isReplacing && counts.desired > 0;
}

/**
 * The services whose image declares a VOLUME that no volume keeps. That path may hold only a cache,
 * so the alert ends an hour after the version was created.
 */
export function computeImageVolumeAlerts(query: AlertQuery): Alert[] {
  const { state, scope, nowMs, maxNamed = MAX_NAMED_SERVICES } = query;
  return [...state.services.byId.values()]
    .filter(({ queue, replicas }) => inScope(scope, queue) && replicas !== 0)
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .flatMap((service) => {
      const { id } = service;
      const { template, createdAt } = getVersion(service);
      const [path] = listUnkeptPaths(service, template);
      if (path === undefined || nowMs - createdAt >= HOUR_MS) return [];
      const text = `Service ${id}: ${describeUnkeptPath(path)}.`;
      return createAlert('imageVolumeNotKept', id, text, `services/${id}`);
    })
    .slice(0, maxNamed);
}

/**
 * Names the settled services that are spread unevenly: one zone has at least two more instances
 * than another zone that has a matching node. PERF: O(nodes) for each service with `spreadBy`.
 */
export function computeSpreadAlerts(
  summaries: readonly ServiceStatus[],
  query: AlertQuery,
): Alert[] {
  const { state, maxNamed = MAX_NAMED_SERVICES } = query;
  return summaries
    .filter(({ state: phase, counts }) => phase === 'ready' && counts.total === counts.desired)
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .flatMap(({ id }) => findSpreadAlert(state, state.services.byId.get(id) as Service) ?? [])
    .slice(0, maxNamed);
}

function findSpreadAlert(state: ClusterState, service: Service): Alert | null {
  const { id, spreadBy } = service;
  if (spreadBy === null) return null;

  const byName = [...countByZone(state, service, spreadBy)].sort();
  const zones = byName.map(([name, count]) => ({ name, count })).sort((a, b) => b.count - a.count);
  const most = zones[0];
  const least = zones.at(-1);
  if (most === undefined || least === undefined || most.count - least.count < 2) return null;

  const text = `Service ${id} has ${most.count} instances in ${spreadBy}=${most.name}, and ${least.count} in ${spreadBy}=${least.name}: to spread the instances evenly, make sure that the nodes have room, then scale the service up and down again.`;
  return createAlert('spreadUneven', id, text, `services/${id}`);
}

/**
 * Counts the healthy instances in each zone, which is a value of the node label `spreadBy`. A zone
 * without instances is listed if it has a node that could run the service.
 */
function countByZone(state: ClusterState, service: Service, spreadBy: string): Map<string, number> {
  const counts = new Map<string, number>();
  const add = (node: NodeEntry, count: number): void => {
    const zone = getLabel(node, spreadBy) ?? '';
    if (zone !== '' || count > 0) counts.set(zone, (counts.get(zone) ?? 0) + count);
  };

  for (const node of findEligibleNodes(state, toInstanceSpec(service, getVersion(service))))
    add(node, 0);
  for (const { instance, state: health } of observeAll(state, service.id)) {
    const nodeId = state.tasks.get(instance.id)?.status.nodeId;
    const node = nodeId && state.nodes.get(nodeId);
    if (node && health === 'healthy') add(node, 1);
  }

  return counts;
}
