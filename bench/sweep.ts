/**
 * A sweep of short elements, each with a folder of 2 MB and 100 KB of output, beside GNU parallel
 * with a copy of the folder for each job. The CPU time is that of all processes: the command, the
 * managers, the workers and the programs. `parallel` must be on the PATH.
 * `node bench/sweep.ts [--elements 1000] [--rounds 3] [--managers 3] [--profile FOLDER]`
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, statSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { endedChildrenCpuMs, treeCpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { remove, temporary } from '../test/support/processes.ts';
import { number, printTable, progress } from '../test/support/report.ts';
import { findCommand } from './support/package.ts';
import { QuorateProcesses } from './support/quorate.ts';

const { values } = parseArgs({
  options: {
    elements: { type: 'string', default: '1000' },
    rounds: { type: 'string', default: '3' },
    managers: { type: 'string', default: '3' },
    profile: { type: 'string' },
  },
});
const elements = Number(values.elements);
const WORKERS = ['w1', 'w2'];
const SLOTS = 2;
const FILES = 100;
const FILE_BYTES = 20_000;
const OUTPUT_BYTES = 100_000;

const directory = temporary('sweep');
const folder = join(directory, 'job');
const results = join(directory, 'results');
const profileFlags = values.profile
  ? ['--cpu-prof', `--cpu-prof-dir=${resolve(values.profile)}`]
  : [];

function writeJob(): void {
  mkdirSync(join(folder, 'data'), { recursive: true });
  for (let index = 0; index < FILES; index++)
    writeFileSync(
      join(folder, 'data', `${index}.txt`),
      randomBytes(FILE_BYTES / 2).toString('hex'),
    );

  const script = `mkdir out; head -c ${OUTPUT_BYTES} /dev/urandom > out/result; echo done\n`;
  writeFileSync(join(folder, 'job.sh'), script);
  const lines = Array.from({ length: elements }, (_, index) => `${index}\n`);
  writeFileSync(join(folder, 'params.txt'), lines.join(''));
}

async function run(command: string, args: readonly string[], env: object = {}): Promise<void> {
  const options = { cwd: folder, env: { ...process.env, ...env } };
  const child = spawn(command, args, { ...options, stdio: ['ignore', 'ignore', 'inherit'] });
  const [code] = await once(child, 'exit');
  if (code !== 0) throw new Error(`${command} exited with ${code}`);
}

const runQuorate = (quorate: QuorateProcesses): Promise<void> =>
  run(
    process.execPath,
    [
      ...[...profileFlags, findCommand(packageRoot()), 'run', '--quiet'],
      ...['--send', '.', '--each-line', 'params.txt', '--collect', 'out/*'],
      ...['--output-dir', results, '--', 'sh', 'job.sh'],
    ],
    { QUORATE_MANAGERS: quorate.addresses.join(), QUORATE_CONFIG: devNull },
  );

/** Each job leaves what an element leaves, except for task.json. */
function runParallel(): Promise<void> {
  const job = [
    'work=$(mktemp -d) && cp -r . "$work" && cd "$work" && mkdir -p "$RESULTS"/{}/files',
    'sh job.sh > "$RESULTS"/{}/stdout 2> "$RESULTS"/{}/stderr',
    'cp -r out "$RESULTS"/{}/files && rm -rf "$work"',
  ].join(' && ');
  const flags = ['--will-cite', '--jobs', String(WORKERS.length * SLOTS)];
  return run('parallel', [...flags, '--arg-file', 'params.txt', job], { RESULTS: results });
}

const sumCpuMs = (children: Iterable<{ readonly pid: number }>): number =>
  [...children].reduce((sum, { pid }) => sum + treeCpuMs(pid), 0);

/** `readServers` returns the CPU time of the managers and of the workers so far. */
async function measure(runSweep: () => Promise<void>, readServers = () => [0, 0]) {
  const read = (): number[] => [endedChildrenCpuMs(process.pid), ...readServers()];
  const before = read();
  const startedAt = performance.now();
  await runSweep();
  const seconds = (performance.now() - startedAt) / 1000;
  const parts = read().map((ms, index) => (ms - (before[index] as number)) / 1000);

  for (let index = 0; index < elements; index++) {
    const { size } = statSync(join(results, `${index}/files/out/result`));
    if (size !== OUTPUT_BYTES) throw new Error(`element ${index} has ${size} bytes`);
  }
  remove(results);
  return { seconds, parts, cpu: parts.reduce((sum, part) => sum + part) };
}

writeJob();
const quorate = await QuorateProcesses.start({
  managers: Number(values.managers),
  hasDefaultLimits: true,
  nodeFlags: profileFlags,
});
const { local } = quorate;
await Promise.all(
  WORKERS.map((node) => local.startWorker(node, ['--slots', `${SLOTS}`, '--allow', 'exec']).ready),
);
const readServers = () => [sumCpuMs(local.managers.values()), sumCpuMs(local.workers.values())];

const rows: string[][] = [];
for (let round = 1; round <= Number(values.rounds); round++) {
  progress(`round ${round}`);
  const ours = await measure(() => runQuorate(quorate), readServers);
  const theirs = await measure(runParallel);
  const figures = [...ours.parts, ours.cpu, theirs.cpu, ours.cpu / theirs.cpu];
  rows.push([`${round}`, ...[...figures, ours.seconds, theirs.seconds].map(number)]);
}

for (const worker of local.workers.values()) await local.stopOne(worker);
await quorate.stop();
printTable(
  `${elements} elements: seconds of CPU time, and then of the wall clock`,
  [
    'round',
    'command',
    'managers',
    'workers',
    'Quorate',
    'parallel',
    'ratio',
    'Quorate',
    'parallel',
  ],
  rows,
);
