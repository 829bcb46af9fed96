/**
 * From submit to accepted completion with no-op handlers, for 50 and 200 workers with 10 slots, and
 * for a single slot. Compared with BullMQ's add to completed, with the same workers and concurrency,
 * on one Redis and on a Redis with two replicas. Rounds are interleaved and start on an idle machine.
 * Each scenario starts its own servers.
 *
 *   node bench/lifecycle.ts [--rounds 7] [--warm 1] [--tasks 60000] [--base CLONE]
 *                           [--warm-seconds 40] [--only PART_OF_A_NAME]... [--no-peers]
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import {
  printTable,
  progress,
  ratios,
  type Series,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { atRest } from '../test/support/stolen.ts';
import { shuffled, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { peer, peersInstalled } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { KEEP_ALL_TASKS, QuorateProcesses } from './support/quorate.ts';
import { type Redis, startRedis, startReplicatedRedis } from './support/redis.ts';
import { readVersions } from './support/versions.ts';
import type { Fleet, FleetTiming } from './support/worker-fleet.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '7' },
    warm: { type: 'string', default: '1' },
    tasks: { type: 'string', default: '60000' },
    only: { type: 'string', multiple: true },
    base: { type: 'string' },
    'no-peers': { type: 'boolean', default: false },
  },
});
const warmSeconds = Number(values['warm-seconds']);

const rounds = Number(values.rounds);
const warm = Number(values.warm);
const tasks = Number(values.tasks);
/** BullMQ is slower, so it gets fewer jobs to keep the windows similar in length. */
const peerTasks = Math.ceil(tasks / 3);

interface Scenario {
  readonly workers: number;
  readonly slots: number;
  /** Tasks in one submit. */
  readonly batch: number;
  readonly tasks: number;
  readonly peerTasks: number;
  /** All tasks are submitted to a paused queue, and the time counts from its resume. */
  readonly backlog?: true;
  /** How long each handler waits. */
  readonly waitMs?: number;
}

const MANY = { slots: 10, tasks, peerTasks };
/** One slot is far slower on both sides. */
const fewTasks = Math.ceil(tasks / 25);
const waitingTasks = Math.ceil(tasks / 150);
const BACKLOG = { workers: 1, slots: 1, batch: 100, backlog: true } as const;

const SCENARIOS: Record<string, Scenario> = {
  '50 workers, 10 slots, arrays of 100': { ...MANY, workers: 50, batch: 100 },
  '200 workers, 10 slots, arrays of 100': { ...MANY, workers: 200, batch: 100 },
  '50 workers, 10 slots, single adds': { ...MANY, workers: 50, batch: 1 },
  'one slot, single adds': { workers: 1, slots: 1, batch: 1, tasks: fewTasks, peerTasks: fewTasks },
  'one slot, a backlog of empty handlers': { ...BACKLOG, tasks: fewTasks, peerTasks: fewTasks },
  'one slot, handlers that wait 5 ms': {
    ...BACKLOG,
    waitMs: 5,
    tasks: waitingTasks,
    peerTasks: waitingTasks,
  },
};

/** One of the systems that run a scenario in turn. */
interface Side {
  /** Runs one round, and returns its lifecycles per second. */
  run(tag: string): Promise<number>;
  stop(): Promise<void>;
}
type SideName = 'quorate' | 'base' | 'bullmq' | 'replicated';

/** The rates of each side, and the ratios of this build to the others. null if a side did not run. */
type Row = { quorate: Series } & Record<
  'bullmq' | 'ratio' | 'replicated' | 'replicatedRatio' | 'base' | 'baseRatio',
  Series | null
>;

/** 64 callers of single adds; 4 of arrays. */
const toLoad = ({ peerTasks: _, ...scenario }: Scenario) => ({
  ...scenario,
  callers: scenario.batch === 1 ? 64 : 4,
});

/** The managers, client and workers are those of the build in `root`. */
async function startQuorate(root: string, scenario: Scenario): Promise<Side> {
  const quorate = await QuorateProcesses.start({ root, managers: 3, flags: KEEP_ALL_TASKS });
  const fleet = startLoad<Fleet, FleetTiming>('worker-fleet.ts', root);
  return {
    async run(tag) {
      const took = await fleet.ask({ ...toLoad(scenario), managers: quorate.addresses, tag });
      return took.tasks / (scenario.backlog ? took.drainSeconds : took.seconds);
    },
    async stop() {
      await fleet.end();
      await quorate.stop();
    },
  };
}

async function startBullmq(
  start: () => Promise<Redis | null>,
  scenario: Scenario,
): Promise<Side | null> {
  const redis = peersInstalled() ? await start() : null;
  const bullmq = redis && peer<object, { tasks: number; seconds: number }>('bullmq.mjs');
  if (redis === null || bullmq === null) {
    process.stderr.write('redis-server or the peers’ packages are missing: no BullMQ column\n');
    return null;
  }

  return {
    async run(tag) {
      const target = { queue: tag, port: redis.port };
      const load = { ...toLoad(scenario), tasks: scenario.peerTasks, tag };
      const took = await bullmq.ask({ type: 'lifecycle', ...target, ...load });
      await bullmq.ask({ type: 'obliterate', ...target });
      return took.tasks / took.seconds;
    },
    async stop() {
      await bullmq.end();
      await redis.stop();
    },
  };
}

async function compare(name: string, scenario: Scenario): Promise<Row> {
  const sides: [SideName, Side][] = [];
  const add = (sideName: SideName, side: Side | null): unknown =>
    side && sides.push([sideName, side]);
  const rates: Record<SideName, number[]> = { quorate: [], base: [], bullmq: [], replicated: [] };

  try {
    add('quorate', await startQuorate(packageRoot(), scenario));
    if (values.base !== undefined) add('base', await startQuorate(resolve(values.base), scenario));
    if (!values['no-peers']) {
      add('bullmq', await startBullmq(startRedis, scenario));
      add('replicated', await startBullmq(startReplicatedRedis, scenario));
    }

    await warmUp(sides, warmSeconds, ([, side], round) => side.run(`w${round}`));
    for (let round = 1 - warm; round <= rounds; round += 1) {
      const at = round > 0 ? `round ${round}/${rounds}` : `warming up ${round + warm}/${warm}`;
      for (const [sideName, side] of shuffled(sides)) {
        progress(`lifecycle ${name}, ${at}: ${sideName}`);
        await atRest();
        const rate = await side.run(`r${round + warm}`);
        if (round > 0) rates[sideName].push(rate);
      }
    }
  } finally {
    progress('');
    await Promise.all(sides.map(([, side]) => side.stop()));
  }

  const of = (side: SideName) => (rates[side].length === 0 ? null : series(rates[side]));
  const over = (side: SideName) => of(side) && ratios(rates.quorate, rates[side]);
  return {
    quorate: series(rates.quorate),
    bullmq: of('bullmq'),
    ratio: over('bullmq'),
    replicated: of('replicated'),
    replicatedRatio: over('replicated'),
    base: of('base'),
    baseRatio: over('base'),
  };
}

const selected = Object.entries(SCENARIOS).filter(
  ([name]) => values.only?.some((part) => name.includes(part)) ?? true,
);
if (selected.length === 0) {
  process.stderr.write(`error: --only matches none of: ${Object.keys(SCENARIOS).join('; ')}\n`);
  process.exit(2);
}

const results: Record<string, Row> = {};
for (const [name, scenario] of selected) results[name] = await compare(name, scenario);

const show = (figure: Series | null): string => (figure === null ? '' : spread(figure));
printTable(
  `Lifecycles per second (submit to accepted completion), median (lowest .. highest) of ${rounds} interleaved rounds after ${warm} warm-up rounds`,
  ['scenario', 'beside', 'Quorate', 'the other', 'Quorate / the other'],
  Object.entries(results).flatMap(([name, of]) => {
    const others = [
      ['the base build', of.base, of.baseRatio],
      ['BullMQ, one Redis, fsync always', of.bullmq, of.ratio],
      ['BullMQ, Redis with two replicas', of.replicated, of.replicatedRatio],
    ] as const;
    const ran = others.filter(([, rate]) => rate !== null);
    if (ran.length === 0) return [[name, '', spread(of.quorate), '', '']];
    return ran.map(([other, rate, ratio]) => [
      name,
      other,
      spread(of.quorate),
      show(rate),
      show(ratio),
    ]);
  }),
);
// A run of some rows must not replace the published results of all.
if (values.only === undefined && !values['no-peers'])
  writeResult('lifecycle', {
    versions: readVersions('BullMQ', 'Redis'),
    rounds,
    warm,
    warmSeconds,
    tasks,
    peerTasks,
    results,
  });
