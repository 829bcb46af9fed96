/** A task keeps the last progress of its handler, however the attempt ends. */
import { SkipError } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';

interface Ending {
  /** The state in which the task must end. */
  readonly state: string;
  /** What the handler does after its last progress. */
  readonly finish?: () => unknown;
  readonly options?: object;
  /** What happens halfway through the handler's two seconds. */
  readonly interrupt?: (setup: Awaited<ReturnType<typeof start>>) => unknown;
}

const ENDINGS: Record<string, Ending> = {
  'a return': { state: 'succeeded' },
  'an error': { state: 'failed', finish: raise(new Error('broken')) },
  'a skip': { state: 'cancelled', finish: raise(new SkipError('not needed')) },
  'a timeout': { state: 'failed', options: { timeout: '1500ms' } },
  'a cancel': {
    state: 'cancelled',
    finish: raise(new Error('stopped')),
    interrupt: ({ client }) => client.cancel('main'),
  },
  'a return while the worker stops': {
    state: 'succeeded',
    interrupt: ({ cluster }) => void cluster.workers[0]?.close({ timeout: 100 }),
  },
};

for (const [name, { state, finish, options, interrupt }] of Object.entries(ENDINGS))
  t.test(`the last progress arrives before ${name}`, async (t) => {
    const setup = await start(t);
    const { cluster, client, submit } = setup;
    await submit(
      async (_, { progress }) => {
        progress(0.5);
        await cluster.sleep('2s');
        progress(1);
        return finish?.();
      },
      { ...ONCE, ...options },
    );
    const seen: unknown[] = [];
    const finished = client.waitFor('main', { onProgress: ({ fraction }) => seen.push(fraction) });

    await cluster.advance('1s');
    await interrupt?.(setup);
    await cluster.advance('2s');

    t.match(await finished, { state, progress: { fraction: 1 } });
    t.same(seen, [0.5, 1]);
  });
