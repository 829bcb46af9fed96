/**
 * Stories about workers that stop, are removed, or lose their leader.
 *
 * `scenario.begin` submits a task and waits until it runs. Its `fate` says what the handler does. A
 * suspect is a task that may have killed its workers, and therefore runs alone.
 */

import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';

t.test(
  'a worker that is stopped during a task that would kill its process has stopped once the grace period ends',
  async (t) => {
    const scenario = new Scenario('stopped worker', 1, { managers: 3, workers: 1 });
    const { world } = scenario;
    await scenario.run(async () => {
      await scenario.begin('deadly', { ms: 600_000, fate: 'deadly' });
      await new Promise<void>((resolve) =>
        world.workers[0]?.stop({ drainMs: 0, graceMs: 100 }, resolve),
      );
    });

    t.equal(world.stats.workerCrashes, 0);
    t.equal(world.workers[0]?.process, null);
  },
);

t.test(
  'a task whose node an operator removes twice in a row is not a suspect, so it need not run alone',
  async (t) => {
    const scenario = new Scenario('removed node', 1, { managers: 3, workers: 1 });
    await scenario.run(async () => {
      await scenario.begin('first', { ms: 600_000, fate: 'hang' });

      for (const losses of [1, 2]) {
        await scenario.removeNode('w1');
        await scenario.until(
          'the task runs again',
          () =>
            scenario.task('first')?.status.attempt === losses + 1 &&
            scenario.task('first')?.status.state === 'running',
        );
      }

      // A second task can start beside the first on the only worker.
      await scenario.begin('second', { ms: 600_000, fate: 'hang' });
      t.match(scenario.task('first')?.status, {
        state: 'running',
        attempt: 3,
        attempts: [{ outcome: 'lost' }, { outcome: 'lost' }, { outcome: null }],
      });
    });
  },
);

t.test(
  'when the leader falls silent with its connections open, all workers follow the next one within a second of its election',
  async (t) => {
    for (const seed of [1, 2, 3]) {
      const scenario = new Scenario('silent leader', seed, { managers: 3, workers: 4 });
      const { world } = scenario;
      await scenario.run(async () => {
        await scenario.begin('held', { ms: 600_000, fate: 'hang' });

        const old = await scenario.until('a leader', () => scenario.leader);
        for (const other of [
          ...world.managers.map(({ endpoint }) => endpoint),
          ...world.workers.map(({ nodeId }) => nodeId),
        ])
          world.network.cutBoth(old.endpoint, other);

        const next = await scenario.until(
          'the next leader',
          () => scenario.leader !== old && scenario.leader,
        );
        await world.scheduler.sleep(1000);
        // Each of the four workers watches the new leader for assignments.
        t.equal(next.replica?.leadership?.watches.size, 4);
        t.match(scenario.task('held')?.status, { state: 'running', attempt: 1 });
      });
    }
  },
);
