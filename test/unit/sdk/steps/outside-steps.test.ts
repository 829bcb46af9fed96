/**
 * Handlers that have steps or waits, and also await other things between them.
 *
 * The context's `sleep` and `waitForSignal` are durable waits, which suspend the task: it frees its
 * slot and is `pending`, and its handler is later replayed. `cluster.sleep` stands for an ordinary
 * timer, of which the engine knows nothing.
 */

import { type Handler, type Middleware, withMiddleware } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

/** The time at which the virtual clock starts. */
const START = 2e12;

async function start(t: Test) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1ms' });
  t.teardown(() => cluster.close());
  const { client } = cluster;

  const submit = async (main: Handler, options = {}) => {
    await cluster.startWorker({ handlers: { main } });
    await client.submit('main', null, { id: 'main', ...options });
  };

  /** The value or the state, after this much time. */
  const outcomeAfter = async (duration: string): Promise<unknown> => {
    await cluster.advance(duration);
    const { state, result } = await client.getTask('main');
    return state === 'succeeded' ? result?.value : state;
  };

  return { cluster, client, submit, outcomeAfter };
}

/** Wraps the handler in two layers of the same middleware. */
const wrap = (middleware: Middleware, main: Handler): Handler =>
  withMiddleware(middleware).use(middleware).defineHandlers({ main }).main;

t.test('a timer beside an open wait does not leave the task suspended', async (t) => {
  // The timer wins the race. The handler then returns (directly or through middleware), runs a
  // step, or sets a checkpoint. With `abort`, it also listens to its abort signal.
  for (const ending of ['return', 'middleware', 'step', 'checkpoint', 'abort']) {
    const { cluster, submit, outcomeAfter } = await start(t);
    const main: Handler = async (_, { waitForSignal, step, setCheckpoint, signal }) => {
      const aborted = new Promise((_, reject) => {
        if (ending === 'abort') signal.addEventListener('abort', reject);
      });
      await Promise.race([waitForSignal('stop'), cluster.sleep('10s'), aborted]);
      if (ending === 'step') await step('a', () => 1);
      if (ending === 'checkpoint') await setCheckpoint('a', 1);
      return 'done';
    };

    const handler = ending === 'middleware' ? wrap((_, __, next) => next(), main) : main;
    await submit(handler, { maxAttempts: 1 });
    t.equal(await outcomeAfter('30s'), 'done', ending);
  }
});

t.test(
  'a loop with a timer replays its stop signal in turn, and then frees its slot',
  async (t) => {
    const { cluster, client, submit, outcomeAfter } = await start(t);
    let stepRuns = 0;
    const main: Handler = async (_, { waitForSignal, step, sleep }) => {
      let isStopped = false;
      void waitForSignal('stop').then(() => {
        isStopped = true;
      });
      let turn = 0;
      while (!isStopped) {
        await cluster.sleep('2s');
        await step(`send ${turn++}`, async () => {
          if (++stepRuns === 3) await client.signal('main', 'stop');
        });
      }
      await sleep('rest', '1m');
      return turn;
    };

    await submit(main, { maxAttempts: 1, timeout: '12s' });
    // The task is suspended in its final sleep, and then returns 3 turns, whose steps ran once
    // each.
    t.same([await outcomeAfter('30s'), await outcomeAfter('1m'), stepRuns], ['pending', 3, 3]);
  },
);

t.test('middleware that reacts to a suspension does not resume the task', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  let runs = 0;
  const flush: Middleware = (_, __, next) => next().finally(() => cluster.sleep('2s'));
  const report: Middleware = (_, { step }, next) => next().finally(() => step('end', () => 1));
  const main: Handler = (_, { sleep }) => {
    runs++;
    return sleep('nap', '1d');
  };

  await submit(wrap(flush, main));
  const other = await start(t);
  await other.submit(wrap(report, main));

  // The handler has run once in each of the two clusters.
  t.same(
    [await outcomeAfter('1m'), await other.outcomeAfter('1m'), runs],
    ['pending', 'pending', 2],
  );
});

t.test('a cursor outside the steps continues after a lost worker, and after a wait', async (t) => {
  for (const hasBegun of [true, false]) {
    const { cluster, submit, outcomeAfter } = await start(t);
    const rows: number[] = [];
    await submit(async (_, { step, sleep, getCheckpoint, setCheckpoint }) => {
      if (hasBegun) await step('open', () => 1);
      for (const size of [6, 3]) {
        for (let row = getCheckpoint<number>('row') ?? 0; row < size; row++) {
          await cluster.sleep('1s');
          rows.push(row);
          if (rows.length === 4) await cluster.loseWorker();
          await setCheckpoint('row', row + 1);
        }
        await sleep(`after ${size}`, '1s');
        await setCheckpoint('row', 0);
        await sleep(`reset ${size}`, '1s');
      }
      return rows.join('');
    });

    // Row 3 is repeated after the loss, and the second batch begins at row 0.
    t.equal(await outcomeAfter('2m'), '0123345012');
  }
});
