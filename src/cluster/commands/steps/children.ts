/*
 * A handler can start other tasks with `runChildren`. Each call submits one workflow, whose members
 * are the *children*. size-limits.ts says when children may *overdraw* a state that is full.
 */

import type { Outcome, WriteRefusal } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import type { FullSpec, TaskLinks, TaskTemplate } from '../../../model/task.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { fromTemplate, workflowOf } from '../../../model/workflow.ts';
import { findAwaited } from '../../queries/tasks/awaited-tasks.ts';
import { isInOrderedGroup } from '../../state/queues/table.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { submit } from '../tasks/submit.ts';
import { findRival } from '../tasks/unique-keys.ts';
import { isOverdraftTooDeep, mayOverdrawForChildren } from './size-limits.ts';

const refused = (error: string): WriteRefusal => ({ verdict: 'childRefused', error });

/** Submits the workflow of a task's children. Returns null, or why nothing was changed. */
export function submitChildren(
  context: ApplyContext,
  task: TaskEntry,
  template: TaskTemplate,
): WriteRefusal | null {
  const spec = fromTemplate(template);
  if (wouldWaitFor(context, spec, task.id))
    return refused(
      'a child would wait forever: its unique key or ordered group is held by an ancestor, or by a task that waits for one',
    );

  const refusal = toRefusal(submit(context, spec));
  if (refusal?.verdict !== 'stateFull' || !mayOverdrawForChildren(context.state, task))
    return refusal;

  if (isOverdraftTooDeep(context.state))
    return refused(
      'they are nested too deeply for a full cluster: end the recursion, or raise the limit of the state',
    );

  const links = { ...(spec.own.links as TaskLinks), isOverdraft: true } as const;
  return toRefusal(submit(context, withOptions(spec, { links })));
}

/** Whether a child would wait for `parent`, through its unique key or its ordered group. */
function wouldWaitFor(context: ApplyContext, children: FullSpec, parent: TaskId): boolean {
  const { queues } = context.state;
  // The tasks behind which the children would wait: those with their keys, and the last of their
  // groups.
  const ahead = (workflowOf(children)?.members ?? []).map(fromTemplate).flatMap((child) => {
    const rival = findRival(context, child);
    const group = isInOrderedGroup(queues, child)
      ? queues.byName.get(queueOf(child))?.groups.get(child.own.group)
      : undefined;
    return [rival?.holderId, rival?.taskId, group?.last?.id].filter((id) => id !== undefined);
  });
  // `ends` has all tasks that must end first. If they are too many to search, assume the worst.
  return findAwaited(context.state, ahead)?.ends.has(parent) ?? true;
}

function toRefusal(outcome: Outcome): WriteRefusal | null {
  switch (outcome.code) {
    case 'submitted':
      return null;
    case 'stateFull':
      return outcome.neededBytes > outcome.limitBytes
        ? refused('they exceed the limit of the state by themselves: run them in batches')
        : { verdict: 'stateFull' };
    default:
      return refused(`their submit was rejected with ${outcome.code}`);
  }
}
