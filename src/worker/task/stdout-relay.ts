/*
 * Writes to the worker's stdout without ever waiting for it, and without changing its mode.
 *
 * Whether a pipe blocks is a property that all its writers share. Suppose that a handler starts a
 * program that inherits stdout. Node.js then makes the pipe blocking, as the program expects. From
 * then on, a write to the full pipe would freeze the worker. If we made the pipe non-blocking again,
 * the program's own writes would fail with EAGAIN. A thread cannot do the waiting either, because a
 * process does not exit while one of Node's threads is stuck in a write.
 *
 * So a small child process writes to the shared pipe, and the worker writes to a private pipe of
 * that process. The output of tasks can fill the shared pipe, and then a `console.log` would block
 * too. While a relay is in use, `process.stdout` therefore writes through it. So does
 * `process.stderr` if it is the same pipe, as with `2>&1` or under systemd.
 *
 * Reasons: docs/decisions/worker.md.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { fstatSync } from 'node:fs';
import type { Socket } from 'node:net';
import { isMainThread } from 'node:worker_threads';
import { waitAtMost } from '../../client/retry.js';
import { systemClock } from '../../shared/clock.js';

/** How long a closing worker waits for the reader of its stdout. */
const LAST_LINES_MS = 2000;

/**
 * The relay gets stdout as its descriptor 3, because Node.js would make the descriptors 0 to 2
 * blocking. A pipe does not mix a write of up to 4,096 bytes with those of other processes, so each
 * write ends at a line if it can. The relay ignores the signals that stop the worker, so that the
 * last lines are printed. It gives up if its worker is gone and a write is still stuck.
 */
const SCRIPT = `
const write = require('node:util').promisify(require('node:fs').write);
const worker = Number(process.argv[1]);
let writes = 0;
let seen = -1;
process.title = 'quorate stdout';
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
setInterval(() => {
  if (process.ppid !== worker && writes === seen) process.kill(process.pid, 'SIGKILL');
  seen = writes;
}, ${LAST_LINES_MS}).unref();
(async () => {
  for await (let rest of process.stdin) {
    while (rest.length > 0) {
      const length = Math.max(rest.indexOf(10), rest.lastIndexOf(10, 4095)) + 1 || rest.length;
      try {
        rest = rest.subarray((await write(3, rest, 0, length)).bytesWritten);
        writes++;
      } catch (error) {
        if (error.code !== 'EAGAIN') process.exit(1);
        await new Promise((resolve) => setTimeout(resolve, 2));
      }
    }
  }
})();`;

export class StdoutRelay {
  readonly #streams = isSameFile(1, 2) ? [process.stdout, process.stderr] : [process.stdout];
  /** null before the first write, and after the relay was killed. */
  #child: ChildProcess | null = null;

  /** Returns null if stdout cannot block: it is a file, or the stream of a thread. */
  static open(): StdoutRelay | null {
    return isMainThread && !fstatSync(1).isFile() ? new StdoutRelay() : null;
  }

  /** The number of bytes that wait in this process. */
  get writableLength(): number {
    return this.#child?.stdin?.writableLength ?? 0;
  }

  /** `done` gets an error if stdout is closed. */
  write(bytes: Buffer, done: (error?: Error | null) => void): void {
    try {
      this.#child ??= this.#start();
      (this.#child.stdin as Socket).write(bytes, done);
    } catch (error) {
      // The machine may have no processes or descriptors left. The next write tries again.
      this.#child = null;
      done(error as Error);
    }
  }

  /** Waits briefly for the remaining lines to be printed, and ends the relay. */
  async close(): Promise<void> {
    const child = this.#child;
    this.#child = null;
    if (child !== null && child.exitCode === null) {
      const exited = new Promise<void>((resolve) => child.once('exit', () => resolve()));
      child.ref();
      child.stdin?.end();
      await waitAtMost(systemClock, LAST_LINES_MS, exited);
      // The pipe is still full, so the streams must go on avoiding it. They will start a new relay.
      if (child.exitCode === null) return void child.kill('SIGKILL');
    }
    for (const stream of this.#streams)
      if (stream._write === this.#writeForStream)
        for (const method of ['_write', '_writev']) Reflect.deleteProperty(stream, method);
  }

  /** Calls back at once if it can, so that no line waits in the stream when the process exits. */
  readonly #writeForStream = (
    chunk: Buffer | string,
    encoding: BufferEncoding,
    done: () => void,
  ): void => {
    let isWaiting = false;
    this.write(typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk, () => {
      if (isWaiting) done();
    });
    isWaiting = this.writableLength > 0;
    if (!isWaiting) done();
  };

  #start(): ChildProcess {
    const child = spawn(process.execPath, ['-e', SCRIPT, String(process.pid)], {
      stdio: ['pipe', 'ignore', 'ignore', 1],
      env: { ...process.env, NODE_OPTIONS: '' },
    });
    const forget = (): void => {
      if (this.#child === child) this.#child = null;
    };
    // A relay that exits by itself has found stdout closed, so a new relay would fail too.
    child.on('error', forget).on('exit', (_code, signal) => signal !== null && forget());
    child.unref();
    (child.stdin as Socket).on('error', () => {}).unref();
    for (const stream of this.#streams)
      Object.assign(stream, { _write: this.#writeForStream, _writev: null });
    return child;
  }
}

function isSameFile(first: number, second: number): boolean {
  const [a, b] = [fstatSync(first), fstatSync(second)];
  return a.ino !== 0 && a.ino === b.ino && a.dev === b.dev;
}
