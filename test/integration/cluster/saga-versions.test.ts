/** The rules for sagas that cluster version 10 has brought, each under both versions. */
import { hasUntriedNode } from '../../../src/cluster/queries/nodes/avoidance.ts';
import { reconcile } from '../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../src/cluster/salvage/records.ts';
import { taskId } from '../../../src/model/ids.ts';
import { OLDEST_DATA_VERSION } from '../../../src/model/versions.ts';
import { explain } from '../../../src/scheduler/explain/explain.ts';
import { submit, VERSION_10 } from '../../support/cluster/replicas.ts';
import { after, RetryStory, withContents } from '../../support/cluster/retry-story.ts';
import {
  A,
  add,
  array,
  assign,
  children,
  deleteTask,
  type Entry,
  job,
  retry,
  workflow,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const UNDOABLE: Entry = { kind: 'undoable', name: 'charge' };
const KEY = { unique: { key: 'seat', onConflict: 'ignore' } } as const;
const ALLOWED = { allowFailure: true };

const tryInBulk = (cluster: RetryStory, id: string) =>
  cluster.apply({ ...retry(id), unlessGivenUp: true })[0]?.code;

/** The parent `a` is running, and its child `w:0` with `allowFailure` has failed. */
const afterAllowedFailure = (cluster: RetryStory) =>
  cluster
    .start('a')
    .append('a', children('a', 'w', job(':0', ALLOWED)))
    .run('w:0')
    .end('w:0', 'failed');

/** The undoing of `a` is outstanding, and its dependency has been deleted. */
function afterLostDependency(cluster: RetryStory): RetryStory {
  // Since version 11, the dependency is kept.
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    if (state.version.number > VERSION_10.number) state.version = VERSION_10;

  cluster.start('first').end('first', 'succeeded');
  cluster.accepts(add(job('a', {}, 'first')));
  cluster.run('a').append('a', UNDOABLE).end('a', 'failed').run('a').end('a', 'failed');
  return cluster.accepts(deleteTask('first'));
}

/** `failFast` cancels the member `w:b`, of which `startedId` is running. Returns the rollback's state. */
function stopHalfway(
  cluster: RetryStory,
  member: ReturnType<typeof job>,
  startedId: string,
): string {
  const flow = workflow('w', job(':a'), member, after(job(':rollback'), ':b', 'ranAndFailed'));
  cluster.accepts(add(withContents(flow, { failFast: true })));
  cluster.run('w:a').run(startedId).end('w:a', 'failed').end(startedId, 'cancelled');
  return cluster.stateOf('w:rollback');
}

/** Each story, followed by its answers under the versions 9 and 10. */
const STORIES: Record<string, [(cluster: RetryStory) => unknown, unknown, unknown]> = {
  'a signal for a task that is being undone': [
    (cluster) => {
      cluster.start('a').append('a', UNDOABLE).end('a', 'failed');
      return cluster.apply({ type: 'signal', taskId: A, name: 'paid', payload: '1' })[0]?.code;
    },
    'ok',
    'taskFinished',
  ],
  'a submit with the key of a task that is being undone': [
    (cluster) =>
      cluster.start('a', KEY).append('a', UNDOABLE).end('a', 'failed').apply(submit('b', KEY))[0]
        ?.code,
    'existing',
    'submitted',
  ],
  'the bulk retry of an allowed failure whose parent is being undone': [
    (cluster) =>
      tryInBulk(afterAllowedFailure(cluster).append('a', UNDOABLE).end('a', 'failed'), 'w:0'),
    'ok',
    'retryRejected',
  ],
  'the bulk retry of an allowed failure whose parent waits for a child before its undoing': [
    (cluster) => {
      afterAllowedFailure(cluster).append('a', UNDOABLE, children('a', 'x')).run('x:0');
      return tryInBulk(cluster.end('a', 'failed'), 'w:0');
    },
    'ok',
    'retryRejected',
  ],
  'a submit with the key of a task that has succeeded, and waits for a child to stop': [
    (cluster) => {
      cluster.start('a', KEY).append('a', children('a', 'w')).run('w:0').end('a', 'succeeded');
      return cluster.apply(submit('b', KEY))[0]?.code;
    },
    'existing',
    'existing',
  ],
  'the bulk retry of an allowed failure whose parent has started afresh': [
    (cluster) => {
      afterAllowedFailure(cluster).end('a', 'failed').wait(1);
      return tryInBulk(cluster.accepts({ ...retry('a'), fresh: true }), 'w:0');
    },
    'ok',
    'retryRejected',
  ],
  'the bulk retry of an allowed failure whose parent has succeeded': [
    (cluster) =>
      tryInBulk(afterAllowedFailure(cluster).append('a', UNDOABLE).end('a', 'succeeded'), 'w:0'),
    'ok',
    'ok',
  ],
  'the bulk retry of a grandchild below an allowed failure': [
    (cluster) => {
      cluster.start('a').append('a', UNDOABLE, children('a', 'w', job(':0', ALLOWED)));
      cluster.run('w:0').append('w:0', children('w:0', 'x')).run('x:0').end('x:0', 'failed');
      return tryInBulk(cluster.end('w:0', 'failed').end('a', 'failed'), 'x:0');
    },
    'ok',
    'retryRejected',
  ],
  'the retry of an undoing whose dependency is gone': [
    (cluster) => afterLostDependency(cluster).apply(retry('a'))[0]?.code,
    'dependencyNotFound',
    'ok',
  ],
  'the rollback of a member that failFast has stopped': [
    (cluster) => stopHalfway(cluster, job(':b'), 'w:b'),
    'cancelled',
    'pending',
  ],
  'the rollback of an array that failFast has stopped': [
    (cluster) => stopHalfway(cluster, array(':b', 2), 'w:b:0'),
    'cancelled',
    'pending',
  ],
};

for (const [what, [play, before, since]] of Object.entries(STORIES))
  t.test(what, async (t) => {
    const old = new RetryStory();
    for (const { state } of [old.leader, old.follower, old.restarted])
      state.version = OLDEST_DATA_VERSION;

    t.equal(play(old), before, 'under version 9');
    t.equal(play(new RetryStory()), since, 'under version 10');
  });

t.test(
  'an old log does not assign a task with an irreversible step to a worker of 0.12.0',
  async (t) => {
    const cluster = new RetryStory().start('a');
    const register = (release: string) =>
      cluster.register('other', {
        capabilities: { programs: false, handlers: ['work'], features: [`release-${release}`] },
      });
    cluster.append('a', UNDOABLE, { kind: 'irreversible', name: 'ship' });
    cluster.append(
      'a',
      { kind: 'irreversibleDone', name: 'ship' },
      { ...UNDOABLE, name: 'insure' },
    );
    cluster.end('a', 'failed').accepts(cluster.lossOf());

    register('0.12.0');
    t.same(cluster.accepts(submit('b')).place(), { b: 'other' });
    t.same(cluster.one(assign('a', 'other'), 'assigned').epochs, [0]);
    t.match(JSON.stringify(explain(cluster.state, cluster.task(taskId('a')))), /workerOutdated/);
    t.notOk(hasUntriedNode(cluster.state, cluster.task('a')), 'no rejection may count on it');

    cluster.end('b', 'succeeded');
    register('0.13.0');
    t.same(cluster.place(), { a: 'other' });
  },
);

t.test('a salvage does not miss the dependency that an undoing has skipped', async (t) => {
  const { leader } = afterLostDependency(new RetryStory()).accepts(retry('a'));
  leader.write();
  const records = new Records();
  for (const [key, value] of leader.records) records.set(key, value);

  t.same(reconcile(records, leader.state.revision), { losses: [], returned: [], findings: [] });
});
