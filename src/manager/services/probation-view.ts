/**
 * What users see of a probation (model/services/probation.ts), during its rollout and afterwards.
 */

import { listVersionHandlers } from '../../cluster/queries/services/instance-workers.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { isWithin, type Scope } from '../../model/access/scope.ts';
import { findCurrentProbation, type Service } from '../../model/service.ts';
import {
  getTally,
  getWaitEnd,
  HANDLER_STATES,
  type HandlerState,
  hasFailedOnNew,
  hasPassed,
  isRefused,
  type Tally,
} from '../../model/services/probation.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { HandlerProbationView, ProbationView } from '../../protocol/schemas/probation.ts';

/** Returns null if the latest rollout is not judged, or if none of its workers has registered. */
export function describeProbation(
  state: ClusterState,
  service: Service,
  nowMs: ClusterTime,
  scope: Scope,
): ProbationView | null {
  const { probation, rollout } = service;
  if (probation === undefined) return null;
  const { version, hadOldWorker, startedAt, tallies } = probation;
  if (rollout.failure?.version !== version && startedAt < rollout.startedAt) return null;

  // Of a handler's two tallies, users see the one that needs their attention more.
  const describeHandler = (handler: string): HandlerProbationView => {
    const describe = (isWoken: boolean): HandlerProbationView =>
      describeTally(service, getTally(probation, { handler, isWoken }), nowMs, scope);
    const [fresh, woken] = [describe(false), describe(true)];
    const isWokenWorse = HANDLER_STATES.indexOf(woken.state) < HANDLER_STATES.indexOf(fresh.state);
    return isWokenWorse ? woken : fresh;
  };

  const offered = listVersionHandlers(state, { ...service, version });
  const started = tallies.filter(({ hasStarted }) => hasStarted).map(({ handler }) => handler);
  const names = [...new Set([...offered, ...started])].sort();
  return { version, hadOldWorker, handlers: names.map(describeHandler) };
}

function describeTally(
  service: Service,
  tally: Tally,
  nowMs: ClusterTime,
  scope: Scope,
): HandlerProbationView {
  const { handler, successes, strikes, warmUpEndsAt, latestFailure } = tally;
  const state = getState(service, tally, nowMs);
  const isVisible = latestFailure !== null && isWithin([latestFailure.queue], scope);
  const shown = isVisible && state !== 'passed' ? latestFailure : null;

  return {
    handler,
    state,
    successes,
    strikes,
    isWarmingUp: state === 'comparing' && warmUpEndsAt !== null && nowMs < warmUpEndsAt,
    error: shown?.error ?? null,
    taskId: shown?.taskId ?? null,
  };
}

function getState(service: Service, tally: Tally, nowMs: ClusterTime): HandlerState {
  if (isRefused(tally)) return 'failed';
  if (findCurrentProbation(service) !== null && nowMs < getWaitEnd(tally)) return 'comparing';
  if (hasPassed(tally) && tally.mismatchedIds === undefined) return 'passed';
  if (tally.successes > 0 && !tally.hasHadStrike) return 'working';
  return hasFailedOnNew(tally) ? 'inconclusive' : 'untried';
}
