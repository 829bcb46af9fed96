/**
 * From submit to accepted completion with no-op handlers, for 50 and 200 workers with 10 slots, and
 * for a single slot. Compared with BullMQ's add to completed, with the same workers and concurrency.
 * Rounds are interleaved and start on an idle machine. Each scenario starts its own servers. `node
 * dist/bench/lifecycle.js [--rounds 7] [--warm 5] [--tasks 60000]`
 */
import { parseArgs } from 'node:util';
import { DEFAULT_LIMITS } from '../src/manager/shared/config.js';
import { peer } from './support/peers.js';
import { Remote } from './support/processes.js';
import { QuorateProcesses } from './support/quorate.js';
import { startRedis } from './support/redis.js';
import { atRest } from './support/stolen.js';
import {
  printTable,
  progress,
  ratios,
  type Series,
  series,
  spread,
  writeResult,
} from './support/report.js';
import type { Fleet } from './support/worker-fleet.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '7' },
    warm: { type: 'string', default: '5' },
    tasks: { type: 'string', default: '60000' },
    only: { type: 'string', default: '' },
  },
});
const rounds = Number(values.rounds);
/**
 * Unmeasured warm-up rounds. V8 keeps optimizing our code for about 300,000 lifecycles, while most
 * of BullMQ's work runs in C.
 */
const warm = Number(values.warm);
const tasks = Number(values.tasks);
// A round ends when the cluster counts its tasks as succeeded, and it counts only those that it has
// not purged.
if ((rounds + warm) * tasks > DEFAULT_LIMITS.maxFinishedTasks) {
  process.stderr.write(
    `error: ${rounds + warm} rounds of ${tasks} tasks exceed the ${DEFAULT_LIMITS.maxFinishedTasks} finished tasks that a cluster keeps: use fewer\n`,
  );
  process.exit(2);
}
/** BullMQ is slower, so it gets fewer jobs to keep the windows similar in length. */
const peerTasks = Math.ceil(tasks / 3);

interface Scenario {
  readonly workers: number;
  readonly slots: number;
  /** Tasks in one submit. */
  readonly batch: number;
  readonly tasks: number;
  readonly peerTasks: number;
}
const MANY = { slots: 10, tasks, peerTasks };
/** One slot runs a task for each commit, which is far slower on both sides. */
const fewTasks = Math.ceil(tasks / 25);
const SCENARIOS: Record<string, Scenario> = {
  '50 workers, 10 slots, arrays of 100': { ...MANY, workers: 50, batch: 100 },
  '200 workers, 10 slots, arrays of 100': { ...MANY, workers: 200, batch: 100 },
  '50 workers, 10 slots, single adds': { ...MANY, workers: 50, batch: 1 },
  'one slot, single adds': { workers: 1, slots: 1, batch: 1, tasks: fewTasks, peerTasks: fewTasks },
};

interface Timing {
  readonly tasks: number;
  readonly seconds: number;
}
type Row = { quorate: Series; bullmq: Series | null; ratio: Series | null };

async function compare(name: string, scenario: Scenario): Promise<Row> {
  const { workers, slots, batch } = scenario;
  const quorate = await QuorateProcesses.start({ managers: 3 });
  const redis = await startRedis();
  const fleet = new Remote<Fleet, Timing>(process.execPath, [
    `${import.meta.dirname}/support/worker-fleet.js`,
  ]);
  const bullmq = redis === null ? null : peer<object, Timing>('bullmq.mjs');
  if (bullmq === null)
    process.stderr.write('redis-server or the peers’ packages are missing: no BullMQ column\n');
  const ours: number[] = [];
  const theirs: number[] = [];
  // 64 callers of single adds; 4 of arrays.
  const callers = batch === 1 ? 64 : 4;
  try {
    for (let round = 1 - warm; round <= rounds; round += 1) {
      const at = round > 0 ? `round ${round}/${rounds}` : `warming up ${round + warm}/${warm}`;
      progress(`lifecycle ${name}, ${at}: quorate`);
      await atRest();
      const took = await fleet.ask({
        managers: quorate.addresses,
        workers,
        slots,
        tasks: scenario.tasks,
        callers,
        batch,
        tag: `l${workers}b${batch}r${round}`,
      });
      if (round > 0) ours.push(took.tasks / took.seconds);
      if (bullmq !== null && redis !== null) {
        progress(`lifecycle ${name}, ${at}: bullmq`);
        const queue = `l${workers}b${batch}r${round}`;
        await atRest();
        const other = await bullmq.ask({
          type: 'lifecycle',
          queue,
          port: redis.port,
          workers,
          slots,
          tasks: scenario.peerTasks,
          callers,
          batch,
          tag: queue,
        });
        if (round > 0) theirs.push(other.tasks / other.seconds);
        await bullmq.ask({ type: 'obliterate', queue, port: redis.port });
      }
    }
  } finally {
    progress('');
    await Promise.all([fleet.end(), bullmq?.end()]);
    await Promise.all([quorate.stop(), redis?.stop()]);
  }
  return {
    quorate: series(ours),
    bullmq: theirs.length === 0 ? null : series(theirs),
    ratio: theirs.length === 0 ? null : ratios(ours, theirs),
  };
}

const results: Record<string, Row> = {};
for (const [name, scenario] of Object.entries(SCENARIOS))
  if (name.includes(values.only)) results[name] = await compare(name, scenario);
printTable(
  `Lifecycles per second (submit to accepted completion), median (lowest .. highest) of ${rounds} interleaved rounds after ${warm} warm-up rounds`,
  ['scenario', 'Quorate', 'BullMQ, one Redis, fsync always', 'Quorate / BullMQ'],
  Object.entries(results).map(([name, of]) => [
    name,
    spread(of.quorate),
    of.bullmq === null ? 'not installed' : spread(of.bullmq),
    of.ratio === null ? '' : spread(of.ratio),
  ]),
);
writeResult('lifecycle', { rounds, warm, tasks, peerTasks, results });
