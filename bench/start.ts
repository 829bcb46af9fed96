/**
 * The CPU time of short CLI commands relative to `node -e 0`, measured alternately. The commands
 * run against a cluster of three. `node dist/bench/start.js [--rounds 40]`
 */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/package-root.js';
import { QuorateProcesses } from './support/quorate.js';
import { printTable, progress, ratios, series, spread } from './support/report.js';

const { values } = parseArgs({ options: { rounds: { type: 'string', default: '40' } } });
const rounds = Number(values.rounds);
const main = join(packageRoot(), 'dist/bin/quorate.js');

/**
 * Each command with its maximum allowed ratio. The submit comes first, so that there is something
 * to list.
 */
const COMMANDS: readonly { readonly args: readonly string[]; readonly most: number }[] = [
  { args: ['submit', '--', 'true'], most: 2.5 },
  { args: ['--version'], most: 1.3 },
  { args: ['--help'], most: 1.3 },
  { args: ['status'], most: 2.5 },
  { args: ['tasks'], most: 2.5 },
  { args: ['nodes'], most: 2.5 },
];

const cluster = await QuorateProcesses.start({ managers: 3 });
const env = { ...process.env, QUORATE_MANAGERS: cluster.addresses.join(',') };

/**
 * User plus system time from the shell's `time`, which has millisecond resolution. /proc has only
 * 10 ms.
 */
async function getCpuMs(args: readonly string[]): Promise<number> {
  const script = 'TIMEFORMAT="%3U %3S"; time "$@" >/dev/null 2>&1';
  const child = spawn('bash', ['-c', script, 'time', process.execPath, ...args], {
    env,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let reported = '';
  child.stderr.on('data', (chunk: Buffer) => {
    reported += chunk.toString();
  });
  const code = await new Promise((resolve) => child.once('close', resolve));
  const [user, system] = reported.trim().split(' ').map(Number);
  if (code !== 0 || user === undefined || system === undefined)
    throw new Error(`node ${args.join(' ')} ended with ${code}: ${reported}`);
  return (user + system) * 1000;
}

const bare: number[] = [];
const samples = COMMANDS.map((): number[] => []);
try {
  for (let round = 0; round < rounds; round += 1) {
    progress(`round ${round + 1} of ${rounds}`);
    bare.push(await getCpuMs(['-e', '0']));
    for (const [at, { args }] of COMMANDS.entries())
      samples[at]?.push(await getCpuMs([main, ...args]));
  }
} finally {
  await cluster.stop();
}

const results = COMMANDS.map(({ args, most }, at) => {
  const cpuMs = series(samples[at] ?? []);
  return { command: `quorate ${args.join(' ')}`, most, cpuMs, ratio: ratios(cpuMs.samples, bare) };
});
printTable(
  `CPU time of a command (median of ${rounds}, lowest .. highest); node -e 0 takes ${spread(series(bare))} ms`,
  ['command', 'ms', 'times node -e 0', 'at most'],
  results.map(({ command, most, cpuMs, ratio }) => [
    command,
    spread(cpuMs),
    spread(ratio),
    String(most),
  ]),
);
if (results.some(({ ratio, most }) => ratio.median > most)) process.exitCode = 1;
