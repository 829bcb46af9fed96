/**
 * The CPU time and memory of clusters at rest: an agent, one manager with one worker, and three
 * managers with two workers. Beside them run another build, and Nomad if it is installed. All are
 * measured at once.
 * `node bench/idle.ts [--base CLONE] [--warm 60] [--seconds 75]`
 */
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { countWakeUps, cpuMs } from '../test/support/cpu-time.ts';
import { getAnonymousMiB } from '../test/support/memory.ts';
import { packageRoot } from '../test/support/package-root.ts';
import {
  end,
  freePorts,
  type Started,
  start,
  temporary,
  waitFor,
} from '../test/support/processes.ts';
import { number, printTable, progress, writeResult } from '../test/support/report.ts';
import { startNomad } from './support/nomad.ts';
import { findCommand } from './support/package.ts';
import { QuorateProcesses } from './support/quorate.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    // V8 shrinks the heap of a new process several times in its first minute.
    warm: { type: 'string', default: '60' },
    seconds: { type: 'string', default: '75' },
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

/** Runs the `quorate` command of a build. Resolves when its node is ready. */
async function startNode(root: string, args: readonly string[]): Promise<Started> {
  const started = start(process.execPath, [
    findCommand(root),
    ...args,
    '--data-dir',
    join(temporary('idle'), 'data'),
  ]);
  const isRegistered = async () => /registered/.test(started.said()) || null;
  await waitFor('the registration of a node', isRegistered, 60_000, started.said);
  return started;
}

async function startAgent(): Promise<System> {
  const [api, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const agent = await startNode(packageRoot(), ['agent', '--listen', api, '--listen-peer', peer]);
  const pids = [agent.child.pid as number];
  return { name: 'this build, as an agent', size: SIZES[0], pids, stop: () => end(agent) };
}

async function startBuild(name: string, root: string, size: Size): Promise<System> {
  const { managers } = size;
  const quorate = await QuorateProcesses.start({ root, managers, hasDefaultLimits: true });
  const workers: Started[] = [];
  const addresses = quorate.addresses.join(',');
  while (workers.length < size.workers)
    workers.push(
      await startNode(root, ['worker', '--managers', addresses, '--node', `w${workers.length}`]),
    );
  const pids = [
    ...quorate.addresses.map((_, at) => quorate.pid(at + 1)),
    ...workers.map(({ child }) => child.pid as number),
  ];
  const stop = async (): Promise<void> => {
    await Promise.all(workers.map((worker) => end(worker)));
    await quorate.stop();
  };
  return { name, size, pids, stop };
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

function measure({ name, size, pids }: System) {
  const before = { cpuMs: pids.map(cpuMs), wakeUps: sum(pids.map(countWakeUps)) };
  return () => ({
    name,
    ...size,
    cpuMsPerSecond: pids.map((pid, at) => (cpuMs(pid) - (before.cpuMs[at] as number)) / seconds),
    memoryMiB: pids.map(getAnonymousMiB),
    wakeUpsPerSecond: (sum(pids.map(countWakeUps)) - before.wakeUps) / seconds,
  });
}

const systems: System[] = [];
try {
  systems.push(await startAgent());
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
  const results = measurements.map((finish) => finish());

  printTable(
    `At rest, over ${seconds} s. 10 ms a second are 1 % of a core`,
    [
      'managers, workers',
      '',
      'CPU ms/s',
      'each process',
      'MiB of each',
      'wake-ups/s',
      'first row of the size / it',
    ],
    results.map(({ name, managers, workers, cpuMsPerSecond, memoryMiB, wakeUpsPerSecond }) => {
      const ours = results.find((each) => each.managers === managers)?.cpuMsPerSecond ?? [];
      return [
        `${managers}, ${workers}`,
        name,
        number(sum(cpuMsPerSecond)),
        cpuMsPerSecond.map(number).join(' '),
        memoryMiB.map(number).join(' '),
        number(wakeUpsPerSecond),
        number(sum(ours) / sum(cpuMsPerSecond)),
      ];
    }),
  );
  writeResult('idle', { warm, seconds, results });
} finally {
  await Promise.all(systems.map((system) => system.stop()));
}
