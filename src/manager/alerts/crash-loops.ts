import {
  CRASH_LOOP_CRASHES,
  CRASH_LOOP_WINDOW_MS,
  findCrashLoop,
} from '../../cluster/queries/services/crash-loops.js';
import type { ClusterState } from '../../cluster/state/state.js';
import { type Alert, createAlert } from '../../model/alert.js';
import { asRunning } from '../../model/service.js';
import { summarizeError } from '../../model/tasks/error-text.js';
import type { ClusterTime } from '../../model/time.js';
import type { ServiceStatus } from '../summaries/services.js';

const MAX_NAMED_SERVICES = 5;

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
    .filter(isLeftAlone)
    .flatMap(({ id }) => {
      const service = services.byId.get(id);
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
