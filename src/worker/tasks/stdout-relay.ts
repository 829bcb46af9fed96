/*
 * Lets the worker write to its stdout without waiting for it, and without changing its mode.
 *
 * Whether a pipe blocks is a property that all its writers share. Suppose that a handler starts a
 * program that inherits stdout. Node.js then makes the pipe blocking, as the program expects. From
 * then on, a write to the full pipe would freeze the worker. If we made the pipe non-blocking
 * again, the program's own writes would fail with EAGAIN. A thread cannot do the waiting either,
 * because a process does not exit while one of Node's threads is stuck in a write.
 *
 * So a small child process writes to the shared pipe, and `process.stdout` is diverted to a private
 * pipe of that process. So is `process.stderr` if it is the same pipe, as with `2>&1` or under
 * systemd. The streams belong to the whole process, so all its workers share one relay, which stays
 * until the process ends.
 *
 * Docker and systemd kill the relay as soon as the worker has exited. The relay therefore confirms
 * what it has printed, and an exiting process waits for that confirmation. This also keeps the
 * stack trace of a crash behind the lines that led to the crash.
 *
 * Reasons: docs/decisions/tasks.md#the-worker.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { fstatSync, readSync, writeSync } from 'node:fs';
import type { Socket } from 'node:net';
import type { Writable } from 'node:stream';
import { isMainThread } from 'node:worker_threads';
import { systemClock } from '../../shared/clock.ts';

/** How long an exiting process waits for the reader of its stdout. */
const LAST_LINES_MS = 2000;
/** A confirmation is the number of bytes that the relay has printed so far, as a double. */
const COUNT_BYTES = 8;

/**
 * The relay gets stdout as its descriptor 3, because Node.js would make the descriptors 0 to 2
 * blocking. A pipe does not mix a write of up to 4,096 bytes with those of other processes, so each
 * write ends at a line if it can. The relay ignores the signals that stop the worker, so that the
 * last lines are printed. It gives up if its worker is gone and a write is still stuck.
 */
const SCRIPT = `
const write = require('node:util').promisify(require('node:fs').write);
const worker = Number(process.argv[1]);
const [CONFIRMATIONS_FD, SHARED_STDOUT_FD] = [1, 3];
const ATOMIC_BYTES = 4096;
let printed = 0;
let confirmed = 0;
let printedAtLastCheck = -1;
let isConfirming = false;

process.title = 'quorate stdout';
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});

setInterval(() => {
  const isOrphan = process.ppid !== worker;
  if (isOrphan && printed === printedAtLastCheck) process.kill(process.pid, 'SIGKILL');
  printedAtLastCheck = printed;
}, ${LAST_LINES_MS}).unref();

async function confirm() {
  isConfirming = true;
  while (confirmed < printed) {
    const count = Buffer.alloc(${COUNT_BYTES});
    confirmed = printed;
    count.writeDoubleLE(confirmed);
    await write(CONFIRMATIONS_FD, count).catch(() => {});
  }
  isConfirming = false;
}

(async () => {
  for await (let rest of process.stdin) {
    while (rest.length > 0) {
      const NEWLINE = 10;
      // Take all whole lines that fit into an atomic write, or else one longer line.
      const lineEnd = Math.max(rest.indexOf(NEWLINE), rest.lastIndexOf(NEWLINE, ATOMIC_BYTES - 1));
      const length = lineEnd < 0 ? rest.length : lineEnd + 1;
      try {
        const { bytesWritten } = await write(SHARED_STDOUT_FD, rest, 0, length);
        rest = rest.subarray(bytesWritten);
        printed += bytesWritten;
      } catch (error) {
        if (error.code !== 'EAGAIN') process.exit(1);
        await new Promise((resolve) => setTimeout(resolve, 2));
      }
    }
    if (!isConfirming) confirm();
  }
})();`;

type Done = (error?: Error | null) => void;

/** A write that the relay's pipe has not taken completely. Later writes wait in their stream. */
interface PendingWrite {
  readonly stream: Writable;
  rest: Buffer;
  readonly done: Done;
}

/** Node.js has no public way to use a pipe synchronously, which an exiting process must do. */
interface WithHandle {
  readonly _handle?: { readonly fd: number; setBlocking?(is: boolean): void } | null;
}
const getDescriptor = (pipe: unknown): number => (pipe as WithHandle | null)?._handle?.fd ?? -1;

let shared: StdoutRelay | undefined;

/** Returns a function to call before each write to `process.stdout` that must not block. */
export function prepareStdout(): () => void {
  // A file does not block, and the stream of a thread only sends messages.
  if (!isMainThread || fstatSync(1).isFile()) return () => {};
  // On Windows, the mode belongs to this process alone.
  if (process.platform === 'win32')
    return () => (process.stdout as WithHandle)._handle?.setBlocking?.(false);
  shared ??= new StdoutRelay();
  return shared.divert;
}

class StdoutRelay {
  readonly #streams: Writable[] = isSameFile(1, 2)
    ? [process.stdout, process.stderr]
    : [process.stdout];
  readonly #pending: PendingWrite[] = [];
  #wasDiverted = false;
  /** null before the first write, and after the relay has ended. */
  #child: ChildProcess | null = null;
  #sentBytes = 0;
  #printedBytes = 0;
  /** Set when the process exits. From then on, every write waits for the relay until this time. */
  #exitDeadline: number | null = null;

  constructor() {
    process.on('exit', () => {
      this.#exitDeadline = systemClock.nowMs() + LAST_LINES_MS;
      this.#waitForLastLines(this.#exitDeadline);
    });
  }

  /**
   * Replaces only the lowest layer of the streams, because pm2 and test runners replace `write`.
   */
  readonly divert = (): void => {
    if (this.#wasDiverted) return;
    this.#wasDiverted = true;
    for (const stream of this.#streams) {
      stream._write = (chunk, encoding, done) =>
        this.#write({ stream, rest: toBuffer({ chunk, encoding }), done });
      stream._writev = (chunks, done) =>
        this.#write({ stream, rest: Buffer.concat(chunks.map(toBuffer)), done });
    }
  };

  #write(write: PendingWrite): void {
    this.#pending.push(write);
    if (this.#pending.length === 1) this.#send();
    if (this.#exitDeadline !== null) this.#waitForLastLines(this.#exitDeadline);
  }

  /**
   * Sends as much as the relay's pipe takes. The next confirmation means that there is room again.
   */
  #send(): void {
    for (let write = this.#pending[0]; write !== undefined; write = this.#pending[0]) {
      this.#child ??= this.#start();
      if (this.#child === null) {
        this.#writeDirectly();
        return;
      }

      try {
        const length = writeSync(getDescriptor(this.#child.stdin), write.rest);
        write.rest = write.rest.subarray(length);
        this.#sentBytes += length;
      } catch {
        // The pipe is full, or the relay has ended and its event is still to come.
        // Keep this process alive until the rest has been sent.
        this.#child.ref();
        return;
      }
      if (write.rest.length === 0) this.#pending.shift()?.done();
    }
    this.#child?.unref();
  }

  /** Returns null if the machine has no processes or descriptors left. */
  #start(): ChildProcess | null {
    let child: ChildProcess;
    try {
      child = spawn(process.execPath, ['-e', SCRIPT, String(process.pid)], {
        stdio: ['pipe', 'pipe', 'ignore', 1],
        env: { ...process.env, NODE_OPTIONS: '' },
        // A signal to the worker's process group must not end the relay, not even while it starts.
        detached: true,
      }).on('error', () => {});
    } catch {
      return null;
    }
    if (child.pid === undefined) return null;

    [this.#sentBytes, this.#printedBytes] = [0, 0];
    (child.stdin as Socket).unref();
    (child.stdout as Socket)
      .on('error', () => {})
      .on('data', (counts: Buffer) => {
        if (this.#child === child) this.#onConfirmed(counts);
      })
      .unref();

    return child.on('exit', (_code, signal) => {
      this.#child = null;
      // A relay that exits by itself has found stdout closed. The streams will report that error.
      if (signal === null) this.#writeDirectly();
      else this.#send();
    });
  }

  /** Several confirmations may arrive together. Each is a total, so only the last one matters. */
  #onConfirmed(counts: Buffer): void {
    this.#printedBytes = counts.readDoubleLE(counts.length - COUNT_BYTES);
    this.#send();
  }

  /**
   * Gives the streams their own methods back, because a stdout that may block is better than none.
   */
  #writeDirectly(): void {
    for (const stream of this.#streams) {
      for (const method of ['_write', '_writev']) Reflect.deleteProperty(stream, method);
    }
    for (const { stream, rest, done } of this.#pending.splice(0))
      stream._write(rest, 'buffer' as BufferEncoding, done);
  }

  #waitForLastLines(deadline: number): void {
    const child = this.#child;
    if (child === null) return;

    const counts = Buffer.alloc(64 * COUNT_BYTES);
    const pause = new Int32Array(new SharedArrayBuffer(4));
    while (this.#pending.length > 0 || this.#printedBytes < this.#sentBytes) {
      if (systemClock.nowMs() >= deadline) return;
      try {
        const length = readSync(getDescriptor(child.stdout), counts);
        if (length === 0) return;
        this.#onConfirmed(counts.subarray(0, length));
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') return;
        // Nobody notifies this buffer, so the call is a synchronous sleep of 1 ms.
        Atomics.wait(pause, 0, 0, 1);
      }
    }
  }
}

const toBuffer = ({ chunk, encoding }: { chunk: Buffer | string; encoding: BufferEncoding }) =>
  typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk;

function isSameFile(first: number, second: number): boolean {
  const [a, b] = [fstatSync(first), fstatSync(second)];
  return a.ino !== 0 && a.ino === b.ino && a.dev === b.dev;
}
