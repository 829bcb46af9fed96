/** The section "Trials" of docs/reference/probation-rules.md, in the order of its rows. */

import { isUnprovenFor } from '../../../src/cluster/queries/probation.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { PROGRAM, times } from '../cluster/refusals/story.js';
import { BAD_SCHEMA, ERROR, MISMATCH, NON_RETRYABLE, ONCE, REPORT, Rollout } from './rollout.js';

t.test('If a handler is on probation, three new and three woken tasks are trials', async (t) => {
  const rollout = Rollout.begin();
  const ids = times(5, () => rollout.submit());
  t.same(rollout.place(), ['new', 'new', 'new', 'old', 'old']);
  t.same(rollout.trialIds, ids.slice(0, 3));
  t.equal(rollout.routeNew(), 'noTrial');
  t.equal(rollout.routeNew(REPORT), 'preferred', 'each handler has its own trials');

  times(4, () => rollout.submitWoken());
  t.same(rollout.place(), ['new', 'new', 'new', 'old']);
});

t.test('tasks that the same pass gives to other workers take no place of a trial', async (t) => {
  const rollout = Rollout.begin();
  times(3, () => rollout.submit(ONCE));
  rollout.submit();
  t.same(rollout.place(), ['old', 'old', 'old', 'new']);

  const superseded = Rollout.begin().update().startWorker('third');
  times(3, () => superseded.start('third'));
  const woken = superseded.finishStep(superseded.start('old'));
  times(3, () => superseded.submit());
  superseded.suspend(woken);
  times(20, () => superseded.start('old'));
  t.same(superseded.place(), ['new', 'new', 'new', 'third']);
});

t.test('a trial goes to an old worker if the new workers are full', async (t) => {
  const rollout = new Rollout().update().startWorker('new', { slots: 1 });
  times(2, () => rollout.submit());
  t.same(rollout.place(), ['new', 'old']);
});

t.test('a trial does not overtake a task that waits for an old worker', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  const running = rollout.start('old');
  rollout.submit(ONCE);
  rollout.submit();
  t.same(rollout.place(), []);

  rollout.succeed(running);
  t.same(rollout.place(), ['old', 'new']);
});

t.test('a cancelled trial makes way for another trial', async (t) => {
  const rollout = Rollout.begin();
  const cancelled = rollout.submitFailed(['new']);
  const running = times(2, () => rollout.start('new'));
  rollout.cancel(cancelled);

  const next = rollout.start('new');
  t.same(rollout.trialIds, [...running, next]);
});

t.test('a new task stays a trial while it sleeps, but a woken task does not', async (t) => {
  const rollout = Rollout.begin();
  const fresh = rollout.submitWoken('new');
  rollout.suspend(rollout.run(rollout.submitWoken('old'), 'new'));
  t.same(rollout.trialIds, [fresh]);

  const failed = rollout.failStep(rollout.run(rollout.submitWoken('old'), 'new'));
  rollout.suspend(failed);
  t.same(rollout.trialIds, [fresh, failed], 'unless its failure has yet to be compared');
});

t.test('a trial ends if it runs where it can show nothing', async (t) => {
  const rollout = Rollout.begin().register('outside');
  rollout.run(rollout.submitFailed(['new']), 'old');
  rollout.run(rollout.submitFailed(['new', 'new']), 'outside');
  t.same(rollout.trialIds, []);

  const moved = rollout.run(rollout.submitFailed(['new', 'new']), 'old');
  const retried = rollout.run(rollout.submitFailed(['new']), 'new');
  t.same(rollout.trialIds, [moved, retried]);
});

t.test('If a task has maxAttempts: 1, or has just failed elsewhere, it is no trial', async (t) => {
  const rollout = Rollout.begin();
  t.equal(rollout.routeNew(ONCE), 'noTrial');
  t.equal(rollout.routeNew({ maxAttempts: 2 }), 'preferred');

  rollout.run(rollout.submitFailed(['old']), 'new');
  t.same(rollout.trialIds, []);
});

t.test('a task that has moved is no trial when it wakes', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const id = rollout.run(rollout.submitFailed(['new', 'new']), 'outside');
  rollout.suspend(rollout.finishStep(id));
  t.equal(rollout.route(id), 'moved');
  t.equal(rollout.route(id, 'old'), 'open');

  rollout.succeed(rollout.start('new'));
  t.equal(rollout.route(id), 'moved', 'even after the handler has passed');
});

t.test('a task that has moved is no trial if it returns for lack of an old worker', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const id = rollout.suspend(rollout.run(rollout.submitFailed(['new', 'new']), 'outside'));
  rollout.loseNode('old').run(id, 'new');
  t.same(rollout.trialIds, []);
});

t.test('If a task is not a trial, it stays off the new workers for 30 s', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  const startedAt = rollout.nowMs;
  rollout.start('old');
  rollout.submit(ONCE);
  t.same(rollout.place(), []);
  t.equal(nextDueMs(rollout.state), startedAt + 30_000, 'the scheduler will wake up');

  rollout.wait(10_000).startWorker('second new');
  t.same(rollout.wait(19_999).place(), []);
  t.match(rollout.wait(1).place(), [/new/], 'the time counts from the first new worker');
});

t.test('such a task also stays off the new workers until the comparisons have ended', async (t) => {
  const rollout = Rollout.begin().wait(20_000);
  rollout.submitFailed(['new']);
  t.equal(rollout.wait(29_999).routeNew(ONCE), 'noTrial');
  t.equal(rollout.wait(1).routeNew(ONCE), 'open');
});

t.test(
  'If a task succeeds on the new version, and has run none of its steps elsewhere, the handler passes',
  async (t) => {
    const rollout = Rollout.begin();
    rollout.succeed(rollout.start('old'));
    rollout.succeed(rollout.run(rollout.submitWoken('old'), 'new'));
    const woken = rollout.submitWoken('new');
    t.equal(rollout.mailState, 'untried');

    rollout.succeed(rollout.run(woken, 'new'));
    t.equal(rollout.mailState, 'passed');
    t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['open', 'open']);

    const id = rollout.submitFailed(['new']);
    t.equal(rollout.route(id), 'open');
    t.equal(rollout.failOn('new', id), 'failed', 'a second failure no longer moves a task');
    t.same(rollout.record.comparisons, []);
    t.notOk(rollout.trialIds.includes(id));
  },
);

t.test('a task without steps passes the handler, although it has failed elsewhere', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.run(rollout.submitFailed(['old']), 'new'));
  t.equal(rollout.mailState, 'passed');
});

t.test('steps on a node that has been removed may have run on any version', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const id = rollout.submitWoken('outside');
  rollout.removeNode('outside');

  rollout.succeed(rollout.run(id, 'new'));
  t.equal(rollout.mailState, 'untried');
});

t.test('a waiting task starts as soon as its handler has passed', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  rollout.start('old');
  const trial = rollout.finishStep(rollout.start('new'));
  rollout.startWorker('second new').submit(ONCE);
  t.same(rollout.place(), []);

  rollout.succeed(trial);
  t.match(rollout.place(), [/new/]);
});

t.test('If a task fails or times out on the new version, it returns there', async (t) => {
  for (const state of ['failed', 'timedOut'] as const) {
    const rollout = Rollout.begin();
    const id = rollout.start('new');
    times(2, () => rollout.start('new'));

    t.equal(rollout.fail(id, { state }), state);
    t.same(rollout.place(), ['new']);
    t.same(rollout.getNode('new').failureRates, [], 'the node is not blamed');
    t.match(rollout.record.comparisons, [{ part: 'handler', error: ERROR }]);
  }
});

t.test('If the task fails there again, or was on its last attempt, it moves', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.submitFailed(['new']);
  t.equal(rollout.failOn('new', id), 'rejected');
  t.same([rollout.route(id, 'new'), rollout.route(id, 'old')], ['moved', 'preferred']);
  t.same(rollout.getNode('new').failureRates, []);

  rollout.register('outside', { slots: 100 });
  t.same(rollout.place(), ['old']);
  t.equal(rollout.fail(id), 'failed');
  t.equal(rollout.failOn('old', id), 'failed for good', 'three attempts and the move');
});

t.test('a last attempt moves although the previous run has not failed', async (t) => {
  const failAfterWait = (maxAttempts: number) => {
    const rollout = Rollout.begin();
    const id = rollout.run(rollout.submitFailed(['old'], { maxAttempts }), 'new');
    return rollout.failOn('new', rollout.suspend(rollout.finishStep(id)));
  };
  t.equal(failAfterWait(2), 'rejected');
  t.equal(failAfterWait(3), 'failed');
});

t.test("If the new version's schema rejects the input, the task moves at once", async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.start('new');
  t.equal(rollout.fail(id, BAD_SCHEMA), 'rejected');
  t.same(rollout.getTask(id).status.rejections, [], 'probation has moved the task');
  t.equal(rollout.route(id, 'old'), 'preferred');
});

t.test('If the task has maxAttempts: 1, or throws a NonRetryableError, it fails', async (t) => {
  // After 30 s, a task with one attempt may use the new version.
  for (const failure of [{}, MISMATCH]) {
    const rollout = Rollout.begin().wait(30_000);
    t.equal(rollout.fail(rollout.start('new', ONCE), failure), 'failed for good');
  }

  // Only a retry can move, so the first attempt must fail in the usual way.
  const rollout = Rollout.begin();
  t.equal(rollout.failOn('new', rollout.submitFailed(['new']), NON_RETRYABLE), 'failed for good');
  t.same(rollout.getNode('new').failureRates, []);
});

t.test('If the handler throws a RetryAfterError, the version is not blamed', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.start('new');
  t.equal(rollout.fail(id, { retryAfterMs: 5000 }), 'failed');
  t.same(rollout.wait(4999).place(), []);

  t.equal(rollout.wait(1000).failOn('new', id, { retryAfterMs: 5000 }), 'failed');
  t.same(rollout.record.comparisons, []);
});

t.test('If the new worker crashes, its trial runs again on an old worker', async (t) => {
  const rollout = Rollout.begin().startWorker('second new');
  const id = rollout.start('new');
  rollout.endInstance('new');

  t.equal(rollout.route(id, 'second new'), 'noTrial');
  t.equal(rollout.service.rollout.failures, 1);
});

const WITHOUT_OLD_WORKER: Record<string, (rollout: Rollout) => unknown> = {
  'lacks the handler': (rollout) => rollout.register('old', { handlers: ['report'] }),
  'is closing': (rollout) => rollout.register('old', { stopping: true }),
  'is in an instance that is stopping': (rollout) => rollout.stopInstance('old'),
  'is lost': (rollout) => rollout.loseNode('old'),
};

for (const [what, bringAbout] of Object.entries(WITHOUT_OLD_WORKER)) {
  t.test(`the rules do not apply if the old worker ${what}`, async (t) => {
    const rollout = Rollout.begin();
    bringAbout(rollout);
    t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['open', 'open']);

    const id = rollout.start('new');
    t.equal(rollout.movesSteps(id), false);
    t.equal(rollout.keeps(), false);
    rollout.fail(id);
    t.equal(rollout.keeps(), false);
    t.equal(rollout.failOn('new', id), 'failed');
  });
}

t.test('the rules do not apply to a task that the old worker has rejected', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.submit();
  rollout.failOn('old', id, BAD_SCHEMA);
  t.equal(rollout.route(id), 'open');
  t.equal(rollout.failOn('new', id), 'failed');
});

t.test('the rules do not apply to programs', async (t) => {
  const capabilities = { programs: true, handlers: ['mail'] };
  const rollout = new Rollout({}, { capabilities }).update().startWorker('new', { capabilities });
  t.equal(rollout.routeNew({ ...ONCE, run: PROGRAM }), 'open');
  t.equal(rollout.failOn('new', rollout.submitFailed(['new'], { run: PROGRAM })), 'failed');
  t.same(rollout.service.probation?.handlers, []);
});

t.test('the workers of another service are no evidence about this service', async (t) => {
  const other = { serviceId: 'other' };
  const rollout = Rollout.begin().update({ id: 'other' }).startWorker('other old', other);
  rollout.complete('other').update({ id: 'other' }).startWorker('other new', other);

  rollout.succeed(rollout.start('other new'));
  t.same(rollout.service.probation?.handlers, []);

  rollout.succeed(rollout.run(rollout.submitFailed(['new', 'new']), 'other old'));
  t.match(rollout.record, { trials: [], comparisons: [{ taskIds: [] }] });
});

t.test('a probation begins with the first new worker that offers a handler', async (t) => {
  const rollout = new Rollout();
  t.equal(rollout.service.probation, undefined, 'the first version is not judged');

  rollout.update().register('outside').startWorker('second old', { version: 1 });
  rollout.startWorker('idle', { handlers: [] });
  t.equal(rollout.service.probation, undefined);

  rollout.wait(1000).startWorker('new');
  const startedAt = rollout.nowMs;
  rollout.wait(1000).register('new');
  t.same(rollout.service.probation, { version: 2, startedAt, hadOldWorker: true, handlers: [] });
});

t.test('only a worker whose version has proven the handler may prefetch its tasks', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const task = rollout.getTask(rollout.submit());
  const listUnproven = (...workers: string[]): string[] =>
    workers.filter((worker) => isUnprovenFor(rollout.state, task, rollout.getNode(worker)));
  t.same(listUnproven('outside', 'old', 'new'), ['new']);

  rollout.succeed(rollout.start('new'));
  t.same(listUnproven('new'), []);

  rollout.update().startWorker('third').succeed(rollout.start('third'));
  t.same(listUnproven('old', 'new', 'third'), ['new'], 'the evidence is about the third version');
});
