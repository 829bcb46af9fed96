/**
 * A fan-in and a chain of no-op tasks on three managers, beside BullMQ's flows on one Redis that
 * syncs every write. The sides take turns.
 * `node bench/workflows.ts [--rounds 5] [--warm 1] [--warm-seconds 40] [--fan-in 10000] [--chain 150]`
 */
import { parseArgs } from 'node:util';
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
import { QuorateProcesses } from './support/quorate.ts';
import { startRedis } from './support/redis.ts';
import { readVersions } from './support/versions.ts';
import type { WorkflowLoad, WorkflowTiming } from './support/workflow-load.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    'fan-in': { type: 'string', default: '10000' },
    chain: { type: 'string', default: '150' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const FLEET = { workers: 50, slots: 10 };

const cluster = await QuorateProcesses.start({ managers: 3 });
const redis = await startRedis();
const quorate = startLoad<object, WorkflowTiming>('workflow-load.ts');
const bullmq = redis && peer<object, WorkflowTiming>('bullmq.mjs');
if (bullmq === null) process.stderr.write("Redis or the peers' packages are missing: no BullMQ\n");

type Side = (load: WorkflowLoad) => Promise<WorkflowTiming>;

const onQuorate: Side = (load) => quorate.ask({ ...load, managers: cluster.addresses });
const sides = [onQuorate];
if (bullmq !== null)
  sides.push((load) => bullmq.ask({ ...load, type: 'flow', queue: 'flows', port: redis?.port }));

let runs = 0;

async function run(
  side: Side,
  shape: WorkflowLoad['shape'],
  tasks: number,
): Promise<WorkflowTiming> {
  const timing = await side({ ...FLEET, shape, tasks, tag: `${shape}${++runs}` });
  if (timing.results !== (shape === 'chain' ? 1 : tasks))
    throw new Error(`${timing.results} results were read`);
  return timing;
}

async function compare(shape: WorkflowLoad['shape'], tasks: number) {
  const ours: WorkflowTiming[] = [];
  const theirs: WorkflowTiming[] = bullmq === null ? [{ seconds: Number.NaN, results: 0 }] : [];
  for (const { side, round } of takeTurns(sides, Number(values.rounds), Number(values.warm))) {
    progress(`${shape}: round ${round}/${values.rounds}`);
    const timing = await run(side, shape, tasks);
    if (round > 0) (side === onQuorate ? ours : theirs).push(timing);
  }

  const rates = (timings: WorkflowTiming[]) => timings.map(({ seconds }) => (tasks + 1) / seconds);
  return {
    shape,
    tasks,
    quorate: series(rates(ours)),
    bullmq: series(rates(theirs)),
    ratio: ratios(rates(ours), rates(theirs)),
    commitsPerTask: series(ours.map(({ commits = Number.NaN }) => commits / (tasks + 1))),
  };
}

try {
  await warmUp(sides, warmSeconds, async (side) => {
    await run(side, 'fanIn', Number(values['fan-in']));
    await run(side, 'chain', Number(values.chain));
  });

  const fanIn = await compare('fanIn', Number(values['fan-in']));
  const chain = await compare('chain', Number(values.chain));
  progress('');
  const goals = [
    ['ratio 2', fanIn.ratio.median >= 2],
    ['1 commit a task', chain.commitsPerTask.median < 1.1],
  ] as const;
  printTable(
    `Tasks per second, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    ['', 'Quorate', 'BullMQ', 'ratio', 'commits per task', 'goal'],
    [fanIn, chain].map((row, index) => [
      `${row.shape} of ${row.tasks}`,
      ...[row.quorate, row.bullmq, row.ratio, row.commitsPerTask].map(spread),
      `${goals[index]?.[0]}: ${goals[index]?.[1] ? 'met' : 'MISSED'}`,
    ]),
  );
  writeResult('workflows', {
    versions: readVersions('BullMQ', 'Redis'),
    ...values,
    warmSeconds,
    ...FLEET,
    rows: [fanIn, chain],
  });
} finally {
  await Promise.all([quorate.end(), bullmq?.end()]);
  await Promise.all([cluster.stop(), redis?.stop()]);
}
