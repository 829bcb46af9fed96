import t from 'tap';
import { Story } from './story.js';

t.test(
  'a worker that is stopped during a task that would kill its process has stopped once the grace period ends',
  async (t) => {
    const story = new Story('stopped worker', 1, { managers: 3, workers: 1 });
    const { world } = story;
    await story.run(async () => {
      await story.begin('deadly', { ms: 600_000, fate: 'deadly' });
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
    const story = new Story('removed node', 1, { managers: 3, workers: 1 });
    await story.run(async () => {
      await story.begin('first', { ms: 600_000, fate: 'hang' });
      for (const losses of [1, 2]) {
        await story.removeNode('w1');
        await story.until(
          'the task runs again',
          () =>
            story.task('first')?.attempt === losses + 1 && story.task('first')?.state === 'running',
        );
      }
      await story.begin('second', { ms: 600_000, fate: 'hang' });
      t.match(story.task('first'), {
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
      const story = new Story('silent leader', seed, { managers: 3, workers: 4 });
      const { world } = story;
      await story.run(async () => {
        await story.begin('held', { ms: 600_000, fate: 'hang' });
        const old = await story.until('a leader', () => story.leader);
        for (const other of [
          ...world.managers.map(({ endpoint }) => endpoint),
          ...world.workers.map(({ nodeId }) => nodeId),
        ])
          world.network.cutBoth(old.endpoint, other);
        const next = await story.until(
          'the next leader',
          () => story.leader !== old && story.leader,
        );
        await world.scheduler.sleep(1000);
        t.equal(next.replica?.leadership?.watches.size, 4);
        t.match(story.task('held'), { state: 'running', attempt: 1 });
      });
    }
  },
);
