import { shell } from '../text/shell.ts';

type NodeStatus = { readonly id: string; readonly state: string; readonly stopping: boolean };

/** A worker that shuts down also drains its node, but an undrain would not bring that node back. */
export const isDrainedByUser = (node: NodeStatus | undefined): boolean =>
  node?.state === 'draining' && !node.stopping;

/** How to make a node usable that is not ready. `node` is undefined if it has been removed. */
export const adviseOnNode = (node: NodeStatus | undefined): string =>
  node !== undefined && isDrainedByUser(node)
    ? `undrain node ${node.id} (${shell`quorate nodes undrain ${node.id}`})`
    : 'bring the node back';

/** Splits a sentence around the id of the node to undrain, so that the dashboard can link to it. */
export const AROUND_NODE_TO_UNDRAIN = /^(.*?undrain node )(\S+?)([.:]?(?: .*)?)$/is;
