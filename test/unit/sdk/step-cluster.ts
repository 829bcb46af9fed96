import type { CheckedHandler, Handler } from '../../../src/index.js';
import { createTestCluster } from '../../../src/testing/index.js';
import type { Test } from '../../exact-tap.js';

/** A cluster for the task `main`. `effect` makes a body that logs its run. */
export async function start(t: Test, handlerWait: number | string = '1m') {
  const cluster = await createTestCluster({ now: 2e12, handlerWait });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const log: unknown[] = [];
  const effect = (name: unknown) => () => void log.push(name);
  const deploy = (main: Handler | CheckedHandler) =>
    cluster.startWorker({ handlers: { main, echo: (input) => input } });
  const submit = async (main: Handler | CheckedHandler, options = {}, input: unknown = null) => {
    await deploy(main);
    await client.submit('main', input, { id: 'main', ...options });
  };
  /** The value, the code of the error, or the state, after this much time. */
  const after = async (duration: string): Promise<unknown> => {
    await cluster.advance(duration);
    const { state, result } = await client.getTask('main');
    if (state === 'succeeded') return result?.value;
    return (state === 'failed' && result?.errors[0]?.code) || state;
  };
  return { cluster, client, log, effect, deploy, submit, after };
}

export const raise = (error: unknown) => (): never => {
  throw error;
};
export const ONCE = { maxAttempts: 1 };

/** A request that ends only when it is aborted. */
export const hang = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
