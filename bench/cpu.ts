/**
 * CPU microseconds per operation for the leader, a follower and the load generator, from /proc
 * (Linux). --profile also writes a V8 CPU profile of every process. On a busy machine this is less
 * noisy than rates, though shared caches still affect it. `node bench/cpu.ts [--rounds 3]
 * [--warm-seconds 40] [--only lifecycles] [--profile /tmp/profiles]`
 */
import { mkdirSync, readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { number, printTable, progress, series, spread } from '../test/support/report.ts';
import { WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import type { ClientLoad } from './support/client-load.ts';
import type { HttpLoad, LoadResult } from './support/http-load.ts';
import { startLoad } from './support/programs.ts';
import { KEEP_ALL_TASKS, QuorateProcesses } from './support/quorate.ts';
import type { Fleet, FleetTiming } from './support/worker-fleet.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
    profile: { type: 'string' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const rounds = Number(values.rounds);
const seconds = Number(values.seconds);
const { profile } = values;
if (profile !== undefined) mkdirSync(profile, { recursive: true });
const nodeFlags = profile === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${profile}`];

const startCluster = (): Promise<QuorateProcesses> =>
  QuorateProcesses.start({ managers: 3, flags: KEEP_ALL_TASKS, nodeFlags });
let quorate = await startCluster();
const http = startLoad<HttpLoad, LoadResult>('http-load.ts', packageRoot(), nodeFlags);
const client = startLoad<ClientLoad, LoadResult>('client-load.ts', packageRoot(), nodeFlags);
const fleet = startLoad<Fleet, FleetTiming>('worker-fleet.ts', packageRoot(), nodeFlags);

interface Load {
  readonly name: string;
  readonly load: { readonly started: { readonly child: { readonly pid?: number | undefined } } };
  readonly run: (tag: string) => Promise<{ readonly operations: number; readonly seconds: number }>;
}

const post = (clients: number, batch: number): ((tag: string) => Promise<LoadResult>) => {
  const kind = batch === 1 ? 'quorate' : 'quorateArray';
  return async (tag) =>
    http.ask({ address: (await quorate.leader()).address, kind, clients, seconds, batch, tag });
};
const loads: Load[] = [
  {
    name: 'lifecycles, 50 workers',
    load: fleet,
    run: async (tag) => {
      const done = await fleet.ask({
        managers: quorate.addresses,
        workers: 50,
        slots: 10,
        tasks: seconds * 8000,
        callers: 4,
        batch: 100,
        tag,
      });
      return { operations: done.tasks, seconds: done.seconds };
    },
  },
  { name: 'single, 64 clients', load: http, run: post(64, 1) },
  { name: 'arrays of 100, 16 clients', load: http, run: post(16, 100) },
  {
    name: 'client submit(), 64 callers',
    load: client,
    run: (tag) => client.ask({ managers: quorate.addresses, callers: 64, seconds, tag }),
  },
];

const rows: string[][] = [];
for (const { name, load, run } of loads) {
  if (!name.includes(values.only)) continue;
  // Use a new cluster, so that tasks and nodes of earlier scenarios do not interfere.
  if (rows.length > 0) {
    await quorate.stop();
    quorate = await startCluster();
  }

  await warmUp([load], warmSeconds, (_, round) => run(`w${round}`));

  const samples: { leader: number; follower: number; load: number; rate: number }[] = [];
  for (let round = 0; round < rounds; round += 1) {
    progress(`${name}: round ${round + 1} of ${rounds}`);
    const { id } = await quorate.leader();
    const others = [1, 2, 3].filter((other) => other !== id);
    const pids = [
      quorate.pid(id),
      ...others.map((other) => quorate.pid(other)),
      load.started.child.pid as number,
    ];

    const before = pids.map(cpuMs);
    const { operations, seconds: took } = await run(`r${round}`);
    const used = pids.map(
      (pid, at) => ((cpuMs(pid) - (before[at] as number)) * 1000) / operations,
    ) as [number, number, number, number];
    samples.push({
      leader: used[0],
      follower: (used[1] + used[2]) / 2,
      load: used[3],
      rate: operations / took,
    });
  }

  const of = (what: keyof (typeof samples)[number]) =>
    series(samples.map((sample) => sample[what]));
  rows.push([
    name,
    spread(of('leader')),
    spread(of('follower')),
    spread(of('load')),
    number(of('rate').median),
  ]);
}

await Promise.all([http.end(), client.end(), fleet.end()]);
await quorate.stop();

printTable(
  `CPU microseconds per operation (median of ${rounds}, lowest .. highest)`,
  ['load', 'leader', 'a follower', 'the load', 'operations/s'],
  rows,
);
if (profile !== undefined)
  process.stdout.write(`profiles: ${readdirSync(profile).length} files in ${profile}\n`);
