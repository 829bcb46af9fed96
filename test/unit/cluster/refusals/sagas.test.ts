/**
 * The rules for sagas that came with cluster version 8, under that version and the one before.
 * history.test.ts explains `Story`, and sdk/sagas.test.ts has real handlers.
 */

import { taskId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { A, cancel, children, type Entry, job, type Options, Story } from './story.js';

const RETRY = { type: 'retry', taskId: A } as const;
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
function start(version: 7 | 8, options: Options = {}): Story {
  const cluster = new Story();
  if (version === 7) {
    for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
      state.version = { number: 7, release: '0.10.0', next: null };
  }
  return cluster.start('a', options);
}

for (const version of [7, 8] as const) {
  t.test(`a child whose deadline has passed, at version ${version}`, async (t) => {
    const cluster = start(version);
    const late = children('a', 'w', job(':0', { deadline: 1 }));

    t.equal(cluster.write('a', [late]), version === 8 ? 'accepted' : 'childRefused');
    cluster.apply(TICK);
    t.equal(cluster.state.histories.listWaits(A).length, 0);
  });

  t.test(`a failed undoing after the deadline, at version ${version}`, async (t) => {
    const deadline = 2_000_000;
    const cluster = start(version, { deadline });
    cluster.append('a', HOLD, BEGIN_RELEASE, PAY_FAILS, RELEASE_FAILS).end('a', 'failed');
    cluster.at = deadline;
    cluster.apply(TICK);

    if (version === 7) return cluster.refuses(RETRY, { code: 'deadlineExceeded' });
    cluster.accepts(RETRY).run('a');
    // The history has gained a `reopen` for the release and a cancel, but no `reopen` for `pay`.
    t.match(cluster.task('a').status.history, { isCancelled: true, length: 6 });
  });

  t.test(`an ordinary step that fails during an undoing, at version ${version}`, async (t) => {
    const cluster = start(version).append('a', HOLD).accepts(cancel('a'));
    cluster.append('a', BEGIN_RELEASE, PAY_FAILS, RELEASE_FAILS).end('a', 'failed');
    const getLength = () => cluster.task('a').status.history?.length ?? 0;
    const before = getLength();

    cluster.accepts(RETRY);
    t.equal(getLength() - before, version === 8 ? 1 : 2, 'the number of withdrawn errors');
  });

  t.test(`children that undo work are marked, at version ${version}`, async (t) => {
    const undoing = { ...children('a', 'w'), nonCancellable: true };
    const cluster = start(version).append('a', PAY_FAILS, undoing);
    t.equal(cluster.task('w').own.links?.isUndoing, version === 8 || undefined);
  });

  t.test(`children that run beside an undoing, at version ${version}`, async (t) => {
    const cluster = start(version).append('a', children('a', 'w')).append('a', PAY_FAILS);
    cluster.append('a', BEGIN_RELEASE, RELEASE_FAILS).end('a', 'failed').accepts(TICK);

    cluster.accepts(RETRY).run('a');
    t.equal(cluster.state.tasks.has(taskId('w:0')), version === 7, 'whether the child runs again');
  });

  t.test(`a cancelled parent whose child is undone, at version ${version}`, async (t) => {
    const cluster = start(version).append('a', children('a', 'w')).run('w:0').append('w:0', HOLD);
    cluster.accepts(cancel('a')).append('w:0', BEGIN_RELEASE).end('w:0', 'cancelled');
    cluster.end('a', 'cancelled');

    const noted = cluster.task('a').status.history?.undoneChildren;
    t.same(noted, version === 8 ? ['w:0'] : undefined);
    if (version === 7) cluster.accepts(RETRY);
    else
      cluster.refuses(RETRY, { code: 'retryRejected', reason: /child w:0 must be retried first/ });
  });
}

t.test('a bulk retry is refused if the parent has given up since the leader checked', async () => {
  const cluster = start(8).append('a', children('a', 'w')).run('w:0').end('w:0', 'failed');
  const retry = { type: 'retry', taskId: taskId('w:0') } as const;

  cluster.refuses(
    { ...retry, unlessGivenUp: true },
    { code: 'retryRejected', reason: /no longer waits/ },
  );
  cluster.accepts(retry);
});
