/*
 * A task keeps the rules under which it began. Suppose that a release changes what a step returns,
 * and that a task is halfway through its steps during the upgrade. Its replay must get the same
 * values as its first run, or it could take another branch.
 *
 * So each history has a *rules version*, which is the cluster version whose rules the handler
 * follows:
 *
 * 1. While a task has no history, its assignment offers the cluster's version. A child is offered
 *    its parent's version instead. Otherwise a newer rule could fail the child of a saga that is
 *    halfway through, and the saga would be undone.
 * 2. The worker follows that version, or its own newest version if that is lower. It names the
 *    version in its writes, and the first write fixes the version in the history's header.
 * 3. Later assignments have the version of the header, and avoid workers that do not know it.
 *
 * A history that began under cluster version 10, or on a worker of 0.13.0, has no rules version.
 *
 * `continueAsNew` keeps the rules version, and a fresh retry drops it.
 */

import {
  getNewestVersion,
  hasRule,
  RULES,
  type Rule,
  VERSIONS,
  type Versioned,
} from '../versions.ts';
import type { HistoryHeader } from './stored-history.ts';

/** An assignment, a write, or the header of a history. */
interface WithRulesVersion {
  readonly rulesVersion?: number;
}

/** Whether the handler of a task follows a rule. */
export const hasTaskRule = ({ rulesVersion = 0 }: WithRulesVersion, rule: Rule): boolean =>
  rulesVersion >= RULES[rule];

/** The rules version for the next assignment of a task. `parentHeader` is only for a child. */
export function chooseRulesVersion(
  state: Versioned,
  header: HistoryHeader | null,
  parentHeader: HistoryHeader | null,
): number | undefined {
  // Signals and chunks create a header too, but no later attempt replays them.
  const hasBegun = header !== null && header.length + header.counts.value > 0;
  if (hasBegun) return header.rulesVersion;
  if (!hasRule(state, 'taskRules')) return undefined;

  // A parent from before the first rules version has always had children with that version.
  if (parentHeader !== null) return parentHeader.rulesVersion ?? RULES.taskRules;
  return state.version.number;
}

/** The rules version that a worker of this build follows in an attempt. */
export const acceptRulesVersion = ({ rulesVersion }: WithRulesVersion): number | undefined =>
  rulesVersion === undefined ? undefined : Math.min(rulesVersion, getNewestVersion(VERSIONS));
