/**
 * What waiting tasks cost an embedded agent: how many fit into a small heap, their memory beside
 * BullMQ's Redis, and the CPU to submit and run them. The drains take a quarter of `--tasks`.
 * Exits with 1 if too few tasks fit into the small heap.
 * `node bench/waiting.ts [--base BUILD] [--tasks 200000] [--rounds 3] [--parts memory,drain]
 * [--write]`
 */
import { execFileSync } from 'node:child_process';
import { createRequire } from 'node:module';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { remove, temporary } from '../test/support/processes.ts';
import { createReminder, DAY_MS, scatter, submitOrders } from '../test/support/reminders.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { shuffled } from '../test/support/turns.ts';
import { compileProgram } from './support/programs.ts';
import { startRedis } from './support/redis.ts';
import { requireAtLeast } from './support/verdict.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    tasks: { type: 'string', default: '200000' },
    rounds: { type: 'string', default: '3' },
    parts: { type: 'string' },
    write: { type: 'boolean' },
  },
});
const tasks = Number(values.tasks);
const application = compileProgram('waiting-application.ts');
const builds = [packageRoot(), ...(values.base === undefined ? [] : [resolve(values.base)])];
const SMALL_HEAP = ['--max-old-space-size=256'];
/** For each figure, the samples of each build. */
const samples = new Map<string, number[][]>();
const redisMiB: number[] = [];

/** Each build runs these modes of the application in turn, on one new directory. */
function runEach(modes: readonly string[], count: number, flags: readonly string[] = []): void {
  for (const [side, build] of shuffled(builds.entries())) {
    const folder = temporary('waiting');
    for (const mode of modes) {
      progress(`${mode}: ${build}`);
      const args = [...flags, application, mode, build, join(folder, 'data'), String(count)];
      const output = execFileSync(process.execPath, args, { encoding: 'utf8' });
      for (const [figure, value] of Object.entries<number>(JSON.parse(output))) {
        const sides = samples.get(figure) ?? [[], []];
        sides[side]?.push(value);
        samples.set(figure, sides);
      }
    }
    remove(folder);
  }
}

async function fillRedis(): Promise<void> {
  const redis = await startRedis();
  if (redis === null) return progress('redis-server is not installed, so BullMQ is left out');
  const { Queue } = createRequire(join(packageRoot(), 'bench/peers/package.json'))('bullmq');
  const queue = new Queue('reminders', { connection: { host: '127.0.0.1', port: redis.port } });
  await submitOrders(tasks, (order) =>
    queue.add('remind', createReminder(order), { delay: DAY_MS + scatter(order, 29 * DAY_MS) }),
  );
  redisMiB.push(getAnonymousMiB(redis.pid));
  await queue.close();
  await redis.stop();
}

const PARTS: Record<string, () => unknown> = {
  reminders: () => runEach(['reminders'], 0, SMALL_HEAP),
  sleepers: () => runEach(['sleepers'], 0, SMALL_HEAP),
  memory: () => runEach(['fill', 'restart'], tasks),
  redis: fillRedis,
  drain: () => runEach(['drain'], Math.ceil(tasks / 4)),
  scattered: () => runEach(['scattered'], Math.ceil(tasks / 4)),
};
const parts = values.parts?.split(',') ?? Object.keys(PARTS);
if (!parts.every((name) => name in PARTS))
  throw new Error(`--parts takes some of ${Object.keys(PARTS).join(', ')}`);
for (let round = 0; round < Number(values.rounds); round++)
  for (const name of parts) await PARTS[name]?.();

const rows = Array.from(samples, ([figure, [ours = [], base = []]]) => ({
  figure,
  ours: series(ours),
  base: base.length === 0 ? null : series(base),
  ratio: base.length === 0 ? null : ratios(ours, base),
}));
printTable(
  `An embedded agent with ${tasks} waiting tasks`,
  ['', 'this build', 'base', 'ratio'],
  rows.map(({ figure, ours, base, ratio }) => [
    figure,
    ...[ours, base, ratio].map((cell) => (cell === null ? '-' : spread(cell))),
  ]),
);

const redis = redisMiB.length === 0 ? null : series(redisMiB);
if (redis !== null) console.log(`The same in BullMQ, Redis alone: ${spread(redis)} MiB`);
if (values.write) writeResult('waiting', { tasks, rows, redisMiB: redis });

// A tenth below what docs/operations/sizing.md promises for a heap of this size.
const MIN_FITTING = { reminders: 108_000, 'sleeping handlers': 29_000 };
for (const [kind, least] of Object.entries(MIN_FITTING)) {
  const row = rows.find(({ figure }) => figure === `${kind} in a heap of 256 MiB`);
  if (row !== undefined) requireAtLeast(row.figure, row.ours.median, least);
}
