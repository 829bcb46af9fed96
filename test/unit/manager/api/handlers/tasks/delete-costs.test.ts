/** What deletes read, and how they divide their work. */

import { FinishedPack } from '../../../../../../src/cluster/state/tasks/finished-pack.ts';
import type { Command } from '../../../../../../src/model/command.ts';
import { startChildren } from '../../../../../support/cluster/retry-story.ts';
import { job, times } from '../../../../../support/cluster/story.ts';
import t, { type Test } from '../../../../../support/exact-tap.ts';
import { openStory, run } from '../../../../../support/manager/task-story.ts';

/** How many tasks are decoded while this many parents are deleted one by one. */
async function countDecodes(t: Test, parents: number, { hasForgotten = false }): Promise<number> {
  const { call, append, report } = await openStory({ managers: 1 });
  const ids = times(parents, (index) => `p${index}`);
  for (const id of ids) {
    await call('submitTask', { body: { id, run } });
    await append(id, startChildren(id, `${id}-kids`, job(':0')));
    await report(`${id}-kids:0`, 'succeeded');
    await report(id, 'failed');
    if (!hasForgotten) continue;
    await call('retryTask', { params: { id }, query: { checkpoints: 'drop' } });
    await report(id, 'succeeded');
  }

  const decodes = t.capture(FinishedPack.prototype, 'getTask', FinishedPack.prototype.getTask);
  for (const id of ids) t.equal((await call('deleteTask', { params: { id } })).descendants, 1);
  decodes.restore();
  return decodes().length;
}

for (const hasForgotten of [false, true])
  t.test(
    `a loop of deletes costs the same for each parent (forgotten: ${hasForgotten})`,
    async (t) => {
      const few = await countDecodes(t, 4, { hasForgotten });
      const many = await countDecodes(t, 24, { hasForgotten });
      t.ok(many <= 6.5 * few, `${few} and ${many}`);
    },
  );

t.test('large tasks are deleted a few megabytes at a time', async (t) => {
  const size = 120;
  const program = { type: 'exec', argv: ['true'], env: { DATA: 'x'.repeat(80_000) } };
  const removals = {
    deleteTask: { params: { id: 'a' } },
    deleteTasks: { body: { filter: { state: 'cancelled' } } },
    purgeTasks: { body: { olderThan: 0 } },
  };

  for (const [route, input] of Object.entries(removals)) {
    const { sim, call, find } = await openStory({ managers: 1 });
    const array = { from: 1, to: size };
    await call('submitTask', { body: { id: 'a', run: program, array, delay: '1h' } });
    await call('cancelTask', { params: { id: 'a' }, body: {} });
    await sim.until(() => find('a')?.status.state === 'cancelled', 'the array is cancelled');

    const { replica } = sim.leader;
    const propose = replica.propose.bind(replica);
    const removed: number[] = [];
    replica.propose = async (commands: readonly Command[], ...rest) => {
      const before = replica.state.counts.cancelled;
      const outcomes = await propose(commands, ...rest);
      removed.push(before - replica.state.counts.cancelled);
      return outcomes;
    };
    await call(route as keyof typeof removals, input);
    t.ok(Math.max(...removed) > 0 && Math.max(...removed) < 60, `${route}: ${removed}`);
  }
});
