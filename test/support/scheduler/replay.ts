/** Replays a trace of tasks, either until the cluster is full or at their times of arrival. */
import { Heap } from '../../../src/cluster/state/util/heap.ts';
import type { NodeSpec } from '../../../src/model/node.ts';
import type { ReplayCluster, Request } from './cluster.ts';

export const gpusOf = (request: Request): number => request.devices?.['gpu'] ?? 0;
export const mean = (values: readonly number[]): number =>
  values.reduce((sum, value) => sum + value, 0) / values.length;

/** In per cent. The arrays have one value for each per cent of demand. */
export interface FillResult {
  readonly allocatedAtFirstFailure: number;
  readonly allocated: readonly number[];
  readonly onEmptyNodes: readonly number[];
}

/** Submits random tasks until 130 % of all GPUs were asked for. A task without a node is dropped. */
export function fill(
  cluster: ReplayCluster,
  nodes: readonly Partial<NodeSpec>[],
  tasks: readonly Request[],
  seed: number,
): FillResult {
  const empty = new Map(nodes.map((node, i) => [`n${i}`, node.devices?.['gpu']?.length ?? 0]));
  for (const [i, node] of nodes.entries()) cluster.register(`n${i}`, node);
  const sumEmpty = (): number => [...empty.values()].reduce((sum, gpus) => sum + gpus, 0);
  const total = sumEmpty();

  const allocated: number[] = [];
  const onEmptyNodes: number[] = [];
  let atFailure: number | undefined;
  let used = 0;
  for (let x = seed, asked = 0, i = 0; asked < 1.3 * total; i++) {
    // The random number generator MINSTD.
    x = (48_271 * x) % (2 ** 31 - 1);
    const task = tasks[x % tasks.length] as Request;
    asked += gpusOf(task);

    cluster.submit(`t${i}`, task);
    const [pair] = cluster.place();
    if (pair === undefined) {
      cluster.cancel(`t${i}`);
      if (gpusOf(task) === 8) atFailure ??= used;
    } else {
      used += gpusOf(task);
      empty.delete(pair.nodeId);
    }

    while (allocated.length <= (100 * asked) / total) {
      allocated.push((100 * used) / total);
      onEmptyNodes.push((100 * sumEmpty()) / total);
    }
  }
  return { allocatedAtFirstFailure: (100 * (atFailure ?? used)) / total, allocated, onEmptyNodes };
}

export interface Arrival {
  readonly submitMs: number;
  readonly runMs: number;
  readonly request: Request;
  /** Only urgent.ts reads it. */
  readonly isUrgent?: boolean;
}

/** In hours, of the tasks with 8 GPUs and of the others. */
export type Waits = Record<'large' | 'others', number[]>;

/** Runs tasks, sorted by `submitMs`, at their times. */
export function replayArrivals(cluster: ReplayCluster, tasks: readonly Arrival[]): Waits {
  const ends = new Heap<{ at: number; id: string }>((a, b) => a.at < b.at);
  const waits: Waits = { large: [], others: [] };
  const never = Number.POSITIVE_INFINITY;
  for (let next = 0; next < tasks.length || ends.first !== undefined;) {
    const nowMs = Math.min(tasks[next]?.submitMs ?? never, ends.first?.at ?? never);
    cluster.nowMs = nowMs;
    while (ends.first?.at === nowMs) cluster.finish(ends.remove()?.id as string);
    for (; tasks[next]?.submitMs === nowMs; next++) cluster.submit(`${next}`, tasks[next]?.request);

    for (const { taskId: id } of cluster.place()) {
      const { submitMs, runMs, request } = tasks[Number(id)] as Arrival;
      ends.push({ at: nowMs + runMs, id });
      waits[gpusOf(request) === 8 ? 'large' : 'others'].push((nowMs - submitMs) / 3_600_000);
    }
  }

  if (cluster.state.counts.pending > 0) throw new Error('some tasks never started');
  return waits;
}
