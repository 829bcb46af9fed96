/**
 * Compares this build with another one, in interleaved windows of the same run.
 * `make bench NAME=compare BASE=revision` builds the other one. By hand:
 *
 *   node dist/bench/compare.js --base CLONE [--load submit] [--rounds 12] [--warm 4] [--seconds 3]
 *
 * The load `pickup` has two windows in each round and compares times; the others compare rates.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { type BenchTarget, compare, LOADS, script } from './support/sides.ts';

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

/** Each build starts its own managers, because their flags may differ. */
const build = (name: string, root: string): BenchTarget => ({
  name,
  root,
  async start() {
    const launcher: typeof import('./support/quorate.ts') = await import(
      script(root, 'quorate.js')
    );
    return launcher.QuorateProcesses.start({ managers: 3 });
  },
});
await compare([build('this build', packageRoot()), build('base', base)], {
  load,
  rounds: Number(values.rounds),
  warm: Number(values.warm),
  seconds: Number(values.seconds),
});
