import type { NodeEntry } from '../../../cluster/state/state.ts';
import type { NodeId } from '../../../model/ids.ts';
import type { ClusterTime } from '../../../model/time.ts';

interface FormerWorkers {
  readonly nodes: Set<NodeId>;
  untilMs: ClusterTime;
}

/** Bounds on the history, which helps users who look for a worker that has just left. */
const MAX_NAMES = 1000;
const MAX_NODES = 1000;
const RETENTION_MS = 86_400_000;

/** The handlers of workers that have left during this leadership. */
export class HandlerHistory {
  readonly #byNode = new Map<NodeId, readonly string[]>();
  /** In the order in which the last worker left. */
  readonly #gone = new Map<string, FormerWorkers>();

  /** Records the current state of a node, or undefined if it was removed. */
  update(nodeId: NodeId, node: NodeEntry | undefined, nowMs: ClusterTime): void {
    const isAlive = node !== undefined && node.state !== 'lost';
    const current = isAlive ? (node.capabilities?.handlers ?? []) : [];
    const previous = this.#byNode.get(nodeId) ?? [];

    if (current.length === 0) this.#byNode.delete(nodeId);
    else this.#byNode.set(nodeId, current);
    for (const name of previous) {
      if (!current.includes(name)) this.#recordDeparture(name, nodeId, nowMs);
    }
  }

  /** How many workers had the handler and when the last one left; null if unknown. */
  last(
    name: string,
    nowMs: ClusterTime,
  ): { readonly workers: number; readonly untilMs: ClusterTime } | null {
    const gone = this.#gone.get(name);
    return gone === undefined || nowMs - gone.untilMs > RETENTION_MS
      ? null
      : { workers: gone.nodes.size, untilMs: gone.untilMs };
  }

  #recordDeparture(name: string, nodeId: NodeId, nowMs: ClusterTime): void {
    const existing = this.#gone.get(name);
    const gone =
      existing === undefined || nowMs - existing.untilMs > RETENTION_MS
        ? { nodes: new Set<NodeId>(), untilMs: nowMs }
        : existing;
    gone.untilMs = nowMs;
    if (gone.nodes.size < MAX_NODES) gone.nodes.add(nodeId);

    this.#gone.delete(name);
    this.#gone.set(name, gone);
    if (this.#gone.size > MAX_NAMES) {
      const [oldest] = this.#gone.keys();
      this.#gone.delete(oldest as string);
    }
  }
}
