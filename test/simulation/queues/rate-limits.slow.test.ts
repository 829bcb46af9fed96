/** Rate limits with real managers and workers in virtual time, measured where the handlers start. */

import type { QueueOptions } from '../../../src/protocol/schemas/queues.ts';
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';
import type { SimManager } from '../world/box.ts';

t.setTimeout(0);
const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };
const TASKS = 24;

/** Returns the start times of a backlog on one worker. `disturb` runs after the third start. */
function runBacklog(
  queues: Record<string, QueueOptions>,
  disturb?: (scenario: Scenario) => unknown,
): Promise<number[]> {
  const scenario = new Scenario('rate limits', 1, { managers: 3, workers: 1 });
  const { runs } = scenario.world;

  return scenario.run(async () => {
    await scenario.until('the node', () => scenario.leader?.replica?.state.nodes.size === 1);
    const handlers = scenario.leader?.server.handlers;
    for (const [id, body] of Object.entries(queues))
      await handlers?.upsertQueue({ params: { id }, query: {}, body }, CONTEXT);
    const names = Object.keys(queues);

    const run = { type: 'handler', name: 'work', input: { ms: 0, fate: 'ok' } } as const;
    for (let n = 0; n < TASKS; n += 4) {
      const body = Array.from({ length: 4 }, (_, index) => ({
        run,
        queue: names[index % names.length] as string,
        group: 'g',
        maxAttempts: 1,
      }));
      await handlers?.submitTasks({ params: {}, query: {}, body }, CONTEXT);
    }

    await scenario.until('three starts', () => runs.stats.runs >= 3);
    await disturb?.(scenario);
    await scenario.until('all starts', () => runs.stats.runs === TASKS);
    return runs.startTimes;
  });
}

/** The settings for one start in `per` milliseconds. */
const SCOPES = {
  queue: (per: number) => ({ work: { rateLimit: { max: 1, per } } }),
  group: (per: number) => ({ work: { perGroup: { rateLimit: { max: 1, per } } } }),
  shared: (per: number) => ({
    ses: { rateLimit: { max: 1, per } },
    receipts: { limitedBy: 'ses' },
    campaigns: { limitedBy: 'ses' },
  }),
};
const DISTURBANCES = {
  'a failover': ({ world, leader }: Scenario) => world.crashManager(leader as SimManager),
  'a blocked worker': async ({ world }: Scenario) => {
    world.workers[0]?.process?.pause();
    await world.scheduler.sleep(2000);
    world.workers[0]?.process?.resume();
  },
};

for (const [scope, onePer] of Object.entries(SCOPES)) {
  t.test(`${scope}: a backlog runs at 95 % of the rate, even with a burst of 1`, async (t) => {
    const starts = (await runBacklog(onePer(110))).slice(3);
    const meanMs = (Math.max(...starts) - Math.min(...starts)) / (starts.length - 1);
    t.ok(meanMs > 105 && meanMs < 110 / 0.95, `${meanMs} ms between starts`);
  });

  for (const [name, disturb] of Object.entries(DISTURBANCES))
    t.test(`${scope}: overdue tasks do not start together after ${name}`, async (t) => {
      const starts = await runBacklog(onePer(300), disturb);
      const gapMs = Math.min(...starts.slice(1).map((at, n) => at - (starts[n] as number)));
      // The interval of 300 ms, less the worker's tolerance of 100 ms (rate-guard.ts) and a margin.
      t.ok(gapMs >= 190, `at least ${gapMs} ms between starts`);
    });
}
