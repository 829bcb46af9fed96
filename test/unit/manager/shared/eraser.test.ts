/** When a manager erases its files. test/integration/manager/erasure.test.ts has real files. */

import { raiseVersion } from '../../../../src/cluster/commands/cluster-version.ts';
import { createState } from '../../../../src/cluster/state/state.ts';
import { runEraser } from '../../../../src/manager/shared/eraser.ts';
import { NO_REMOVALS } from '../../../../src/model/tasks/removals.ts';
import { VERSIONS } from '../../../../src/model/versions.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import type { Erasure } from '../../../../storage/erase.ts';
import { damaged } from '../../../../storage/record.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { DURING_UPGRADE, openStory, run } from '../../../support/manager/task-story.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

const HOUR_MS = 3_600_000;

function start(t: Test, retired: string[] = []) {
  const logged: string[] = [];
  const clock = new ManualClock();
  const state = createState();
  const world = { erased: [] as number[], hasSpace: true, isDamaged: false, failure: '' };
  const abort = new AbortController();
  t.teardown(() => abort.abort());

  const replica = {
    state,
    isReplacing: false,
    isStopping: false,
    flushToPosition: async () => ({}) as never,
    requestCompaction: () => true,
  };
  const erase = async ({ revision }: Erasure) => {
    if (world.isDamaged) throw damaged('a table');
    world.erased.push(revision);
  };
  void runEraser(
    {
      replica,
      storage: { readLast: async () => null, erase },
      clock,
      logger: { ...silentLogger, log: (level, text) => void logged.push(`${level}: ${text}`) },
      listRetired: () => retired,
      hasSpace: () => world.hasSpace,
      onDamage: ({ message }) => Object.assign(world, { failure: message }),
    },
    abort.signal,
  );

  const deleteAt = (deletedRevision: number) =>
    Object.assign(state, { removals: { ...NO_REMOVALS, deletedRevision } });
  const passHours = async (hours: number) => {
    for (let minute = 0; minute < hours * 60; minute++) await clock.advance(60_000);
  };
  return { world, logged, deleteAt, passHours };
}

t.test('steady deletions are erased within a day, but not one by one', async (t) => {
  const { world, deleteAt, passHours } = start(t);
  await passHours(2);
  t.same(world.erased, []);

  for (let hour = 1; hour <= 24; hour++) {
    deleteAt(hour);
    await passHours(1);
  }
  t.same(world.erased, [1, 19]);
  await passHours(48);
  t.same(world.erased, [1, 19, 24]);
});

t.test('an erasure names the retired folders that it has left alone', async (t) => {
  const warningsWith = async (retired: string[]) => {
    const { logged, deleteAt, passHours } = start(t, retired);
    deleteAt(1);
    await passHours(1);
    return logged.filter((line) => line.startsWith('warn'));
  };
  t.same(await warningsWith([]), []);
  t.match(await warningsWith(['/data/retired.2']), [/not erased.*retired.2$/]);
});

t.test('an erasure waits for space on the disk, and damage stops the manager', async (t) => {
  const { world, deleteAt, passHours } = start(t);
  world.hasSpace = false;
  deleteAt(1);
  await passHours(1);
  t.same(world.erased, []);

  Object.assign(world, { hasSpace: true, isDamaged: true });
  await passHours(2);
  t.match(world.failure, /a table/);
});

async function openWithTasks(options = {}) {
  const story = await openStory({ limits: { retryWindowMs: 0 }, ...options });
  for (const id of ['a', 'b']) {
    await story.call('submitTask', { body: { id, run, logRetention: '30d' } });
    await story.report(id, 'succeeded');
  }
  const getRemovals = () => story.sim.leader.replica.state.removals;
  const listDeletedLogs = async (isRetained: boolean) => {
    const logs = ['a', 'b'].map((taskId, index) => ({ taskId, epoch: index + 1, isRetained }));
    return (await story.call('findDeletedLogs', { params: { id: 'n' }, body: { logs } })).epochs;
  };
  return { ...story, getRemovals, listDeletedLogs };
}

t.test('retention asks for no erasure, and leaves a retained log alone', async (t) => {
  const { sim, call, find, getRemovals, listDeletedLogs } = await openWithTasks();
  await call('deleteTask', { params: { id: 'a' } });
  const { deletedRevision } = getRemovals();
  t.not(deletedRevision, 0);
  t.same(await listDeletedLogs(false), [1]);

  await call('updateQueue', { params: { id: 'work' }, body: { retention: { succeeded: 0 } } });
  await sim.until(() => find('b') === null, 'the task expires', 30_000);
  t.equal(getRemovals().deletedRevision, deletedRevision);
  t.same(await listDeletedLogs(true), [1]);
});

t.test('the log of a deleted task goes, although a new task has taken its id', async (t) => {
  const { call, report, failOver } = await openStory({ limits: { retryWindowMs: 0 } });
  const listDeleted = async (...epochs: number[]) => {
    const logs = epochs.map((epoch) => ({ taskId: 'a', epoch, isRetained: false }));
    return (await call('findDeletedLogs', { params: { id: 'n' }, body: { logs } })).epochs;
  };
  await call('submitTask', { body: { id: 'a', run } });
  await report('a', 'succeeded');
  await call('deleteTask', { params: { id: 'a' } });

  await call('submitTask', { body: { id: 'a', run, maxAttempts: 1, delay: '1h' } });
  t.same(await listDeleted(1), [1], 'before its first attempt');
  await call('updateTask', { params: { id: 'a' }, body: { runAt: 'now' } });
  await report('a', 'failed');
  await call('retryTask', { params: { id: 'a' }, body: {} });
  await report('a', 'succeeded');
  await failOver();
  t.same(await listDeleted(1, 2, 3), [1], 'its own logs stay');
});

t.test('a purge by a user asks for an erasure, which a new leader still knows', async (t) => {
  const { call, failOver, getRemovals, listDeletedLogs } = await openWithTasks();
  await call('purgeTasks', { body: { olderThan: 0 } });
  await failOver();
  t.not(getRemovals().deletedRevision, 0);
  t.same(await listDeletedLogs(true), [1, 2]);
});

t.test('a result that a dependent has kept is erased when it is released', async (t) => {
  const { sim, call, getRemovals } = await openWithTasks();
  await call('submitTask', { body: { id: 'later', run, dependsOn: ['a'], delay: '1h' } });
  await call('deleteTask', { params: { id: 'a' } });
  const { deletedRevision } = getRemovals();
  await sim.elapse(70_000);
  t.equal(getRemovals().deletedRevision, deletedRevision, 'the result is still needed');

  await call('cancelTask', { params: { id: 'later' }, body: {} });
  await sim.until(() => getRemovals().deletedRevision > deletedRevision, 'an erasure', HOUR_MS);
});

t.test(
  'a deletion during an upgrade changes no record until the upgrade is finished',
  async (t) => {
    const { sim, call, getRemovals } = await openWithTasks(DURING_UPGRADE);
    await call('deleteTask', { params: { id: 'a' } });
    await call('purgeTasks', { body: { olderThan: 0 } });
    t.equal(getRemovals(), NO_REMOVALS);

    await sim.wait(sim.leader.replica.propose([raiseVersion(11, VERSIONS)], 0));
    t.not(getRemovals().deletedRevision, 0);
  },
);
