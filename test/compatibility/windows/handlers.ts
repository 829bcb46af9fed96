import { defineHandlers } from 'quorate-cluster';

export default defineHandlers({
  greet: (name: string, { log }) => {
    log(`greeting ${name}`);
    return `hello ${name}`;
  },
  /** Returns the processes that ran its first step and its end. */
  resume: async (_: null, { step, waitForSignal }) => {
    const first = await step('first', () => process.pid);
    await waitForSignal('go');
    return [first, process.pid];
  },
});
