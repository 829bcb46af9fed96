/*
 * Decides whose fault a failed run is. Suppose that a mail job throws on node w3, which runs a new
 * version of the mailer. The input may be bad, the disk of w3 may be full, or the new version may be
 * broken. Only in the first case should the job pay with an attempt. Otherwise the job *moves*: its
 * run ends as `rejected`, and the job continues on another worker.
 *
 * `findBlame` asks five mechanisms in this order, and the first that applies decides:
 *
 * 1. The worker has left the next try of a step to the other version.
 * 2. The worker's version is on probation, or has been rolled back (probation.ts).
 * 3. The worker has refused the input.
 * 4. The worker cannot continue a history while its service is being updated.
 * 5. The node's breaker, which counts every error that may be retried (health.ts).
 *
 * Rules: docs/reference/attempt-rules.md and docs/reference/probation-rules.md.
 */

import { attemptLimit } from '../../model/attempts.js';
import { unreachable } from '../../model/invariant.js';
import type { AttemptResult } from '../../model/model.js';
import { variantOf } from '../../model/node.js';
import {
  hasPartPassed,
  isFailingOnNew,
  isOldVersionNoBetter,
  STEP_MOVED,
} from '../../model/probation.js';
import { withStatus } from '../../model/spec.js';
import { hasUntriedNode } from '../queries/avoid.js';
import { findInstanceOf } from '../queries/instance-workers.js';
import {
  awaitsNewVersion,
  findRollingService,
  findRolloutWorker,
  hasMoved,
  hasOldWorker,
  isRetry,
} from '../queries/probation.js';
import { changeTask } from '../state/change-task.js';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../state/state.js';
import { recordFailure } from './health.js';
import { type FailedRun, getFailedPart, recordFailedRun } from './probation.js';

/** How many times nodes may reject a task without that counting as an attempt. */
const MAX_REJECTIONS = 8;

/**
 * - nobody: The run was told to stop, so its failure shows nothing.
 * - step: The worker has ended the run, so that the other version gets the next try of a step.
 * - version: The worker's version is probably broken, so the task moves to an old worker.
 * - versionOrTask: It is too early to say. The task is retried as usual, and the node is spared.
 * - variant: All workers of the same variant would refuse the task (queries/avoid.ts).
 * - nodeOrTask: The breaker counts the failure, and then says whether the node is degraded.
 * - task: The error is the task's own.
 */
type Blame = 'nobody' | 'step' | 'version' | 'versionOrTask' | 'variant' | 'nodeOrTask' | 'task';

/** Called before a failed run ends. A run that is `rejected` uses up no attempt. */
export function judgeFailure(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  failure: FailedRun,
): 'rejected' | 'counted' {
  const blame = findBlame(context.state, node, task, failure);
  const { isNodeDegraded } = recordBlame(context, node, task, failure, blame);

  switch (blame) {
    case 'step':
    case 'version':
      return 'rejected';
    case 'variant':
      return tryRejection(context, task, node, variantOf(node));
    case 'nodeOrTask':
      return isNodeDegraded && mayRepeat(task)
        ? tryRejection(context, task, node, null)
        : 'counted';
    case 'nobody':
    case 'versionOrTask':
    case 'task':
      return 'counted';
    default:
      return unreachable(blame);
  }
}

function findBlame(
  state: ClusterState,
  node: NodeEntry,
  task: TaskEntry,
  failure: FailedRun,
): Blame {
  // The step has a try left, so it continues even if the rollout has ended in the meantime, or if a
  // drain or a preemption has overtaken the report.
  const isOvertaken = task.status.evicted;
  if (isStepMove(node, failure.result) && (!failure.wasStopped || isOvertaken)) return 'step';
  if (failure.wasStopped) return 'nobody';

  const versionBlame = findVersionBlame(state, node, task, failure);
  if (versionBlame !== null) return versionBlame;

  if (failure.isRejected) return 'variant';
  // During a rollout, the version that has written a history may still be able to continue it.
  const isMismatch = getFailedPart(failure) === 'replay';
  if (isMismatch && mayRepeat(task) && findRollingService(state, node) !== null) return 'variant';

  return failure.nonRetryable ? 'task' : 'nodeOrTask';
}

/** Returns null if the failure is none of probation's business, or if the task must not move. */
function findVersionBlame(
  state: ClusterState,
  node: NodeEntry,
  task: TaskEntry,
  failure: FailedRun,
): 'version' | 'versionOrTask' | null {
  // After the delay that a receiver has asked for, any version would succeed.
  if (!mayRepeat(task) || failure.hasDelay) return null;

  const worker = findRolloutWorker(state, task, node);
  if (worker === null)
    return !failure.nonRetryable && hasOutlivedRollback(state, task, node) ? 'version' : null;

  const { service, role, record } = worker;
  const part = getFailedPart(failure);
  if (role === 'old' || !hasOldWorker(state, service, task)) return null;
  if (role === 'new' && hasPartPassed(record, part)) return null;

  // The same version would refuse the same history or input again, so a second try is pointless.
  if (part === 'replay' || failure.isRejected) return 'version';
  if (failure.nonRetryable) return null;
  if (role === 'abandoned') return 'version';

  // The task has come back because nothing works on the old version, so a second move cannot help.
  const hasComeBack = hasMoved(task) && isFailingOnNew(record) && isOldVersionNoBetter(record);
  if (hasComeBack) return 'versionOrTask';

  const isLastAttempt = task.status.attempt >= attemptLimit(task);
  return isRetry(task) || isLastAttempt ? 'version' : 'versionOrTask';
}

const mayRepeat = ({ options }: TaskEntry): boolean => options.maxAttempts > 1;

/** Only a worker in an instance is ever asked to move a step. Elsewhere the code is a user's own. */
const isStepMove = (node: NodeEntry, { errors }: AttemptResult): boolean =>
  Boolean(node.instance) && errors[0]?.code === STEP_MOVED;

/** A rollback does not wait for long jobs, so a task may still be running on the failed version. */
function hasOutlivedRollback(state: ClusterState, task: TaskEntry, node: NodeEntry): boolean {
  const instance = findInstanceOf(state, node);
  const service = instance && state.services.byId.get(instance.serviceId);
  if (instance === undefined || service?.rollout.state !== 'rolledBack') return false;

  const { version } = instance;
  const hasFailed = version === service.probation?.version && version !== service.version;
  return hasFailed && node.stopping && hasOldWorker(state, service, task);
}

/**
 * Adds the failure to the evidence of probation and of the breaker. This very failure can degrade
 * the node, so the breaker gives its verdict only afterwards.
 */
function recordBlame(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  failure: FailedRun,
  blame: Blame,
): { readonly isNodeDegraded: boolean } {
  // The failed tries of a step were recorded when the worker wrote them to the history.
  if (blame !== 'nobody' && blame !== 'step') recordFailedRun(context, task, node, failure);

  const countsAgainstNode =
    blame === 'nodeOrTask' || (blame === 'variant' && !failure.nonRetryable);
  return { isNodeDegraded: countsAgainstNode && recordFailure(context, task, node) };
}

/** Records that the node has rejected the task, unless the task has no other node to move to. */
function tryRejection(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  variant: string | null,
): 'rejected' | 'counted' {
  const { state } = context;
  const rejections = [...task.status.rejections, { nodeId: node.id, variant }];
  if (rejections.length > MAX_REJECTIONS) return 'counted';

  const rejected = withStatus(task, { rejections });
  const canMove = awaitsNewVersion(state, rejected, node) || hasUntriedNode(state, rejected);
  if (!canMove) return 'counted';
  changeTask(context, task, { rejections });
  return 'rejected';
}
