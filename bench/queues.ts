/**
 * What groups and limits cost, in lifecycles per second on three managers and 500 slots. The sides
 * of each comparison take turns. `node bench/queues.ts [--only groups|pg-boss|held]
 * [--rounds 3] [--warm 1] [--warm-seconds 40] [--tasks 60000] [--groups 100000] [--held 1000000]`
 */
import { parseArgs } from 'node:util';
import { type QueueOptions, QuorateClient } from '../src/client/index.ts';
import { cpuMs } from '../test/support/cpu-time.ts';
import { startPostgres } from '../test/support/postgres.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { peer } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { KEEP_ALL_TASKS, QuorateProcesses } from './support/quorate.ts';
import { readVersions } from './support/versions.ts';
import type { Fleet } from './support/worker-fleet.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    only: { type: 'string', default: '' },
    rounds: { type: 'string', default: '3' },
    warm: { type: 'string', default: '1' },
    tasks: { type: 'string', default: '60000' },
    groups: { type: 'string', default: '100000' },
    held: { type: 'string', default: '1000000' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const LOAD = { workers: 50, slots: 10, callers: 4, batch: 100, tasks: Number(values.tasks) };
const GROUP_CONCURRENCY = 2;

interface Timing {
  readonly tasks: number;
  readonly seconds: number;
  /** Servers, workers and submitter together. */
  readonly cpuMs?: number;
}
type Side = () => Promise<Timing>;

const withCpu =
  (usedMs: () => number, side: Side): Side =>
  async () => {
    const beforeMs = usedMs();
    return { ...(await side()), cpuMs: usedMs() - beforeMs };
  };

let runs = 0;
const cleanups: (() => Promise<unknown>)[] = [];

async function startCluster() {
  const cluster = await QuorateProcesses.start({ managers: 3, flags: KEEP_ALL_TASKS });
  const managers = [...cluster.addresses];
  const client = new QuorateClient({ managers, requestTimeout: '2m' });
  const fleet = startLoad<Fleet, Timing>('worker-fleet.ts');
  cleanups.push(() => Promise.all([client.close(), fleet.end()]).then(() => cluster.stop()));
  const pids = [fleet.started.child.pid as number, ...[1, 2, 3].map((id) => cluster.pid(id))];
  const usedMs = (): number => pids.reduce((sum, pid) => sum + cpuMs(pid), 0);
  await client.queues.upsert('noop', { perGroup: { concurrency: GROUP_CONCURRENCY } });
  const side = (load: Partial<Fleet> = {}): Side =>
    withCpu(usedMs, () => fleet.ask({ ...LOAD, ...load, managers, tag: `r${runs++}` }));
  return { client, side };
}

const rate = ({ tasks, seconds }: Timing): number => tasks / seconds;
const cpuRate = ({ tasks, cpuMs = Number.NaN }: Timing): number => tasks / cpuMs;

/** Returns a row for each reference, under its name. */
async function compare(
  name: string,
  goal: number,
  measured: Side,
  references: Record<string, Side>,
  { isWarm = false } = {},
) {
  const sides = [measured, ...Object.values(references)].map((run) => ({
    run,
    timings: [] as Timing[],
  }));

  if (!isWarm) await warmUp(sides, warmSeconds, ({ run }) => run());
  for (const { side, round } of takeTurns(sides, Number(values.rounds), Number(values.warm))) {
    progress(`${name}: round ${round}/${values.rounds}`);
    const timing = await side.run();
    if (round > 0) side.timings.push(timing);
  }

  const [ours = [], ...others] = sides.map(({ timings }) => timings);
  return others.map((theirs, index) => ({
    name: `${name} / ${Object.keys(references)[index]}`,
    goal,
    measured: series(ours.map(rate)),
    reference: series(theirs.map(rate)),
    ratio: ratios(ours.map(rate), theirs.map(rate)),
    cpuRatio: ratios(ours.map(cpuRate), theirs.map(cpuRate)),
  }));
}

/** With `backlog` all tasks are submitted before the first one starts, so all groups coexist. */
async function manyGroups(backlog: boolean) {
  const groups = Number(values.groups);
  const load = { tasks: Math.max(LOAD.tasks, groups), backlog };
  const { side } = await startCluster();
  return compare(
    `${groups} groups ${backlog ? 'as a backlog' : 'as a stream'}`,
    0.7,
    side({ ...load, groups }),
    { none: side(load) },
  );
}

async function againstPgBoss() {
  const postgres = await startPostgres();
  const boss = postgres && peer<object, Timing>('pg-boss.mjs');
  cleanups.push(async () => {
    await boss?.end();
    await postgres?.stop();
  });
  if (postgres === null || boss === null) {
    process.stderr.write("PostgreSQL or the peers' packages are missing: no pg-boss row\n");
    return [];
  }

  const load = {
    ...LOAD,
    tasks: Math.ceil(LOAD.tasks / 3),
    groups: 1000,
    groupConcurrency: GROUP_CONCURRENCY,
    port: postgres.port,
  };
  const usedMs = (): number => postgres.cpuMs() + cpuMs(boss.started.child.pid as number);
  const { side } = await startCluster();

  const rows = [];
  // 500 slots, dealt out alike on both sides. pg-boss fetches a worker's slots as one batch.
  for (const workers of [50, 5, 1]) {
    const shape = { workers, slots: (LOAD.workers * LOAD.slots) / workers };
    const theirs = withCpu(usedMs, () => boss.ask({ ...load, ...shape, tag: `r${runs++}` }));
    const name = `1000 groups, ${workers} x ${shape.slots}`;
    const ours = side({ ...shape, groups: 1000 });
    const isWarm: boolean = rows.length > 0;
    rows.push(...(await compare(name, 3, ours, { 'pg-boss': theirs }, { isWarm })));
  }
  return rows;
}

async function besideHeld(scope: 'queue' | 'group') {
  const [full, empty] = [await startCluster(), await startCluster()];
  const limit: QueueOptions = { rateLimit: { max: 1, per: '30d' } };
  await full.client.queues.upsert('held', scope === 'queue' ? limit : { perGroup: limit });

  const task = {
    run: { type: 'handler', name: 'noop' },
    queue: 'held',
    group: scope === 'queue' ? '' : 'g',
  } as const;
  progress(`submitting ${values.held} tasks`);
  for (let left = Number(values.held); left > 0; left -= 10_000)
    await full.client.submitMany(Array.from({ length: Math.min(left, 10_000) }, () => task));

  const row = await compare(
    `beside ${values.held} tasks held by their ${scope}`,
    0.9,
    full.side(),
    { alone: empty.side() },
  );

  const held = (await full.client.queues.get('held')).pendingReasons.limit;
  if (held !== Number(values.held) - 1) throw new Error(`${held} tasks were held`);
  return row;
}

const SCENARIOS = {
  'groups-stream': () => manyGroups(false),
  'groups-backlog': () => manyGroups(true),
  'pg-boss': againstPgBoss,
  'held-by-queue': () => besideHeld('queue'),
  'held-by-group': () => besideHeld('group'),
};

const rows = [];
for (const [name, run] of Object.entries(SCENARIOS)) {
  if (!name.startsWith(values.only)) continue;
  const found = await run().finally(() => Promise.all(cleanups.splice(0).map((stop) => stop())));
  rows.push(...found);
}

progress('');
printTable(
  `Lifecycles per second, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
  ['measured / reference', 'measured', 'reference', 'ratio', 'ratio by CPU time', 'goal'],
  rows.map(({ name, measured, reference, ratio, cpuRatio, goal }) => [
    name,
    ...[measured, reference, ratio, cpuRatio].map(spread),
    `${goal}: ${ratio.median >= goal ? 'met' : 'MISSED'}`,
  ]),
);
if ('pg-boss'.startsWith(values.only))
  writeResult('queues', {
    versions: readVersions('pg-boss', 'PostgreSQL'),
    ...values,
    warmSeconds,
    rows,
  });
