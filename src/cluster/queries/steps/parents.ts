/* The way up from a child: the child is a member of a workflow, whose *owner* is the parent. */

import type { Task } from '../../../model/task.ts';
import { findTaskOrRemains, type Reader } from '../workflows/workflows.ts';

/** The workflow or array of which the task is a member. */
export function findParent(reader: Reader, { own, submitted }: Task): Task | null {
  const parent = own.links?.parent && findTaskOrRemains(reader, own.links.parent);
  // A workflow that is younger than its member has only reused the id.
  return parent && parent.submitted.revision <= submitted.revision ? parent : null;
}

/** The task whose children this workflow holds. Null for other tasks, and if the owner is gone. */
export function findOwner(reader: Reader, { own, submitted }: Task): Task | null {
  const owner = own.links?.owner && findTaskOrRemains(reader, own.links.owner);
  // A task that was submitted later has only reused the id.
  return owner && owner.submitted.revision < submitted.revision ? owner : null;
}
