/** A task keeps the rules under which its history began, and avoids workers that lack them. */
import { hasUntriedNode } from '../../../src/cluster/queries/nodes/avoidance.ts';
import { findRulesVersion } from '../../../src/cluster/queries/steps/history.ts';
import { RENAMED_STEP } from '../../../src/model/steps/renamed-steps.ts';
import { acceptRulesVersion } from '../../../src/model/steps/task-rules.ts';
import { getUndoState, INVALID_RESULT } from '../../../src/model/steps/undo.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import { explain } from '../../../src/scheduler/explain/explain.ts';
import { item, submit, VERSION_10 } from '../../support/cluster/replicas.ts';
import { RetryStory, succeeded } from '../../support/cluster/retry-story.ts';
import { A, assign, children, retry } from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const NEW_WORKER = { rulesVersion: 11 };
const NEWEST = getNewestVersion(VERSIONS);
const STEP = [succeeded('charge')];
const CHECKPOINT = { values: [{ name: 'page', payload: '1', seen: 0 }] };

const offered = (cluster: RetryStory, id = 'a') =>
  findRulesVersion({ state: cluster.state, lookup: cluster.leader.finished }, cluster.task(id));

function begin(...write: [entries: typeof STEP, rest: object]): RetryStory {
  const cluster = new RetryStory().start('a');
  cluster.write('a', ...write);
  return cluster;
}

t.test('the first step or checkpoint fixes the rules of a task', async (t) => {
  t.equal(offered(new RetryStory().start('a')), NEWEST);
  t.equal(offered(begin(STEP, NEW_WORKER)), 11);
  t.equal(offered(begin([], { ...CHECKPOINT, ...NEW_WORKER })), 11);

  t.equal(offered(begin(STEP, {})), undefined, 'a step of an old worker');
  t.equal(offered(begin([], CHECKPOINT)), undefined, 'a checkpoint of an old worker');
  t.equal(offered(begin(STEP, { rulesVersion: 99 })), NEWEST, 'never beyond the cluster');
  t.equal(acceptRulesVersion({ rulesVersion: 99 }), NEWEST, 'never beyond the worker');
});

t.test('a child begins under the rules of its parent', async (t) => {
  const startChild = (worker: object) => begin([children('a', 'w')], worker).run('w:0');

  t.equal(offered(startChild({ rulesVersion: NEWEST }), 'w:0'), NEWEST);
  t.equal(offered(startChild({}), 'w:0'), 11, 'a parent from before the rules versions');

  const cluster = startChild(NEW_WORKER);
  t.equal(offered(cluster, 'w:0'), 11);
  cluster.write('w:0', [children('w:0', 'x')], NEW_WORKER);
  t.equal(offered(cluster, 'x:0'), 11, 'a grandchild');

  const failed = startChild(NEW_WORKER).end('w:0', 'failed').end('a', 'failed');
  t.equal(offered(failed.accepts(retry('w:0')), 'w:0'), 11, 'the parent has finished');
});

t.test('signals and chunks do not fix the rules', async (t) => {
  const cluster = begin([], { segments: [{ name: '', chunks: ['1'] }], ...NEW_WORKER });
  cluster.accepts({ type: 'signal', taskId: A, name: 'paid', payload: '1' });

  t.equal(cluster.task('a').status.history?.rulesVersion, undefined);
  t.equal(offered(cluster), NEWEST);
});

t.test('under version 10, no rules are offered or stored', async (t) => {
  const cluster = new RetryStory();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = VERSION_10;

  t.equal(offered(cluster.start('a')), undefined);
  cluster.write('a', STEP, NEW_WORKER);
  t.equal(offered(cluster), undefined);
});

t.test('continueAsNew and a plain retry keep the rules, and a fresh retry does not', async (t) => {
  for (const [worker, expected] of [
    [NEW_WORKER, 11],
    [{}, undefined],
  ] as const) {
    const cluster = begin([{ kind: 'note', name: '', payload: '1' }], worker);
    const ending = item('a', cluster.task('a').status.epoch, 'released');
    const suspension = { ...ending, suspend: { length: 1, nextInputIndex: 0 } };
    cluster.accepts(cluster.reportOf(suspension));
    t.equal(cluster.task('a').status.generation, 1);
    t.equal(offered(cluster), expected);

    t.equal(offered(cluster.run('a').end('a', 'failed').accepts(retry('a'))), expected);
    cluster.run('a').end('a', 'failed');
    t.equal(offered(cluster.accepts({ ...retry('a'), fresh: true })), NEWEST);
  }
});

t.test('only a task with the new rules waits for a new worker', async (t) => {
  const cluster = begin(STEP, NEW_WORKER).start('b').append('b', succeeded('charge'));
  const register = (release: string) =>
    cluster.register('other', {
      capacity: { slots: 4 },
      capabilities: { programs: false, handlers: ['work'], features: [`release-${release}`] },
    });
  cluster.accepts(cluster.lossOf());

  register('0.13.0');
  t.same(cluster.accepts(submit('c')).place(), { b: 'other', c: 'other' });
  t.same(cluster.one(assign('a', 'other'), 'assigned').epochs, [0]);
  t.match(JSON.stringify(explain(cluster.state, cluster.task('a'))), /workerOutdated.*0\.14\.0/);
  t.match(explain(cluster.state, cluster.task('a')), {
    pendingReason: 'noSuchNode',
    unblock: [/^Upgrade the worker of node other/, /^Bring the worker of node n back/],
  });
  t.notOk(hasUntriedNode(cluster.state, cluster.task('a')), 'no rejection may count on it');

  cluster.end('b', 'succeeded').end('c', 'succeeded');
  register('0.14.0');
  t.equal(explain(cluster.state, cluster.task('a')).pendingReason, 'capacity');
  t.same(cluster.place(), { a: 'other' });
});

t.test('the child of a task with the newest rules waits for a new worker', async (t) => {
  for (const [rulesVersion, placed] of [
    [11, { 'w:0': 'other' }],
    [NEWEST, {}],
  ] as const) {
    const cluster = begin([children('a', 'w')], { rulesVersion });
    const register = (release: string) =>
      cluster.register('other', {
        capacity: { slots: 4 },
        capabilities: { programs: false, handlers: ['work'], features: [`release-${release}`] },
      });
    const ending = item('a', cluster.task('a').status.epoch, 'released');
    const suspension = { ...ending, suspend: { length: 1 } };
    cluster.accepts(cluster.reportOf(suspension));
    cluster.accepts(cluster.lossOf());

    register('0.14.0');
    t.same(cluster.accepts(submit('c')).place(), { ...placed, c: 'other' });
    if (rulesVersion === 11) continue;

    t.match(JSON.stringify(explain(cluster.state, cluster.task('w:0'))), /workerOutdated/);
    cluster.end('c', 'succeeded');
    register('0.15.0');
    t.same(cluster.place(), { 'w:0': 'other' });
  }
});

t.test('a renamed step postpones a task with the new rules, also after a restart', async (t) => {
  const errors = [{ ...RENAMED_STEP, message: 'renamed' }];
  const failure = { error: 'stepMismatch', errors, nonRetryable: true };
  const cluster = begin(STEP, { rulesVersion: NEWEST });
  const ending = item('a', cluster.task('a').status.epoch, 'failed', failure);

  for (const _repeat of [false, true])
    t.same(cluster.one(cluster.reportOf(ending), 'reported').verdicts, ['accepted']);
  t.match(cluster.task('a').status, { state: 'pending', attempt: 0 });
  t.equal(cluster.restarted.state.histories.mismatched.size, 1);

  const old = begin(STEP, NEW_WORKER);
  old.report('a', 'failed', failure);
  t.equal(old.task('a').status.state, 'failed');
});

t.test('a task with the rules of this release avoids a worker of 0.14.0', async (t) => {
  const cluster = begin(STEP, { rulesVersion: NEWEST }).start('b');
  cluster.write('b', STEP, { rulesVersion: 11 });
  cluster.accepts(cluster.lossOf()).register('other', {
    capacity: { slots: 4 },
    capabilities: { programs: false, handlers: ['work'], features: ['release-0.14.0'] },
  });
  t.same(cluster.place(), { b: 'other' });
});

t.test('an invalid result starts no undoing, but only under the new rules', async (t) => {
  const fail = (cluster: RetryStory, worker: object) => {
    cluster.start('a').write('a', [{ kind: 'undoable', name: 'charge' }], worker);
    const errors = [{ ...INVALID_RESULT, message: 'value.total is NaN' }];
    cluster.report('a', 'failed', { error: 'invalidValue', errors, nonRetryable: true });
    return getUndoState(cluster.task('a'));
  };
  const old = new RetryStory();
  for (const { state } of [old.leader, old.follower, old.restarted]) state.version = VERSION_10;

  t.equal(fail(new RetryStory(), NEW_WORKER), 'outstanding');
  t.equal(fail(new RetryStory(), {}), 'running', 'a task of an old worker');
  t.equal(fail(old, NEW_WORKER), 'running', 'under version 10');
});
