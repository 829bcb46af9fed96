/**
 * Counts the false alarms of `queueStalled`. Nothing hangs in the traces of real clusters, so every
 * alarm there is false.
 *
 *   node bench/scheduler/count-stalls.ts           plays the scenarios, also with only one slot
 *   node bench/scheduler/count-stalls.ts FOLDER    plays the traces of bench/scheduler/traces.ts
 */

import { Heap } from '../../src/cluster/state/util/heap.ts';
import { Leadership } from '../../src/manager/leadership/leadership.ts';
import { StallWatch } from '../../src/manager/leadership/queues/stall-watch.ts';
import {
  listUnderLoad,
  loadScenarios,
  playScenario,
} from '../../test/integration/scenarios/scenario.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { gpuNode, loadBuild, ReplayCluster } from '../../test/support/scheduler/cluster.ts';
import type { Arrival } from '../../test/support/scheduler/replay.ts';
import { readTraces } from './traces.ts';

const LOOK_EVERY_MS = 600_000;
const DAY_MS = 86_400_000;

async function playScenarios(): Promise<void> {
  // A test cluster ticks whenever its clock has moved, so this sees the end of every long wait.
  let hasStalled = false;
  const { tick } = Leadership.prototype;
  Leadership.prototype.tick = function (nowMs) {
    hasStalled ||= this.stalls.list(this.host.state, this.time.nowMs()).length > 0;
    tick.call(this, nowMs);
  };

  const scenarios = await loadScenarios();
  const withOneSlot = scenarios.flatMap(listUnderLoad).filter(({ load }) => load === 'oneSlot');
  for (const play of [...scenarios, ...withOneSlot]) {
    hasStalled = false;
    await playScenario(packageRoot(), play);
    if (hasStalled) console.log(`stalled: ${play.name}`);
  }
  console.log(`played ${scenarios.length} scenarios, and ${withOneSlot.length} with one slot`);
}

/** This is the worst case, in which the jobs have no timeout and show no progress at all. */
async function playTrace(name: string, tasks: readonly Arrival[], nodes: number): Promise<void> {
  const cluster = new ReplayCluster(await loadBuild(packageRoot()));
  for (let id = 0; id < nodes; id++) cluster.register(`n${id}`, gpuNode(8));
  const watch = new StallWatch(() => undefined, 0);
  const ends = new Heap<{ at: number; id: string }>((a, b) => a.at < b.at);

  const startedAt = tasks[0]?.submitMs ?? 0;
  let lookAt = startedAt;
  let alarms = 0;
  let wasStalled = false;
  for (let next = 0; next < tasks.length || ends.first !== undefined;) {
    const nowMs = Math.min(tasks[next]?.submitMs ?? Infinity, ends.first?.at ?? Infinity);
    for (; lookAt < nowMs; lookAt += LOOK_EVERY_MS) {
      const isStalled = watch.list(cluster.state, lookAt).length > 0;
      if (isStalled && !wasStalled) alarms++;
      wasStalled = isStalled;
    }

    cluster.nowMs = nowMs;
    while (ends.first?.at === nowMs) cluster.finish(ends.remove()?.id ?? '');
    for (; tasks[next]?.submitMs === nowMs; next++) cluster.submit(`${next}`, tasks[next]?.request);
    for (const { taskId: id } of cluster.place())
      ends.push({ at: nowMs + (tasks[Number(id)]?.runMs ?? 0), id });
  }

  const days = Math.round((lookAt - startedAt) / DAY_MS);
  console.log(
    `${name} on ${nodes} nodes: ${alarms} alarms for ${tasks.length} jobs in ${days} days`,
  );
}

const folder = process.argv[2];
if (folder === undefined) await playScenarios();
else {
  const { philly, alibaba } = readTraces(folder);
  for (const nodes of [8, 5]) await playTrace('Alibaba', alibaba, nodes);
  for (const nodes of [160, 140]) await playTrace('Philly', philly, nodes);
  for (const nodes of [4, 1]) {
    const sample = philly.filter((_, index) => index % 140 < nodes);
    await playTrace('A sample of Philly', sample, nodes);
  }

  const withHang = philly
    .filter((_, index) => index % 140 === 0)
    .map((task, index) => (index === 100 ? { ...task, runMs: 30 * DAY_MS } : task));
  await playTrace('As a control, that sample with one job that hangs', withHang, 1);
}
