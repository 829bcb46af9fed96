/* When a version of a service keeps crashing. The alert and the planner of updates share this rule. */

import type { InstanceFailure, Service } from '../../../model/service.ts';
import type { ClusterTime } from '../../../model/time.ts';

export const CRASH_LOOP_CRASHES = 3;
export const CRASH_LOOP_WINDOW_MS = 600_000;
/** A crash loop is over when the version has not crashed for this long. */
const CALM_MS = 300_000;
/** Replicas that fail together, as when their database restarts, count as one crash. */
const MIN_GAP_MS = 1000;

/** Returns the latest crash if the version has crashed three times within ten minutes, or else null. */
export function findCrashLoop(
  service: Service,
  version: number,
  nowMs: ClusterTime,
): InstanceFailure | null {
  const crashes = listCrashes(service, version);
  const first = crashes.at(-CRASH_LOOP_CRASHES);
  const last = crashes.at(-1);
  if (first === undefined || last === undefined) return null;

  const areFarApart = last.at - first.at > CRASH_LOOP_WINDOW_MS;
  const hasCalmedDown = nowMs - last.at >= CALM_MS;
  return areFarApart || hasCalmedDown ? null : last;
}

/** Oldest first. */
function listCrashes({ failures }: Service, version: number): InstanceFailure[] {
  const crashes: InstanceFailure[] = [];
  for (const failure of failures) {
    if (failure.version !== version || failure.cause !== 'crash') continue;
    const before = crashes.at(-1);
    if (before === undefined || failure.at - before.at >= MIN_GAP_MS) crashes.push(failure);
  }
  return crashes;
}
