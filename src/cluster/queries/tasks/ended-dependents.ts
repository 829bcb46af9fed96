import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { getCause } from '../../../model/workflow.ts';
import { findHead, OR_NEWER, readPack } from '../../state/tasks/finished.ts';
import { causeHash, hasHash } from '../../state/tasks/pack-header.ts';
import type { Reader } from '../workflows/workflows.ts';

const MAX_READ_PACKS = 16;

/**
 * Finds the tasks that have ended because of the task `cause`, such as the dependents of a failed
 * build. One call reads a few packs of finished tasks, from the `finishedSeq` in `from` on. `next`
 * is the `from` of the next call, or null at the end.
 */
export function findEndedBy(
  { state: { finished }, lookup }: Reader,
  cause: TaskId,
  from: number,
): { tasks: Task[]; next: number | null } {
  const hash = causeHash(cause);
  const tasks: Task[] = [];
  const start = findHead(finished, from, OR_NEWER)?.first ?? Number.POSITIVE_INFINITY;
  let packs = 0;

  // A *head* summarizes a pack in memory, with hashes of the causes in it. The head of a deleted
  // pack has no groups.
  for (const head of finished.heads) {
    if (head.first < start || !hasHash(head, hash) || head.groups.length === 0) continue;
    if (packs === MAX_READ_PACKS) return { tasks, next: head.first };
    packs++;
    for (const task of readPack(finished, head.first, lookup).getTasks()) {
      if (task !== null && getCause(task) === cause) tasks.push(task);
    }
  }
  return { tasks, next: null };
}
