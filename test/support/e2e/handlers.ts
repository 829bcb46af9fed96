import { createHash } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { appendFileSync, existsSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { defineHandlers, type HandlerContext } from '../../../src/worker/index.ts';

/** The handlers of the end-to-end tests. */

const directory = process.env['QUORATE_TEST_JOURNAL'];
const journal = directory === undefined ? null : join(directory, `${process.pid}.ndjson`);

function note(what: 'begin' | 'end', taskId: string, epoch: number): void {
  if (journal !== null)
    appendFileSync(journal, `${JSON.stringify({ taskId, epoch, what, pid: process.pid })}\n`);
}

/** Ways in which a handler can fail outside its own promise. */
export const FAULTS = {
  'a throw in a listener of its signal': ({ signal }: HandlerContext) =>
    signal.addEventListener('abort', () => {
      throw new Error('out of place');
    }),
  'a rejection that nothing handles': () => void Promise.reject(new Error('out of place')),
  'a throw in a timer': () =>
    void setTimeout(() => {
      throw new Error('out of place');
    }, 5),
  'an error event of an emitter': () =>
    void setImmediate(() => new EventEmitter().emit('error', new Error('out of place'))),
  'an error event of a socket': () => void connect({ host: '127.0.0.1', port: 1 }),
  'process.exit': () => {
    process.on('exit', () => {
      throw new Error('out of place');
    });
    setTimeout(() => process.exit(0), 5);
  },
};

export default defineHandlers({
  echo: (input: unknown) => input,

  /** The output or value of each dependency; without any, its input. */
  results: async (input: unknown, { results }) =>
    input ?? (await results()).map(({ output, value }) => output || value),

  /** Never ends by itself. */
  fault: ({ how }: { readonly how: keyof typeof FAULTS }, context) => {
    FAULTS[how](context);
    return new Promise(() => {});
  },

  /** The SHA-256 of a text, with a journal of who ran what under which epoch. */
  digest: async ({ text }: { readonly text: string }, { taskId, epoch }) => {
    note('begin', taskId, epoch);
    const sha256 = createHash('sha256').update(text).digest('hex');
    note('end', taskId, epoch);
    return { sha256 };
  },

  /** Logs, then waits until the file exists. */
  logs: async ({ file }: { readonly file: string }, { log }) => {
    log('waits');
    while (!existsSync(file)) await pause(20);
    log('goes on');
    return 7;
  },

  /** Kills its worker process each time. */
  deadly: () => {
    process.kill(process.pid, 'SIGKILL');
    return new Promise(() => {});
  },

  /** Blocks the main thread until the file exists. */
  compute: ({ file }: { readonly file: string }, { attempt }) => {
    while (!existsSync(file));
    return { attempt };
  },

  /** The first attempt never ends by itself; every later one does at once. */
  stuckFirst: async (_input: unknown, { attempt, signal }) => {
    if (attempt > 1) return { attempt };
    await pause(3_600_000, undefined, { signal });
    return null;
  },

  /** Reports progress, then runs until the file exists. */
  untilThere: async ({ file }: { readonly file: string }, { progress, signal }) => {
    progress(0.5, 'half way');
    while (!existsSync(file)) await pause(10, undefined, { signal });
    return { seen: file };
  },
});
