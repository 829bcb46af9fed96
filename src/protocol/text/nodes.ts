/** What the command line and the dashboard say about a node that is drained, lost or removed. */
import { formatNames } from '../../model/text/counts.ts';
import type { NodeView } from '../schemas/nodes.ts';

type BoundService = NonNullable<NodeView['boundServices']>[number];

/** Whether a drain has left the node with the deadline that it had `before`. */
export const hasKeptDeadline = (before: NodeView, after: NodeView): boolean =>
  before.drainDeadline > 0 && after.drainDeadline === before.drainDeadline;

/** The services that cannot leave the node, each with a text that continues "Service NAME". */
export const listHeldServices = (node: NodeView): (readonly [id: string, text: string])[] => [
  ...(node.boundServices ?? []).map((each) => [each.id, describeBoundService(node, each)] as const),
  ...(node.blockedServices ?? []).map(
    ({ id, reason }) =>
      [
        id,
        `holds up the drain, because no other node can take its instance (${reason}). Add a node that can, or let a deadline stop the instance.`,
      ] as const,
  ),
];

/** What a drain or loss of the node means for a service. It continues the words "Service NAME". */
export function describeBoundService(
  { state, drainDeadline, stopping }: NodeView,
  { data, isRunning }: BoundService,
): string {
  const cause = `cannot move, because its data (${data}) is on this node.`;
  if (state === 'lost')
    return `${cause} Its instance is down until the node returns, or until you restore that data on another node.`;
  if (stopping) return `${cause} Its instance will be down until the worker runs again.`;
  if (!isRunning) return `${cause} Its instance is down until you undrain the node.`;
  if (drainDeadline > 0)
    return `${cause} Its instance will be stopped at the deadline, and will be down until you undrain the node.`;
  return `${cause} The drain will not end until you give it a deadline, or scale the service to 0.`;
}

export const describeOnlyCopies = (nodeId: string, volumes: readonly string[]): string =>
  `Node ${nodeId} has the only copy of ${formatNames('volume', volumes)}, apart from any backups. Removing a node does not move its volumes, so what needs them cannot run until you restore or move them.`;
