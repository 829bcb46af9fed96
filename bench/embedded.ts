/**
 * An application with `startAgent`, beside the same application on BullMQ with one Redis that syncs
 * every write, and beside the build in `--base`. The sides take turns. Memory is that of the
 * application and its Redis. BullMQ keeps 2,000 finished jobs, and Quorate all.
 * `node bench/embedded.ts [--base CLONE] [--rounds 5] [--seconds 1.5] [--node 26] [--only TEXT]
 * [--warm-seconds 40]`
 * `--only` runs just the loads whose names contain the text, and records no result.
 */
import { join, resolve } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { fetchNode } from '../test/support/fetch-node.ts';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote, remove, temporary } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { startRedis } from './support/redis.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '1.5' },
    base: { type: 'string' },
    node: { type: 'string' },
    only: { type: 'string', default: '' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const [rounds, seconds] = [Number(values.rounds), Number(values.seconds)];
const isComplete = values.only === '';

const bin =
  values.node === undefined ? resolve(process.execPath, '..') : fetchNode(Number(values.node));
if (bin === null) throw new Error(`npm could not fetch Node.js ${values.node}`);
const node = join(bin, 'node');

const BUILDS = [
  packageRoot(),
  'bullmq',
  ...(values.base === undefined ? [] : [resolve(values.base)]),
];
const LOADS = {
  'submit to start, ms': { call: 'submit', callers: 1, pauseMs: 50 },
  '`run` a second, one caller': { call: 'run', callers: 1 },
  '`submit` a second, one caller': { call: 'submit', callers: 1 },
  '`run` a second, 64 callers': { call: 'run', callers: 64 },
  'tasks of 16 KiB a second': { call: 'submit', callers: 32, bytes: 16_384 },
};
/** V8 returns unused memory only after it has been idle for some seconds. */
const [REST_MS, REST_AFTER_LOAD_MS] = [10_000, 20_000];

/** For each figure, the samples of each of BUILDS. */
const samples = new Map<string, number[][]>();
function record(figure: string, side: number, value: number): void {
  if (!samples.has(figure)) samples.set(figure, [[], [], []]);
  samples.get(figure)?.[side]?.push(value);
}

async function startApplication(build: string, side: number) {
  const directory = temporary('embedded');
  const redis = build === 'bullmq' ? await startRedis() : undefined;
  if (redis === null) throw new Error('this bench needs redis-server');
  const remote = new Remote<object, number>(node, [
    join(packageRoot(), 'bench/peers/application.mjs'),
    build,
    String(redis?.port ?? join(directory, 'data')),
  ]);
  record('start to the first result, ms', side, await remote.ask({}));

  return {
    side,
    remote,
    readMiB: () =>
      getAnonymousMiB(remote.started.child.pid as number) +
      (redis ? getAnonymousMiB(redis.pid) : 0),
    async stop() {
      await remote.end();
      await redis?.stop();
      remove(directory);
    },
  };
}

const running: Awaited<ReturnType<typeof startApplication>>[] = [];

async function measureMemory(figure: string, restMs: number): Promise<void> {
  await setTimeout(restMs);
  for (const { side, readMiB } of running) record(figure, side, readMiB());
}

try {
  for (const {
    side: [side, build],
  } of takeTurns([...BUILDS.entries()], isComplete ? rounds : 1))
    running.push(await startApplication(build, side));
  if (isComplete) await measureMemory('memory at rest, MiB', REST_MS);
  await Promise.all(running.splice(BUILDS.length).map(({ stop }) => stop()));

  await warmUp(running, warmSeconds, ({ remote }) =>
    remote.ask({ call: 'run', callers: 64, seconds }),
  );
  for (const [figure, load] of Object.entries(LOADS)) {
    if (!figure.includes(values.only)) continue;
    progress(figure);
    for (const { side: application, round } of takeTurns(running, rounds, 1)) {
      const { side, remote } = application;
      const value = await remote.ask({ ...load, seconds });
      if (round > 0) record(figure, side, value);
      // Lets it write its state before the next side is measured.
      await setTimeout(load.callers > 1 ? 500 : 100);
    }
  }
  if (isComplete) await measureMemory('memory after these loads, MiB', REST_AFTER_LOAD_MS);
} finally {
  await Promise.all(running.map(({ stop }) => stop()));
}

const rows = [...samples].map(([figure, [own = [], bullmq = [], base = []]]) => ({
  figure,
  quorate: series(own),
  overBullmq: ratios(own, bullmq),
  overBase: ratios(own, base),
}));
const release = values.node ?? process.versions.node.split('.')[0];
printTable(
  `An embedded agent on Node.js ${release}, median (lowest .. highest) of ${rounds} interleaved rounds`,
  ['', 'Quorate', 'over BullMQ with its Redis', 'over base'],
  rows.map(({ figure, ...row }) => [figure, ...Object.values(row).map(spread)]),
);
if (isComplete)
  writeResult('embedded', {
    versions: readVersions('BullMQ', 'Redis'),
    rounds,
    warmSeconds,
    seconds,
    rows,
  });
