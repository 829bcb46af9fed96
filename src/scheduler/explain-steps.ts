import { listOpenChildren } from '../cluster/queries/checkpoints.js';
import type { ClusterState } from '../cluster/state/state.js';
import {
  type Checkpoint,
  describeWaits,
  FOREVER,
  type Suspension,
} from '../model/steps/checkpoints.js';
import type { Task } from '../model/model.js';
import type { ClusterTime } from '../model/time.js';
import type { Explanation } from '../protocol/schemas/tasks.js';

const MAX_LISTED = 10;

/** A sentence about the finished steps of a task, if it has any. */
export function describeSteps({ status }: Task): string[] {
  const names = status.checkpoints.flatMap(({ kind, name }) =>
    kind === 'step' ? JSON.stringify(name) : [],
  );
  const earlier = names.length > MAX_LISTED ? `${names.length - MAX_LISTED} earlier ones, ` : '';
  return names.length === 0
    ? []
    : [`Finished steps: ${earlier}${names.slice(-MAX_LISTED).join(', ')}.`];
}

/** What a suspended task waits for, and how to end that. */
export function explainSuspension(
  state: ClusterState,
  task: Task,
  { time }: { time(at: ClusterTime): string },
): Pick<Explanation, 'summary' | 'unblock' | 'waitsFor'> {
  if (task.status.closing !== null) return explainClosing(state, task);
  const { until, waitsFor } = task.status.suspension as Suspension;
  const waits = waitsFor.map((index) => task.status.checkpoints[index] as Checkpoint);
  const limit = until === FOREVER ? '' : `, at most until ${time(until)}`;
  const toAdvice = ({ kind, name, workflowId }: Checkpoint): string => {
    if (kind === 'wait')
      return `Send the signal: quorate signal ${task.id} ${JSON.stringify(name)}.`;
    if (kind === 'children')
      return `See what its children wait for: quorate explain ${workflowId}.`;
    return `Wait for ${describeWaits([{ kind, name }])}.`;
  };
  return {
    summary: `Suspended, without a slot. It waits for ${describeWaits(waits)}${limit}.`,
    unblock: waits.slice(0, MAX_LISTED).map(toAdvice),
    waitsFor: listOpenChildren(state, task)
      .slice(0, MAX_LISTED)
      .map(({ id }) => id),
  };
}

function explainClosing(state: ClusterState, task: Task) {
  const waitsFor = listOpenChildren(state, task)
    .slice(0, MAX_LISTED)
    .map(({ id }) => id);
  return {
    summary: `It will finish as ${task.status.closing?.state} when its cancelled children have stopped.`,
    unblock: [
      ...waitsFor.map((id) => `See what its children wait for: quorate explain ${id}.`),
      `Finish it without waiting for them: quorate cancel --force ${task.id}.`,
    ],
    waitsFor,
  };
}
