/**
 * A backlog of large inputs on three managers: the peak of their anonymous resident memory while it
 * grows, a follower catches up, a backup is made and all restart. Then some inputs are read back.
 * Exits with 1 if a manager takes more than 512 MiB.
 * `node bench/payload-backlog.ts [--gib 5] [--input-kib 16]`
 */
import { parseArgs } from 'node:util';
import { request } from 'undici';
import type { ClusterView } from '../src/protocol/schemas/cluster.ts';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { waitFor } from '../test/support/processes.ts';
import { number, printTable, progress } from '../test/support/report.ts';
import { createInput } from './support/payload.ts';
import { getJson, QuorateProcesses } from './support/quorate.ts';
import { requireAtMost } from './support/verdict.ts';

const { values } = parseArgs({
  options: {
    gib: { type: 'string', default: '5' },
    'input-kib': { type: 'string', default: '16' },
  },
});
const inputBytes = Number(values['input-kib']) * 1024;
const tasks = Math.ceil((Number(values.gib) * 2 ** 30) / inputBytes);
const CALLERS = 8;
const TASKS_PER_REQUEST = 15;
const CHECKED_EVERY = 500;
const TIMEOUT_MS = 900_000;
const IDS = [1, 2, 3];

// As an operator would start them: with the default heap and limits.
const quorate = await QuorateProcesses.start({ managers: IDS.length, hasDefaultLimits: true });
const phases: { name: string; seconds: number; peakMiB: number[] }[] = [];

async function measure(name: string, work: () => Promise<unknown>): Promise<void> {
  let peakMiB = IDS.map(() => 0);
  const sampler = setInterval(() => {
    peakMiB = IDS.map((id) => Math.max(peakMiB[id - 1] ?? 0, getAnonymousMiB(quorate.pid(id))));
  }, 20);
  const startedAt = performance.now();
  await work().finally(() => clearInterval(sampler));
  phases.push({ name, seconds: (performance.now() - startedAt) / 1000, peakMiB });
  progress(`${name}: ${peakMiB.map(number).join(', ')} MiB`);
}

/** Generated once, so that the managers get the machine. They store each task's input anew. */
const inputs = Array.from({ length: 101 }, () => JSON.stringify(createInput(inputBytes)));
const inputOf = (n: number): string => `[${n},${inputs[n % inputs.length]}]`;
let submitted = 0;

/** Repeats the request until all its tasks are accepted. */
async function submit(numbers: readonly number[]): Promise<void> {
  const body = `[${numbers.map((n) => `{"id":"t${n}","run":{"type":"handler","name":"later","input":${inputOf(n)}}}`)}]`;
  let last = '';
  await waitFor(
    'a submit',
    async () => {
      leader ??= (await quorate.leader()).address;
      const headers = { 'content-type': 'application/json' };
      const response = await request(`${leader}/v1/tasks/batch`, { method: 'POST', headers, body });
      last = await response.body.text();
      if (response.statusCode === 200 && !last.includes('"code"')) return true;
      leader = null;
      return null;
    },
    60_000,
    () => last,
  );
}
let leader: string | null = null;

const fill = (until: number): Promise<unknown> =>
  Promise.all(
    Array.from({ length: CALLERS }, async () => {
      while (submitted < until) {
        const length = Math.min(TASKS_PER_REQUEST, until - submitted);
        await submit(Array.from({ length }, () => submitted++));
      }
    }),
  );

const awaitAllTasks = (id: number): Promise<unknown> =>
  waitFor(
    `manager ${id} to have all tasks`,
    async () => {
      const view = (await getJson(`${quorate.addresses[id - 1]}/v1/cluster`)) as ClusterView;
      return view.tasks.pending === tasks ? true : null;
    },
    TIMEOUT_MS,
  );

try {
  await measure('fill', () => fill(Math.floor(0.8 * tasks)));

  const follower = ((await quorate.leader()).id % IDS.length) + 1;
  await quorate.kill(follower);
  await measure('fill the last fifth without one follower', () => fill(tasks));
  await measure(`manager ${follower} restarts and catches up`, () => {
    quorate.startManager(follower);
    return awaitAllTasks(follower);
  });

  await measure('backup', async () => {
    const response = await fetch(`${(await quorate.leader()).address}/v1/backup`);
    if (!response.ok) throw new Error(await response.text());
    await response.body?.pipeTo(new WritableStream());
  });

  await Promise.all(IDS.map((id) => quorate.kill(id)));
  await measure('all restart after kill -9', async () => {
    for (const id of IDS) quorate.startManager(id);
    await Promise.all(IDS.map(awaitAllTasks));
  });
  await measure(`read inputs back from manager ${follower}`, async () => {
    for (let n = 0; n < tasks; n += CHECKED_EVERY) {
      const url = `${quorate.addresses[follower - 1]}/v1/tasks/t${n}?consistency=stale`;
      const { run } = (await getJson(url)) as { run: { input: unknown } };
      if (JSON.stringify(run.input) !== inputOf(n)) throw new Error(`task t${n} has another input`);
    }
  });

  progress('');
  printTable(
    `Peak anonymous resident memory in MiB, with ${number(tasks)} pending inputs of ${values['input-kib']} KiB`,
    ['', 'seconds', ...IDS.map((id) => `manager ${id}`)],
    phases.map(({ name, seconds, peakMiB }) => [name, number(seconds), ...peakMiB.map(number)]),
  );
  requireAtMost('MiB at the peak', Math.max(...phases.flatMap(({ peakMiB }) => peakMiB)), 512);
} finally {
  await quorate.stop();
}
