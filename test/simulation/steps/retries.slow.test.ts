/**
 * Retries in their slots under a rate limit and a timeout, with three managers in virtual time.
 *
 * One handler runs 20 steps in parallel, and each step fails once. The handler keeps its slot on
 * the worker while the retries wait for the rate limit, which takes longer than its timeout.
 */

import type { Handlers } from '../../../src/worker/index.ts';
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';
import type { SimManager } from '../world/box.ts';

t.setTimeout(0);
const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };
const STEPS = 20;

const DISTURBANCES = {
  'a failover': ({ world, leader }: Scenario) => world.crashManager(leader as SimManager),
  'a blocked worker': async ({ world }: Scenario) => {
    world.workers[0]?.process?.pause();
    await world.scheduler.sleep(2000);
    world.workers[0]?.process?.resume();
  },
};

for (const [name, disturb] of Object.entries(DISTURBANCES))
  t.test(`retries keep their run, their order and their distance through ${name}`, async (t) => {
    /** When each step was retried, by its number, in the order of the retries. */
    const retries = new Map<number, number>();
    let runs = 0;
    const handlers = (): Handlers => ({
      fanOut(_, { step }) {
        runs++;
        const call = (n: number) =>
          step(`call ${n}`, ({ attempt }) => {
            if (attempt === 1) throw new Error('503');
            retries.set(n, scenario.world.scheduler.nowMs);
          });
        return Promise.all(Array.from({ length: STEPS }, (_, n) => call(n)));
      },
    });

    const scenario: Scenario = new Scenario('step retries', 1, {
      managers: 3,
      workers: 1,
      handlers,
    });

    await scenario.run(async () => {
      await scenario.until('the node', () => scenario.leader?.replica?.state.nodes.size === 1);
      const api = scenario.leader?.server.handlers;
      const settings = { rateLimit: { max: 1, per: 600 } };
      await api?.upsertQueue({ params: { id: 'fanOut' }, query: {}, body: settings }, CONTEXT);

      const run = { type: 'handler', name: 'fanOut', input: null } as const;
      const body = [{ run, timeout: 3000, stopTimeout: 100, backoff: { jitter: 0 } }];
      await api?.submitTasks({ params: {}, query: {}, body }, CONTEXT);

      await scenario.until('three retries', () => retries.size >= 3);
      await scenario.world.scheduler.sleep(200);
      await disturb(scenario);
      await scenario.until('all retries', () => retries.size === STEPS);
    });

    const times = [...retries.values()];
    const gapMs = Math.min(...times.slice(1).map((at, n) => at - (times[n] as number)));
    // The handler ran once, and the steps were retried in the order 0, 1, 2 and so on.
    t.same([runs, [...retries.keys()]], [1, [...times.keys()]]);
    // The interval of 600 ms, less the worker's tolerance of 100 ms (rate-guard.ts) and a margin.
    t.ok(gapMs >= 490, `at least ${gapMs} ms between retries`);
  });
