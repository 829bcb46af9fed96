/**
 * Python coroutines that wait at once: in one process of this build, and in a process each of the
 * base. Memory is the PSS of the handlers' processes, so shared pages count once. Linux only.
 * `node dist/bench/coroutines.js --base DIR [--rounds 3] [--concurrency 200] [--seconds 1] [--turns 5]`
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import type { startAgent } from '../src/agent/index.js';
import { packageRoot } from '../test/support/package-root.js';
import { remove, temporary } from '../test/support/processes.js';
import { PYTHON } from '../test/support/python.js';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';

const { base, ...values } = parseArgs({
  options: {
    base: { type: 'string', default: '.out/base' },
    rounds: { type: 'string', default: '3' },
    concurrency: { type: 'string', default: '200' },
    seconds: { type: 'string', default: '1' },
    turns: { type: 'string', default: '5' },
  },
}).values;
const concurrency = Number(values.concurrency);
const GOALS = { memory: 50, rate: 0.9 };
const TASKS = `import asyncio, os, quorate
@quorate.handler
async def wait(seconds, context):
    await asyncio.sleep(seconds)
    return os.getpid()
`;

const readMiB = (pid: unknown): number =>
  Number(/^Pss:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8'))?.[1]) / 1024;

async function measure(root: string, processes: number, source: string) {
  const folder = temporary('coroutines');
  writeFileSync(join(folder, 'tasks.py'), source);
  const build: { startAgent: typeof startAgent } = await import(resolve(root, 'dist/lib/agent.js'));
  const { client, close } = await build.startAgent({
    dataDir: join(folder, 'data'),
    handlers: pathToFileURL(join(folder, 'tasks.py')),
    worker: { python: PYTHON, processes },
  });
  const pids = new Set<unknown>();
  const call = async (turns: number): Promise<void> => {
    for (let turn = 0; turn < turns; turn++)
      pids.add(await client.run('wait', Number(values.seconds)));
  };
  const callAll = (turns: number) =>
    Promise.all(Array.from({ length: concurrency }, () => call(turns)));
  try {
    while (pids.size < processes) await callAll(1);
    const startedAt = performance.now();
    await callAll(Number(values.turns));
    const rate = (1000 * concurrency * Number(values.turns)) / (performance.now() - startedAt);
    return { rate, memory: [...pids].map(readMiB).reduce((sum, each) => sum + each) };
  } finally {
    await close();
    remove(folder);
  }
}

const rounds: Record<'before' | 'now', typeof GOALS>[] = [];
for (let round = 1; round <= Number(values.rounds); round++) {
  progress(`round ${round}/${values.rounds}`);
  rounds.push({
    before: await measure(base, concurrency, TASKS),
    now: await measure(packageRoot(), 1, `${TASKS}quorate.set_process_concurrency(${concurrency})`),
  });
}
progress('');
const rows = (['memory', 'rate'] as const).map((name) => {
  const before = rounds.map((round) => round.before[name]);
  const now = rounds.map((round) => round.now[name]);
  const gain = name === 'memory' ? ratios(before, now) : ratios(now, before);
  return { name, before: series(before), now: series(now), gain };
});
printTable(
  `${concurrency} coroutines at once, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
  ['', 'base', 'this build', 'gain', 'goal'],
  rows.map(({ name, before, now, gain }) => [
    name === 'memory' ? 'MiB' : 'tasks per second',
    ...[before, now, gain].map(spread),
    `${GOALS[name]} ${gain.median >= GOALS[name] ? 'met' : 'MISSED'}`,
  ]),
);
writeResult('coroutines', { ...values, rows });
