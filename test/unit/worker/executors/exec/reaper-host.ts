/**
 * A worker that is out of file descriptors when its first program needs a reaper, but not for the
 * second. Run it with a low descriptor limit.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import type { Logger } from '../../../../../src/shared/logger.ts';
import { ProcessReaper } from '../../../../../src/worker/executors/exec/reaper.ts';

const warned: string[] = [];
const logger: Logger = {
  log: (level, text) => warned.push(`${level} ${text}`),
  child: () => logger,
};
const program = (): ChildProcess => spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
const reaper = new ProcessReaper(logger);
const [first, second] = [program(), program()];

const descriptors: number[] = [];
try {
  for (;;) descriptors.push(openSync('/dev/null', 'r'));
} catch {
  // EMFILE: all descriptors are used up.
}

let threw = false;
try {
  reaper.add(first.pid as number);
} catch {
  threw = true;
}

setImmediate(() => {
  for (const descriptor of descriptors) closeSync(descriptor);
  reaper.add(second.pid as number);
  process.stdout.write(`${JSON.stringify({ threw, warned, pids: [first.pid, second.pid] })}\n`);
});
setInterval(() => {}, 1 << 30);
