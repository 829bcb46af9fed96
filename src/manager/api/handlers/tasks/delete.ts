/** Deletes one finished task at a user's request, together with its descendants. */

import { checkRun } from '../../../../cluster/commands/access/permissions.ts';
import { checkPermission } from '../../../../cluster/commands/table.ts';
import { isPurgeFull, type PurgeWork } from '../../../../cluster/queries/tasks/retention.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { Command } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { getUndoState } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import { shell } from '../../../../model/text/shell.ts';
import { hasRule } from '../../../../model/versions.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, proposeOrThrow, requireSuccess, withCaller } from '../propose.ts';
import { requireLeadership, requireTask } from '../read-consistency.ts';
import { type Descendant, DescendantSearch, type Family } from './descendants.ts';

/** Tasks that have finished further apart than this are probably in different packs. */
export const FAR_SEQS = 32;

export function deleteHandlers({ replica, config }: HandlersOptions) {
  const { retryWindowMs } = config.limits;

  return implement({
    deleteTask: async ({ params: { id } }, { caller = null }) => {
      await replica.read();
      const task = requireTask(replica, id, caller);
      const deletion = { replica, caller, retryWindowMs };

      const family = await findDeletable(deletion, task);
      const revision = await deleteFamily(deletion, task, family);
      await requireNoStrays(deletion, task, family);
      return { revision, descendants: listJobIds(family).length };
    },
  });
}

export interface Deletion {
  readonly replica: Replica;
  readonly caller: Caller | null;
  readonly retryWindowMs: number;
}

/** The descendants that a user counts as tasks. */
export const listJobIds = ({ generations }: Family): TaskId[] =>
  generations.flat().flatMap(({ id, isStoredJob }) => (isStoredJob ? id : []));

const toCommand = ({ retryWindowMs }: Deletion, { id }: Task): Command => ({
  type: 'deleteTask',
  taskId: id,
  retryWindowMs,
});

/** Deletes a task with its descendants, and returns the revision. Throws QuorateError. */
export async function deleteFamily(
  deletion: Deletion,
  root: Task,
  { generations }: Family,
): Promise<number> {
  const { replica, caller, retryWindowMs } = deletion;
  const command = toCommand(deletion, root);

  const { nodeFailures } = requireLeadership(replica);
  const ids = new Set([root, ...generations.flat()].map((each) => each.id));
  nodeFailures.forgetErrors(ids, replica.state);

  const purge = async (tasks: readonly Descendant[], options: object): Promise<void> => {
    for (const { seqs, bytes } of splitIntoPurges(tasks)) {
      // With `upTo: 0`, only the tasks in `seqs` are purged.
      const purgeCommand: Command = { type: 'purge', upTo: 0, seqs, retryWindowMs, ...options };
      await proposeOrThrow(replica, purgeCommand, caller, COMMAND_BYTES * seqs.length + bytes);
    }
  };

  if (hasRule(replica.state, 'deletedDescendants')) {
    // Each task goes before its parent, so that a repeated call finds whatever is left.
    for (const tasks of generations.toReversed()) await purge(tasks, { rootId: root.id });
    return (await proposeOrThrow(replica, command, caller)).revision;
  }

  // A plain purge keeps the data of a task for as long as the task's parent exists.
  const { revision } = await proposeOrThrow(replica, command, caller);
  for (const tasks of generations) await purge(tasks, {});
  return revision;
}

/** Each purge comes with the size of its tasks, which keeps two large purges out of one batch. */
function* splitIntoPurges(tasks: readonly Descendant[]) {
  let seqs: number[] = [];
  let work: PurgeWork = { slots: 0, packs: 0, bytes: 0, checks: 0 };

  const sorted = tasks.toSorted((a, b) => a.finishedSeq - b.finishedSeq);
  for (const [index, { finishedSeq, bytes }] of sorted.entries()) {
    if (finishedSeq - (seqs.at(-1) ?? 0) > FAR_SEQS) work.packs++;
    work.slots++;
    work.bytes += bytes;
    seqs.push(finishedSeq);
    if (!isPurgeFull(work) && index < sorted.length - 1) continue;

    yield { seqs, bytes: work.bytes };
    seqs = [];
    work = { slots: 0, packs: 0, bytes: 0, checks: 0 };
  }
}

/**
 * Returns the descendants that go with the task. Throws unless all of them can be deleted. The tasks
 * for which `goesEarlier` holds will be deleted first, so they do not stand in the way.
 */
export async function findDeletable(
  deletion: Deletion,
  root: Task,
  goesEarlier: (id: TaskId) => boolean = () => false,
): Promise<Family> {
  const { replica, caller } = deletion;
  const command = toCommand(deletion, root);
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
    if (getUndoState(task) === 'outstanding' && !goesEarlier(task.id))
      throw new QuorateError(
        'taskNotFinished',
        `deleting workflow ${root.id} also deletes its member ${task.id}, whose undoing is outstanding: undo that task first, or delete it if you have undone its work by hand`,
      );
  };
  return new DescendantSearch(replica, root, check).run();
}

/**
 * Called after the delete. Throws if a child is left that may belong to the family. Refusing the
 * delete instead would make its caller remove a stranger's task first.
 */
export async function requireNoStrays(
  { caller }: Deletion,
  root: Task,
  { findStray }: Family,
): Promise<void> {
  const stray = await findStray();
  if (stray === null) return;

  const advice = canSee(scopeOf(caller), stray)
    ? `Look at task ${stray.id} and its siblings. If they belong to it, run: ${shell`quorate delete ${stray.id}`}`
    : `They are in queues that token ${caller?.name} cannot see, so ask an admin to look for them`;
  throw new QuorateError(
    'descendantsUnknown',
    `task ${root.id} was deleted, but descendants may be left, because retention has removed the tasks that linked them to it. ${advice}`,
  );
}
