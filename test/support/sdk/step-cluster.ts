import type { CheckedHandler, Handler } from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import type { Test } from '../exact-tap.ts';

/** The time at which the virtual clock starts. */
export const START = 2_000_000_000_000;

/**
 * Starts a test cluster without workers, for a story about one task whose id and handler are both
 * called `main`. `handlerWait` is the real time for which the clock waits for a busy handler.
 */
export async function start(
  t: Test,
  { handlerWait = '1m' }: { handlerWait?: number | string } = {},
) {
  const cluster = await createTestCluster({ now: START, handlerWait });
  t.teardown(() => cluster.close());
  const { client } = cluster;

  const log: unknown[] = [];
  /** Makes a step's body that adds `name` to `log`. */
  const effect = (name: unknown) => () => void log.push(name);

  /** Starts another worker with this handler. */
  const deploy = (main: Handler | CheckedHandler) =>
    cluster.startWorker({ handlers: { main, echo: (input) => input } });

  /** Starts a worker with this handler, and submits the task. */
  const submit = async (main: Handler | CheckedHandler, options = {}, input: unknown = null) => {
    await deploy(main);
    await client.submit('main', input, { id: 'main', ...options });
  };

  /** Lets time pass. Returns the task's value, or the code of its error, or else its state. */
  const outcomeAfter = async (duration: string): Promise<unknown> => {
    await cluster.advance(duration);
    const { state, result } = await client.getTask('main');
    if (state === 'succeeded') return result?.value;
    if (state === 'failed') return result?.errors[0]?.code || state;
    return state;
  };

  return { cluster, client, log, effect, deploy, submit, outcomeAfter };
}

/** Makes a function that throws `error`. */
export const raise = (error: unknown) => (): never => {
  throw error;
};

/** The options of a task or a step that is not retried. */
export const ONCE = { maxAttempts: 1 };

/** A request that ends only when it is aborted. */
export const hang = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
