/**
 * Compares this build with another one, in interleaved windows of the same run.
 * `make bench NAME=compare BASE=revision` builds the other one. By hand:
 *
 *   node bench/compare.ts --base CLONE [--load submit] [--rounds 12] [--warm 1] [--seconds 3]
 *                         [--warm-seconds 40]
 *
 * The load `pickup` has two windows in each round and compares times; the others compare rates.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { WARM_UP_OPTION } from '../test/support/turns.ts';
import { compare, LOADS } from './support/sides.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    base: { type: 'string' },
    load: { type: 'string', default: 'submit' },
    rounds: { type: 'string', default: '12' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '3' },
  },
});
const warmSeconds = Number(values['warm-seconds']);

function fail(what: string): never {
  process.stderr.write(`error: ${what}\n`);
  process.exit(2);
}

const { load } = values;
if (LOADS[load] === undefined)
  fail(`there is no load ${load}: use one of ${Object.keys(LOADS).join(', ')}`);
const base = resolve(values.base ?? fail('--base is missing: the folder of another build'));

const builds = [
  { name: 'this build', root: packageRoot() },
  { name: 'base', root: base },
] as const;
await compare(builds, {
  warmSeconds,
  load,
  rounds: Number(values.rounds),
  warm: Number(values.warm),
  seconds: Number(values.seconds),
});
