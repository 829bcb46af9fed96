/**
 * The CPU time to check, encode and decode an input of 1,536 floats in one process, beside plain
 * JSON and the build in `--base`. The package does not export these functions, so they are loaded
 * from each build's own modules. bench/payloads.ts sends the same input through a cluster.
 * `node bench/floats.ts [--base CLONE] [--rounds 9] [--calls 300]`
 */
import assert from 'node:assert/strict';
import { parseArgs } from 'node:util';
import type * as Checks from '../src/client/tasks/check-input.ts';
import type * as Payloads from '../src/shared/payload.ts';
import { importFromBuild } from '../test/support/other-build.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { printTable, ratios, series, spread } from '../test/support/report.ts';
import { takeTurns } from '../test/support/turns.ts';
import { createFloats } from './support/payload.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    rounds: { type: 'string', default: '9' },
    calls: { type: 'string', default: '300' },
  },
});
const calls = Number(values.calls);
const input = createFloats();

/** What a client chooses for a cluster of its own release. A build without zstd ignores this. */
const ENCODING = { hasTypedArray: false, compression: 'zstd' } as const;

interface Side {
  readonly name: string;
  /** Returns the input as a handler would get it. */
  readonly carry: () => unknown;
  readonly micros: number[];
}

async function loadSide(name: string, root: string): Promise<Side> {
  const checks = await importFromBuild<typeof Checks>(root, 'src/client/tasks/check-input.ts');
  const payloads = await importFromBuild<typeof Payloads>(root, 'src/shared/payload.ts');

  function carry(): unknown {
    checks.checkJsonInput('embed', input);
    return payloads.decodeValue(payloads.encodeValue(input, ENCODING) ?? 'null');
  }
  return { name, carry, micros: [] };
}

const own = await loadSide('this build', packageRoot());
const others: Side[] = [
  { name: 'plain JSON', carry: () => JSON.parse(JSON.stringify(input)), micros: [] },
];
if (values.base !== undefined) others.push(await loadSide('base', values.base));

for (const { side, round } of takeTurns([own, ...others], Number(values.rounds), 1)) {
  assert.deepEqual(side.carry(), input);

  const before = process.cpuUsage();
  for (let call = 0; call < calls; call++) side.carry();
  const { user, system } = process.cpuUsage(before);
  if (round > 0) side.micros.push((user + system) / calls);
}

printTable(
  `1,536 floats, median (lowest .. highest) of ${values.rounds} shuffled rounds`,
  ['', 'CPU µs', 'this build over that'],
  [own, ...others].map(({ name, micros }) => [
    name,
    spread(series(micros)),
    name === own.name ? '' : spread(ratios(own.micros, micros)),
  ]),
);
