/**
 * This build beside another one of Quorate, in interleaved windows of the same run: what a change
 * is worth. `make bench-compare BASE=revision` builds the other one; by hand: `node
 * dist/bench/compare.js --base /path/to/a/built/clone [--load submit] [--rounds 12] [--warm 4]
 * [--seconds 3]` The load `pickup` has two windows in each round and compares times; the others
 * have one and compare rates.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/package-root.js';
import { QuorateProcesses } from './support/quorate.js';
import { type BenchTarget, compare, LOADS, script } from './support/sides.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    load: { type: 'string', default: 'submit' },
    rounds: { type: 'string', default: '12' },
    warm: { type: 'string', default: '4' },
    seconds: { type: 'string', default: '3' },
  },
});

function fail(what: string): never {
  process.stderr.write(`error: ${what}\n`);
  process.exit(2);
}

const { load } = values;
if (LOADS[load] === undefined)
  fail(`there is no load ${load}: use one of ${Object.keys(LOADS).join(', ')}`);
const base = resolve(values.base ?? fail('--base is missing: the folder of another build'));
if (!existsSync(script(base, 'client-load.js')))
  fail(`${base} holds no build (dist/bench): run make build there`);

/** The CLI entry point of a build. */
const bin = (root: string): string =>
  (JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { bin: { quorate: string } }).bin
    .quorate;
const build = (name: string, root: string): BenchTarget => ({
  name,
  root,
  start: () => QuorateProcesses.start({ managers: 3, main: join(root, bin(root)) }),
});
await compare([build('this build', packageRoot()), build('base', base)], {
  load,
  rounds: Number(values.rounds),
  warm: Number(values.warm),
  seconds: Number(values.seconds),
});
