/**
 * From submit to the start of the handler with 50 connected workers, for one caller with pauses and
 * for 300 tasks a second. Compared with BullMQ with the same workers and concurrency. Windows are
 * shuffled, and start on an idle machine. bench/payloads.ts has the same figure for new managers.
 * `node bench/latency.ts [--rounds 12] [--warm 1] [--warm-seconds 40] [--seconds 3] [--base CLONE]`
 * With `--base`, the managers, workers and client of that build take their turns too.
 */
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
import type { Arrivals, Pickup } from './support/latency.ts';
import type { PickupLoad } from './support/latency-load.ts';
import { peer } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { startRedis } from './support/redis.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '12' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '3' },
    base: { type: 'string' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const rounds = Number(values.rounds);
const warm = Number(values.warm);
const seconds = Number(values.seconds);
const fleet = { workers: 50, slots: 10 };
const PATTERNS = { paused: 'one caller with pauses', steady: '300 tasks a second' } as const;

interface System {
  readonly name: 'quorate' | 'base' | 'bullmq';
  readonly run: (arrivals: Arrivals) => Promise<Pickup>;
}
type Times = { readonly p50Ms: Series; readonly p99Ms: Series };

async function startBuild(name: System['name'], root: string) {
  const quorate = await QuorateProcesses.start({ root, managers: 3 });
  const load = startLoad<PickupLoad, Pickup>('latency-load.ts', root);

  return {
    name,
    run: (arrivals: Arrivals) => load.ask({ ...arrivals, ...fleet, managers: quorate.addresses }),
    async stop() {
      await load.end();
      await quorate.stop();
    },
  };
}

// The base build comes first, so that a mistyped folder leaves no cluster running.
const builds = values.base === undefined ? [] : [await startBuild('base', values.base)];
builds.push(await startBuild('quorate', packageRoot()));
const redis = await startRedis();
const theirs = redis === null ? null : peer<object, Pickup>('bullmq.mjs');

const systems: System[] = [...builds];
if (redis === null || theirs === null)
  process.stderr.write('redis-server or the peers’ packages are missing: no BullMQ column\n');
else
  systems.push({
    name: 'bullmq',
    run: (arrivals) =>
      theirs.ask({ ...arrivals, ...fleet, type: 'pickup', queue: 'pickup', port: redis.port }),
  });

const seen = {
  paused: { quorate: [] as Pickup[], base: [] as Pickup[], bullmq: [] as Pickup[] },
  steady: { quorate: [] as Pickup[], base: [] as Pickup[], bullmq: [] as Pickup[] },
};
try {
  await warmUp(systems, warmSeconds, ({ run }, round) =>
    run({ pattern: 'steady', seconds, tag: `warm${round}` }),
  );
  for (let round = 1 - warm; round <= rounds; round += 1)
    for (const pattern of ['paused', 'steady'] as const)
      for (const { name, run } of shuffled(systems)) {
        progress(
          `pickup, ${round > 0 ? `round ${round}/${rounds}` : `warming up ${round + warm}/${warm}`}, ${PATTERNS[pattern]}: ${name}`,
        );
        await atRest();
        const window = await run({ pattern, seconds, tag: `${pattern}${round + warm}` });
        if (round > 0) seen[pattern][name].push(window);
      }
} finally {
  progress('');
  await theirs?.end();
  await Promise.all([...builds.map((build) => build.stop()), redis?.stop()]);
}

const times = (windows: readonly Pickup[]): Times => ({
  p50Ms: series(windows.map(({ p50Ms }) => p50Ms)),
  p99Ms: series(windows.map(({ p99Ms }) => p99Ms)),
});

const results = Object.fromEntries(
  (['paused', 'steady'] as const).map((pattern) => {
    const quorate = times(seen[pattern].quorate);
    const findTimes = (name: System['name']): Times | null =>
      seen[pattern][name].length === 0 ? null : times(seen[pattern][name]);
    const over = (other: Times | null) => ({
      p50Ms: other && ratios(quorate.p50Ms.samples, other.p50Ms.samples),
      p99Ms: other && ratios(quorate.p99Ms.samples, other.p99Ms.samples),
    });

    const [bullmq, base] = [findTimes('bullmq'), findTimes('base')];
    return [
      PATTERNS[pattern],
      { quorate, bullmq, ratio: over(bullmq), base, baseRatio: over(base) },
    ];
  }),
);

printTable(
  `Milliseconds from submit to the start of the handler, median (lowest .. highest) of ${rounds} shuffled windows of ${seconds} s; a ratio below 1 favours Quorate`,
  [
    '50 workers connected',
    '',
    'Quorate',
    'BullMQ, one Redis, fsync always',
    'Quorate / BullMQ',
    'over the base build',
  ],
  Object.entries(results).flatMap(([name, { quorate, bullmq, ratio, baseRatio }]) =>
    (['p50Ms', 'p99Ms'] as const).map((what) => [
      name,
      what === 'p50Ms' ? 'median' : '99th percentile',
      spread(quorate[what]),
      bullmq === null ? 'not installed' : spread(bullmq[what]),
      ratio[what] === null ? '' : spread(ratio[what]),
      baseRatio[what] === null ? '' : spread(baseRatio[what]),
    ]),
  ),
);
writeResult('latency', {
  versions: readVersions('BullMQ', 'Redis'),
  rounds,
  warm,
  warmSeconds,
  seconds,
  ...fleet,
  results,
});
