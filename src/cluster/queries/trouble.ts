import type { Task } from '../../model/model.js';
import { canSee, isWithin, type Scope } from '../../model/scope.js';
import { isDegraded, isSlowed } from '../state/health.js';
import type { ClusterState, NodeEntry } from '../state/state.js';

const MAX_NAMED = 5;

/** The tasks whose code runs beyond its stop timeout. PERF: visits all running tasks. */
export function findStuckTasks({ nodes }: ClusterState): Task[] {
  const stuck: Task[] = [];
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) if (task.status.stuckAt > 0) stuck.push(task);
  return stuck;
}

/** The ready nodes that are degraded for some kind of work. */
export const findDegradedNodes = ({ nodes }: ClusterState): NodeEntry[] =>
  [...nodes.values()].filter(
    ({ state, failureRates }) => state === 'ready' && failureRates.some(isDegraded),
  );

/** The ready nodes that are slowed for some kind of work. */
export const findSlowedNodes = ({ nodes }: ClusterState): NodeEntry[] =>
  [...nodes.values()].filter(
    ({ state, failureRates }) => state === 'ready' && failureRates.some(isSlowed),
  );

/** A degraded node or stuck task. `id` is null for a last entry that counts the unlisted ones. */
export interface Trouble {
  readonly kind: 'node' | 'task';
  readonly id: string | null;
  readonly text: string;
}

/** The degraded nodes and stuck tasks that a caller with this scope may see. */
export function listTrouble(state: ClusterState, scope?: Scope): Trouble[] {
  const nodes = findDegradedNodes(state).filter(({ queues }) => isWithin(queues, scope));
  const degraded = describe(nodes, 'node', 'degraded nodes', ({ id, failureRates }) => {
    const work = failureRates.filter(isDegraded).map((rate) => rate.work);
    return {
      id,
      text: `Node ${id} is degraded for ${work.join(', ')}: it fails tasks that other nodes complete, and gets fewer of them until it does as well. Check its worker's log.`,
    };
  });
  const tasks = findStuckTasks(state).filter((task) => canSee(scope, task));
  const stuck = describe(tasks, 'task', 'stuck tasks', (task) => ({
    id: task.id,
    text: `Task ${task.id} is stuck on node ${task.status.nodeId}: its code does not stop. Restart that worker, or release the task's slot and key with: quorate cancel --force ${task.id}`,
  }));
  return [...degraded, ...stuck];
}

/** Warnings for `quorate status`. */
export const describeTrouble = (state: ClusterState, scope?: Scope): string[] =>
  listTrouble(state, scope).map(({ text }) => text);

function describe<Item>(
  items: Item[],
  kind: Trouble['kind'],
  noun: string,
  format: (item: Item) => Omit<Trouble, 'kind'>,
): Trouble[] {
  const found = items.slice(0, MAX_NAMED).map((item) => ({ kind, ...format(item) }));
  if (items.length > MAX_NAMED)
    found.push({ kind, id: null, text: `There are ${items.length} ${noun} in all.` });
  return found;
}
