/* Keeps a task from the workers that would ignore its rules (model/steps/task-rules.ts). */

import type { NodeSpec } from '../../../model/node.ts';
import type { Task } from '../../../model/task.ts';
import { findRelease, RULES, VERSIONS } from '../../../model/versions.ts';
import { isOlderWorker } from '../../../model/worker-features.ts';
import type { ClusterState } from '../../state/state.ts';

type PlacedTask = Pick<Task, 'status' | 'own'>;

/** The release that has introduced the task's rules, or undefined if any worker can run the task. */
export function findNeededRelease(state: ClusterState, task: PlacedTask): string | undefined {
  const { history } = task.status;
  // `apply` checks assignments with this function, so the rule of version 10 stays for old logs.
  const ofIrreversible = history?.irreversible && RULES.irreversibleSteps;
  const version = history?.rulesVersion ?? ofIrreversible ?? findParentVersion(state, task);
  return version === undefined ? undefined : findRelease(version, VERSIONS);
}

/** An older worker would not mark the dates in a child's result, so its parent would get strings. */
function findParentVersion(state: ClusterState, { own }: PlacedTask): number | undefined {
  const parentId = own.links?.ancestors?.at(-1);
  if (parentId === undefined) return undefined;

  // A parent that has finished can be retried, and reading its record would be too slow here.
  const parent = state.tasks.get(parentId);
  const version = parent === undefined ? state.version.number : parent.status.history?.rulesVersion;
  return version !== undefined && version >= RULES.resultDates ? version : undefined;
}

/** Whether the worker would misread the task's history, and so might undo steps that must stay. */
export const needsNewerWorker = (state: ClusterState, task: PlacedTask, node: NodeSpec): boolean =>
  isOlderWorker(node, findNeededRelease(state, task));
