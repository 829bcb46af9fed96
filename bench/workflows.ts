/**
 * A fan-in and a chain of no-op tasks on three managers, beside BullMQ's flows on one Redis that
 * syncs every write. The sides alternate.
 * `node dist/bench/workflows.js [--rounds 5] [--warm 2] [--fan-in 10000] [--chain 150]`
 */
import { parseArgs } from 'node:util';
import { Remote } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { peer } from './support/peers.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { startRedis } from './support/redis.ts';
import type { WorkflowLoad, WorkflowTiming } from './support/workflow-load.ts';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '2' },
    'fan-in': { type: 'string', default: '10000' },
    chain: { type: 'string', default: '150' },
  },
});
const FLEET = { workers: 50, slots: 10 };

const cluster = await QuorateProcesses.start({ managers: 3 });
const redis = await startRedis();
const quorate = new Remote<object, WorkflowTiming>(process.execPath, [
  `${import.meta.dirname}/support/workflow-load.js`,
]);
const bullmq = redis && peer<object, WorkflowTiming>('bullmq.mjs');
if (bullmq === null) process.stderr.write("Redis or the peers' packages are missing: no BullMQ\n");

async function compare(shape: WorkflowLoad['shape'], tasks: number) {
  const ours: WorkflowTiming[] = [];
  const theirs: WorkflowTiming[] = [];
  for (let round = 1 - Number(values.warm); round <= Number(values.rounds); round++) {
    progress(`${shape}: round ${round}/${values.rounds}`);
    const load: WorkflowLoad = { ...FLEET, shape, tasks, tag: `${shape}${round}` };
    const own = await quorate.ask({ ...load, managers: cluster.addresses });
    const other = await bullmq?.ask({ ...load, type: 'flow', queue: 'flows', port: redis?.port });
    for (const { results } of other === undefined ? [own] : [own, other])
      if (results !== (shape === 'chain' ? 1 : tasks))
        throw new Error(`${results} results were read`);
    if (round <= 0) continue;
    ours.push(own);
    theirs.push(other ?? { seconds: Number.NaN, results: 0 });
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
  writeResult('workflows', { ...values, ...FLEET, rows: [fanIn, chain] });
} finally {
  await Promise.all([quorate.end(), bullmq?.end()]);
  await Promise.all([cluster.stop(), redis?.stop()]);
}
