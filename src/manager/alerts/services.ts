import { inScope, type Scope } from '../../model/access/scope.js';
import {
  type AlertCode,
  compareAlerts,
  createAlert,
  type DetailedAlert,
} from '../../model/alert.js';
import { taskId } from '../../model/ids.js';
import { queueOf } from '../../model/queue.js';
import type { WallTime } from '../../model/time.js';
import type { Replica } from '../replica/replica.js';
import type { ServiceStatus } from '../summaries/services.js';
import type { DiagnosedService } from './service-causes.js';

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

  const text = `Service ${id} has ${counts.healthy} of ${counts.desired} instances healthy${finding.detail}`;
  // An outage keeps one code while its reason changes. Otherwise, Prometheus would report it as
  // resolved when, for example, a repair is deployed and waits for its migration.
  const lacksInstances = counts.healthy < counts.desired || status.cause === 'notRepaired';
  const alert = createAlert(lacksInstances ? 'serviceDegraded' : finding.code, id, text, about);
  return isDown ? { ...alert, facts: { isDown } } : alert;
}

function findRolloutTrouble(
  { id, blocked, held, rollout }: ServiceStatus,
  dateMs: WallTime,
): Finding | null {
  if (blocked !== null) return { code: 'serviceBlocked', detail: `, and is blocked: ${blocked}.` };
  if (held)
    return {
      code: 'serviceBlocked',
      detail: `, and its update is waiting: see quorate services ${id}.`,
    };

  const { failure } = rollout;
  if (failure === null) return null;
  if (rollout.state === 'failed')
    return {
      code: 'rolloutFailed',
      detail: `. Version ${failure.version} failed: ${failure.reason}`,
    };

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
    detail: `${why}: see quorate services ${id}.`,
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
export function computeMemoryAlerts(
  { state, leadership }: Replica,
  scope: Scope,
  maxNamed = MAX_NAMED_SERVICES,
): DetailedAlert[] {
  const byService = new Map<string, DetailedAlert>();
  for (const id of leadership?.taskUsage.listNearLimit() ?? []) {
    const task = state.tasks.get(taskId(id));
    const used = task && leadership?.taskUsage.get(task)?.used;
    if (!task || !used || !inScope(scope, queueOf(task))) continue;

    const service = task.options.serviceId as string;
    const text = `Instance ${id} uses ${used.memoryMiB} of its ${task.options.resources.memoryMiB} MiB of memory, and will be killed if it needs more. Look for a leak, or raise the limit: see quorate services ${service}.`;
    byService.set(service, createAlert('serviceMemoryHigh', service, text, `services/${service}`));
    if (byService.size === maxNamed) break;
  }
  return [...byService.values()];
}
