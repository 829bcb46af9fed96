/**
 * The CPU time of `quorate status` without a cluster, as a multiple of that of `node -e 0`. Nothing
 * may listen on the ports 7101 to 7103. Exits with 1 if this build misses the goal.
 * `node dist/bench/command.js [--base BUILD] [--rounds 3]`
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { EXIT } from '../src/terminal/exit.js';
import { endedChildrenCpuMs } from '../test/support/cpu-time.js';
import { packageRoot } from '../test/support/package-root.js';
import { temporary } from '../test/support/processes.js';
import { printTable, ratios, spread } from '../test/support/report.js';
import { requireAtMost } from './support/verdict.js';

const MAX_RATIO = 2.5;
/** The kernel reports CPU time in steps of 10 ms, so a sample has several runs. */
const RUNS = 5;

const { values } = parseArgs({
  options: { base: { type: 'string' }, rounds: { type: 'string', default: '3' } },
});
const builds = [packageRoot(), ...(values.base === undefined ? [] : [resolve(values.base)])];
const home = temporary('command');

/** The environment is empty, because a variable such as NODE_EXTRA_CA_CERTS slows every start. */
function measure(args: readonly string[], exitCode: number): number {
  const beforeMs = endedChildrenCpuMs(process.pid);
  const { status } = spawnSync(process.execPath, args, { cwd: home, env: { HOME: home } });
  assert.equal(status, exitCode);
  return endedChildrenCpuMs(process.pid) - beforeMs;
}

const createSide = (args: readonly string[], exitCode: number) => ({
  run: () => measure(args, exitCode),
  samples: [] as number[],
});
const createSides = (flags: readonly string[]) =>
  builds.map((build) =>
    createSide([join(build, 'dist/bin/quorate.js'), 'status', ...flags], EXIT.unreachable),
  );

const node = createSide(['-e', '0'], EXIT.ok);
const commands = {
  'quorate status': createSides([]),
  'with --managers': createSides(['--managers', 'http://127.0.0.1:7102']),
};
const sides = [node, ...Object.values(commands).flat()];

// The first run fills the code cache.
for (const { run } of sides) run();
for (let round = 0; round < Number(values.rounds); round++) {
  for (let turn = 0; turn < RUNS; turn++) {
    for (const { run, samples } of sides) samples[round] = (samples[round] ?? 0) + run();
  }
}

const rows = Object.entries(commands).map(([name, ofBuilds]) => ({
  name,
  cells: ofBuilds.map(({ samples }) => ratios(samples, node.samples)),
}));
printTable(
  'CPU time over that of node -e 0',
  ['', 'this build', 'base'].slice(0, 1 + builds.length),
  rows.map(({ name, cells }) => [name, ...cells.map((cell) => spread(cell))]),
);
for (const { name, cells } of rows) requireAtMost(name, cells[0]?.median, MAX_RATIO);
