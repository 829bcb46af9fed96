import type { ClusterState } from '../../../cluster/state/state.js';
import type { AbortedStepsChoice } from '../../../model/history.js';
import { hasRule } from '../../../model/versions.js';
import { requireRule } from './rules.js';

/**
 * Returns the choice about aborted steps that a retry may write to the log, if there is one.
 *
 * Before cluster version 6, a retry keeps every step. So `keep` is accepted and left out of the log,
 * which lets the same script work before and after the upgrade finishes.
 *
 * @throws QuorateError upgradeUnfinished for `repeat` before cluster version 6.
 */
export function parseAbortedSteps(
  state: ClusterState,
  choice: AbortedStepsChoice | undefined,
): AbortedStepsChoice | undefined {
  if (choice === 'repeat') requireRule(state, 'abortedSteps', 'repeating aborted steps');
  return hasRule(state, 'abortedSteps') ? choice : undefined;
}
