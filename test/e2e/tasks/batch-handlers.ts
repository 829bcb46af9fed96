/** The handlers of batches.test.ts. A batch that is not full waits until its worker closes. */
import { batched, defineHandlers } from '../../../src/index.ts';

export default defineHandlers({
  countBatch: batched({
    size: 3,
    wait: '1h',
    run: (inputs: null[]) => inputs.map(() => inputs.length),
  }),
  throwInTimer: batched({
    size: 3,
    wait: '1h',
    run: () =>
      new Promise<void>(() => {
        setImmediate(() => {
          throw new Error('out of place');
        });
      }),
  }),
});
