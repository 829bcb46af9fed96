/*
 * Every reason for which work may not run again, in the order in which the leader asks (check.ts).
 * Each row has the `ways` in that it refuses (facts.ts), its function, and the option that overrides
 * it. A dry run asks what its retry would ask. The retry of a workflow is a retry of the task that
 * stands for that workflow, and `apply` then checks each member by itself.
 *
 * `apply` never reads this table, or the edit of a row would change the stored format. It repeats
 * whatever can change while a command is on its way (cluster/commands/tasks/retry.ts).
 *
 * Rules: docs/guides/managing-tasks.md#why-a-task-may-not-run-again.
 */

import * as apply from '../../../../cluster/commands/tasks/retry-checks.ts';
import type { Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import type { Rejection } from '../../../../model/command.ts';
import type { Task } from '../../../../model/task.ts';
import { isComplete } from '../../../../model/workflow.ts';
import type { Refusal } from '../bulk/change.ts';
import * as copy from './copy-refusals.ts';
import type { Candidate, Facts, RetryOptions, Way } from './facts.ts';
import * as retry from './retry-refusals.ts';

export type Verdict = Rejection | Refusal | null;
type Check = (reader: Reader, task: Task, options: RetryOptions, facts: Facts) => Verdict;

export interface Reason {
  readonly ways: readonly Way[];
  readonly check?: Check;
  /** For a reason that needs the search among the finished tasks. */
  readonly afterSearch?: (facts: Facts, candidate: Candidate) => Verdict;
  /** For a reason that only `apply` can decide, so that no dry run shows it: its function there. */
  readonly onlyApply?: string;
  readonly override?: keyof RetryOptions;
}

const UNNAMED = ['filter', 'dependent'] as const;
const RETRIES = ['id', ...UNNAMED] as const;
const NEW_COPIES = ['rerun', 'edit'] as const;
const COPIES = [...NEW_COPIES, 'repeatedCopy'] as const;
const NAMED = ['id', ...NEW_COPIES] as const;
const ALL = [...RETRIES, ...NEW_COPIES] as const;

/** A retry of a task that is unfinished or complete does not reopen that task. */
function ifReopened(check: Check): Check {
  return (reader, task, options, facts) => {
    const isReopened = task.status.finishedAt !== null && !isComplete(task);
    return isReopened || facts.isCopy ? check(reader, task, options, facts) : null;
  };
}

/** An undoing is owed even if the task could no longer do its work. */
const ifWorks = (check: Check): Check =>
  ifReopened((reader, task, options, facts) =>
    facts.isCopy || !apply.onlyUndoes(task, options) ? check(reader, task, options, facts) : null,
  );

export const REASONS = {
  /** The token may not run all that the retry starts. First, as other refusals may quote a child. */
  rights: { ways: RETRIES, check: retry.checkRights },
  /** The cluster has made the task for a service or a volume. */
  notAJob: { ways: [...RETRIES, ...COPIES], check: ifReopened(apply.checkRetriedKind) },
  /** A workflow or array cannot be copied. */
  workflow: { ways: COPIES, check: copy.checkWorkflow },
  /** A plain copy would lack what the member gets from its workflow. */
  member: { ways: ['rerun'], check: copy.checkMember },
  /** Only the runs of its schedule get the task's secrets or network. */
  needsSchedule: { ways: COPIES, check: copy.checkSchedule },
  /** The copy would show the `env` or the files of another token to the caller. */
  hiddenValues: { ways: COPIES, check: copy.checkReadableEnv },
  /** A delete of the task has begun, or a damaged disk has lost its record. */
  incompleteRecord: { ways: RETRIES, check: ifReopened(apply.checkRecord) },
  /** The task's children are still being cancelled. */
  stoppingChildren: { ways: RETRIES, check: ifReopened(apply.checkOpenChildren) },
  /** With `fresh`, the task would forget steps that must still be undone. */
  forgottenUndo: { ways: RETRIES, check: ifReopened(apply.checkForgottenUndo) },
  /** The files that were sent with the task are no longer kept. */
  filesGone: { ways: ALL, check: ifWorks(apply.checkArchive) },
  /** The stored steps would lead to the same end, as after an undoing. */
  sameEnd: { ways: RETRIES, check: ifWorks(apply.checkReplay), override: 'fresh' },
  /** The task's deadline has passed. */
  deadline: { ways: RETRIES, check: ifWorks(apply.checkDeadline) },
  /** A step has returned after a cancel, and may have done only part of its work. */
  abortedStep: { ways: RETRIES, check: ifWorks(apply.checkAbortedSteps), override: 'abortedSteps' },
  /** Somebody has cancelled the task by force. */
  forcedCancel: { ways: UNNAMED, check: retry.checkForcedCancel },
  /** The task has not finished. */
  unfinished: { ways: ['rerun'], check: copy.checkFinished },
  /** A dependency, which the copy would have too, is no longer kept. */
  copyLacksDependency: { ways: ['rerun'], check: copy.checkDependencies },
  /** An unfinished task has the unique key. An edit can change the key, so its submit decides. */
  copyKeyTaken: { ways: ['rerun'], check: copy.checkKeyHolder },
  /** A member with `ranAndFailed` or `always` has run after the failure. */
  rollback: { ways: ALL, check: retry.checkRollbacks, override: 'afterRollback' },
  /** The task can still be retried or undone, so a copy could do its work twice. */
  needsRetry: { ways: ['rerun'], afterSearch: copy.checkNoRetry },
  /** A task outside the workflow has run as a rollback after the failure. */
  separateRollback: { ways: ALL, afterSearch: retry.checkSeparate, override: 'afterRollback' },
  /** A parent no longer waits for this child, and may have undone its work. */
  givenUp: { ways: NAMED, afterSearch: retry.checkAncestors, override: 'afterRollback' },
  /** The same without an override, because programs pass `afterRollback` in bulk for cleanups. */
  givenUpUnnamed: { ways: UNNAMED, afterSearch: retry.checkAncestors },
  /** A newer task has the unique key of this member or child, which no `rerun` can replace. */
  outdatedMember: { ways: ['id'], afterSearch: retry.checkMemberKey, override: 'afterRollback' },
  /** A newer task has the unique key of the task, or of a workflow or parent above it. */
  outdated: { ways: RETRIES, afterSearch: retry.checkKeys },
  /** The retry would run an outdated member or child again. */
  outdatedBelow: { ways: RETRIES, afterSearch: retry.checkKeysBelow, override: 'fresh' },
  /** A newer task with the unique key may have succeeded, and been removed since. */
  maybeOutdated: { ways: UNNAMED, afterSearch: retry.checkLostSuccess },
  /** The task has succeeded or is still stopping, or `fresh` does not suit it. */
  wrongState: { ways: RETRIES, onlyApply: 'retryTask' },
  /** Another task holds the unique key, or a run of the same schedule is unfinished. */
  keyTaken: { ways: ALL, onlyApply: 'checkKey, checkOverlap, or the submit' },
  /** The queue or the cluster has no room for the task. */
  noRoom: { ways: ALL, onlyApply: 'checkRetrySpace, or the submit' },
  /** The task needs a dependency that is no longer kept. */
  dependencyGone: { ways: RETRIES, onlyApply: 'checkLinks' },
  /** In an ordered group, the task would wait for a task that waits for it. */
  deadlock: { ways: RETRIES, onlyApply: 'checkOrder' },
  /** The member's workflow was deleted, has succeeded, or is stopping. */
  closedWorkflow: { ways: RETRIES, onlyApply: 'reopenParent' },
} satisfies Record<string, Reason>;
