/** The user's code. It is copied to each machine, and writes every effect to the ledger. */
import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import type { Effect } from './ledger.ts';
import type { Release } from './machine.ts';

const release = readFileSync(join(import.meta.dirname, 'release'), 'utf8') as Release;
const SHARED = join(import.meta.dirname, '..');

function record({ taskId, epoch }: HandlerContext, name: string): void {
  const effect: Effect = { taskId, epoch, name, release };
  appendFileSync(join(SHARED, 'ledger'), `${JSON.stringify(effect)}\n`);
}

const hang = (signal: AbortSignal) => pause(3_600_000, null, { signal });

/** JSON loses the getter, so a step stores a note about it. */
class Price {
  cents = 1250;
  get euros(): number {
    return this.cents / 100;
  }
}

export default {
  echo(input: unknown, context: HandlerContext) {
    record(context, 'run');
    return [input, context.labels, context.headers['trace']];
  },

  /** Runs until a worker of another release takes it over. */
  async endless(first: Release, context: HandlerContext) {
    await context.step('before', () => record(context, 'before'));
    await context.step('run', async ({ signal }) => {
      record(context, 'run');
      if (release === first) await hang(signal);
    });
    return release;
  },

  hangs: (_: unknown, { signal }: HandlerContext) => hang(signal),

  /** After a cancel, its step returns without an error, as the clients of some models do. */
  endsQuietly: (_: unknown, { step, progress }: HandlerContext) =>
    step('answer', ({ signal }) => {
      progress(0.5);
      return hang(signal).catch(() => 'half an answer');
    }),

  emits: (chunk: string, { step }: HandlerContext) =>
    step('answer', ({ emit }) => emit(chunk), { maxAttempts: 1 }),

  /** Its first attempt fails after a checkpoint, from which the second attempt continues. */
  async translates(_: unknown, { emit, attempt, setCheckpoint }: HandlerContext) {
    emit(`page ${attempt}`);
    await setCheckpoint('page', attempt, { keepChunks: true });
    if (attempt === 1) throw new Error('cut off');
  },

  fails(message: string) {
    throw new Error(message);
  },

  /** Its second attempt calls the finished step by another name, as it would after a deploy. */
  async renamesStep(_: unknown, { attempt, step }: HandlerContext) {
    await step(`charge ${attempt}`, () => null);
    if (attempt === 1) throw new Error('cut off');
  },

  /** The first try of its step times out. */
  async timesOut(_: unknown, context: HandlerContext) {
    await context.step('first', async ({ signal }) => {
      const marker = join(SHARED, context.taskId);
      if (existsSync(marker)) return record(context, 'first');
      writeFileSync(marker, '');
      await hang(signal);
    });
    await context.sleep('nap', '1d');
    return context.step('second', () => record(context, 'second'));
  },

  /** Is suspended in the backoff of its step. */
  backsOff(_: unknown, context: HandlerContext) {
    const failOnce = ({ attempt }: { attempt: number }): void => {
      record(context, attempt === 1 ? 'first' : 'second');
      if (attempt === 1) throw new Error('busy');
    };
    return context.step('call', failOnce, { backoff: { delay: '1d' } });
  },

  /** Sleeps, and then waits for a signal and for children. */
  async order(nap: string, context: HandlerContext) {
    const { step, sleep, waitForSignal, runChildren } = context;
    const first = await step('first', () => {
      record(context, 'first');
      const reason = new Error('no stock');
      return { price: new Price(), at: new Date(0), reason, id: 2n ** 63n + 1n };
    });
    const bytes = await step('bytes', () => new Uint8Array(5000).fill(7));

    const decline = ({ attempt }: { attempt: number }) => {
      record(context, `try ${attempt}`);
      throw Object.assign(new Error('declined'), { status: 402 });
    };
    const retries = { maxAttempts: 2, backoff: { delay: '200ms' } };
    const status = await step('card', decline, retries).catch((error) => error.status);

    await sleep('nap', nap);
    await step('second', () => record(context, 'second'));
    const [word, [child]] = await Promise.all([
      waitForSignal('go'),
      runChildren<unknown[]>('children', [{ name: 'echo', input: 'child' }]),
    ]);
    await step('third', () => record(context, 'third'));

    const { price, at, reason, id } = first;
    return [price.cents, at, reason.message, `${id}`, bytes[4999], status, word, child?.[0]];
  },
};
