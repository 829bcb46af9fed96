/** What a list of nodes can be sorted by. */
export const NODE_SORT_KEYS = ['id', 'state', 'utilization', 'tasks', 'failures'] as const;
export type NodeSortKey = (typeof NODE_SORT_KEYS)[number];

/** A key alone sorts in ascending order. With a leading minus, it sorts in descending order. */
export type NodeOrder = NodeSortKey | `-${NodeSortKey}`;
export const NODE_ORDERS = NODE_SORT_KEYS.flatMap((key): NodeOrder[] => [key, `-${key}`]);

/** The states of a node as users see them, in ascending order of how much attention they need. */
export const NODE_CONDITIONS = ['ready', 'draining', 'lost', 'degraded', 'crashing'] as const;
export type NodeCondition = (typeof NODE_CONDITIONS)[number];

export interface NodeTrouble {
  /** The node keeps failing tasks that other nodes complete. */
  readonly isDegraded: boolean;
  /** The node's worker keeps crashing (crashes.ts). */
  readonly isCrashing: boolean;
}

export function toCondition(state: NodeCondition, trouble: NodeTrouble): NodeCondition {
  if (state === 'lost') return state;
  if (trouble.isCrashing) return 'crashing';
  return trouble.isDegraded ? 'degraded' : state;
}
