/** The application of bench/aged.ts. Arguments: `fill` or `use`, a build, a directory, tasks. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { getAnonymousMiB } from '../../test/support/memory.ts';
import { importPackage } from './package.ts';

const CALLERS = 256;
const FAILS_EVERY = 100;

const [mode, build = '', dataDir = '', count] = process.argv.slice(2);
const tasks = Number(count);
const figures: Record<string, number> = {};

const { startAgent } = await importPackage(build, 'agent');
const agent = await startAgent({
  dataDir,
  worker: { capacity: { slots: CALLERS } },
  logger: { debug() {}, info() {}, warn() {}, error: console.error },
  handlers: {
    bill: async ({ invoice }: { invoice: number; lines: string[] }) => {
      if (invoice % FAILS_EVERY === 0) throw new Error(`invoice ${invoice} was declined`);
      return invoice;
    },
  },
});

/** About 400 bytes, and 6 KiB for every tenth invoice. */
const createLines = (invoice: number): string[] =>
  Array.from({ length: invoice % 10 === 1 ? 60 : 4 }, (_, line) =>
    createHash('md5').update(`${invoice} ${line}`).digest('hex').padEnd(96, ' monthly fee'),
  );

async function fill(): Promise<void> {
  let next = 0;
  const call = async (): Promise<void> => {
    for (let invoice = next++; invoice < tasks; invoice = next++) {
      const labels = { invoice: String(invoice), account: String(invoice % 4096) };
      await agent.client
        .run('bill', { invoice, lines: createLines(invoice) }, { maxAttempts: 1, labels })
        .catch((error: Error) => assert.match(error.message, /was declined/));
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, call));
  figures['fill, CPU µs a task'] = (cpuMs(process.pid) * 1000) / tasks;
  figures['after the fill, MiB'] = getAnonymousMiB(process.pid);
  await sleep(20_000);
  figures['20 s later, MiB'] = getAnonymousMiB(process.pid);
}

async function use(): Promise<void> {
  const [startMs, startCpuMs] = [performance.now(), cpuMs(process.pid)];
  figures['start, ms'] = startMs;
  figures['start, CPU ms'] = startCpuMs;
  figures['after the start, MiB'] = getAnonymousMiB(process.pid);
  const found = await agent.client.getErrorGroups({}, { maxTasks: tasks });
  figures['error groups, ms'] = performance.now() - startMs;
  figures['error groups, CPU ms'] = cpuMs(process.pid) - startCpuMs;
  assert.equal(found.count, Math.ceil(tasks / FAILS_EVERY));
}

await (mode === 'fill' ? fill() : use());
await agent.close();
process.stdout.write(JSON.stringify(figures));
