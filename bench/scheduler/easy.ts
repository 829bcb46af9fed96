/** The reference for tasks with timeouts: EASY backfill (Lifka, 1995) on nodes of 8 GPUs. */

import { type Arrival, gpusOf, type Waits } from '../../test/support/scheduler/replay.ts';
import { seededRandom } from '../../test/support/seeded-random.ts';

const HOUR_MS = 3_600_000;

/** Keeps only the GPUs of each task. As users do, it asks for up to four times the real time, in whole hours. */
export function withTimeouts(tasks: readonly Arrival[], seed = 1): Arrival[] {
  const random = seededRandom(seed);
  const withGpus = tasks.filter(({ request }) => gpusOf(request) > 0);
  return withGpus.map(({ submitMs, runMs, request }) => {
    const timeout = HOUR_MS * Math.ceil((runMs * (1 + (random.uint32() % 300) / 100)) / HOUR_MS);
    return { submitMs, runMs, request: { devices: request.devices ?? {}, timeout } };
  });
}

interface Running {
  readonly gpus: number;
  readonly endsAt: number;
  readonly timesOutAt: number;
}
type Node = { free: number; running: Running[] };

/** When the timeouts free this many GPUs, and how many more are free then. */
function findShadow(node: Node, gpus: number) {
  let { free } = node;
  for (const task of node.running.sort((a, b) => a.timesOutAt - b.timesOutAt)) {
    free += task.gpus;
    if (free >= gpus) return { node, at: task.timesOutAt, extra: free - gpus };
  }
  throw new Error(`no node has ${gpus} GPUs`);
}

/** Best fit. The first task that fits nowhere reserves the node that its timeouts free first. */
export function replayEasy(nodeCount: number, tasks: readonly Arrival[]): Waits {
  const nodes = Array.from({ length: nodeCount }, (): Node => ({ free: 8, running: [] }));
  const waits: Waits = { large: [], others: [] };
  let waiting: Arrival[] = [];

  for (let next = 0; next < tasks.length || waiting.length > 0;) {
    let nowMs = tasks[next]?.submitMs ?? Number.POSITIVE_INFINITY;
    for (const { running } of nodes)
      for (const { endsAt } of running) nowMs = Math.min(nowMs, endsAt);

    for (const node of nodes) {
      node.running = node.running.filter(({ endsAt }) => endsAt > nowMs);
      node.free = node.running.reduce((free, { gpus }) => free - gpus, 8);
    }
    for (; tasks[next]?.submitMs === nowMs; next++) waiting.push(tasks[next] as Arrival);

    let shadow: ReturnType<typeof findShadow> | undefined;
    let open = nodes.filter(({ free }) => free > 0);
    waiting = waiting.filter(({ submitMs, runMs, request }) => {
      const gpus = gpusOf(request);
      const timesOutAt = nowMs + Number(request.timeout);
      const admits = (node: Node): boolean =>
        node !== shadow?.node || timesOutAt <= shadow.at || gpus <= shadow.extra;
      const [node] = open
        .filter((each) => each.free >= gpus && admits(each))
        .sort((a, b) => a.free - b.free);
      if (node === undefined) {
        shadow ??= nodes.map((each) => findShadow(each, gpus)).sort((a, b) => a.at - b.at)[0];
        return true;
      }
      if (node === shadow?.node && timesOutAt > shadow.at) shadow.extra -= gpus;
      node.free -= gpus;
      node.running.push({ gpus, endsAt: nowMs + runMs, timesOutAt });
      open = open.filter(({ free }) => free > 0);
      waits[gpus === 8 ? 'large' : 'others'].push((nowMs - submitMs) / HOUR_MS);
      return false;
    });
  }
  return waits;
}
