/**
 * Real inputs on three managers, with and without TLS, against BullMQ: tasks a second by the size
 * of their input, bytes written to disk, `client.run`, and submit to start on new managers. Windows
 * are interleaved and start on an idle machine. `node dist/bench/payloads.js [--rounds 5] [--warm
 * 1] [--seconds 2] [--only TEXT] [--no-tls] [--profile FOLDER]`
 */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { cpuMs } from './support/cpu-time.js';
import type { Pickup } from './support/latency.js';
import type { Completed, PayloadWindow } from './support/payload.js';
import { peer, peersInstalled } from './support/peers.js';
import { Remote } from './support/processes.js';
import { QuorateProcesses } from './support/quorate.js';
import { startRedis } from './support/redis.js';
import { printTable, progress, ratios, series, spread, writeResult } from './support/report.js';
import type { BenchCluster } from './support/sides.js';
import { atRest } from './support/stolen.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '2' },
    only: { type: 'string', default: '' },
    'no-tls': { type: 'boolean', default: false },
    profile: { type: 'string' },
  },
});
const rounds = Number(values.rounds);
const warm = Number(values.warm);
const seconds = Number(values.seconds);

const KIB = 1024;
const PICKUP = "submit to start in the managers' first minute, ms";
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
  /** The managers; none for BullMQ. */
  readonly pids: readonly number[];
  /** Starts a process with workers and callers. */
  load<Reply>(kind: 'payload' | 'latency'): {
    ask(window: object): Promise<Reply>;
    end(): Promise<void>;
  };
  stop(): Promise<void>;
}

const toSystem = (name: string, cluster: BenchCluster): System => ({
  name,
  pids: [1, 2, 3].map((id) => cluster.pid(id)),
  load<Reply>(kind: string) {
    const file = kind === 'payload' ? 'payload-load.js' : 'latency-load.js';
    const script = `${import.meta.dirname}/support/${file}`;
    const remote = new Remote<object, Reply>(process.execPath, [script]);
    return {
      ask: (window) => remote.ask({ ...window, managers: cluster.addresses, token: cluster.token }),
      end: () => remote.end(),
    };
  },
  stop: () => cluster.stop(),
});

async function startSystems(): Promise<System[]> {
  const nodeFlags =
    values.profile === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${values.profile}`];
  const systems = [toSystem('Quorate', await QuorateProcesses.start({ managers: 3, nodeFlags }))];
  if (!values['no-tls'])
    systems.push(toSystem('TLS', await QuorateProcesses.start({ managers: 3, tls: true })));
  const redis = peersInstalled() ? await startRedis() : null;
  if (redis === null) {
    process.stderr.write('redis-server or the peers’ packages are missing: no BullMQ column\n');
    return systems;
  }
  const load = <Reply>(kind: string) => {
    const remote = peer<object, Reply>('bullmq.mjs') as Remote<object, Reply>;
    const request = (window: object) =>
      kind === 'payload' ? { type: 'payloads', window } : { type: 'pickup', ...window };
    return {
      ask: (window: object) => remote.ask({ ...request(window), queue: kind, port: redis.port }),
      end: () => remote.end(),
    };
  };
  return [...systems, { name: 'BullMQ', pids: [], load, stop: redis.stop }];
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
    if (!row.includes(values.only)) continue;
    // Over all rounds, because states and tables are written after the window that caused them.
    const before = systems.map(({ pids }) => ({
      writtenBytes: pids.map(getWrittenBytes),
      cpuMs: pids.map(cpuMs),
    }));
    const tasks = systems.map(() => 0);
    for (const { round, system, index } of interleave(systems, 1 - warm)) {
      progress(`${row}, round ${round}/${rounds}: ${system.name}`);
      const tag = `${window.type}-${window.inputBytes}-${window.callers}-${round}`;
      const completed = (await loads[index]?.ask({ ...window, seconds, tag })) as Completed;
      tasks[index] = (tasks[index] ?? 0) + completed.tasks;
      if (round > 0) record(row, system, completed.tasks / completed.seconds);
      await atRest();
    }
    if (window.type === 'run') continue;
    const size = `${window.inputBytes / KIB} KiB`;
    for (const [index, system] of systems.entries())
      for (const [at, pid] of system.pids.entries()) {
        const count = tasks[index] as number;
        const written = getWrittenBytes(pid) - (before[index]?.writtenBytes[at] as number);
        const usedMs = cpuMs(pid) - (before[index]?.cpuMs[at] as number);
        record(`disk bytes per input byte, ${size}`, system, written / count / window.inputBytes);
        record(`a manager's CPU µs per task, ${size}`, system, (1000 * usedMs) / count);
      }
  }
  await Promise.all(loads.map((load) => load.end()));
}

const systems = await startSystems();
try {
  if (PICKUP.includes(values.only)) await measurePickup(systems);
  await measureRates(systems);
} finally {
  progress('');
  await Promise.all(systems.map((system) => system.stop()));
}

const COLUMNS = ['Quorate', 'TLS', 'BullMQ', 'Quorate / BullMQ', 'TLS / BullMQ'];
const results = Object.entries(samples).map(([row, { Quorate = [], TLS, BullMQ }]) => ({
  row,
  cells: [
    series(Quorate),
    TLS && series(TLS),
    BullMQ && series(BullMQ),
    BullMQ && ratios(Quorate, BullMQ),
    TLS && BullMQ && ratios(TLS, BullMQ),
  ],
}));
printTable(
  `Median (lowest .. highest) of ${rounds} interleaved windows of ${seconds} s; for disk and CPU, of the three managers`,
  ['', ...COLUMNS],
  results.map(({ row, cells }) => [row, ...cells.map((cell) => (cell ? spread(cell) : ''))]),
);
if (values.only === '')
  writeResult('payloads', { rounds, warm, seconds, columns: COLUMNS, results });
