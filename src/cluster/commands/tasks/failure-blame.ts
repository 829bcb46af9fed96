/*
 * Decides whose fault a failed run is. Suppose that a mail job throws on node w3, which runs a new
 * version of the mailer. The input may be bad, the disk of w3 may be full, or w3 may not know this
 * kind of input. If another worker can be expected to do better, the job *moves*: its run ends as
 * `rejected`, which uses up no attempt, and the job continues elsewhere.
 *
 * `findBlame` asks five mechanisms in this order, and the first that applies decides:
 *
 * 1. The worker has left the next try of a step to the other version.
 * 2. An unproven version has refused an input or a history, which the old version can take.
 * 3. The worker has refused the input.
 * 4. The worker cannot continue a history while its service is being updated.
 * 5. The node's breaker, which counts the errors that may be retried, except on probation
 *    (circuit-breaker.ts).
 *
 * Rules: docs/guides/attempts.md and src/model/services/probation.ts.
 */

import { variantOf } from '../../../model/node.ts';
import { STEP_MOVED } from '../../../model/services/probation.ts';
import type { AttemptResult } from '../../../model/task.ts';
import { withStatus } from '../../../model/tasks/spec.ts';
import { unreachable } from '../../../model/util/invariant.ts';
import { hasUntriedNode } from '../../queries/nodes/avoidance.ts';
import {
  awaitsNewVersion,
  fallsBackToOld,
  findRollingService,
  isUnprovenFor,
} from '../../queries/services/probation.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { recordFailure } from '../nodes/circuit-breaker.ts';
import { type FailedRun, isStepMismatch, judgeFailedRun } from '../services/probation.ts';

/** How many times nodes may reject a task without that counting as an attempt. */
const MAX_REJECTIONS = 8;

/**
 * - nobody: The run was told to stop, so its failure shows nothing.
 * - step: The worker has ended the run, so that the other version gets the next try of a step.
 * - version: The worker's version cannot run the task at all, so the task moves to an old worker.
 * - variant: All workers of the same variant would refuse the task (queries/nodes/avoidance.ts).
 * - nodeOrTask: The breaker counts the failure, and then says whether the node is degraded.
 * - task: The error is the task's own, or probation judges it. The node is spared.
 */
type Blame = 'nobody' | 'step' | 'version' | 'variant' | 'nodeOrTask' | 'task';

/** Called before a failed run ends. A run that is `rejected` uses up no attempt. */
export function judgeFailure(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  failure: FailedRun,
): 'rejected' | 'counted' {
  const blame = findBlame(context.state, node, task, failure);
  if (blame === 'nobody') return 'counted';
  // The failed tries of a step were recorded when the worker wrote them to the history.
  if (blame === 'step') return 'rejected';

  judgeFailedRun(context, task, node, failure);
  switch (blame) {
    case 'version':
      return 'rejected';
    case 'variant':
      if (!failure.nonRetryable) recordFailure(context, task, node);
      return tryRejection(context, task, node, variantOf(node));
    case 'nodeOrTask': {
      // This very failure can degrade the node, so the breaker gives its verdict only afterwards.
      const isNodeDegraded = recordFailure(context, task, node);
      const mayMove = isNodeDegraded && mayRepeat(task);
      return mayMove ? tryRejection(context, task, node, null) : 'counted';
    }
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
  if (isStepMove(node, failure.result) && (!failure.wasStopped || task.status.evicted))
    return 'step';
  if (failure.wasStopped) return 'nobody';

  // The same version would refuse the same history or input again, so a retry there is pointless.
  const isMismatch = isStepMismatch(failure);
  const isRefusal = isMismatch || failure.isRejected;
  if (isRefusal && mayRepeat(task) && fallsBackToOld(state, task, node)) return 'version';

  if (failure.isRejected) return 'variant';
  // During a rollout, the version that has written a history may still be able to continue it.
  if (isMismatch && mayRepeat(task) && findRollingService(state, node) !== null) return 'variant';

  return failure.nonRetryable || isUnprovenFor(state, task, node) ? 'task' : 'nodeOrTask';
}

const mayRepeat = ({ options }: TaskEntry): boolean => options.maxAttempts > 1;

/** Only a worker in an instance is ever asked to move a step. Elsewhere the code is a user's own. */
const isStepMove = (node: NodeEntry, { errors }: AttemptResult): boolean =>
  Boolean(node.instance) && errors[0]?.code === STEP_MOVED;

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
