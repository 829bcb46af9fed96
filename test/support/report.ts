/**
 * Medians with spread, ratios of interleaved windows, a table for people and JSON for
 * bench/results/.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { cpus, loadavg, totalmem } from 'node:os';
import { basename, join } from 'node:path';
import Table from 'cli-table3';
import { packageRoot } from './package-root.ts';
import { cpuTimes, stolenShare } from './stolen.ts';
import { timeSyncs } from './sync-time.ts';

const cpuAtStart = cpuTimes();

/**
 * The commit that is measured, with `-dirty` if code differs from it. It is read at the start,
 * because HEAD may move during a long run. Null outside a clone.
 */
export const revision = readRevision();

function readRevision(): string | null {
  const git = (...args: string[]): string =>
    execFileSync('git', args, { cwd: packageRoot(), encoding: 'utf8', stdio: 'pipe' }).trim();
  try {
    const changes = git('status', '--porcelain', '--', '.', ':!bench/results', ':!docs', ':!*.md');
    return `${git('rev-parse', 'HEAD')}${changes === '' ? '' : '-dirty'}`;
  } catch {
    return null;
  }
}

export interface Series {
  readonly median: number;
  readonly lowest: number;
  readonly highest: number;
  readonly samples: readonly number[];
}

export function series(samples: readonly number[]): Series {
  const sorted = [...samples].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  const median =
    sorted.length % 2 === 1
      ? (sorted[middle] ?? 0)
      : ((sorted[middle - 1] ?? 0) + (sorted[middle] ?? 0)) / 2;
  return { median, lowest: sorted[0] ?? 0, highest: sorted[sorted.length - 1] ?? 0, samples };
}

/** Window by window, ours over theirs: the only figure that survives a noisy machine. */
export const ratios = (ours: readonly number[], theirs: readonly number[]): Series =>
  series(ours.map((value, at) => value / (theirs[at] ?? Number.NaN)));

export const number = (value: number): string =>
  value >= 100 ? Math.round(value).toLocaleString('en-US') : value.toPrecision(3);
/** A dash where nothing was measured. */
export const spread = (of: Series): string =>
  Number.isNaN(of.median)
    ? '-'
    : `${number(of.median)} (${number(of.lowest)} .. ${number(of.highest)})`;

export function printTable(
  title: string,
  head: readonly string[],
  rows: readonly (readonly string[])[],
): void {
  const table = new Table({ head: [...head], style: { head: [], border: [] } });
  for (const row of rows) table.push([...row]);
  process.stdout.write(`\n${title}\n${table.toString()}\n`);
}

/** The command that repeats this run. It leaves out the base, because no page shows another build. */
function describeCommand(): string {
  const [program = '', ...args] = process.argv.slice(1);
  const flags = args
    .filter((arg, at) => arg !== '--base' && args[at - 1] !== '--base')
    .map((arg) => (/[ |]/.test(arg) ? `"${arg}"` : arg));
  const command = `make bench NAME=${basename(program, '.ts')}`;
  return flags.length === 0 ? command : `${command} ARGS='${flags.join(' ')}'`;
}

export function writeResult(name: string, result: object): void {
  const folder = join(packageRoot(), 'bench', 'results');
  mkdirSync(folder, { recursive: true });
  const stolen = stolenShare(cpuAtStart, cpuTimes());
  const machine = {
    cores: cpus().length,
    cpu: cpus()[0]?.model ?? 'unknown',
    memoryGiB: totalmem() / 2 ** 30,
    syncMs: series(timeSyncs()).median,
    node: process.version,
    loadAverage: loadavg(),
    stolenShare: stolen,
  };

  const release = JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8')).version;
  const origin = {
    name,
    at: new Date().toISOString(),
    revision,
    release,
    command: describeCommand(),
  };
  const text = JSON.stringify({ ...origin, machine, ...result }, null, 2);
  writeFileSync(join(folder, `${name}.json`), `${text}\n`);
  process.stdout.write(`written: bench/results/${name}.json\n`);
  if (stolen !== null && stolen >= 0.01)
    process.stdout.write(
      `the hypervisor took ${Math.round(stolen * 100)} % of this machine's CPU time meanwhile\n`,
    );
}

export function progress(text: string): void {
  if (process.stderr.isTTY) process.stderr.write(`\r\x1b[K${text}`);
  else process.stderr.write(`${text}\n`);
}
