import { defineHandlers } from '../../../src/worker/index.js';

/** The module that steps.test.ts runs in a thread. */
export default defineHandlers({
  echo: (input: unknown) => input,
  async continues(_input: unknown, { step, runChildren, waitForSignal, setCheckpoint, epoch }) {
    const first = await step('epoch', () => epoch);
    await setCheckpoint('last', epoch);
    const [child] = await runChildren('one', [{ name: 'echo', input: 7 }]);
    return [first, child, await waitForSignal('go')];
  },
  leaks: (
    how: 'step' | 'name' | 'child' | 'error',
    { step, runChildren, sleep, secrets: { KEY = '' } },
  ) =>
    ({
      step: () => step('a', () => ({ KEY })),
      name: () => sleep(KEY, 1),
      child: () => runChildren('a', [{ name: 'echo', input: KEY.repeat(500) }]),
      error: () => step('a', () => Promise.reject(new Error(KEY))).catch(() => step('b', () => 1)),
    })[how](),
});
