/**
 * The rules of `apply` for sagas.
 * history.test.ts explains `Story`, and sdk/steps/sagas.test.ts has real handlers.
 */

import { taskId } from '../../../../src/model/ids.ts';
import { OLDEST_DATA_VERSION } from '../../../../src/model/versions.ts';
import { item, NEWEST_VERSION, submit, VERSION_10 } from '../../../support/cluster/replicas.ts';
import { after } from '../../../support/cluster/retry-story.ts';
import {
  A,
  add,
  array,
  cancel,
  children,
  deleteTask,
  type Entry,
  FINAL,
  job,
  type Options,
  retry,
  Story,
  setQueue,
  times,
  verdict,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const RETRY = { type: 'retry', taskId: A } as const;
const LATE = { code: 'deadlineExceeded', deadline: 'deadline' } as const;
const DEADLINE = 2_000_000;
const TICK = { type: 'tick' } as const;
const HOLD: Entry = { kind: 'step', name: 'hold', payload: '1' };
const PAY_FAILS: Entry = { kind: 'failure', name: 'pay', error: 'no' };
/** The handler has seen all earlier entries, and begins its undoing. */
const BEGIN_RELEASE: Entry = { kind: 'begin', name: 'release', seen: 99, nonCancellable: true };
const RELEASE_FAILS: Entry = {
  kind: 'failure',
  name: 'release',
  error: 'no',
  nonCancellable: true,
};

/** A cluster in which the task `a` is running. */
const start = (options: Options = {}): Story => new Story().start('a', options);

/** Lets the time pass until `DEADLINE`. */
const reachDeadline = (cluster: Story): Story => cluster.wait(DEADLINE - cluster.at).accepts(TICK);

/** Asserts that the running task `a` cannot start these children. */
function refuseChildren(cluster: Story, entry: Entry, error: RegExp): void {
  const write = { seq: cluster.index, entries: [entry], values: [] };
  const reported = { ...item('a', cluster.task('a').status.epoch, 'running'), write };
  cluster.refuses(cluster.reportOf(reported), { ...verdict('childRefused'), writes: [{ error }] });
}

t.test('a child whose deadline has passed', async (t) => {
  const cluster = start();
  const late = children('a', 'w', job(':0', { deadline: 1 }));

  t.equal(cluster.write('a', [late]), 'accepted');
  cluster.apply(TICK);
  t.equal(cluster.state.histories.listWaits(A).length, 0);
});

t.test('an ordinary step that fails during an undoing', async (t) => {
  const cluster = start().append('a', HOLD).accepts(cancel('a'));
  cluster.append('a', BEGIN_RELEASE, PAY_FAILS, RELEASE_FAILS).end('a', 'failed');
  const getLength = () => cluster.task('a').status.history?.length ?? 0;
  const before = getLength();

  cluster.accepts(RETRY);
  t.equal(getLength() - before, 1, 'the number of withdrawn errors');
});

t.test('a cancelled parent whose child is undone', async (t) => {
  const cluster = start().append('a', children('a', 'w')).run('w:0').append('w:0', HOLD);
  cluster.accepts(cancel('a')).append('w:0', BEGIN_RELEASE).end('w:0', 'cancelled');
  cluster.end('a', 'cancelled');

  const noted = cluster.task('a').status.history?.undoneChildren;
  t.same(noted, ['w:0']);
  cluster.refuses(RETRY, { code: 'retryRejected', reason: /child w:0 must be retried first/ });
});

t.test('a bulk retry is refused if the parent has given up since the leader checked', async () => {
  const cluster = start().append('a', children('a', 'w')).run('w:0').end('w:0', 'failed');
  const retry = { type: 'retry', taskId: taskId('w:0') } as const;

  cluster.refuses(
    { ...retry, unlessGivenUp: true },
    { code: 'retryRejected', reason: /no longer waits/ },
  );
  cluster.accepts(retry);
});

t.test(
  'a bulk retry takes a task that has no parent, and a child whose parent would wait again',
  async () => {
    const cluster = start().end('a', 'failed');
    cluster.accepts({ ...RETRY, unlessGivenUp: true }).run('a');

    cluster.append('a', children('a', 'w')).run('w:0').end('w:0', 'failed').end('a', 'failed');
    cluster.accepts({ ...retry('w:0'), unlessGivenUp: true });
  },
);

t.test('children that may exceed a full state still need free ids for their elements', async () => {
  const cluster = start().append('a', HOLD).accepts(submit('w:0:1'));
  // The other tasks make the limit large enough for the children by themselves.
  cluster.accepts(...times(20, (i) => submit(`t${i}`))).fill(0.6);

  refuseChildren(cluster, children('a', 'w', array(':0', 2)), /rejected with taskConflict/);
  cluster.append('a', children('a', 'w', array(':0', 1)));
});

for (const ending of ['cancelled', 'failed'] as const) {
  t.test(
    `a parent that ends as ${ending} after a cancel waits for the undoing of its child`,
    async () => {
      const cluster = start().append('a', children('a', 'w')).run('w:0').append('w:0', HOLD);
      cluster.accepts(cancel('a')).append('w:0', BEGIN_RELEASE, RELEASE_FAILS).end('w:0', 'failed');
      cluster.end('a', ending);

      cluster.refuses(RETRY, { code: 'retryRejected', reason: /child w:0 would only complete/ });
      cluster.accepts(retry('w:0'));
    },
  );
}

t.test('an undoing that has broken off is retried after the deadline, but not afresh', async () => {
  const errors = [{ name: 'Error', message: 'the code has changed', code: 'stepMismatch' }];
  const breakOffs = [
    (cluster: Story) => cluster.accepts(cluster.lossOf()),
    (cluster: Story) => cluster.report('a', 'failed', { ...FINAL, errors }),
  ];

  for (const breakOff of breakOffs) {
    const cluster = start({ deadline: DEADLINE, maxAttempts: 1 });
    cluster.append('a', { kind: 'undoable', name: 'hold' }, HOLD).end('a', 'failed').run('a');
    breakOff(cluster);

    reachDeadline(cluster).refuses({ ...RETRY, fresh: true }, { code: 'retryRejected' });
    cluster.accepts(RETRY);
  }
});

t.test('failed work in nonCancellable is not retried after the deadline', async () => {
  const cluster = start({ deadline: DEADLINE });
  cluster.append('a', HOLD, BEGIN_RELEASE, RELEASE_FAILS).end('a', 'failed');
  reachDeadline(cluster).refuses(RETRY, LATE);
});

t.test('a task that has ended without an error in its undoing is not retried late', async () => {
  for (const ending of ['failed', 'cancelled'] as const) {
    const cluster = start({ deadline: DEADLINE }).append('a', HOLD, BEGIN_RELEASE);
    if (ending === 'cancelled') cluster.accepts(cancel('a'));

    reachDeadline(cluster.end('a', ending)).refuses(RETRY, LATE);
  }
});

t.test(
  'a task that has only received a signal is not retried after its start deadline',
  async () => {
    for (const deadline of [0, 2 * DEADLINE]) {
      const cluster = new Story().accepts(submit('a', { startDeadline: DEADLINE, deadline }));
      cluster.accepts({ type: 'signal', taskId: A, name: 'go', payload: '1' });

      reachDeadline(cluster).refuses(RETRY, { ...LATE, deadline: 'startDeadline' });
    }
  },
);

const UNDOABLE: Entry = { kind: 'undoable', name: 'hold' };

t.test('a task that is being undone accepts a retry, but not once it is undone', async () => {
  const cluster = start().append('a', UNDOABLE, HOLD).accepts(cancel('a')).end('a', 'cancelled');
  cluster.accepts(RETRY);

  cluster.run('a').append('a', { kind: 'undone', name: '' }).end('a', 'cancelled');
  cluster.refuses(RETRY, { code: 'retryRejected', reason: /it has been undone/ });
});

t.test('a task that is being undone takes no signal, except under version 9', async () => {
  const cluster = start().append('a', UNDOABLE, HOLD).end('a', 'failed');

  const signal = { type: 'signal', taskId: A, name: 'paid', payload: '1' } as const;
  cluster.refuses(signal, { code: 'taskFinished', state: 'failed' });

  const old = new Story();
  for (const { state } of [old.leader, old.follower, old.restarted])
    state.version = OLDEST_DATA_VERSION;
  old.start('a').append('a', UNDOABLE, HOLD).end('a', 'failed').accepts(signal);
});

t.test('a task is not retried once the steps after its irreversible step are undone', async () => {
  const cluster = start().append('a', { kind: 'irreversible', name: 'ship' });
  cluster
    .append('a', { kind: 'irreversibleDone', name: 'ship' }, UNDOABLE, HOLD)
    .end('a', 'failed');
  cluster.run('a').append('a', { kind: 'undone', name: '' }).end('a', 'failed');

  cluster.refuses(RETRY, { code: 'retryRejected', reason: /after its irreversible step/ });
});

// Version 10 removes the dependency, and later versions keep what the undoing may need of it.
for (const version of [VERSION_10, NEWEST_VERSION])
  t.test(
    `an undoing must not go behind its own dependent, at version ${version.number}`,
    async () => {
      const cluster = new Story().accepts(setQueue('work', { ordered: true }));
      for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
        state.version = version;
      cluster.start('first').end('first', 'succeeded');
      cluster.accepts(add(job('a', { group: 'g' }, 'first'))).run('a');
      cluster.append('a', UNDOABLE, HOLD).accepts(cancel('a')).end('a', 'cancelled');
      cluster.run('a').end('a', 'cancelled').accepts(deleteTask('first'));

      const dependsOn = [{ id: A, on: 'finished' }] as const;
      cluster.accepts(add(withLinks(job('b', { group: 'g' }), { dependsOn })));
      cluster.refuses(RETRY, { code: 'retryRejected', reason: /runs in order.* depend on a/ });

      cluster.accepts(cancel('b')).accepts(RETRY);
    },
  );

t.test('under version 9, an undoing needs the dependency of its task', async () => {
  const cluster = new Story();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = OLDEST_DATA_VERSION;
  cluster.start('first').end('first', 'succeeded');
  cluster.accepts(add(job('a', {}, 'first'))).run('a');
  cluster.append('a', UNDOABLE, HOLD).accepts(cancel('a')).end('a', 'cancelled');
  cluster.run('a').end('a', 'cancelled').accepts(deleteTask('first'));

  cluster.refuses(RETRY, { code: 'dependencyNotFound' });
});

t.test('a workflow is retried after its rollback only if the caller says so', async () => {
  const refund = after(job(':refund'), ':ship', 'ranAndFailed');
  const cluster = new Story().accepts(add(workflow('w', job(':charge'), job(':ship'), refund)));
  cluster.run('w:charge').end('w:charge', 'succeeded').run('w:ship').end('w:ship', 'failed');
  cluster.run('w:refund').end('w:refund', 'succeeded');

  cluster.refuses(retry('w'), { code: 'retryRejected', reason: /w:refund has run after/ });
  cluster.accepts({ ...retry('w'), afterRollback: true });
});

t.test('the children of a task are not deleted once that task has been retried', async (t) => {
  const cluster = new Story().start('a').append('a', children('a', 'w'));
  cluster.run('w:0').end('w:0', 'succeeded').end('a', 'failed');
  const seqs = [cluster.task('w:0').status.finishedSeq];

  cluster.accepts(RETRY);
  const purge = { type: 'purge', upTo: 0, seqs, rootId: A } as const;
  cluster.refuses(purge, { code: 'taskNotFinished' });
  t.equal(cluster.stateOf('w:0'), 'succeeded');

  cluster.run('a').end('a', 'failed').accepts(purge);
});

t.test('version 10 does not look at the root of a purge', async () => {
  const cluster = new Story();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = VERSION_10;
  cluster.start('a').accepts({ type: 'purge', upTo: 0, rootId: A });
});

/** Lets a task fail after a step with an `undo`, with an error that undoes nothing by itself. */
function failWithMismatch(cluster: Story, id: string): Story {
  const errors = [{ name: 'NonRetryableError', message: 'no', code: 'stepMismatch' }];
  cluster.run(id).append(id, UNDOABLE, HOLD);
  cluster.report(id, 'failed', { ...FINAL, errors });
  return cluster;
}

t.test('a cancel undoes an element although its array and workflow have succeeded', async (t) => {
  const elements = array(':0', 1, { allowFailure: true });
  const cluster = failWithMismatch(new Story().accepts(add(workflow('w', elements))), 'w:0:0');
  t.same([cluster.stateOf('w:0'), cluster.stateOf('w')], ['succeeded', 'succeeded']);

  cluster.accepts(cancel('w:0:0'));
  t.equal(cluster.task('w:0:0').status.history?.undo?.phase, 'begun');
});

t.test('a cancel cannot undo a member whose workflow was deleted', async () => {
  const cluster = failWithMismatch(new Story().accepts(add(workflow('w', job(':0')))), 'w:0');
  cluster.accepts(deleteTask('w'));
  cluster.refuses(cancel('w:0'), { code: 'retryRejected', reason: /its workflow w was deleted/ });
});
