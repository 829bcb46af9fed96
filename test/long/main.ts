import { PARTS } from './parts.js';
import { runParts } from './run.js';

/** The command behind `make test-long`: every part, or those that are named. */
const wanted = process.argv.slice(2);
const unknown = wanted.filter((name) => !PARTS.some((part) => part.name === name));
if (unknown.length > 0) {
  process.stderr.write(
    `error: no part is called ${unknown.join(', ')}; there are ${PARTS.map(({ name }) => name).join(', ')}\n`,
  );
  process.exitCode = 2;
} else {
  const parts = wanted.length === 0 ? PARTS : PARTS.filter(({ name }) => wanted.includes(name));
  process.exitCode = (await runParts(parts, (text) => process.stdout.write(text))) ? 0 : 1;
}
