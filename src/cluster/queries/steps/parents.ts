/* The way up from a child: the child is a member of a workflow, whose *owner* is the parent. */

import type { Task } from '../../../model/task.ts';
import { findTaskOrRemains, type Reader } from '../workflows/workflows.ts';

/** The task whose children this workflow holds. Null for other tasks, and if the owner is gone. */
export function findOwner(reader: Reader, { own, submitted }: Task): Task | null {
  const owner = own.links?.owner && findTaskOrRemains(reader, own.links.owner);
  // A task that was submitted later has only reused the id.
  return owner && owner.submitted.revision < submitted.revision ? owner : null;
}
