import type { Task } from '../../../model/task.ts';
import type { ClusterState } from '../../state/state.ts';
import { getStop } from '../../state/workflows/graph-node.ts';

/**
 * Whether a cancel is on its way to end this unfinished task. The task can still succeed if its
 * code ends first, but a new caller must not rely on that.
 */
export function isBeingCancelled({ graph }: ClusterState, { id, status }: Task): boolean {
  const { cancelRequested, prefetchCancel, closing } = status;
  if (closing?.state === 'succeeded') return false;

  // The members of a stopped workflow are cancelled in slices, so this member may not know yet.
  const node = graph.nodes.get(id);
  if (node !== undefined && getStop(node) !== null) return true;

  // A workflow also has `cancelRequested` while it is failing, for example after its deadline.
  const stop = graph.workflows.get(id)?.record.stop;
  if (stop && stop.outcome !== 'cancelled') return false;
  return cancelRequested || prefetchCancel !== null;
}
