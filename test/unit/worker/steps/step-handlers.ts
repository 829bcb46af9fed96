import { randomBytes } from 'node:crypto';
import { appendFileSync, existsSync, writeFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import pLimit from 'p-limit';
import { defineHandlers, NonRetryableError } from '../../../../src/worker/index.ts';

const lock = pLimit(1);

/** The module that in-threads.slow.test.ts runs in a thread. */
export default defineHandlers({
  echo: (input: unknown) => input,

  async continues(_input: unknown, { step, runChildren, waitForSignal, setCheckpoint, epoch }) {
    const first = await step('epoch', () => epoch);
    await setCheckpoint('last', epoch);
    const [child] = await runChildren('one', [{ name: 'echo', input: 7 }]);
    return [first, child, await waitForSignal('go')];
  },

  /** Writes its effects into `file`. The refund of the first card needs the second card's lock. */
  async order(file: string, { step, waitForSignal }) {
    const record = (effect: string) => () => appendFileSync(file, `${effect} `);
    const pay = (card: string) => {
      const charge = (): void => {
        record(card)();
        if (card === 'visa') throw new NonRetryableError('timeout');
      };
      const undo = () => lock(record(`-${card}`));
      return lock(() => step(card, charge, { irreversible: true, undo }));
    };

    await pay('visa').catch(() => pay('amex'));
    await waitForSignal('packed');
    await Promise.all([
      step('ship', record('ship'), { irreversible: true, undo: record('-ship') }),
      step('tax', () => setTimeout(50)).then(() =>
        step('fee', record('fee'), { undo: record('-fee') }),
      ),
    ]);
    throw new NonRetryableError('no invoice');
  },

  async streams(_input: unknown, { step, waitForSignal, secrets }) {
    let isStopped = false;
    void waitForSignal('stop').then(() => {
      isStopped = true;
    });
    await step('count', async ({ emit }) => {
      for (let count = 0; !isStopped; await setTimeout(5)) emit(count++);
    });
    await step('leak', ({ emit }) => emit({ key: secrets['KEY'] }));
  },

  listens(_input: unknown, { step, waitForSignal, progress }) {
    const stop = waitForSignal('stop');
    return step('work', () => {
      progress(0.5);
      return stop;
    });
  },
  hangs: (_input: unknown, { step }) =>
    step('call', () => new Promise(() => {})).catch(({ code }) => code),

  /**
   * With `blocks`, the first run blocks its thread during the backoff, when the timeout is paused.
   */
  retries(blocks: boolean, { step, attempt: run }) {
    if (blocks && run === 1)
      void setTimeout(1000).then(() =>
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0),
      );
    return step('call', ({ attempt }) => attempt > 1 || Promise.reject(new Error('503')));
  },

  /** Its first try fails when `file` exists. Any error that reaches the handler is written there. */
  lastRetry: (file: string, { step, progress }) =>
    step('call', async ({ attempt }) => {
      if (attempt > 1) return 'in a thread';
      progress(0.5);
      while (!existsSync(file)) await setTimeout(10);
      throw new Error('503');
    }).catch((error) => writeFileSync(file, String(error))),
  races: (_input: unknown, { waitForSignal }) =>
    Promise.race([waitForSignal('never'), setTimeout(300, 'timer')]),

  async large(_input: unknown, { step, sleep }) {
    const bytes = await step('bytes', () => randomBytes(4 << 20));
    await sleep('nap', 500);
    return bytes.length;
  },
  leaks: (
    how: 'step' | 'name' | 'child' | 'error',
    { step, runChildren, sleep, secrets: { KEY = '' } },
  ) =>
    ({
      step: () => step('a', () => ({ KEY })),
      name: () => sleep(KEY, 1),
      child: () => runChildren('a', [{ name: 'echo', input: KEY.repeat(500) }]),
      error: () =>
        step('a', () => Promise.reject(Object.assign(new Error(KEY), { sent: [KEY] })), {
          maxAttempts: 1,
        }).catch(({ message, stack, sent }) => [message, stack.split('\n')[0], sent]),
    })[how](),
});
