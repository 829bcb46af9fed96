import type { NodeId } from '../../../model/ids.ts';
import { markNode } from '../../state/dirty-set.ts';
import type { ApplyContext, NodeEntry } from '../../state/state.ts';

/** Call this after changing a node. It has the node's record written, and announces the change. */
export function markChanged({ state, index, events }: ApplyContext, node: NodeEntry): void {
  node.updatedAt = state.nowMs;
  node.revision = index;
  markNode(state, node);
  // The cache of which nodes suit which tasks (queries/nodes/avoidance.ts) may be outdated now.
  state.health.candidates.clear();
  events.push({ type: 'nodeChanged', nodeId: node.id, session: node.session });
}

/** Lets the scheduler and the node's worker see a change of its volumes. */
export function updateNode(context: ApplyContext, nodeId: NodeId): void {
  const node = context.state.nodes.get(nodeId);
  if (node === undefined) return;
  context.state.volumes.updateNode(node);
  markChanged(context, node);
  context.placeable = true;
}
