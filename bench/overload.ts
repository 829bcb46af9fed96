/**
 * Completed tasks against offered load, beside another build.
 * `make bench NAME=overload` builds that.
 *
 *   node dist/bench/overload.js [--base CLONE] [--workers 1000] [--slots 10] [--array 100]
 *     [--seconds 10] [--windows 4] [--loads 0.5,1,2,3,5] [--manager-cpu 0.25|none]
 *
 * Loads are multiples of what this build carries. They are open: submits arrive by the clock,
 * whatever became of earlier ones. Managers are held to a share of a core, so that the same machine
 * can offer five times their capacity. Under overload, tasks complete in waves, so each load is
 * measured over several consecutive windows. bench/crowd.ts has a flood of single submits.
 */
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Agent } from 'undici';
import { packageRoot } from '../test/support/package-root.js';
import {
  number,
  printTable,
  progress,
  type Series,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';
import { limitCpu } from './support/cpu-limit.js';
import { plotLines } from './support/plot.js';
import { script } from './support/sides.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    workers: { type: 'string', default: '1000' },
    slots: { type: 'string', default: '10' },
    array: { type: 'string', default: '100' },
    seconds: { type: 'string', default: '10' },
    windows: { type: 'string', default: '4' },
    loads: { type: 'string', default: '0.5,1,2,3,5' },
    'manager-cpu': { type: 'string', default: '0.25' },
  },
});

const workers = Number(values.workers);
const slots = Number(values.slots);
const array = Number(values.array);
const windowMs = Number(values.seconds) * 1000;
const windows = Number(values.windows);
const loads = values.loads.split(',').map(Number);
const managerCpu = values['manager-cpu'] === 'none' ? null : Number(values['manager-cpu']);

const BODY = JSON.stringify(
  Array(array).fill({ run: { type: 'handler', name: 'noop', input: null } }),
);
const POLL_MS = 250;
const CALLERS = 8;
const GOAL = 0.8;

/** Rates are tasks per second. */
interface Point {
  readonly offered: number;
  readonly accepted: number;
  readonly completed: number;
  /** The same rate in each window. */
  readonly completedByWindow: Series;
  readonly elections: number;
  readonly nodesLost: number;
}

/** A cluster of one build, with its own workers and client. */
async function startCluster(root: string) {
  const { QuorateProcesses }: typeof import('./support/quorate.js') = await import(
    script(root, 'quorate.js')
  );
  const { Fleet }: typeof import('./support/fleet.js') = await import(script(root, 'fleet.js'));
  const { QuorateClient }: typeof import('../src/client/index.js') = await import(
    join(root, 'dist/src/client/index.js')
  );
  const { routes }: typeof import('../src/protocol/routes.js') = await import(
    join(root, 'dist/src/protocol/routes.js')
  );
  const cluster = await QuorateProcesses.start({ managers: 3 });
  const fleet = new Fleet(cluster);
  await fleet.start('worker', workers, slots);
  const client = new QuorateClient({ managers: [...cluster.addresses], requestTimeout: 300_000 });
  const agent = new Agent({ connections: 1024 });
  let origin = (await cluster.leader()).address;
  let accepted = 0;
  let completed = 0;

  async function submit(): Promise<void> {
    try {
      const headers = { 'content-type': 'application/json' };
      const response = await agent.request({
        origin,
        path: routes.submitTasks.path,
        method: 'POST',
        headers,
        body: BODY,
      });
      await response.body.dump();
      if (response.statusCode === 200) accepted += array;
    } catch {
      // It counts as not accepted.
    }
  }

  async function observe(ms: number) {
    const endsAt = performance.now() + ms;
    do {
      await sleep(POLL_MS);
      const { tasks, leader, managers } = await client.cluster.get();
      completed = tasks.succeeded;
      origin = managers.find(({ serverId }) => serverId === leader)?.address ?? origin;
    } while (performance.now() < endsAt);
    return { at: performance.now(), accepted, completed };
  }

  async function measure(offered: number): Promise<Point> {
    const before = await fleet.count();
    const first = await observe(windowMs / 4);

    const rates: number[] = [];
    let last = first;
    while (rates.length < windows) {
      const next = await observe(windowMs);
      rates.push((1000 * (next.completed - last.completed)) / (next.at - last.at));
      last = next;
    }

    const after = await fleet.count();
    const seconds = (last.at - first.at) / 1000;
    return {
      offered,
      accepted: (last.accepted - first.accepted) / seconds,
      completed: (last.completed - first.completed) / seconds,
      completedByWindow: series(rates),
      elections: after.leaderships - before.leaderships,
      nodesLost: after.lost - before.lost,
    };
  }

  return {
    limitCpu(): void {
      if (managerCpu !== null) for (const id of [1, 2, 3]) limitCpu(cluster.pid(id), managerCpu);
    },

    /** Runs `during` under a closed load that fills all slots but builds no growing backlog. */
    async saturate<Result>(during: () => Promise<Result>): Promise<Result> {
      let isDone = false;
      const callers = Array.from({ length: CALLERS }, async () => {
        while (!isDone)
          await (accepted - completed < workers * slots + 5000 ? submit() : sleep(10));
      });
      const result = await during();
      isDone = true;
      await Promise.all(callers);
      for (let polls = 0; completed < accepted && polls < 100; polls += 1) await observe(0);
      return result;
    },

    async offer(perSecond: number): Promise<Point> {
      const startedAt = performance.now();
      let sent = 0;
      const timer = setInterval(() => {
        for (; sent < ((performance.now() - startedAt) * perSecond) / 1000; sent += array)
          void submit();
      }, 5);
      return measure(perSecond).finally(() => clearInterval(timer));
    },

    observe,
    measure,

    async stop(): Promise<void> {
      await agent.destroy();
      await client.close();
      await fleet.stop();
    },
  };
}

const builds = [{ name: 'this build', root: packageRoot() }];
if (values.base !== undefined) builds.push({ name: 'base', root: resolve(values.base) });

const curves: { name: string; capacity: number; points: Point[]; shareOfPeak: number }[] = [];
for (const { name, root } of builds) {
  const cluster = await startCluster(root);
  try {
    // Lets V8 compile the hot paths first.
    await cluster.saturate(() => cluster.observe(windowMs / 2));
    cluster.limitCpu();
    const capacity = (await cluster.saturate(() => cluster.measure(0))).completed;
    progress(`${name} carries ${number(capacity)} tasks per second`);
    const points: Point[] = [];
    for (const load of loads) {
      const point = await cluster.offer(load * (curves[0]?.capacity ?? capacity));
      progress(`${name}: ${number(point.completed)} of ${number(point.offered)} per second`);
      points.push(point);
    }
    const peak = Math.max(capacity, ...points.map(({ completed }) => completed));
    curves.push({ name, capacity, points, shareOfPeak: (points.at(-1)?.completed ?? 0) / peak });
  } finally {
    await cluster.stop();
  }
}

printTable(
  `Tasks per second, ${workers} workers`,
  ['build', 'offered', 'accepted', 'completed', 'by window', 'elections', 'nodes lost'],
  curves.flatMap(({ name, points }) =>
    points.map(({ offered, accepted, completed, completedByWindow, elections, nodesLost }) => [
      name,
      ...[offered, accepted, completed].map(number),
      spread(completedByWindow),
      ...[elections, nodesLost].map(String),
    ]),
  ),
);
for (const { name, shareOfPeak } of curves)
  process.stdout.write(
    `${name}: ${number(shareOfPeak)} of its peak at ${loads.at(-1)} times the load (goal: ${GOAL})\n`,
  );

writeResult('overload', { workers, slots, array, managerCpu, windowMs, windows, loads, curves });
writeFileSync(
  join(packageRoot(), 'bench/results/overload.svg'),
  plotLines(
    { x: 'offered tasks per second', y: 'completed tasks per second' },
    curves.map(({ name, points }) => ({
      name,
      points: points.map(({ offered, completed }) => ({ x: offered, y: completed })),
    })),
  ),
);
process.stdout.write('written: bench/results/overload.svg\n');
