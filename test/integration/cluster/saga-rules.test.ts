/**
 * The rules for the retry of a saga (docs/guides/steps.md), each in a story in which no
 * other rule gives the same answer. The parent is `a`, and its first child is `w:0`.
 * refusals/sagas.test.ts compares cluster versions, and sdk/steps/sagas.test.ts has real handlers.
 */
import type { CommandOf } from '../../../src/model/command.ts';
import { taskId } from '../../../src/model/ids.ts';
import { item, submit } from '../../support/cluster/replicas.ts';
import {
  begun,
  failed,
  RetryStory,
  startChildren,
  succeeded,
  undoing,
} from '../../support/cluster/retry-story.ts';
import {
  A,
  cancel,
  children,
  deleteTask,
  type Entry,
  FINAL,
  job,
  type Options,
  retry,
  setQueue,
  times,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const MINUTE_MS = 60_000;
/** A minute after the beginning of a story. */
const DEADLINE = { deadline: 1_000_000 + MINUTE_MS };
const ALLOWED = { allowFailure: true };
const ONE_CHILD = children('a', 'w');
const TWO_CHILDREN = startChildren('a', 'w', job(':0'), job(':1'));
const REFUND = undoing(begun('refund'));
const FAILED_REFUND = [REFUND, undoing(failed('refund'))];

const UNDOABLE: Entry = { kind: 'undoable', name: 'ship' };

const start = (options: Options = {}) => new RetryStory().start('a', options);
const retryFresh = (id: string) => ({ ...retry(id), fresh: true }) as const;

/** Lets a pending task append these entries, and then fail for good. */
function fail(cluster: RetryStory, id: string, ...entries: Entry[]): RetryStory {
  cluster.run(id);
  if (entries.length > 0) cluster.append(id, ...entries);
  return cluster.end(id, 'failed');
}

/** Lets a running task fail with an error that has the first code. The others are its causes. */
function failWith(cluster: RetryStory, id: string, ...codes: string[]): RetryStory {
  const errors = codes.map((code) => ({ name: 'Error', message: '', code }));
  cluster.report(id, 'failed', { ...FINAL, errors });
  return cluster;
}

/** The parent is still running, and its child `w:0` has failed. */
const afterChildFailed = (entry = ONE_CHILD, parent: Options = {}) =>
  fail(start(parent).append('a', entry), 'w:0');

/** Applies a retry, and returns `ok` or why it was refused. */
function tryRetry(cluster: RetryStory, command: CommandOf<'retry'> = retry('a')): string {
  const [outcome] = cluster.apply(command);
  return outcome?.code === 'retryRejected' ? outcome.reason : `${outcome?.code}`;
}

const tryInBulk = (cluster: RetryStory, command: CommandOf<'retry'> = retry('w:0')): string =>
  tryRetry(cluster, { ...command, unlessGivenUp: true });

const GIVEN_UP = /^one of its ancestors no longer waits for it/;

/** The child `w:0` has a child `x:0`. Both have failed, and `a` has then refunded. */
function afterGrandchildFailed(child: Options): RetryStory {
  const cluster = start().append('a', children('a', 'w', job(':0', child)));
  fail(cluster.run('w:0').append('w:0', children('w:0', 'x')), 'x:0').end('w:0', 'failed');
  return cluster.append('a', REFUND);
}

/** The parent starts its child inside `nonCancellable`. Other entries have the same time or not. */
function afterProtectedChildFailed(cluster: RetryStory, ...earlier: Entry[]): RetryStory {
  cluster
    .append('a', ...earlier, succeeded('first'))
    .wait(1)
    .append('a', succeeded('second'));
  cluster.wait(1).append('a', succeeded('third'), undoing(ONE_CHILD));
  return fail(cluster.wait(1), 'w:0');
}

/**
 * The parent starts its child and continues as new within one entry of the log. The new history is
 * then as old as the child, but does not have the wait for that child.
 */
function afterContinuingAtOnce(): RetryStory {
  const cluster = start();
  const { id: nodeId, session } = cluster.node('n');
  const { epoch } = cluster.task('a').status;
  const nextInput: Entry = { kind: 'note', name: '', payload: '1' };

  const items = [
    { ...item('a', epoch, 'running'), write: { seq: 1, entries: [ONE_CHILD], values: [] } },
    { ...item('a', epoch, 'running'), write: { seq: 2, entries: [nextInput], values: [] } },
    { ...item('a', epoch, 'released'), suspend: { length: 2, nextInputIndex: 1 } },
  ];
  return cluster.accepts({ type: 'report', nodeId, session, items });
}

const LEFT_OUT: Record<string, () => RetryStory> = {
  'has gone on after the error': () => afterChildFailed(),
  'has been cancelled while it waits for a sibling': () =>
    afterChildFailed(TWO_CHILDREN).run('w:1').accepts(cancel('a')),
  'has refunded, and has then failed with an error of its own step': () =>
    afterChildFailed()
      .append('a', ...FAILED_REFUND)
      .end('a', 'failed'),
  'has succeeded': () => afterChildFailed().end('a', 'succeeded'),
  'is past its deadline': () =>
    afterChildFailed(ONE_CHILD, DEADLINE).end('a', 'failed').pass(MINUTE_MS),
  'was deleted': () => afterChildFailed().end('a', 'failed').accepts(deleteTask('a')),
  'is about to start afresh': () => afterChildFailed().end('a', 'failed').accepts(retryFresh('a')),
  'has started afresh, and has begun other steps': () => {
    const cluster = afterChildFailed(undoing(ONE_CHILD)).end('a', 'failed');
    return cluster.accepts(retryFresh('a')).run('a').append('a', begun('pay'));
  },
  'has continued as new in the moment in which it started the child': afterContinuingAtOnce,
  'cannot be retried because of another child': () =>
    fail(afterChildFailed(TWO_CHILDREN), 'w:1', failed('ship'), REFUND).end('a', 'failed'),
  'has reacted to the failure of ordinary work in nonCancellable': () =>
    afterProtectedChildFailed(start()).append('a', REFUND),
  'was cancelled': () => start().append('a', ONE_CHILD).accepts(cancel('a')).end('a', 'cancelled'),
  'has started it in nonCancellable, and has succeeded': () =>
    afterProtectedChildFailed(start()).end('a', 'succeeded'),
  'is being undone': () => afterChildFailed().append('a', UNDOABLE).end('a', 'failed'),
};

for (const [what, createStory] of Object.entries(LEFT_OUT))
  t.test(`a bulk retry leaves out the child of a parent that ${what}`, async (t) => {
    t.match(tryInBulk(createStory()), GIVEN_UP);
  });

const RETRIED: Record<string, () => RetryStory> = {
  'waits for a sibling': () => afterChildFailed(TWO_CHILDREN),
  'has failed before its deadline': () => afterChildFailed(ONE_CHILD, DEADLINE).end('a', 'failed'),
  'has allowed the failure': () =>
    afterChildFailed(children('a', 'w', job(':0', ALLOWED))).end('a', 'succeeded'),
};

for (const [what, createStory] of Object.entries(RETRIED))
  t.test(`a bulk retry runs the child of a parent that ${what}`, async (t) => {
    t.equal(tryInBulk(createStory()), 'ok');
  });

t.test('a bulk retry leaves out the whole workflow of such children too', async (t) => {
  t.match(tryInBulk(afterChildFailed(), retry('w')), GIVEN_UP);
});

t.test('a grandparent can give up on a child, unless it allows its parent to fail', async (t) => {
  t.match(tryInBulk(afterGrandchildFailed({}), retry('x:0')), GIVEN_UP);
  t.equal(tryInBulk(afterGrandchildFailed(ALLOWED), retry('x:0')), 'ok');
});

t.test('a bulk retry completes the undoing of a child, but repeats no other step', async (t) => {
  const failWhileUndoing = (): RetryStory =>
    fail(fail(start().append('a', ONE_CHILD), 'w:0', UNDOABLE), 'w:0');
  const failInCatch = fail(start().append('a', ONE_CHILD), 'w:0', ...FAILED_REFUND);

  t.equal(tryInBulk(failWhileUndoing()), 'ok');
  t.match(tryInBulk(failWhileUndoing(), retryFresh('w:0')), GIVEN_UP);
  t.match(tryInBulk(failInCatch), GIVEN_UP);
});

t.test('a retry withdraws the errors from the first that the handler had not seen', async (t) => {
  const cluster = start().append('a', failed('seen'), failed('unseen'));
  cluster.append('a', { ...begun('log'), seen: 1 }).end('a', 'failed');
  t.same(cluster.accepts(retry('a')).listWithdrawn('a'), ['unseen']);
});

t.test('before the deadline, a retry repeats other failed steps beside an undoing', async (t) => {
  const cluster = start(DEADLINE).append('a', ...FAILED_REFUND, failed('mail'));
  cluster.end('a', 'failed').accepts(retry('a'));
  t.same(cluster.listWithdrawn('a'), ['refund', 'mail']);
});

t.test('a handler that has acted on an error is retried if a deploy can repair it', async (t) => {
  const afterRefund = () => start({ maxAttempts: 1 }).append('a', failed('pay'), REFUND);
  t.match(tryRetry(failWith(afterRefund(), 'a', 'declined')), /would only fail again/);
  t.equal(tryRetry(failWith(afterRefund(), 'a', 'stepMismatch')), 'ok');

  const crashed = afterRefund();
  crashed.report('a', 'failed', { error: 'a TypeError' });
  t.equal(tryRetry(crashed), 'ok');
});

t.test('a cancelled task is retried unless its cancel stays and nothing has failed', async (t) => {
  const afterCancel = (...entries: Entry[]) =>
    start()
      .append('a', succeeded('pay'))
      .accepts(cancel('a'))
      .append('a', ...entries);

  t.match(tryRetry(afterCancel(REFUND).end('a', 'cancelled')), /would only be cancelled again/);
  t.equal(tryRetry(afterCancel(...FAILED_REFUND).end('a', 'cancelled')), 'ok');

  // A forced cancel leaves no entry in the history.
  const forced = start().append('a', failed('pay'), begun('fallback'));
  forced.accepts({ ...cancel('a'), force: true }).report('a', 'cancelled', FINAL);
  t.equal(tryRetry(forced), 'ok');
});

/** Retries the finished parent, and returns the children that then run. */
const listRetriedChildren = (cluster: RetryStory): string =>
  cluster.accepts(retry('a')).run('a').drain();

t.test('a cancelled task is undone even if its replay fails with a stepMismatch', async (t) => {
  const cluster = start().append('a', UNDOABLE).accepts(cancel('a'));
  t.equal(failWith(cluster, 'a', 'stepMismatch').task('a').status.history?.undo?.phase, 'begun');
});

t.test('a cancel does not reach a task that is being undone', async (t) => {
  const cluster = start().append('a', UNDOABLE).end('a', 'failed').run('a');
  t.notOk(cluster.accepts(cancel('a')).task('a').status.cancelRequested);
});

t.test('the attempt that undoes a task does not use up one of its own', async (t) => {
  const cluster = start({ maxAttempts: 2 }).append('a', UNDOABLE).end('a', 'failed').run('a');
  cluster.report('a', 'failed', { error: 'no connection' });
  t.equal(cluster.stateOf('a'), 'pending');
});

t.test("the retry of an undoing leaves the handler's errors and waits as they are", async (t) => {
  const nap: Entry = { kind: 'sleep', name: 'nap', delay: MINUTE_MS };
  const cluster = start().append('a', UNDOABLE, nap, failed('ship')).end('a', 'failed');
  fail(cluster, 'a').accepts(retry('a'));

  t.same([cluster.listWithdrawn('a'), cluster.state.histories.listWaits(A)], [[], []]);
});

t.test('a retry runs no child of a task whose undoing has begun', async (t) => {
  const cluster = start().append('a', UNDOABLE).append('a', ONE_CHILD).end('a', 'failed');
  t.equal(listRetriedChildren(fail(cluster, 'a')), '');
});

t.test('after a cancel that stays, a retry runs only the children of the undoing', async (t) => {
  const cluster = start().append('a', ONE_CHILD).run('w:0').accepts(cancel('a'));
  cluster.append('a', undoing({ ...children('a', 'undo'), seen: 99 }));
  fail(cluster, 'undo:0').end('a', 'cancelled').end('w:0', 'cancelled');

  t.match(tryInBulk(cluster), GIVEN_UP);
  t.equal(listRetriedChildren(cluster), 'undo:0');
});

t.test('children that have succeeded meanwhile only end the wait of their parent', async (t) => {
  const cluster = afterChildFailed().end('a', 'failed').accepts(retry('w:0'));
  t.equal(cluster.drain(), 'w:0');

  t.equal(listRetriedChildren(cluster), '');
  t.same(cluster.state.histories.listWaits(A), []);
});

t.test('a retried parent waits for children that were retried before it', async (t) => {
  const cluster = fail(afterChildFailed(TWO_CHILDREN), 'w:1').append('a', {
    kind: 'sleep',
    name: 'nap',
    delay: MINUTE_MS,
  });
  cluster.end('a', 'failed').accepts(retry('w:0')).run('w:0');

  t.equal(listRetriedChildren(cluster), 'w:1');
  t.match(cluster.state.histories.listWaits(A), [{ kind: 'children' }, { kind: 'sleep' }]);
});

/** Cancels `a` while its child `w:1` runs. Before that, `w:0` has failed after these entries. */
function cancelAfterChildFailed(child: Options, ...entries: Entry[]): RetryStory {
  const cluster = start().append('a', startChildren('a', 'w', job(':0', child), job(':1')));
  return fail(cluster, 'w:0', ...entries)
    .accepts(cancel('a'))
    .end('a', 'cancelled');
}

for (const onConflict of ['replace', 'coalesce'] as const)
  t.test(`a late child with ${onConflict} leaves the holder of its key alone`, async (t) => {
    const unique = { key: 'index', onConflict };
    const startChild = (options: Options): RetryStory =>
      start()
        .accepts(submit('holder', { unique }))
        .append('a', children('a', 'w', job(':0', { unique, ...options })));

    const late = startChild({ deadline: 1 });
    t.same([late.stateOf('holder'), late.stateOf('w:0')], ['pending', 'failed']);
    t.equal(startChild(DEADLINE).stateOf('holder'), 'cancelled', 'a child in time replaces it');
  });

t.test('a cancelled parent is not retried beside a child that has undone its work', async (t) => {
  const cluster = fail(start().append('a', TWO_CHILDREN), 'w:0', UNDOABLE);
  fail(cluster, 'w:0').accepts(cancel('a')).end('a', 'cancelled');
  t.match(tryRetry(cluster), /child w:0 would only complete/);
  t.match(tryRetry(cancelAfterChildFailed({}, failed('pay'), begun('log'))), /be retried first/);

  t.equal(tryRetry(cancelAfterChildFailed({}, failed('pay'))), 'ok');
  t.equal(tryRetry(cancelAfterChildFailed(ALLOWED, failed('pay'), REFUND)), 'ok');
});

t.test('that child is no obstacle once it runs again, or has succeeded', async (t) => {
  const running = cancelAfterChildFailed({}, ...FAILED_REFUND).accepts(retry('w:0'));
  t.equal(tryRetry(running), 'ok');

  const completed = cancelAfterChildFailed({}, ...FAILED_REFUND).accepts(retry('w:0'));
  completed
    .run('w:0')
    .append('w:0', ...FAILED_REFUND)
    .end('w:0', 'succeeded');
  t.equal(tryRetry(completed), 'ok');
});

t.test('a child that was cancelled during protected work has not begun to undo', async (t) => {
  const cancelChild = (...afterCancel: Entry[]): string => {
    const cluster = start({ maxAttempts: 1 }).append('a', ONE_CHILD).run('w:0');
    cluster.append('w:0', undoing(begun('pay'))).accepts(cancel('a'));
    if (afterCancel.length > 0) cluster.append('w:0', ...afterCancel);
    cluster.end('w:0', 'cancelled').end('a', 'cancelled');
    return tryRetry(cluster);
  };

  t.equal(cancelChild(), 'ok');
  t.match(cancelChild(REFUND), /child w:0 must be retried first/);
});

t.test('only the children for which a parent would wait again can be its obstacle', async (t) => {
  const cluster = fail(start().append('a', ONE_CHILD), 'w:0', failed('pay'), REFUND);
  cluster.append('a', { ...children('a', 'fallback'), seen: 99 });
  t.equal(tryRetry(fail(cluster, 'fallback:0').end('a', 'failed')), 'ok');
});

t.test('a failed parent is not retried beside a child whose undoing has begun', async (t) => {
  const cluster = fail(start().append('a', TWO_CHILDREN), 'w:0', UNDOABLE);
  fail(cluster, 'w:0').append('a', failed('mail')).end('a', 'failed');
  t.match(tryRetry(cluster), /child w:0 would only complete/);
});

t.test('a parent is retried for an error of its own, whatever its children need', async (t) => {
  const cluster = fail(start().append('a', ONE_CHILD), 'w:0', failed('pay'), REFUND);
  t.equal(tryRetry(cluster.append('a', failed('mail')).end('a', 'failed')), 'ok');
});

t.test('a retry keeps the date of a sleep, and begins the timeout of a signal anew', async (t) => {
  const cluster = start().append(
    'a',
    { kind: 'sleep', name: 'nap', delay: 5000 },
    { kind: 'wait', name: 'approval', delay: 5000 },
    { kind: 'wait', name: 'without a timeout' },
  );
  cluster.end('a', 'failed').pass(1000).accepts(retry('a'));

  t.same(
    cluster.state.histories.listWaits(A).map(({ until }) => Math.min(until - cluster.at, 1e9)),
    [4000, 5000, 1e9],
  );
});

t.test('a wait that has ended after a retry is not opened by the next retry', async (t) => {
  const cluster = start().append('a', { kind: 'sleep', name: 'nap', delay: 10 });
  cluster.end('a', 'failed').accepts(retry('a')).pass(10).run('a').end('a', 'failed');

  const { length } = cluster.task('a').status.history ?? {};
  t.equal(cluster.accepts(retry('a')).pass(10).task('a').status.history?.length, length);
});

t.test('an aborted step runs again only with `repeat`, also in a child', async (t) => {
  for (const [abortedSteps, withdrawn] of [
    ['keep', ['cancel']],
    ['repeat', ['cancel', 'answer']],
  ] as const) {
    const cluster = start().append('a', ONE_CHILD).run('w:0').append('w:0', begun('answer'));
    cluster.accepts(cancel('a')).append('w:0', { ...succeeded('answer'), wasAborted: true });
    cluster.end('w:0', 'cancelled').end('a', 'cancelled');

    cluster.accepts({ ...retry('a'), abortedSteps }).run('a');
    t.same(cluster.listWithdrawn('w:0'), withdrawn);
  }
});

t.test('a fresh retry gives new keys only to a task that had begun its steps', async (t) => {
  const getGeneration = (cluster: RetryStory) =>
    cluster.end('a', 'failed').accepts(retryFresh('a')).task('a').status.generation;
  t.equal(getGeneration(start().append('a', succeeded('pay'))), 1);

  const withCheckpoint = start();
  withCheckpoint.write('a', [], { values: [{ name: 'page', payload: '1', seen: 0 }] });
  t.equal(getGeneration(withCheckpoint), 0);
});

t.test('a child may share the group of its parent, unless that group runs in order', async (t) => {
  for (const ordered of [true, false]) {
    const GROUPED = { group: 'g' };
    const cluster = new RetryStory().accepts(setQueue('work', { ordered }), submit('a', GROUPED));
    const verdict = cluster.run('a').write('a', [children('a', 'w', job(':0', GROUPED))]);
    t.equal(verdict, ordered ? 'childRefused' : 'accepted');
    t.equal(cluster.state.tasks.has(taskId('w:0')), !ordered);
  }
});

t.test('a parent that was cancelled by force is not retried beside an undone child', async (t) => {
  const cluster = fail(start().append('a', TWO_CHILDREN), 'w:0', failed('pay'), REFUND);
  cluster.accepts({ ...cancel('a'), force: true }).end('a', 'cancelled');
  t.match(tryRetry(cluster), /child w:0 must be retried first/);
});

t.test(
  'a child that has acted on its cancel counts as undone, even if it then fails',
  async (t) => {
    const cluster = start().append('a', children('a', 'w', job(':0', { maxAttempts: 1 })));
    cluster.run('w:0').append('w:0', succeeded('ship')).accepts(cancel('a'));
    failWith(cluster.append('w:0', begun('log')), 'w:0', 'stepMismatch').end('a', 'cancelled');
    t.match(tryRetry(cluster), /child w:0 would only complete/);
  },
);

t.test('harmless children do not make a parent forget the child that is undone', async (t) => {
  const HARMLESS: [options: Options, entries: Entry[]][] = [
    [{}, [failed('pay')]],
    [ALLOWED, [failed('pay'), REFUND]],
  ];

  for (const [options, entries] of HARMLESS) {
    // A parent notes only ten children.
    const others = times(10, (index) => job(`:${index + 1}`, options));
    const cluster = start().append('a', startChildren('a', 'w', job(':0'), ...others));
    fail(cluster, 'w:0', failed('pay'), REFUND);
    for (const { id } of others) fail(cluster, `w${id}`, ...entries);
    t.same(cluster.task('a').status.history?.undoneChildren, ['w:0']);
  }
});

t.test('a retry looks for obstacles in sixteen generations of children', async (t) => {
  const cluster = new RetryStory();
  cluster.register('n', { capacity: { slots: 18 } });
  cluster.start('a');

  const line = ['a', ...times(17, (index) => `w${index}:0`)];
  for (const [index, child] of line.slice(1).entries()) {
    const parent = line[index] as string;
    cluster.append(parent, children(parent, `w${index}`)).run(child);
  }
  cluster.append('w16:0', failed('pay'), REFUND);
  for (const id of [...line].reverse()) cluster.end(id, 'failed');

  t.match(tryRetry(cluster, retry('w0:0')), /child w16:0 must be retried first/);
  t.equal(tryRetry(cluster), 'ok');
});

t.test('the readers of a stream learn that a fresh retry has dropped it', async (t) => {
  for (const segments of [[{ name: 'answer', chunks: ['1'] }], []]) {
    const cluster = start();
    cluster.write('a', [begun('answer')], { segments });
    cluster.end('a', 'failed').accepts(retryFresh('a'));

    const notices = cluster.events.filter(({ type }) => type === 'streamed');
    t.equal(notices.length, segments.length);
  }
});

t.test('a cancelled handler leaves no children behind, even after an undoing', async (t) => {
  const cluster = start().append('a', ONE_CHILD).append('a', failed('pay'), REFUND);
  cluster.accepts(cancel('a')).end('a', 'cancelled');
  t.equal(listRetriedChildren(cluster), 'w:0');
});

t.test('after a cancel, a failed child of the undoing can be an obstacle too', async (t) => {
  const cluster = start().append('a', succeeded('pay')).accepts(cancel('a'));
  cluster.append('a', undoing({ ...ONE_CHILD, seen: 99 }));
  fail(cluster, 'w:0', failed('refund'), begun('alert')).end('a', 'cancelled');
  t.match(tryRetry(cluster), /child w:0 must be retried first/);
});

t.test('a task that has skipped itself after an error can be retried', async (t) => {
  const cluster = start().append('a', failed('pay'), begun('fallback'));
  t.equal(failWith(cluster, 'a', 'skipped').stateOf('a'), 'cancelled');
  t.equal(tryRetry(cluster), 'ok');
});

t.test('a retried parent repeats no allowed failure among children that are done', async (t) => {
  const entry = startChildren('a', 'w', job(':0'), job(':1', ALLOWED));
  const cluster = fail(afterChildFailed(entry), 'w:1').end('a', 'failed');
  t.equal(cluster.accepts(retry('w:0')).drain(), 'w:0');
  t.equal(listRetriedChildren(cluster), '');
});

t.test('a retried parent does not revive children that are being cancelled', async (t) => {
  const cluster = fail(afterChildFailed(TWO_CHILDREN), 'w:1').end('a', 'failed');
  cluster.accepts(retry('w:0')).run('w:0').accepts(retry('a')).accepts(cancel('w')).run('a');

  t.equal(cluster.end('w:0', 'cancelled').drain(), '');
  t.match(cluster.task('w:1').status, { state: 'failed', retriedAt: 0 });
});
