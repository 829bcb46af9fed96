/**
 * The CPU time of clusters at rest: one manager with one worker, and three managers with two
 * workers. Beside them run another build, and Nomad if it is installed. All are measured at once.
 * `node dist/bench/idle.js [--base CLONE] [--warm 60] [--seconds 75] [--tls]`
 */
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/package-root.js';
import { countWakeUps, cpuMs } from './support/cpu-time.js';
import { startNomad } from './support/nomad.js';
import { number, printTable, progress, writeResult } from './support/report.js';
import { script } from './support/sides.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    // V8 shrinks the heap of a new process several times in its first minute.
    warm: { type: 'string', default: '60' },
    seconds: { type: 'string', default: '75' },
    tls: { type: 'boolean', default: false },
  },
});
const warm = Number(values.warm);
const seconds = Number(values.seconds);
const SIZES = [
  { managers: 1, workers: 1 },
  { managers: 3, workers: 2 },
] as const;
type Size = (typeof SIZES)[number];

interface System {
  readonly name: string;
  readonly size: Size;
  /** Managers first. */
  readonly pids: readonly number[];
  stop(): Promise<void>;
}

/** Each build starts its own processes, because their flags may differ. */
async function startBuild(name: string, root: string, size: Size): Promise<System> {
  const launcher: typeof import('./support/quorate.js') = await import(script(root, 'quorate.js'));
  const { managers } = size;
  const quorate = await launcher.QuorateProcesses.start({
    managers,
    tls: values.tls,
    hasDefaultLimits: true,
  });
  const { local } = quorate;
  for (let worker = 1; worker <= size.workers; worker += 1)
    await local.startWorker(`w${worker}`).ready;
  const pids = [...local.managers.values(), ...local.workers.values()].map(({ pid }) => pid);
  return { name, size, pids, stop: () => quorate.stop() };
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

function measure({ name, size, pids }: System) {
  const before = { cpuMs: pids.map(cpuMs), wakeUps: sum(pids.map(countWakeUps)) };
  return () => ({
    name,
    ...size,
    cpuMsPerSecond: pids.map((pid, at) => (cpuMs(pid) - (before.cpuMs[at] as number)) / seconds),
    wakeUpsPerSecond: (sum(pids.map(countWakeUps)) - before.wakeUps) / seconds,
  });
}

const systems: System[] = [];
try {
  for (const size of SIZES) {
    progress(`starting ${size.managers + size.workers} processes of each system`);
    systems.push(await startBuild('this build', packageRoot(), size));
    if (values.base !== undefined)
      systems.push(await startBuild('base', resolve(values.base), size));
  }
  const size = SIZES[1];
  const nomad = await startNomad(size.managers, size.workers);
  if (nomad === null) process.stderr.write('nomad is not installed: no row for it\n');
  else systems.push({ name: 'Nomad', size, ...nomad });
  progress(`at rest for ${warm} s, then measuring for ${seconds} s`);
  await sleep(warm * 1000);
  const measurements = systems.map(measure);
  await sleep(seconds * 1000);
  const results = measurements.map((end) => end());
  printTable(
    `At rest, over ${seconds} s. 10 ms a second are 1 % of a core`,
    ['managers, workers', '', 'CPU ms/s', 'each process', 'wake-ups/s', 'this build / it'],
    results.map(({ name, managers, workers, cpuMsPerSecond, wakeUpsPerSecond }) => {
      const ours = results.find((each) => each.managers === managers)?.cpuMsPerSecond ?? [];
      return [
        `${managers}, ${workers}`,
        name,
        number(sum(cpuMsPerSecond)),
        cpuMsPerSecond.map(number).join(' '),
        number(wakeUpsPerSecond),
        number(sum(ours) / sum(cpuMsPerSecond)),
      ];
    }),
  );
  writeResult('idle', { warm, seconds, tls: values.tls, results });
} finally {
  await Promise.all(systems.map((system) => system.stop()));
}
