/** Deletes one finished task at a user's request, together with its descendants. */

import { checkRun } from '../../../../cluster/commands/access/permissions.ts';
import { checkPermission } from '../../../../cluster/commands/table.ts';
import { MAX_PURGED_TASKS } from '../../../../cluster/queries/tasks/retention.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { Command } from '../../../../model/command.ts';
import { getUndoState } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import { hasRule } from '../../../../model/versions.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, proposeOrThrow, requireSuccess, withCaller } from '../propose.ts';
import { requireLeadership, requireTask } from '../read-consistency.ts';
import { ChildIndex } from './child-index.ts';
import { type Descendant, DescendantSearch } from './descendants.ts';

export function deleteHandlers({ replica, config }: HandlersOptions) {
  const { retryWindowMs } = config.limits;

  return implement({
    deleteTask: async ({ params: { id } }, { caller = null }) => {
      await replica.read();
      const task = requireTask(replica, id, caller);
      const index = new ChildIndex(replica, task.submitted.at);
      return { revision: await deleteFamily({ replica, caller, retryWindowMs, index }, task) };
    },
  });
}

export interface Deletion {
  readonly replica: Replica;
  readonly caller: Caller | null;
  readonly retryWindowMs: number;
  readonly index: ChildIndex;
}

/** Deletes a task with its descendants, and returns the revision. Throws QuorateError. */
export async function deleteFamily(deletion: Deletion, task: Task): Promise<number> {
  const { replica, caller, retryWindowMs } = deletion;
  const command: Command = { type: 'deleteTask', taskId: task.id, retryWindowMs };
  const generations = await findDeletable(deletion, task, command);

  const { nodeFailures } = requireLeadership(replica);
  const ids = new Set([task, ...generations.flat()].map((each) => each.id));
  nodeFailures.forgetErrors(ids, replica.state);

  const purge = async (tasks: readonly Descendant[], options: object): Promise<void> => {
    const sorted = tasks.map(({ finishedSeq }) => finishedSeq).sort((a, b) => a - b);
    for (let from = 0; from < sorted.length; from += MAX_PURGED_TASKS) {
      const seqs = sorted.slice(from, from + MAX_PURGED_TASKS);
      // With `upTo: 0`, only the tasks in `seqs` are purged.
      const purgeCommand: Command = { type: 'purge', upTo: 0, seqs, retryWindowMs, ...options };
      await proposeOrThrow(replica, purgeCommand, caller, COMMAND_BYTES * seqs.length);
    }
  };

  if (hasRule(replica.state, 'deletedDescendants')) {
    // Each task goes before its parent, so that a repeated call finds whatever is left.
    for (const tasks of generations.toReversed()) await purge(tasks, { rootId: task.id });
    return (await proposeOrThrow(replica, command, caller)).revision;
  }

  // A plain purge keeps the data of a task for as long as the task's parent exists.
  const { revision } = await proposeOrThrow(replica, command, caller);
  for (const tasks of generations) await purge(tasks, {});
  return revision;
}

/** Returns the descendants that go with the task. Throws unless all of them can be deleted. */
async function findDeletable(
  { replica, caller, index }: Deletion,
  root: Task,
  command: Command,
): Promise<Descendant[][]> {
  const limited = withCaller(command, caller);
  const denial = checkPermission({ state: replica.state, lookup: replica.finished }, limited);
  if (denial !== null) requireSuccess(denial, { replica, command, caller });
  if (root.status.finishedAt === null) {
    const { id: taskId, status } = root;
    requireSuccess(
      { code: 'taskNotFinished', taskId, state: status.state },
      { replica, command, caller },
    );
  }

  const check = (task: Task): void => {
    const isAllowed =
      canSee(scopeOf(caller), task) &&
      checkRun(replica.state, limited, task, 'task', task.id) === null;
    if (!isAllowed)
      throw new QuorateError(
        'permissionDenied',
        `deleting task ${root.id} also deletes its descendants, and token ${caller?.name} does not have the role or the queues for all of them: ask an admin to delete the task`,
      );
    if (task.status.finishedAt === null)
      throw new QuorateError(
        'taskNotFinished',
        `deleting task ${root.id} also deletes its descendant ${task.id}, which has not finished: wait for that task, or cancel it first`,
      );
    // Such a member cannot simply stay, because it can be undone only while its workflow exists.
    if (getUndoState(task) === 'outstanding')
      throw new QuorateError(
        'taskNotFinished',
        `deleting workflow ${root.id} also deletes its member ${task.id}, whose undoing is outstanding: undo that task first, or delete it if you have undone its work by hand`,
      );
  };
  return new DescendantSearch(replica, index, root, check).run();
}
