/**
 * Replays production traces over the real `apply` and scheduler, and measures what a pass costs.
 *
 *   node bench/scheduler/main.ts --traces FOLDER [--base CLONE] [--seeds 3]
 *                                [--only fill,arrivals,timeouts,urgent,cost,processes]
 *
 * It compares with another build or, without --base, with `placement: 'spread'`. Only a full run
 * writes the result file and the chart.
 */
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../../test/support/package-root.ts';
import { number, printTable, progress, series } from '../../test/support/report.ts';
import { gpuNode, loadBuild, ReplayCluster } from '../../test/support/scheduler/cluster.ts';
import { createBacklog, measureMs, runUnrelated } from '../../test/support/scheduler/cost.ts';
import {
  type Arrival,
  type FillResult,
  fill,
  mean,
  replayArrivals,
} from '../../test/support/scheduler/replay.ts';
import { seededRandom } from '../../test/support/seeded-random.ts';
import { shuffled } from '../../test/support/turns.ts';
import { replayEasy, withTimeouts } from './easy.ts';
import { measureSubmits } from './processes.ts';
import { findMissing, HOW_TO_GET_TRACES, readTraces } from './traces.ts';
import { replayUrgent } from './urgent.ts';

const { values } = parseArgs({
  options: {
    traces: { type: 'string' },
    base: { type: 'string' },
    seeds: { type: 'string', default: '3' },
    only: { type: 'string' },
  },
});

function fail(text: string): never {
  process.stderr.write(`error: ${text}\n`);
  process.exit(2);
}

const folder = values.traces ?? fail(`TRACES is not set.\n${HOW_TO_GET_TRACES}`);
const missing = findMissing(folder);
if (missing.length > 0) fail(`${folder} lacks ${missing.join(', ')}.\n${HOW_TO_GET_TRACES}`);
if (values.base !== undefined && !existsSync(join(values.base, 'dist/bin/quorate.js')))
  fail(`${values.base} holds no build: run make build there`);
const traces = readTraces(folder);
const ours = await loadBuild(packageRoot());
const base = values.base === undefined ? null : await loadBuild(resolve(values.base));
const names = ['this build', base === null ? 'spread' : 'base'];
const sides = [
  () => new ReplayCluster(ours),
  () => new ReplayCluster(base ?? ours, base === null ? { placement: 'spread' } : {}),
];
const rows: string[][] = [];

function benchFill(): void {
  const seeds = Array.from({ length: Number(values.seeds) }, (_, i) => i + 1);
  for (const [list, tasks] of traces.lists) {
    progress(`fill: ${list}`);
    const runs = sides.map((create) => seeds.map((n) => fill(create(), traces.nodes, tasks, n)));
    const means = (pick: (result: FillResult) => number | undefined): number[] =>
      runs.map((results) => mean(results.map((result) => pick(result) ?? Number.NaN)));
    const addRow = (what: string, pick: Parameters<typeof means>[0]) =>
      rows.push([`Alibaba, ${list}: ${what}`, ...means(pick).map((n) => `${n.toFixed(1)} %`)]);
    addRow('allocated when the first 8-GPU task fails', (r) => r.allocatedAtFirstFailure);
    addRow('allocated at 100 % demand', (r) => r.allocated[100]);
    addRow('on empty nodes at 50 % demand', (r) => r.onEmptyNodes[50]);
  }
}

function benchArrivals(): void {
  for (const [name, tasks, nodes] of [
    ['Philly', traces.philly, 160],
    ['Philly', traces.philly, 140],
    ['Alibaba', traces.alibaba, 8],
    ['Alibaba', traces.alibaba, 5],
  ] as const) {
    progress(`arrivals: ${name}, ${nodes} nodes`);
    const cells = sides.map((create) => {
      const cluster = create();
      for (let i = 0; i < nodes; i++) cluster.register(`n${i}`, gpuNode(8));
      const { large, others } = replayArrivals(cluster, tasks);
      return `${mean(large).toFixed(2)} h; ${mean(others).toFixed(2)} h`;
    });
    rows.push([`${name}, ${nodes} nodes: mean wait of 8-GPU tasks; of others`, ...cells]);
  }
}

/** The second column is EASY backfill, whatever the base. */
function benchTimeouts(): void {
  for (const [name, trace, nodes] of [
    ['Philly', traces.philly, 140],
    ['Alibaba', traces.alibaba, 5],
  ] as const) {
    progress(`timeouts: ${name}, ${nodes} nodes`);
    const tasks = withTimeouts(trace);
    const cluster = new ReplayCluster(ours);
    for (let i = 0; i < nodes; i++) cluster.register(`n${i}`, gpuNode(8));
    const cells = [replayArrivals(cluster, tasks), replayEasy(nodes, tasks)].map(
      ({ large, others }) => `${mean(large).toFixed(2)} h; ${mean(others).toFixed(2)} h`,
    );
    rows.push([
      `${name}, ${nodes} nodes, with timeouts, against EASY backfill: the same`,
      ...cells,
    ]);
  }
}

/** Philly is thinned to the load that 140 nodes have. In Alibaba's trace, all but best effort is urgent. */
function benchUrgent(): void {
  const addRow = (name: string, nodes: number, tasks: readonly Arrival[]): void => {
    progress(`urgent: ${name}, ${nodes} nodes`);
    const cells = sides.map((create) => {
      const cluster = create();
      for (let i = 0; i < nodes; i++) cluster.register(`n${i}`, gpuNode(8));
      const { urgentWait, otherWait, lostWork, stops } = replayUrgent(cluster, tasks);
      return `${urgentWait.toFixed(2)} min; ${otherWait.toFixed(0)} min; ${lostWork.toFixed(2)} %; ${stops}`;
    });
    rows.push([
      `${name}, ${nodes} nodes: mean wait of urgent tasks; of others; work lost; stops`,
      ...cells,
    ]);
  };

  const samplePhilly = (nodes: number, seed: number): Arrival[] => {
    const random = seededRandom(seed);
    return traces.philly
      .filter(() => random.uint32() % 140 < nodes)
      .map((task) => ({ ...task, isUrgent: random.uint32() % 10 === 0 }));
  };

  for (let seed = 1; seed <= Number(values.seeds); seed++)
    addRow(`Philly, a tenth urgent, sample ${seed}`, 4, samplePhilly(4, seed));
  addRow('Philly, a tenth urgent', 140, samplePhilly(140, 1));
  const stretched = samplePhilly(140, 1).map((task) => ({ ...task, submitMs: 35 * task.submitMs }));
  addRow('Philly, a tenth urgent, arriving 35 times as slowly', 4, stretched);
  addRow('Alibaba', 5, traces.alibaba);
}

const COST_REPEATS = 500;

function benchCost(): void {
  progress('cost');
  const costs = sides.map((create) => {
    const cluster = create();
    createBacklog(cluster, 1000, 10_000);
    return [
      measureMs(1, () => cluster.place()),
      measureMs(COST_REPEATS, () => runUnrelated(cluster)),
      measureMs(COST_REPEATS, (i) => {
        cluster.finish(`busy${i}`);
        cluster.place();
      }),
    ];
  });
  for (const [i, what] of ['first reading them all', 'an unrelated task', 'a freed GPU'].entries())
    rows.push([
      `1,000 nodes, 10,000 different requests: CPU for ${what}`,
      ...costs.map((cost) => `${number(cost[i] as number)} ms`),
    ]);

  const clusters = [100_000, 0].map((pending) => {
    const cluster = new ReplayCluster(ours);
    createBacklog(cluster, 5000, pending);
    cluster.place();
    return cluster;
  });
  const rounds = Array.from({ length: 11 }, () => {
    const [full = 0, empty = 0] = clusters.map((c) => measureMs(1000, () => runUnrelated(c)));
    return full / empty;
  });

  rows.push([
    '5,000 nodes: CPU for an unrelated task, 100,000 different requests / none',
    number(series(rounds).median),
    '',
  ]);
}

async function benchProcesses(): Promise<void> {
  progress('processes');
  const roots = [packageRoot(), ...(values.base === undefined ? [] : [resolve(values.base)])];
  const cells = ['', ''];
  for (const [side, root] of shuffled(roots.entries()))
    cells[side] = (await measureSubmits(root)).map((ms) => `${number(ms)} ms`).join('; ');

  rows.push([
    'A real manager, 300 workers: a submit with no backlog; with 10,000 different requests',
    ...cells,
  ]);
}

const parts = {
  fill: benchFill,
  arrivals: benchArrivals,
  timeouts: benchTimeouts,
  urgent: benchUrgent,
  cost: benchCost,
  processes: benchProcesses,
};
for (const [name, run] of Object.entries(parts))
  if (values.only?.includes(name) ?? true) await run();
printTable('The scheduler on production traces', ['', ...names], rows);
