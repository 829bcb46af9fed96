import type { ClusterState } from '../../cluster/state/state.js';
import { type Alert, createAlert } from '../../model/alert.js';
import { summarizeError } from '../../model/error-text.js';
import type { InstanceFailure, Service } from '../../model/service.js';
import type { ClusterTime } from '../../model/time.js';
import type { ServiceStatus } from '../summaries/services.js';

const MAX_NAMED_SERVICES = 5;
const CRASHES = 3;
const WINDOW_MS = 600_000;
/** The alert ends when the service has not crashed for this long. */
const CALM_MS = 300_000;
/** Replicas that fail together, as when their database restarts, count as one crash. */
const MIN_GAP_MS = 1000;
/**
 * The reasons with which the managers end an instance because of its node or its worker. The record
 * of a failure has no field for that, and reading the task of each failure would be too slow.
 */
const NOT_A_CRASH =
  /^(?:node \S+ was (?:lost|removed)|the worker (?:was restarted|does not have)|the machine was rebooted|the drain deadline|preempted:)/;

/**
 * The services that look healthy now, but have crashed three times within ten minutes. A service
 * that is degraded, or whose rollout has failed, already has an alert that says more.
 */
export function computeCrashLoopAlerts(
  { services }: ClusterState,
  statuses: readonly ServiceStatus[],
  nowMs: ClusterTime,
  maxNamed = MAX_NAMED_SERVICES,
): Alert[] {
  return statuses
    .filter(({ state, counts }) => state === 'ready' && counts.desired > 0)
    .flatMap(({ id }) => {
      const service = services.byId.get(id);
      const crashes = service === undefined ? [] : listCrashes(service);
      const first = crashes.at(-CRASHES);
      const last = crashes.at(-1);
      if (first === undefined || last === undefined) return [];

      const areFarApart = last.at - first.at > WINDOW_MS;
      const hasCalmedDown = nowMs - last.at >= CALM_MS;
      if (areFarApart || hasCalmedDown) return [];

      const text = `Service ${id} keeps crashing: its instances have failed at least ${CRASHES} times within ${WINDOW_MS / 60_000} minutes. The last reason was: ${summarizeError(last.reason)}`;
      return createAlert('serviceCrashLooping', id, text, `services/${id}`);
    })
    .slice(0, maxNamed);
}

/** The crashes of the current version, oldest first. */
function listCrashes({ failures, version }: Service): InstanceFailure[] {
  const crashes: InstanceFailure[] = [];
  for (const failure of failures) {
    if (failure.version !== version || NOT_A_CRASH.test(failure.reason)) continue;
    const before = crashes.at(-1);
    if (before === undefined || failure.at - before.at >= MIN_GAP_MS) crashes.push(failure);
  }
  return crashes;
}
