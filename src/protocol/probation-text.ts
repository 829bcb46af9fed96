/** The words in which the command line and the dashboard describe a probation. */
import { formatNames } from '../model/counts.js';
import { summarizeError } from '../model/error-text.js';
import { WARM_UP_MS } from '../model/probation.js';
import type { ProbationView } from './schemas/probation.js';

const MAX_NAMED_HANDLERS = 50;

export const HANDLER_STATE_TEXTS = {
  failed: 'failed',
  comparing: 'being compared with the old version',
  inconclusive: 'had errors, but the comparison was inconclusive',
  untried: 'not tried by a complete job',
  notCompared: 'not compared',
  passed: 'passed',
} satisfies Record<ProbationView['handlers'][number]['state'], string>;

export const NOTHING_COMPARED =
  'nothing was compared, because no old worker with an SDK of 0.10.0 or later ran beside the new version. To keep an old worker during an update, run at least two replicas, or set update.maxSurge to 1 and update.maxUnavailable to 0. An exclusive service or the only writer of a volume can do neither';

/** Follows the reason of a rollout that probation has failed. */
export const ADVICE_FOR_GOOD_RELEASE = `If the release is good and only needs more than ${WARM_UP_MS / 1000} s to warm up, start its worker after the warm-up. If it cannot work beside the old version, for example because the database has no connections to spare, set update.maxSurge to 0. To deploy it without this check, set update.probation to false`;

/** Warns if tasks have failed only on the new version, although that has not failed the rollout. */
function describeSuspects(handlers: ProbationView['handlers']): string[] {
  if (handlers.some(({ state }) => state === 'failed')) return [];

  return handlers
    .filter(({ state, taskIds }) => state === 'inconclusive' && taskIds.length > 0)
    .map(
      ({ handler, taskIds }) =>
        `warning: handler ${handler} may be broken, because ${formatNames('task', taskIds)} failed on this version and then succeeded on the old version. That was too little evidence for a rollback. Check quorate failures, and go back with quorate applications rollback if necessary`,
    );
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
  lines.push(...describeSuspects(handlers));
  return hadOldWorker ? lines : [NOTHING_COMPARED, ...lines];
}
