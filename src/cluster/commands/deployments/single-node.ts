import type { NodeId } from '../../../model/ids.ts';
import type { ApplyContext } from '../../state/state.ts';
import { putService } from '../services/rollouts.ts';

/**
 * Stores an application's node in all of its services. `nodeId` is null while the node has yet to
 * be chosen, and undefined if the services may run on any node.
 */
export function setApplicationNode(
  context: ApplyContext,
  name: string,
  nodeId: NodeId | null | undefined,
): void {
  const { services, queues } = context.state;
  const changed = [...services.byId.values()]
    .filter((service) => service.application === name && service.applicationNodeId !== nodeId)
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  if (changed.length === 0) return;

  for (const { applicationNodeId: _, ...service } of changed)
    putService(
      context,
      { ...service, ...(nodeId !== undefined && { applicationNodeId: nodeId }) },
      { isQuiet: true },
    );

  queues.observer?.applicationMoved();
  context.placeable = true;
}
