/**
 * Real inputs on three managers and on one, with and without TLS, against BullMQ: tasks a second by
 * the size of their input, `client.run`, the leader's CPU (beside that of the build in `--base`),
 * bytes written to disk, and submit to start on new managers. Windows are interleaved and start on
 * an idle machine. `node dist/bench/payloads.js [--rounds 5] [--warm 1] [--seconds 2] [--only
 * TEXT,TEXT] [--managers 3,1] [--no-tls] [--slow-syncs] [--base CLONE] [--profile FOLDER]`
 * With `--no-peers`, every row is compared with the build in `--base` instead of BullMQ.
 * With `--rabbitmq`, the rates are compared with those of three nodes of RabbitMQ instead.
 */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { atRest } from '../test/support/stolen.ts';
import type { Pickup } from './support/latency.ts';
import type { Completed, PayloadWindow } from './support/payload.ts';
import { peer, peersInstalled } from './support/peers.ts';
import { startRabbitMq } from './support/rabbitmq.ts';
import { startRedis } from './support/redis.ts';
import { script } from './support/sides.ts';
import { delaySyncs } from './support/sync-delay.ts';

const { values } = parseArgs({
  options: {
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
    profile: { type: 'string' },
  },
});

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
/** The only window that the other build runs beside the peer. */
const BASE_ROW = 'tasks/s, 128 KiB';
/** Small tasks come first: V8 compiles after a number of calls, which large ones take long to reach. */
const WINDOWS: Record<string, Omit<PayloadWindow, 'seconds' | 'tag'>> = {
  'run/s, 64 callers': { type: 'run', inputBytes: 128, callers: 64 },
  'run/s, one caller': { type: 'run', inputBytes: 128, callers: 1 },
  'tasks/s, 2 KiB': { type: 'lifecycle', inputBytes: 2 * KIB, callers: 32 },
  'tasks/s, 16 KiB': { type: 'lifecycle', inputBytes: 16 * KIB, callers: 32 },
  'tasks/s, 128 KiB': { type: 'lifecycle', inputBytes: 128 * KIB, callers: 32 },
};

interface System {
  readonly name: string;
  /** The process of the leader; null for the peer. */
  findLeader(): Promise<number | null>;
  /** Starts a process with workers and callers. */
  load<Reply>(kind: 'payload' | 'latency'): {
    ask(window: object): Promise<Reply>;
    end(): Promise<void>;
  };
  stop(): Promise<void>;
}

const nameOf = (managers: number, variant: '' | 'TLS' | 'base' = ''): string =>
  `${variant || 'Quorate'} with ${managers}`;

/** Each build starts its own managers and load, because their flags and protocols may differ. */
async function startQuorate(managers: number, variant: '' | 'TLS' | 'base'): Promise<System> {
  const root = variant === 'base' ? resolve(values.base as string) : packageRoot();
  const build: typeof import('./support/quorate.ts') = await import(script(root, 'quorate.js'));
  const isProfiled = values.profile !== undefined && variant === '';
  const nodeFlags = isProfiled ? ['--cpu-prof', `--cpu-prof-dir=${values.profile}`] : [];
  const cluster = await build.QuorateProcesses.start({
    managers,
    nodeFlags,
    tls: variant === 'TLS',
  });

  return {
    name: nameOf(managers, variant),
    findLeader: async () => cluster.pid((await cluster.leader()).id),
    load<Reply>(kind: string) {
      const file = kind === 'payload' ? 'payload-load.js' : 'latency-load.js';
      const args = [...nodeFlags, script(root, file)];
      const remote = new Remote<object, Reply>(process.execPath, args);
      return {
        ask: (window) =>
          remote.ask({ ...window, managers: cluster.addresses, token: cluster.token }),
        end: () => remote.end(),
      };
    },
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
    return {
      ask: (window: object) => remote.ask({ ...request(window), queue: kind, port: redis.port }),
      end: () => remote.end(),
    };
  };
  return { name: peerName, findLeader: async () => null, load, stop: redis.stop };
}

async function startQuorumQueues(): Promise<System | null> {
  const cluster = await startRabbitMq();
  if (cluster === null) return null;

  const load = <Reply>() => {
    const remote = peer<object, Reply>('rabbitmq.mjs') as Remote<object, Reply>;
    return {
      ask: (window: object) => remote.ask({ ...window, ports: cluster.ports }),
      end: () => remote.end(),
    };
  };
  return { name: peerName, findLeader: async () => null, load, stop: cluster.stop };
}

const isOnlyForCosts = ({ name }: System): boolean => hasPeers && name.startsWith('base');

async function startSystems(): Promise<System[]> {
  const systems: System[] = [];
  for (const managers of sizes) {
    systems.push(await startQuorate(managers, ''));
    if (!values['no-tls']) systems.push(await startQuorate(managers, 'TLS'));
    if (values.base !== undefined && (!hasPeers || isWanted(BASE_ROW)))
      systems.push(await startQuorate(managers, 'base'));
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

/** Every round of every system, in an order that alternates. */
function* interleave(systems: readonly System[], firstRound: number) {
  for (let round = firstRound; round <= rounds; round++)
    for (const system of round % 2 === 0 ? systems : systems.toReversed())
      yield { round, system, index: systems.indexOf(system) };
}

async function measurePickup(systems: readonly System[]): Promise<void> {
  const loads = systems.map((system) => system.load<Pickup>('latency'));
  // All windows together fill the managers' first minute.
  const seconds = 60 / rounds / systems.length;
  for (const { round, system, index } of interleave(systems, 1)) {
    progress(`${PICKUP}, round ${round}/${rounds}: ${system.name}`);
    const window = { pattern: 'steady', workers: 50, slots: 10, seconds, tag: `pickup${round}` };
    record(PICKUP, system, (await loads[index]?.ask(window))?.p50Ms ?? Number.NaN);
    await atRest();
  }
  await Promise.all(loads.map((load) => load.end()));
}

async function measureRates(systems: readonly System[]): Promise<void> {
  const loads = systems.map((system) => system.load<Completed>('payload'));
  for (const [row, window] of Object.entries(WINDOWS)) {
    if (!isWanted(row)) continue;
    const size = window.type === 'run' ? row.replace('/s', '') : `${window.inputBytes / KIB} KiB`;
    for (const { round, system, index } of interleave(systems, 1 - warm)) {
      if (isOnlyForCosts(system) && row !== BASE_ROW) continue;
      progress(`${row}, round ${round}/${rounds}: ${system.name}`);
      const tag = `${window.type}-${window.inputBytes}-${window.callers}-${round}`;
      const pid = await system.findLeader();
      const before = pid === null ? null : { pid, cpuMs: cpuMs(pid), bytes: getWrittenBytes(pid) };
      const completed = (await loads[index]?.ask({ ...window, seconds, tag })) as Completed;
      // The state and the tables that a window causes are written after it.
      await Promise.all([atRest(), sleep(before === null ? 0 : STATE_WRITE_MS)]);
      if (round <= 0) continue;
      if (!isOnlyForCosts(system)) record(row, system, completed.tasks / completed.seconds);
      if (before === null) continue;
      const usedMs = cpuMs(before.pid) - before.cpuMs;
      record(`the leader's CPU µs per task, ${size}`, system, (1000 * usedMs) / completed.tasks);
      if (window.type === 'run') continue;
      const written = (getWrittenBytes(before.pid) - before.bytes) / completed.tasks;
      record(`disk bytes per input byte, ${size}`, system, written / window.inputBytes);
    }
  }
  await Promise.all(loads.map((load) => load.end()));
}

if (values['slow-syncs']) delaySyncs(SYNC_DELAY_MS);
const systems = await startSystems();
try {
  if (isWanted(PICKUP) && !values.rabbitmq)
    await measurePickup(systems.filter((system) => !isOnlyForCosts(system)));
  await measureRates(systems);
} finally {
  progress('');
  await Promise.all(systems.map((system) => system.stop()));
}

/** Rates are compared with the peer's, and the leader's costs with those of the other build. */
const COLUMNS = ['Quorate', 'TLS', `${peerName} or base`, 'Quorate / that', 'TLS / that'];
const tabulate = (managers: number) =>
  Object.entries(samples).map(([row, bySystem]) => {
    const [plain = [], tls] = [bySystem[nameOf(managers)], bySystem[nameOf(managers, 'TLS')]];
    const other = bySystem[peerName] ?? bySystem[nameOf(managers, 'base')];
    return {
      row,
      cells: [
        series(plain),
        tls && series(tls),
        other && series(other),
        other && ratios(plain, other),
        tls && other && ratios(tls, other),
      ],
    };
  });

for (const managers of sizes)
  printTable(
    `Managers: ${managers}. Median (lowest .. highest) of ${rounds} interleaved windows of ${seconds} s, ${hasPeers ? `beside ${peerName}; CPU and disk ` : ''}beside the base`,
    ['', ...COLUMNS],
    tabulate(managers).map(({ row, cells }) => [
      row,
      ...cells.map((cell) => (cell ? spread(cell) : '')),
    ]),
  );

const hasMeasuredPeer = systems.some(({ name }) => name === peerName);
const hasAllRates = hasMeasuredPeer && sizes.includes(3) && Object.keys(WINDOWS).every(isWanted);
const settings = { rounds, warm, seconds, columns: COLUMNS };
if (values.rabbitmq) {
  if (hasAllRates && !values['slow-syncs'])
    writeResult('rabbitmq', { ...settings, results: tabulate(3) });
} else if (values['slow-syncs']) {
  if (hasAllRates) writeResult('slow-syncs', { ...settings, results: tabulate(3) });
} else if (hasAllRates && isWanted(PICKUP)) {
  writeResult('payloads', { ...settings, results: tabulate(3) });
}
