/**
 * Ages an embedded agent with default options, and judges its memory and disk:
 * `aging.ts RESTARTS [BUILD]`, where BUILD is the folder of another build. Each process runs tasks
 * with inputs that cannot be compressed, purges them, and is closed or killed. All but the last
 * write much less than a manager keeps of its log.
 */

import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { lstatSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { finished } from 'node:stream/promises';
import { plus } from '../../raft/ids.ts';
import { openStopped } from '../../src/manager/bootstrap/stopped-manager.ts';
import { silentLogger } from '../../src/shared/logger.ts';
import { defineHandlers } from '../../src/worker/index.ts';
import { importFromBuild } from '../support/other-build.ts';
import { packageRoot } from '../support/package-root.ts';

const MIB = 2 ** 20;
const TASKS_PER_ROUND = 200;
const TASKS_AT_ONCE = 20;
const LAST_ROUNDS = 5;
/** In MiB. The memory is what the last process gains after its first round. */
const LIMITS = {
  "the worker's memory": 8,
  "the manager's memory": 16,
  // 64 MiB, a step of the compaction, and one entry.
  'the Raft log': 76,
  // LevelDB frees deleted records late while the disk has room.
  'the largest size of the directory': 200,
};

interface Run {
  readonly build: string;
  readonly dataDir: string;
  readonly rounds: number;
  readonly isKilled: boolean;
}
type Memory = readonly [workerBytes: number, managerBytes: number];

// A slice of a string keeps the whole string alive, so each handler passes one on.
const handlers = defineHandlers({
  logs: (text: string, { log }) => log(text.slice(0, 40)),
  returns: (text: string) => text.slice(0, 40),
  fails(text: string, { log }) {
    log(text.slice(0, 40));
    throw new Error(text.slice(0, 40));
  },
  async steps(text: string, { step, sleep, log }) {
    log(await step('first', () => text.slice(0, 40)));
    await sleep('pause', 1);
  },
});
const NAMES = Object.keys(handlers) as (keyof typeof handlers)[];

interface Report {
  readonly javascriptHeap: { readonly usedMemory: number; readonly externalMemory: number };
  readonly workers: readonly [Report];
}
const toBytes = ({ javascriptHeap: heap }: Report): number => heap.usedMemory + heap.externalMemory;

/** Resolves with the growth of the memory, or with zeros after a single round. */
async function runAgent({ build, dataDir, rounds, isKilled }: Run): Promise<Memory> {
  const { startAgent }: typeof import('../../src/agent/index.ts') = await importFromBuild(
    build,
    'src/agent/index.ts',
  );
  const [[thread], { client, close }] = await Promise.all([
    once(process, 'worker'),
    startAgent({ dataDir, name: 'a', handlers, logger: silentLogger }),
  ]);

  const runTask = async (_: unknown, index: number): Promise<void> => {
    const name = NAMES[index % NAMES.length] as (typeof NAMES)[number];
    const options = { maxAttempts: 2, backoff: { delay: 1 }, logRetention: index === 0 ? '1d' : 0 };
    const { id } = await client.submit(name, randomBytes(75_000).toString('base64'), options);
    assert.equal((await client.waitFor(id)).state, name === 'fails' ? 'failed' : 'succeeded');
  };
  const runRound = async (): Promise<void> => {
    for (let count = 0; count < TASKS_PER_ROUND; count += TASKS_AT_ONCE)
      await Promise.all(Array.from({ length: TASKS_AT_ONCE }, runTask));
    while ((await client.listTasks()).length > 0) await client.purgeTasks(0);
  };

  const measure = async (): Promise<Memory> => {
    if (rounds === 1) return [0, 0];
    gc?.();
    // A snapshot collects the garbage of the thread.
    await finished((await thread.getHeapSnapshot()).resume());
    gc?.();
    const report = process.report.getReport() as Report;
    return [toBytes(report), toBytes(report.workers[0])];
  };

  await runRound();
  const before = await measure();
  for (let round = 1; round < rounds; round++) await runRound();
  const after = await measure();

  if (!isKilled) await close();
  return [after[0] - before[0], after[1] - before[1]];
}

async function runProcess(run: Run): Promise<Memory> {
  const child = fork(import.meta.filename, [JSON.stringify(run)], { execArgv: ['--expose-gc'] });
  const exited = once(child, 'exit');
  const [memory] = await Promise.race([once(child, 'message'), exited]);
  child.kill('SIGKILL');
  await exited;
  assert.ok(Array.isArray(memory), 'the agent has ended early');
  return memory as unknown as Memory;
}

const measureDirectory = (dataDir: string): number =>
  readdirSync(dataDir, { recursive: true, encoding: 'utf8' })
    .filter((name) => name !== 'reserve')
    .reduce((sum, name) => sum + 512 * lstatSync(join(dataDir, name)).blocks, 0);

/** Reads the entries, and does not rely on the sizes that the manager has counted. */
async function measureLog(dataDir: string): Promise<number> {
  const { storage } = await openStopped(dataDir);
  const { base, lastIndex } = storage.recovered;
  const entries = await storage.readEntries(plus(base.index, 1), plus(lastIndex, 1), 1024 * MIB);
  await storage.close();
  return entries.reduce((sum, { data }) => sum + data.length, 0);
}

async function age(restarts: number, build: string, dataDir: string): Promise<void> {
  const sizes: number[] = [];
  for (let count = 0; count < restarts; count++) {
    await runProcess({ build, dataDir, rounds: 1, isKilled: count % 3 === 1 });
    sizes.push(measureDirectory(dataDir));
  }
  process.stdout.write(`MiB after each process: ${sizes.map((each) => Math.round(each / MIB))}\n`);

  const logBytes = await measureLog(dataDir);
  const memory = await runProcess({ build, dataDir, rounds: LAST_ROUNDS, isKilled: false });

  const figures = [...memory, logBytes, Math.max(...sizes)];
  for (const [index, [what, limit]] of Object.entries(LIMITS).entries()) {
    const mib = (figures[index] as number) / MIB;
    process.stdout.write(`${what}: ${mib.toFixed(1)} MiB, of at most ${limit}\n`);
    if (!(mib <= limit)) process.exitCode = 1;
  }
}

const [first = '20', build = packageRoot()] = process.argv.slice(2);
if (process.send !== undefined) process.send(await runAgent(JSON.parse(first)));
else {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-aging-'));
  await age(Number(first), resolve(build), join(folder, 'data')).finally(() =>
    rmSync(folder, { recursive: true, force: true }),
  );
}
