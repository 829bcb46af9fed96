/** What a list of nodes can be sorted by. */
export const NODE_SORT_KEYS = ['id', 'state', 'utilization', 'tasks', 'failures'] as const;
export type NodeSortKey = (typeof NODE_SORT_KEYS)[number];

/** A key alone sorts in ascending order. With a leading minus, it sorts in descending order. */
export type NodeOrder = NodeSortKey | `-${NodeSortKey}`;
export const NODE_ORDERS = NODE_SORT_KEYS.flatMap((key): NodeOrder[] => [key, `-${key}`]);

/** The states of a node as users see them, in ascending order of how much attention they need. */
export const NODE_CONDITIONS = ['ready', 'draining', 'lost', 'degraded'] as const;
export type NodeCondition = (typeof NODE_CONDITIONS)[number];

/** A node is degraded if it keeps failing tasks that other nodes complete. */
export const toCondition = (state: NodeCondition, isDegraded: boolean): NodeCondition =>
  isDegraded && state !== 'lost' ? 'degraded' : state;
