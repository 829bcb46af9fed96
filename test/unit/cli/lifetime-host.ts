import { untilStopped } from '../../../src/cli/lib/lifetime.js';

/** An idle server process that prints why it was stopped. */
const stopped = untilStopped(false);
process.stdout.write(`pid ${process.pid}\n`);
const staying = setInterval(() => {}, 1 << 30);
process.stdout.write(`${await stopped}\n`);
clearInterval(staying);
