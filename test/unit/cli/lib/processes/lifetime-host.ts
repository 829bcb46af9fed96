/** An idle server process for lifetime.test.ts, which prints why it was stopped. */
import { untilStopped } from '../../../../../src/cli/lib/processes/lifetime.ts';

const stopped = untilStopped(false);
process.stdout.write(`pid ${process.pid}\n`);

const keepAlive = setInterval(() => {}, 1 << 30);
process.stdout.write(`${await stopped}\n`);
clearInterval(keepAlive);
