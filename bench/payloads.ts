/**
 * Real inputs on three managers and on one, with and without TLS, beside BullMQ and the build in
 * `--base`: tasks a second by the kind of their input, `client.run`, the CPU time of all processes
 * and of the leader, and the bytes written to disk. The first row has new processes, and the others
 * have warm ones. Windows are shuffled, and start on an idle machine.
 *
 *   node bench/payloads.ts [--rounds 5] [--warm 1] [--warm-seconds 40] [--seconds 2] [--managers 3,1]
 *                          [--only TEXT,TEXT] [--no-tls] [--slow-syncs] [--base CLONE]
 *                          [--no-peers | --rabbitmq] [--profile FOLDER] [--together]
 *
 * With `--rabbitmq`, three nodes of RabbitMQ take the place of BullMQ. With `--together`, all systems
 * have each window at the same time. Their rates then mean little, but a machine whose speed varies
 * no longer blurs the ratios of their CPU times.
 */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import type { Remote } from '../test/support/processes.ts';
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
import type { Pickup } from './support/latency.ts';
import type { Completed, PayloadWindow } from './support/payload.ts';
import { peer, peersInstalled } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { KEEP_ALL_TASKS, QuorateProcesses } from './support/quorate.ts';
import { startRabbitMq } from './support/rabbitmq.ts';
import { startRedis } from './support/redis.ts';
import { delaySyncs } from './support/sync-delay.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '2' },
    only: { type: 'string', default: '' },
    managers: { type: 'string', default: '3,1' },
    base: { type: 'string' },
    'no-peers': { type: 'boolean', default: false },
    rabbitmq: { type: 'boolean', default: false },
    'no-tls': { type: 'boolean', default: false },
    'slow-syncs': { type: 'boolean', default: false },
    together: { type: 'boolean', default: false },
    profile: { type: 'string' },
  },
});
const warmSeconds = Number(values['warm-seconds']);

const rounds = Number(values.rounds);
const warm = Number(values.warm);
const seconds = Number(values.seconds);
const hasPeers = !values['no-peers'];
const peerName = values.rabbitmq ? 'RabbitMQ' : 'BullMQ';
const sizes = values.managers.split(',').map(Number);
const isWanted = (row: string): boolean =>
  values.only.split(',').some((text) => row.includes(text));

const KIB = 1024;
/** What `--slow-syncs` adds to each sync of all systems. */
const SYNC_DELAY_MS = 2;
/** A manager writes its state at the latest after this time. */
const STATE_WRITE_MS = 1500;
const PICKUP = "submit to start in the managers' first minute, ms";
/** Each row is named by its unit and its key, as in `tasks/s, 2 KiB`. */
const WINDOWS: Record<string, Omit<PayloadWindow, 'seconds' | 'tag'>> = {
  '64 callers': { call: 'run', input: 128, callers: 64 },
  'one caller': { call: 'run', input: 128, callers: 1 },
  'arrays of 100': { call: 'submitMany', input: 128, callers: 4 },
  'tiny inputs': { call: 'submit', input: 128, callers: 32 },
  '2 KiB': { call: 'submit', input: 2 * KIB, callers: 32 },
  '16 KiB': { call: 'submit', input: 16 * KIB, callers: 32 },
  '128 KiB': { call: 'submit', input: 128 * KIB, callers: 32 },
  '1536 floats': { call: 'submit', input: 'floats', callers: 32 },
};
const toRateRow = (load: string): string =>
  `${WINDOWS[load]?.call === 'run' ? 'run' : 'tasks'}/s, ${load}`;

const LOAD_PROGRAMS = { payload: 'payload-load.ts', latency: 'latency-load.ts' } as const;
type LoadKind = keyof typeof LOAD_PROGRAMS;

/** A process with workers and callers. */
interface Load<Reply> {
  readonly pid: number;
  ask(window: object): Promise<Reply>;
  end(): Promise<void>;
}

const toLoad = <Reply>(
  remote: Remote<object, Reply>,
  toRequest: (window: object) => object,
): Load<Reply> => ({
  pid: remote.started.child.pid as number,
  ask: (window) => remote.ask(toRequest(window)),
  end: () => remote.end(),
});

interface System {
  readonly name: string;
  readonly version?: string | undefined;
  /** The processes of the servers. */
  readonly pids: readonly number[];
  /** The process of the leader; null for the peer. */
  findLeader(): Promise<number | null>;
  load<Reply>(kind: LoadKind): Load<Reply>;
  stop(): Promise<void>;
}

const nameOf = (managers: number, variant: '' | 'TLS' | 'base' = ''): string =>
  `${variant || 'Quorate'} with ${managers}`;

async function startQuorate(managers: number, variant: '' | 'TLS' | 'base'): Promise<System> {
  const root = variant === 'base' ? resolve(values.base as string) : packageRoot();
  const isProfiled = values.profile !== undefined && variant === '';
  const nodeFlags = isProfiled ? ['--cpu-prof', `--cpu-prof-dir=${values.profile}`] : [];
  const cluster = await QuorateProcesses.start({
    root,
    managers,
    flags: KEEP_ALL_TASKS,
    nodeFlags,
    tls: variant === 'TLS',
  });

  return {
    name: nameOf(managers, variant),
    findLeader: async () => cluster.pid((await cluster.leader()).id),
    pids: cluster.addresses.map((_, at) => cluster.pid(at + 1)),
    load: <Reply>(kind: LoadKind) =>
      toLoad(startLoad<object, Reply>(LOAD_PROGRAMS[kind], root, nodeFlags), (window) => ({
        ...window,
        managers: cluster.addresses,
        token: cluster.token,
      })),
    stop: () => cluster.stop(),
  };
}

async function startBullMq(): Promise<System | null> {
  const redis = await startRedis();
  if (redis === null) return null;

  const load = <Reply>(kind: string) => {
    const remote = peer<object, Reply>('bullmq.mjs') as Remote<object, Reply>;
    const request = (window: object) =>
      kind === 'payload' ? { type: 'payloads', window } : { type: 'pickup', ...window };
    return toLoad(remote, (window) => ({ ...request(window), queue: kind, port: redis.port }));
  };
  return {
    name: peerName,
    pids: [redis.pid],
    findLeader: async () => null,
    load,
    stop: redis.stop,
  };
}

async function startQuorumQueues(): Promise<System | null> {
  const cluster = await startRabbitMq();
  if (cluster === null) return null;

  const load = <Reply>() => {
    const remote = peer<object, Reply>('rabbitmq.mjs') as Remote<object, Reply>;
    return toLoad(remote, (window) => ({ ...window, ports: cluster.ports }));
  };
  return {
    name: peerName,
    version: cluster.version,
    pids: cluster.pids,
    findLeader: async () => null,
    load,
    stop: cluster.stop,
  };
}

async function startSystems(): Promise<System[]> {
  const systems: System[] = [];
  for (const managers of sizes) {
    systems.push(await startQuorate(managers, ''));
    if (!values['no-tls']) systems.push(await startQuorate(managers, 'TLS'));
    if (values.base !== undefined) systems.push(await startQuorate(managers, 'base'));
  }

  if (!hasPeers) return systems;
  const startPeer = values.rabbitmq ? startQuorumQueues : startBullMq;
  const other = peersInstalled() ? await startPeer() : null;
  if (other !== null) return [...systems, other];

  const server = values.rabbitmq ? 'rabbitmq-server' : 'redis-server';
  process.stderr.write(`${server} or the peers’ packages are missing: no ${peerName} column\n`);
  return systems;
}

/** By row and system. */
const samples: Record<string, Record<string, number[]>> = {};
function record(row: string, { name }: System, value: number): void {
  samples[row] ??= {};
  samples[row][name] = [...(samples[row][name] ?? []), value];
}

const getWrittenBytes = (pid: number): number =>
  Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]);

async function measurePickup(systems: readonly System[]): Promise<void> {
  const sides = systems.map((system) => ({ system, load: system.load<Pickup>('latency') }));
  // All windows together fill the managers' first minute.
  const seconds = 60 / rounds / systems.length;
  for (const { side, round } of takeTurns(sides, rounds)) {
    progress(`${PICKUP}, round ${round}/${rounds}: ${side.system.name}`);
    const window = { pattern: 'steady', workers: 50, slots: 10, seconds, tag: `pickup${round}` };
    record(PICKUP, side.system, (await side.load.ask(window)).p50Ms);
    await atRest();
  }
  await Promise.all(sides.map(({ load }) => load.end()));
}

/** Returns the figures of one window, by their rows. */
async function measureWindow(
  system: System,
  load: Load<Completed>,
  name: string,
  window: PayloadWindow,
): Promise<Record<string, number>> {
  const leader = await system.findLeader();
  const readCounters = () => ({
    cpuMs: [...system.pids, load.pid].reduce((sum, pid) => sum + cpuMs(pid), 0),
    leaderCpuMs: leader === null ? 0 : cpuMs(leader),
    leaderBytes: leader === null ? 0 : getWrittenBytes(leader),
  });

  const before = readCounters();
  const { tasks, seconds } = await load.ask(window);
  // The state and the tables that a window causes are written after it.
  await Promise.all([atRest(), sleep(leader === null ? 0 : STATE_WRITE_MS)]);
  const after = readCounters();

  const perTask = (counter: keyof typeof after): number =>
    (after[counter] - before[counter]) / tasks;
  const figures = {
    [toRateRow(name)]: tasks / seconds,
    [`CPU µs of all processes, ${name}`]: 1000 * perTask('cpuMs'),
  };
  if (leader === null) return figures;

  figures[`CPU µs of the leader, ${name}`] = 1000 * perTask('leaderCpuMs');
  if (window.input !== 'floats' && window.input >= KIB)
    figures[`disk bytes per input byte, ${name}`] = perTask('leaderBytes') / window.input;
  return figures;
}

async function measureRates(systems: readonly System[]): Promise<void> {
  const windows = Object.entries(WINDOWS).filter(([name]) => isWanted(toRateRow(name)));
  if (windows.length === 0) return;
  const sides = systems.map((system) => ({ system, load: system.load<Completed>('payload') }));

  // V8 compiles after a number of calls, which small tasks reach soonest. Many callers exercise the
  // code that runs for each task, and few callers the code that runs for each log entry.
  await warmUp(sides, warmSeconds, ({ load }, round) =>
    load.ask({
      call: 'run',
      input: 128,
      callers: round % 2 === 0 ? 4 : 64,
      seconds: 2,
      tag: `warm${round}`,
    }),
  );

  const groups = values.together ? [sides] : sides.map((side) => [side]);
  let turns = 0;
  for (const [name, window] of windows) {
    for (const { side: group, round } of takeTurns(groups, rounds, warm)) {
      const measured = group.map(async ({ system, load }) => {
        progress(`${name}, round ${round}/${rounds}: ${system.name}`);
        const tag = `turn${++turns}`;
        const figures = await measureWindow(system, load, name, { ...window, seconds, tag });
        if (round > 0)
          for (const [row, value] of Object.entries(figures)) record(row, system, value);
      });
      await Promise.all(measured);
    }
  }
  await Promise.all(sides.map(({ load }) => load.end()));
}

if (values['slow-syncs']) delaySyncs(SYNC_DELAY_MS);
const systems = await startSystems();
try {
  if (isWanted(PICKUP) && !values.rabbitmq) await measurePickup(systems);
  await measureRates(systems);
} finally {
  progress('');
  await Promise.all(systems.map((system) => system.stop()));
}

const COLUMNS = [
  'Quorate',
  'TLS',
  peerName,
  `over ${peerName}`,
  `TLS over ${peerName}`,
  'base',
  'over the base',
];
const tabulate = (managers: number) =>
  Object.entries(samples).map(([row, bySystem]) => {
    const [plain = [], tls] = [bySystem[nameOf(managers)], bySystem[nameOf(managers, 'TLS')]];
    const [other, base] = [bySystem[peerName], bySystem[nameOf(managers, 'base')]];
    return {
      row,
      cells: [
        series(plain),
        tls && series(tls),
        other && series(other),
        other && ratios(plain, other),
        tls && other && ratios(tls, other),
        base && series(base),
        base && ratios(plain, base),
      ],
    };
  });

for (const managers of sizes) {
  const rows = tabulate(managers);
  const hasFigures = (_: unknown, column: number): boolean =>
    rows.some(({ cells }) => cells[column]);
  printTable(
    `Managers: ${managers}. Median (lowest .. highest) of ${rounds} shuffled windows of ${seconds} s. CPU times are for one task`,
    ['', ...COLUMNS.filter(hasFigures)],
    rows.map(({ row, cells }) => [
      row,
      ...cells.filter(hasFigures).map((cell) => (cell ? spread(cell) : '')),
    ]),
  );
}

const measuredPeer = systems.find(({ name }) => name === peerName);
const hasAllRates =
  measuredPeer !== undefined &&
  sizes.includes(3) &&
  Object.keys(WINDOWS).map(toRateRow).every(isWanted);
const settings = { rounds, warm, warmSeconds, seconds, columns: COLUMNS };
if (values.rabbitmq) {
  if (hasAllRates && !values['slow-syncs'])
    writeResult('rabbitmq', {
      versions: { RabbitMQ: measuredPeer?.version },
      ...settings,
      results: tabulate(3),
    });
} else if (values['slow-syncs']) {
  if (hasAllRates)
    writeResult('slow-syncs', {
      versions: readVersions('BullMQ', 'Redis'),
      ...settings,
      results: tabulate(3),
    });
} else if (hasAllRates && isWanted(PICKUP)) {
  writeResult('payloads', {
    versions: readVersions('BullMQ', 'Redis'),
    ...settings,
    results: tabulate(3),
  });
}
