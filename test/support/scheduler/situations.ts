/** Random situations with failing tasks, played in virtual time on the real state and scheduler. */
import { Heap } from '../../../src/cluster/state/util/heap.ts';
import type { Command } from '../../../src/model/command.ts';
import { SimRandom } from '../simulated/random.ts';
import { type Build, ReplayCluster } from './cluster.ts';

export const FAMILIES = [
  'bad inputs',
  'bad batch',
  'bad handler',
  'outage',
  'broken nodes',
  'partly broken',
  'broken for one handler',
  'repair',
] as const;

export type Situation = ReturnType<typeof drawSituation>;

/** The seed decides everything. Consecutive seeds take the families in turn. */
export function drawSituation(seed: number) {
  const random = new SimRandom(seed);
  const family = FAMILIES[seed % FAMILIES.length] as (typeof FAMILIES)[number];
  const nodes = random.pick([2, 2, 3, 4, 4, 8, 20]);
  const slots = random.pick(nodes > 4 ? [1, 4] : [1, 4, 10, 32]);
  const runMs = random.pick([20, 1000, 20_000, 120_000, 600_000]);
  const tasks = 300;
  const busyNodes = random.chance(0.3) ? random.between(1, nodes - 1) : 0;
  const usable = nodes - busyNodes;
  const load = random.pick([null, null, 0.1, 0.7]);
  const spanMs = (tasks * runMs) / (usable * slots * (load ?? 1));
  const someNodes = random.chance(0.7) ? 1 : random.between(1, Math.max(1, usable - 1));
  const faultAt = random.pick([0, 0.2 * spanMs]);

  const brokenNodes = family.startsWith('bad') ? 0 : someNodes;
  return {
    seed,
    family,
    nodes,
    slots,
    /** These nodes are full of long tasks, which end after twice `spanMs` and an hour. */
    busyNodes,
    tasks,
    /** The share of the usable slots that arrivals would fill, or null if all come at once. */
    load,
    spanMs,
    runMs,
    failMs: random.pick([10, 10, runMs / 4, runMs]),
    /** Durations vary by up to this share. */
    jitter: random.pick([0, 0.5]),
    maxAttempts: random.pick([1, 3]),
    handlers: random.pick(family.endsWith('handler') ? [2, 5] : [1, 1, 1, 3, 30]),
    /** The share of tasks that fail on every node. */
    badShare: random.pick(family === 'bad inputs' ? [0.05, 0.2, 0.5, 0.9] : [0, 0, 0.05, 0.2]),
    badBatchStart: random.pick([0, 80]),
    badBatchSize: family === 'bad batch' ? random.pick([20, 100, 200]) : 0,
    faultyNodes: family === 'outage' ? usable : brokenNodes,
    /** The share of attempts that a faulty node fails. */
    faultShare: family === 'partly broken' ? random.pick([0.3, 0.5, 0.9]) : 1,
    faultAt,
    repairAt: ['outage', 'repair'].includes(family) ? faultAt + 0.3 * spanMs : Infinity,
  };
}

export interface Score {
  /** Tasks with a good input that failed for good. */
  needlessFailures: number;
  /** How long a slot of a working node was free although a task was due, on average per slot. */
  needlessWaitMs: number;
  /** The time until the last task ended. */
  elapsedMs: number;
  /** Whether a node that has no fault of its own was ever reported as degraded. */
  hasFalseAlarm: boolean;
}

export function playSituation(build: Build, situation: Situation, hasBreaker = true): Score {
  const { seed, family, nodes, slots, busyNodes, faultAt, repairAt } = situation;
  const cluster = createCluster(build, situation);
  const { state } = cluster;
  // A state without space for the records of nodes remembers no failures.
  if (!hasBreaker) state.usage.nodeBytes = build.getNodeLimit(state);

  const random = new SimRandom(seed, 'play');
  const usable = [...state.nodes.values()].slice(busyNodes);
  const faulty = new Set(random.shuffled(usable).slice(0, situation.faultyNodes));
  const innocent = usable.filter((node) => family === 'outage' || !faulty.has(node));
  const tasks = drawTasks(situation, random);
  const ends = new Heap<{ at: number; report: Command }>((a, b) => a.at < b.at);
  const score = { needlessFailures: 0, needlessWaitMs: 0, elapsedMs: 0, hasFalseAlarm: false };
  const busy = [...state.tasks.values()].map(({ id }) => id);
  const busyUntil = 2 * situation.spanMs + 3_600_000;

  for (let next = 0; next < tasks.length || state.tasks.size > busy.length;) {
    const { nowMs } = cluster;
    // End the long tasks if their time is up, and submit the tasks that have arrived.
    if (nowMs >= busyUntil) for (const id of busy.splice(0)) cluster.finish(id);
    for (let task = tasks[next]; task !== undefined && task.at <= nowMs; task = tasks[++next]) {
      const run = { type: 'handler', name: `h${task.handler}` } as const;
      cluster.submit(String(next), { run, maxAttempts: situation.maxAttempts });
    }

    // Place tasks, and decide when and how each attempt will end.
    const hasFault = nowMs >= faultAt && nowMs < repairAt;
    for (let pairs = cluster.place(); pairs.length > 0; pairs = cluster.place())
      for (const { taskId, nodeId } of pairs) {
        const node = state.nodes.get(nodeId);
        const status = state.tasks.get(taskId)?.status;
        const task = tasks[Number(taskId)];
        if (!node || !status || !task) throw new Error(`task ${taskId} is on no node`);
        const isHit = family !== 'broken for one handler' || task.handler === 0;
        const fails =
          task.isBad ||
          (hasFault && isHit && faulty.has(node) && random.chance(situation.faultShare));
        const end = fails ? 'failed' : 'succeeded';
        const item = { taskId, epoch: status.epoch, state: end, result: build.NO_RESULT } as const;
        ends.push({
          at: nowMs + Math.ceil(task.scale * (fails ? situation.failMs : situation.runMs)),
          report: { type: 'report', nodeId, session: node.session, items: [item] },
        });
      }

    // Move to the time of the next event.
    const times = [ends.first?.at, tasks[next]?.at, build.nextDueMs(state)];
    times.push(...[faultAt, repairAt, busyUntil].filter((at) => at > nowMs));
    cluster.nowMs = Math.ceil(Math.min(...times.map((at) => at ?? Infinity)));
    if (cluster.nowMs > 1e10) throw new Error(`situation ${seed} does not end`);

    // Score the slots that have been idle until then, although tasks were due.
    let [free, due] = [0, 0];
    for (const node of usable) if (!hasFault || !faulty.has(node)) free += slots - node.used.slots;
    for (const queue of state.queues.byName.values()) due += queue.due.size;
    const idleShare = Math.min(free, due) / ((nodes - busyNodes) * slots);
    score.needlessWaitMs += idleShare * (cluster.nowMs - nowMs);

    if (ends.first?.at !== cluster.nowMs) cluster.apply({ type: 'tick' });
    for (; ends.first?.at === cluster.nowMs; ends.remove()) cluster.apply(ends.first.report);
    score.hasFalseAlarm ||= build.findDegradedNodes(state).some((node) => innocent.includes(node));
  }

  score.needlessFailures = state.counts.failed - tasks.filter(({ isBad }) => isBad).length;
  score.elapsedMs = cluster.nowMs;
  return score;
}

function createCluster(build: Build, { nodes, slots, busyNodes }: Situation): ReplayCluster {
  const cluster = new ReplayCluster(build);
  for (let node = 0; node < nodes; node++) {
    cluster.register(`n${node}`, { capacity: { cpuMillis: 1000, memoryMiB: 1000, slots } });
    for (let slot = 0; node < busyNodes && slot < slots; slot++)
      cluster.submit(`busy-${node}-${slot}`, { run: { type: 'handler', name: 'h0' } });
    cluster.place();
  }
  return cluster;
}

function drawTasks(situation: Situation, random: SimRandom) {
  const { family, tasks, load, spanMs, jitter, badBatchStart, badBatchSize } = situation;
  let at = 0;
  return Array.from({ length: tasks }, (_, index) => {
    const isInBatch = index >= badBatchStart && index < badBatchStart + badBatchSize;
    if (load !== null && !isInBatch) at += random.exponential(spanMs / tasks);
    const handler = random.between(0, situation.handlers - 1);
    const isBad =
      random.chance(situation.badShare) || isInBatch || (family === 'bad handler' && handler === 0);
    return { at, handler, isBad, scale: random.real(1 - jitter, 1 + jitter) };
  });
}
