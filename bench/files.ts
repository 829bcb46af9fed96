/**
 * Sends a folder of tiny files to a task, and collects the same files from a task, beside `tar`.
 * The CPU time is that of the command, one manager, one worker and the program. For sending, `tar`
 * packs with gzip, unpacks and deletes the copy, as the worker does. For collecting, it packs a
 * prepared copy, unpacks that elsewhere and deletes the copy.
 * `node bench/files.ts [--files 50000] [--rounds 3] [--base FOLDER] [--profile FOLDER]`
 */
import { execFile } from 'node:child_process';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { devNull, tmpdir, userInfo } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { endedChildrenCpuMs, treeCpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { remove, temporary, waitFor } from '../test/support/processes.ts';
import { number, printTable, progress } from '../test/support/report.ts';
import { findCommand } from './support/package.ts';
import { QuorateProcesses } from './support/quorate.ts';

const { values } = parseArgs({
  options: {
    files: { type: 'string', default: '50000' },
    rounds: { type: 'string', default: '3' },
    base: { type: 'string' },
    profile: { type: 'string' },
  },
});
const files = Number(values.files);
const FILES_PER_FOLDER = 100;
const profileFlags = values.profile
  ? ['--cpu-prof', `--cpu-prof-dir=${resolve(values.profile)}`]
  : [];

const directory = temporary('files');
const [source, scratch, results] = ['source', 'scratch', 'results'].map((name) =>
  join(directory, name),
) as [string, string, string];
const MAKE_FILES = `mv ${directory}/out .`;
const PRINT_COUNT = 'find . -type f | wc -l';

const run = (command: string, args: readonly string[], env: object = {}) =>
  promisify(execFile)(command, args, { cwd: source, env: { ...process.env, ...env } });

interface Side {
  readonly name: string;
  /** Returns what the program has printed. */
  send(): Promise<{ readonly stdout: string }>;
  collect(): Promise<unknown>;
  /** The CPU time of the manager and of the worker so far. */
  readServers(): number[];
  stop(): Promise<void>;
}

const TAR: Side = {
  name: 'tar',
  send: () =>
    run('sh', [
      '-ec',
      `mkdir ${scratch}/work; tar -cz . | tar -xzC ${scratch}/work
      cd ${scratch}/work; ${PRINT_COUNT}; rm -r ${scratch}/work`,
    ]),
  collect: () =>
    run('sh', [
      '-ec',
      `cd ${scratch}; ${MAKE_FILES}; mkdir -p ${results}/0/files
      tar -c out | tar -xC ${results}/0/files; rm -r out`,
    ]),
  readServers: () => [0, 0],
  stop: async () => {},
};

async function startQuorate(name: string, root: string): Promise<Side> {
  const options = { managers: 1, root, hasDefaultLimits: true, nodeFlags: profileFlags };
  const quorate = await QuorateProcesses.start(options);
  const { local } = quorate;
  const worker = local.startWorker('w1', ['--allow', 'exec', '--exec-user', userInfo().username]);
  await worker.ready;

  const env = { QUORATE_MANAGERS: quorate.addresses.join(), QUORATE_CONFIG: devNull };
  const command = [...profileFlags, findCommand(root), 'run', '--quiet'];
  const isClean = async () =>
    !readdirSync(tmpdir()).some((name) => name.includes(`-${worker.pid}.`)) || null;
  async function submit(flags: readonly string[], script: string) {
    const printed = await run(
      process.execPath,
      [...command, ...flags, '--', 'sh', '-ec', script],
      env,
    );
    await waitFor('the deletion of the working directory', isClean, 60_000);
    return printed;
  }
  return {
    name,
    send: () => submit(['--send', '.'], PRINT_COUNT),
    collect: () => submit(['--collect', 'out', '--output-dir', results], MAKE_FILES),
    readServers: () => [treeCpuMs(quorate.pid(1)), treeCpuMs(worker.pid)],
    stop: () => local.stopOne(worker).then(() => quorate.stop()),
  };
}

/** Returns the seconds of CPU time of the command, the manager and the worker. */
async function measure(side: Side, load: 'send' | 'collect'): Promise<number[]> {
  if (load === 'collect') await run('cp', ['-r', '.', '../out']);
  const read = (): number[] => [endedChildrenCpuMs(process.pid), ...side.readServers()];
  const before = read();
  const sent = load === 'send' ? await side.send() : void (await side.collect());
  const parts = read().map((ms, index) => (ms - (before[index] as number)) / 1000);

  const { stdout } = sent ?? (await run('sh', ['-ec', `cd ${results}/0/files; ${PRINT_COUNT}`]));
  if (Number(stdout) !== files) throw new Error(`${side.name} has moved ${stdout.trim()} files`);
  remove(results);
  return parts;
}

for (let index = 0; index < files; index++) {
  const folder = join(source, `${Math.floor(index / FILES_PER_FOLDER)}`);
  if (index % FILES_PER_FOLDER === 0) mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, `${index}.txt`), `the file with the number ${index}\n`);
}
mkdirSync(scratch);

const sides = [TAR, await startQuorate('this build', packageRoot())];
if (values.base) sides.push(await startQuorate('base', resolve(values.base)));

const rows: string[][] = [];
for (let round = 1; round <= Number(values.rounds); round++) {
  progress(`round ${round}`);
  for (const load of ['send', 'collect'] as const) {
    const measured = new Map<Side, number[]>();
    // The order turns, because the file system is slower after many deletions.
    const first = round % sides.length;
    for (const side of [...sides.slice(first), ...sides.slice(0, first)])
      measured.set(side, await measure(side, load));

    const sum = (side: Side): number => (measured.get(side) ?? []).reduce((a, b) => a + b);
    for (const side of sides) {
      const figures = [...(measured.get(side) ?? []), sum(side), sum(side) / sum(TAR)];
      rows.push([load, side.name, `${round}`, ...figures.map(number)]);
    }
  }
}

for (const side of sides) await side.stop();
printTable(
  `${files} files: seconds of CPU time`,
  ['load', 'side', 'round', 'command', 'manager', 'worker', 'sum', 'over tar'],
  rows.sort(),
);
