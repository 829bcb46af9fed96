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
 * A failure that was stored under cluster version 6 has no `cause`, but that version's reasons for a
 * lost instance can no longer change. Delete this pattern together with the rule `failureCauses`.
 */
const LOST_UNDER_VERSION_6 =
  /^(?:node \S+ was (?:lost|removed)|the worker (?:was restarted|does not have)|the machine was rebooted|the drain deadline|preempted:)/;

const isCrash = ({ cause, reason }: InstanceFailure): boolean =>
  cause === undefined ? !LOST_UNDER_VERSION_6.test(reason) : cause === 'crash';

/**
 * The services that have crashed three times within ten minutes. Each crash leaves the service
 * degraded for a moment. The alert goes on during that moment, because Prometheus would otherwise
 * begin its wait again at every crash, and would never fire.
 */
export function computeCrashLoopAlerts(
  { services }: ClusterState,
  statuses: readonly ServiceStatus[],
  nowMs: ClusterTime,
  maxNamed = MAX_NAMED_SERVICES,
): Alert[] {
  return statuses
    .filter(
      ({ state, counts }) => (state === 'ready' || state === 'degraded') && counts.desired > 0,
    )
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
    if (failure.version !== version || !isCrash(failure)) continue;
    const before = crashes.at(-1);
    if (before === undefined || failure.at - before.at >= MIN_GAP_MS) crashes.push(failure);
  }
  return crashes;
}
