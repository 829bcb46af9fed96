/** The words in which the command line and the dashboard describe a probation. */

import {
  HANDLER_STATE_TEXTS,
  STRIKES_TO_FAIL,
  SUCCESSES_TO_PASS,
} from '../../model/services/probation.ts';
import { summarizeError } from '../../model/tasks/error-text.ts';
import { formatNames } from '../../model/text/counts.ts';
import type { HandlerProbationView, ProbationView } from '../schemas/probation.ts';

const MAX_NAMED_HANDLERS = 50;

export const NOTHING_COMPARED =
  'nothing was compared, because no old worker ran beside the new version. To keep an old worker during an update, run at least two replicas, or set update.maxSurge to 1 and update.maxUnavailable to 0. An exclusive service or the only writer of a volume can do neither';

/** Follows the reason of a rollout that probation has failed. */
export const ADVICE_FOR_GOOD_RELEASE =
  'If the release is good and only needs longer to warm up, raise update.warmUp. If it cannot work beside the old version, for example because the database has no connections to spare, set update.maxSurge to 0. To deploy it without this check, set update.probation to false';

export const ADVICE_FOR_INCOMPATIBLE_RELEASE =
  'This version cannot continue workflows that the old version can. If the release drops those workflows on purpose, deploy it with update.probation: false';

const WARNING_WITHOUT_VERDICT =
  'warning: this version may be broken, because a handler has had errors and has not passed. Check quorate failures, and go back with quorate applications rollback if necessary';

export function describeResults(view: HandlerProbationView): string {
  const { successes, strikes, isWarmingUp, error } = view;
  if (successes >= SUCCESSES_TO_PASS && error !== null) return 'a stepMismatch after its pass';

  const counts = `${successes} of ${SUCCESSES_TO_PASS} successes, ${strikes} of ${STRIKES_TO_FAIL} strikes`;
  return isWarmingUp ? `${counts}; it has failed, but may still be warming up` : counts;
}

/** Says for which handlers the rollout is waiting, or returns null if there are none. */
export function describeProbationWait(probation?: ProbationView): string | null {
  const awaited = probation?.handlers.filter(({ state }) => state === 'comparing') ?? [];
  if (awaited.length === 0) return null;

  const texts = awaited.map((each) => `handler ${each.handler} (${describeResults(each)})`);
  return `waiting for tasks to succeed on the new version: ${texts.join(', ')}`;
}

/** One line for each state that a handler has, such as `passed: handlers mail, report`. */
export function formatProbation({ hadOldWorker, handlers }: ProbationView): string[] {
  const lines = Object.entries(HANDLER_STATE_TEXTS).flatMap(([state, text]) => {
    const inState = handlers.filter((each) => each.state === state);
    if (inState.length === 0) return [];

    const names = inState.map(({ handler }) => handler);
    // The error of a handler that has failed is already in the failure of the rollout.
    const error = state === 'failed' ? null : inState[0]?.error;
    const example = error ? ` (${summarizeError(error)})` : '';
    return `${text}: ${formatNames('handler', names, MAX_NAMED_HANDLERS)}${example}`;
  });

  const states = new Set(handlers.map(({ state }) => state));
  if (states.has('inconclusive') && !states.has('failed')) lines.push(WARNING_WITHOUT_VERDICT);
  return hadOldWorker ? lines : [NOTHING_COMPARED, ...lines];
}
