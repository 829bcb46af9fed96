/**
 * The command behind `make test-long` and `make test-nightly`. It runs the named parts, or else the
 * usual ones. `--nightly` runs every part, and `--shard 2/6` the second sixth of them.
 */
import { parseArgs } from 'node:util';
import { NIGHTLY_PARTS, PARTS } from './parts.js';
import { runParts, takeShard } from './run.js';

const { values, positionals: wanted } = parseArgs({
  allowPositionals: true,
  options: {
    nightly: { type: 'boolean', default: false },
    'keep-going': { type: 'boolean', default: false },
    shard: { type: 'string', default: '1/1' },
  },
});
const names = NIGHTLY_PARTS.map(({ name }) => name);
const unknown = wanted.filter((name) => !names.includes(name));
const named = NIGHTLY_PARTS.filter(({ name }) => wanted.includes(name));
const parts = takeShard(
  wanted.length > 0 ? named : values.nightly ? NIGHTLY_PARTS : PARTS,
  values.shard,
);
if (unknown.length > 0 || parts === null) {
  process.stderr.write(
    parts === null
      ? `error: the shard ${values.shard} is not valid; write 2/6 for the second of six shards\n`
      : `error: no part is called ${unknown.join(', ')}; there are ${names.join(', ')}\n`,
  );
  process.exitCode = 2;
} else {
  const reportFile = process.env['PART_REPORT'];
  // A part may run this command again, and must not be counted twice.
  delete process.env['PART_REPORT'];
  const keepGoing = values['keep-going'] === true || values.nightly === true;
  const write = (text: string): void => void process.stdout.write(text);
  process.exitCode = (await runParts(parts, write, { keepGoing, reportFile })) ? 0 : 1;
}
