import {
  type Checkpoint,
  describeWaits,
  findCheckpoint,
  FOREVER,
  CHECKPOINT_LIMITS,
  type Wait,
} from '../../../model/steps/checkpoints.js';
import type { Outcome } from '../../../model/command.js';
import type { TaskId } from '../../../model/ids.js';
import type { AttemptResult, TaskSpec, TaskTemplate } from '../../../model/model.js';
import { queueOf } from '../../../model/queue.js';
import { fromTemplate, workflowOf } from '../../../model/workflow.js';
import { findEnd } from '../../queries/checkpoints.js';
import { findAwaited } from '../../queries/waits.js';
import { changeTask } from '../../state/change-task.js';
import { isInOrderedGroup } from '../../state/queues/queue-table.js';
import type { ApplyContext, TaskEntry } from '../../state/state.js';
import { submit } from '../submit.js';
import { cancel, endAttempt, markInProgress } from '../tasks.js';
import { findRival } from '../unique-keys.js';
import { putCheckpoint } from './write.js';

/** When a task tries again whose children or waits found no room. */
const NO_ROOM_DELAY_MS = 5000;

/** Why a task cannot be suspended. Without a `code`, that may pass. */
interface Refusal {
  readonly code?: 'childRefused' | 'checkpointsTooLarge';
  readonly message: string;
}

const NO_ROOM: Refusal = { message: 'the state of the cluster is full' };
const TOO_LARGE: Refusal = { code: 'checkpointsTooLarge', message: CHECKPOINT_LIMITS };

/** Ends the current attempt at no cost. The task is due again when the first of `waits` has ended. */
export function suspend(
  context: ApplyContext,
  task: TaskEntry,
  waits: readonly Wait<TaskTemplate>[],
  result: AttemptResult,
  place = Number.POSITIVE_INFINITY,
): void {
  markInProgress(context, task);
  const waitsFor: number[] = [];
  let until = FOREVER;
  for (const wait of waits) {
    const find = () => findCheckpoint(task.status.checkpoints, wait.kind, wait.name);
    const refusal = find() < 0 ? addWait(context, task, wait) : null;
    if (refusal !== null) {
      refuse(context, task, refusal, `it cannot wait for ${describeWaits([wait])}`, result);
      return;
    }
    const checkpoint = task.status.checkpoints[find()] as Checkpoint;
    // The wait may have ended while the attempt ran.
    const hasEnded = findEnd(context, task, checkpoint) !== null;
    until = Math.min(until, hasEnded ? context.state.nowMs : (checkpoint.until ?? FOREVER));
    waitsFor.push(find());
  }
  changeTask(context, task, { begunPlace: Math.min(place, ++context.state.queuedSeq) });
  changeTask(context, task, { suspension: { until, waitsFor } });
  endAttempt(context, task, 'suspended', `it waits for ${describeWaits(waits)}`, result);
}

function addWait(
  context: ApplyContext,
  task: TaskEntry,
  { kind, name, delay, children }: Wait<TaskTemplate>,
): Refusal | null {
  const workflow = children && fromTemplate(children);
  const rejection = workflow && submitChildren(context, task, workflow);
  if (rejection) return rejection;
  const until = delay === undefined ? FOREVER : context.state.nowMs + delay;
  const end = workflow === undefined ? { until } : { workflowId: workflow.id };
  const refusal = putCheckpoint(context, task, { kind, name, ...end });
  if (refusal === null) return null;
  if (workflow !== undefined) cancel(context, workflow.id, 'its parent has no room for it');
  return refusal === 'tooLarge' ? TOO_LARGE : NO_ROOM;
}

function submitChildren(context: ApplyContext, task: TaskEntry, spec: TaskSpec): Refusal | null {
  if (wouldWaitFor(context, spec, task.id))
    return {
      code: 'childRefused',
      message:
        'a child would wait forever: its unique key or ordered group is held by an ancestor, or by a task that waits for one',
    };
  const outcome = submit(context, spec);
  return outcome.code === 'submitted' ? null : toRefusal(outcome);
}

/** Whether a child would wait for `parent`, through its unique key or its ordered group. */
function wouldWaitFor(context: ApplyContext, children: TaskSpec, parent: TaskId): boolean {
  const { queues } = context.state;
  const ahead = (workflowOf(children)?.members ?? []).map(fromTemplate).flatMap((child) => {
    const rival = findRival(context, child);
    const group = isInOrderedGroup(queues, child)
      ? queues.byName.get(queueOf(child))?.groups.get(child.own.group)
      : undefined;
    return [rival?.holderId, rival?.taskId, group?.last?.id].filter((id) => id !== undefined);
  });
  return findAwaited(context.state, ahead)?.ends.has(parent) ?? true;
}

function toRefusal(outcome: Outcome): Refusal {
  const code = 'childRefused';
  switch (outcome.code) {
    case 'stateFull':
      return outcome.neededBytes > outcome.limitBytes ? { ...NO_ROOM, code } : NO_ROOM;
    case 'deadlineExceeded':
      return { code, message: `the ${outcome.deadline} of a child has passed` };
    default:
      return { code, message: `their submit was rejected with ${outcome.code}` };
  }
}

/** Fails the task, or postpones it if the refusal may pass. */
function refuse(
  context: ApplyContext,
  task: TaskEntry,
  { code, message: why }: Refusal,
  what: string,
  result: AttemptResult,
): void {
  const message = `${what}: ${why}`;
  if (code === undefined) {
    endAttempt(context, task, 'postponed', message, result, false, NO_ROOM_DELAY_MS);
    return;
  }
  const error = `${code}: ${message}`;
  const errors = [{ name: 'Error', message, code }];
  endAttempt(
    context,
    task,
    'failed',
    error,
    { ...result, error, errors, nonRetryable: true },
    true,
  );
}
