/**
 * Short programs a second, from the submit to the recorded end, beside Nomad's `raw_exec` batch jobs.
 * Each side has three servers, and two nodes with the same number of slots. The sides take turns.
 * `node bench/nomad.ts [--rounds 5] [--warm 1] [--warm-seconds 40] [--programs 100] [--slots 16]`
 */
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { request } from 'undici';
import { packageRoot } from '../test/support/package-root.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { atRest } from '../test/support/stolen.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { SLOT_MHZ, startNomad } from './support/nomad.ts';
import { importPackage } from './support/package.ts';
import { getJson, QuorateProcesses } from './support/quorate.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    programs: { type: 'string', default: '100' },
    slots: { type: 'string', default: '16' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const programs = Number(values.programs);
const PROGRAM = '/bin/true';
const SIDES = ['quorate', 'nomad'] as const;
const POLL_MS = 100;
const TIMEOUT_MS = 300_000;

const nomad = await startNomad(3, 2, Number(values.slots));
if (nomad === null) {
  process.stderr.write('error: nomad is not installed. conda-forge has it\n');
  process.exit(2);
}
const quorate = await QuorateProcesses.start({ managers: 3 });
const { QuorateClient } = await importPackage(packageRoot(), 'client');
const client = new QuorateClient({ managers: quorate.addresses });

async function post(path: string, body: object): Promise<void> {
  const url = `${nomad?.address}/v1/${path}`;
  const response = await request(url, { method: 'POST', body: JSON.stringify(body) });
  const text = await response.body.text();
  if (response.statusCode !== 200) throw new Error(`Nomad refused ${path}: ${text}`);
}

/** A batch job that keeps its output, as a task of Quorate does. */
const nomadJob = (id: string, count: number) => ({
  ID: id,
  Type: 'batch',
  TaskGroups: [
    {
      Name: 'group',
      Count: count,
      EphemeralDisk: { SizeMB: 10 },
      Tasks: [
        {
          Name: 'program',
          Driver: 'raw_exec',
          Config: { command: PROGRAM },
          Resources: { CPU: SLOT_MHZ, MemoryMB: 32 },
          LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1 },
        },
      ],
    },
  ],
});

/** Resolves when all programs of the jobs whose id begins with `prefix` have succeeded. */
async function waitForNomad(prefix: string): Promise<void> {
  type Job = { JobSummary: { Summary: { group: { Complete: number; Failed: number } } } };
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const jobs = (await getJson(`${nomad?.address}/v1/jobs?prefix=${prefix}`)) as Job[];
    const count = (state: 'Complete' | 'Failed'): number =>
      jobs.reduce((sum, job) => sum + job.JobSummary.Summary.group[state], 0);
    if (count('Complete') === programs) return;
    if (count('Failed') > 0 || performance.now() > deadline)
      throw new Error(`Nomad: ${count('Complete')} programs succeeded, ${count('Failed')} failed`);
    await delay(POLL_MS);
  }
}

async function runOnQuorate(id: string, array?: { from: number; to: number }): Promise<void> {
  await client.submit({ id, run: { type: 'exec', argv: [PROGRAM] }, ...(array && { array }) });
  const { state } = await client.waitFor(id);
  if (state !== 'succeeded') throw new Error(`Quorate: task ${id} is ${state}`);
}

const forEachProgram = (run: (index: number) => Promise<void>): Promise<unknown> =>
  Promise.all(Array.from({ length: programs }, (_, index) => run(index)));

/** Each runs all programs, under ids that begin with `tag`. */
const SHAPES: Record<string, Record<'quorate' | 'nomad', (tag: string) => Promise<unknown>>> = {
  'a job for each program': {
    quorate: (tag) => forEachProgram((index) => runOnQuorate(`${tag}-${index}`)),
    async nomad(tag) {
      // Nomad closes a client's connections beyond 100, so the jobs are sent one after another.
      for (let index = 0; index < programs; index++)
        await post('jobs', { Job: nomadJob(`${tag}-${index}`, 1) });
      await waitForNomad(tag);
    },
  },
  'one job for all': {
    quorate: (tag) => runOnQuorate(tag, { from: 1, to: programs }),
    async nomad(tag) {
      await post('jobs', { Job: nomadJob(tag, programs) });
      await waitForNomad(tag);
    },
  },
};

try {
  for (const node of ['one', 'two'])
    await quorate.local.startWorker(node, ['--slots', values.slots]).ready;

  let window = 0;
  await warmUp(SIDES, warmSeconds, async (side) =>
    SHAPES['a job for each program']?.[side](`window${++window}x`),
  );

  const rows = [];
  for (const [shape, sides] of Object.entries(SHAPES)) {
    const rates = { quorate: [] as number[], nomad: [] as number[] };
    for (const { side, round } of takeTurns(SIDES, Number(values.rounds), Number(values.warm))) {
      progress(`${shape}, round ${round}/${values.rounds}: ${side}`);
      await atRest();
      const startedAt = performance.now();
      await sides[side](`window${++window}x`);
      if (round > 0) rates[side].push((1000 * programs) / (performance.now() - startedAt));
    }
    const ratio = ratios(rates.quorate, rates.nomad);
    rows.push({ shape, quorate: series(rates.quorate), nomad: series(rates.nomad), ratio });
  }

  progress('');
  printTable(
    `Programs per second, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    ['shape', 'Quorate', 'Nomad', 'ratio'],
    rows.map((row) => [row.shape, ...[row.quorate, row.nomad, row.ratio].map(spread)]),
  );
  writeResult('nomad', { versions: readVersions('Nomad'), ...values, warmSeconds, rows });
} finally {
  await Promise.all([client.close(), quorate.stop(), nomad.stop()]);
}
