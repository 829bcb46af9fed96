/**
 * Submits and elections while strace delays the syncs of real managers. It needs the right to trace
 * other processes. Exits with 1 if slow disks alone cause an election, or a hung one causes none.
 * `node bench/checks/slow-disks.ts [--seconds 15]`
 */
import { parseArgs } from 'node:util';
import { QuorateClient } from '../../src/client/index.ts';
import type { LeaderResponse } from '../../src/protocol/schemas/cluster.ts';
import { end, start, waitFor } from '../../test/support/processes.ts';
import { printTable, progress, series, spread } from '../../test/support/report.ts';
import { getJson, QuorateProcesses } from '../support/quorate.ts';

const { values } = parseArgs({ options: { seconds: { type: 'string', default: '15' } } });
const CASES = [
  { name: 'none', delayMs: 0, on: 'leader' },
  { name: '100 ms on the leader', delayMs: 100, on: 'leader' },
  { name: '200 ms on all', delayMs: 200, on: 'all' },
  { name: '700 ms on all', delayMs: 700, on: 'all' },
  { name: '2 s on all', delayMs: 2000, on: 'all' },
  { name: '2 s on the leader, a follower restarts', delayMs: 2000, on: 'leader', kill: 'follower' },
  {
    name: '2 s on all, the leader is killed',
    delayMs: 2000,
    on: 'all',
    kill: 'leader',
    elects: true,
  },
  { name: "the leader's disk hangs", delayMs: 600_000, on: 'leader', elects: true },
];

const cluster = await QuorateProcesses.start({ managers: 3 });
const client = new QuorateClient({ managers: [...cluster.addresses], requestTimeout: 60_000 });

async function delaySyncs(id: number, ms: number) {
  const calls = 'fsync,fdatasync';
  const flags = `-f -o /dev/null -e trace=${calls} -e inject=${calls}:delay_enter=${1000 * ms + 1}`;
  const tracer = start('strace', [...flags.split(' '), '-p', String(cluster.pid(id))]);
  await waitFor(
    'strace',
    async () => tracer.said().includes('attached') || null,
    10_000,
    tracer.said,
  );
  return tracer;
}

async function getTerm(): Promise<number> {
  const { address } = await cluster.leader();
  return ((await getJson(`${address}/v1/leader`)) as LeaderResponse).term;
}

async function measureSubmits(): Promise<number[]> {
  const times: number[] = [];
  const endAt = performance.now() + 1000 * Number(values.seconds);
  while (performance.now() < endAt) {
    const startedAt = performance.now();
    await client.submit({ run: { type: 'handler', name: 'nobody', input: null } });
    times.push(performance.now() - startedAt);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  return times;
}

const rows: string[][] = [];
try {
  for (const { name, delayMs, on, kill, elects = false } of CASES) {
    progress(name);
    for (const address of cluster.addresses)
      await waitFor(
        address,
        async () => (await fetch(`${address}/readyz`).catch(() => null))?.ok || null,
        60_000,
      );

    const { id } = await cluster.leader();
    const term = await getTerm();
    const tracers = await Promise.all(
      (on === 'all' ? [1, 2, 3] : [id]).map((each) => delaySyncs(each, delayMs)),
    );
    const victim = kill === 'leader' ? id : (id % 3) + 1;

    try {
      if (kill !== undefined) await cluster.kill(victim);
      if (kill === 'follower') cluster.startManager(victim);
      const times = await measureSubmits();
      const terms = (await getTerm()) - term;
      if (terms > 0 !== elects) process.exitCode = 1;
      rows.push([name, spread(series(times)), String(terms)]);
    } finally {
      await Promise.all(tracers.map((tracer) => end(tracer, 'SIGKILL')));
    }
    if (kill === 'leader') cluster.startManager(victim);
  }
} finally {
  progress('');
  await client.close();
  await cluster.stop();
}
printTable('Slow syncs', ['delay', 'submit in ms, median (lowest .. highest)', 'new terms'], rows);
