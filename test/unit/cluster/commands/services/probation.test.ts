/** The rules of src/model/services/probation.ts, in their order. */

import { isUnprovenFor } from '../../../../../src/cluster/queries/services/probation.ts';
import { DEFAULT_UPDATE } from '../../../../../src/model/service.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import { PROGRAM, times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import {
  BAD_SCHEMA,
  ERROR,
  MISMATCH,
  NON_RETRYABLE,
  ONCE,
  REPORT,
  Rollout,
  STEP_MOVE,
} from '../../../../support/probation/rollout.ts';

const withWarmUp = (warmUp: number) => ({ update: { ...DEFAULT_UPDATE, warmUp } });
const NO_WARM_UP = withWarmUp(0);

const listStops = (rollout: Rollout): string[] => rollout.plan().stop.map(({ id }) => id);

/** How many more milliseconds the rollout keeps the old version, to the second. */
function measureWait(rollout: Rollout): number {
  const startedAt = rollout.nowMs;
  while (rollout.keeps()) rollout.wait(1000);
  return rollout.nowMs - startedAt;
}

function breakOld(rollout: Rollout): Rollout {
  times(3, () => rollout.fail(rollout.start('old'), NON_RETRYABLE));
  return rollout;
}

// --- 1. The versions share the tasks ---

t.test('rule 1: the versions share the tasks, without taking turns', async (t) => {
  const rollout = new Rollout({}, { slots: 100 }).update().startWorker('new', { slots: 100 });
  times(90, () => rollout.submit());
  const workers = rollout.place();

  const countOnNew = (some: string[]) => some.filter((worker) => worker === 'new').length;
  t.ok(countOnNew(workers) > 30 && countOnNew(workers) < 60);
  for (const period of [2, 3]) {
    const regular = workers.filter((_, index) => index % period === 0);
    t.same(new Set(regular), new Set(['new', 'old']));
  }
});

t.test('rule 1: the new version gets the first task of each handler', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.submitFor('old'));
  rollout.submitFor('old', REPORT);
  t.same(rollout.place().sort(), ['new', 'new', 'old']);

  rollout.submitFor('old');
  rollout.submitFor('new');
  t.same(rollout.place(), ['old', 'new']);
});

t.test('rule 1: a task goes to the other version if its own version is full', async (t) => {
  const fullNew = new Rollout().update().startWorker('new', { slots: 1 });
  times(2, () => fullNew.submitFor('new'));
  t.same(fullNew.place(), ['new', 'old']);

  const fullOld = Rollout.begin({}, { slots: 1 });
  times(3, () => fullOld.submitFor('old'));
  t.same(fullOld.place(), ['new', 'old', 'new']);
});

t.test('rule 1: tasks that wake from a wait are counted apart', async (t) => {
  const rollout = Rollout.begin().pass();
  const woken = rollout.suspend(rollout.run(rollout.submitFor('old'), 'old'));
  t.same(rollout.place(), ['new'], 'it is the first of its kind');

  rollout.fail(woken);
  t.equal(rollout.mailState, 'comparing');
  t.same([rollout.route(woken), rollout.routeNew()], ['retry', 'open']);
});

// --- 2. Strikes ---

t.test('rule 2: each success of the old version allows a strike, up to three', async (t) => {
  const countStrikes = (oldSuccesses: number): number => {
    const rollout = Rollout.begin(NO_WARM_UP);
    times(oldSuccesses, () => rollout.succeed(rollout.start('old')));
    times(5, () => rollout.failOnNew());
    return rollout.tally.strikes;
  };
  t.same([0, 1, 3, 4].map(countStrikes), [0, 1, 3, 3]);
});

t.test("rule 2: there is no strike if the old version's latest first attempt failed", async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  const retry = rollout.submitFailed(['old']);
  times(2, () => rollout.succeed(rollout.start('old')));
  rollout.failOn('old', retry);
  t.equal(rollout.failOnNew().tally.strikes, 1, 'a retry is no first attempt');

  rollout.fail(rollout.start('old'));
  t.equal(rollout.failOnNew().tally.strikes, 1);
});

t.test('rule 2: a success that has needed a retry allows no strike', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.run(rollout.submitFailed(['old']), 'old'));
  rollout.succeed(rollout.failStep(rollout.start('old')));
  rollout.wait(1).succeed(rollout.finishStep(rollout.start('old'), 'send', 2));
  t.equal(rollout.tally.allowedStrikes, 0);

  rollout.succeed(rollout.finishStep(rollout.start('old')));
  t.equal(rollout.tally.allowedStrikes, 1);
});

t.test('rule 2: a step that was retried before a wait does not taint the next run', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.suspend(rollout.finishStep(rollout.start('old'), 'send', 2));
  rollout.wait(1).succeed(rollout.run(id, 'old'));
  t.equal(rollout.wokenTally.allowedStrikes, 1);
});

t.test('rule 2: a RetryAfterError is no failure, on either version', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('old'));
  for (const worker of ['old', 'new']) {
    rollout.fail(rollout.start(worker), { retryAfterMs: 5000 });
    rollout.failStep(rollout.start(worker), 'send', 1, 'RetryAfterError: too many mails');
  }
  t.match(rollout.tally, { latestFailure: null, allowedStrikes: 1 });
});

t.test('rule 2: a run fails at most once, as soon as a step has failed', async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  times(3, () => rollout.succeed(rollout.start('old')));
  const id = rollout.failStep(rollout.start('new'));
  t.match(rollout.tally, { strikes: 1, latestFailure: { error: `step 'send': ${ERROR}` } });

  rollout.fail(rollout.failStep(id, 'send', 2));
  t.equal(rollout.tally.strikes, 1);
});

t.test('rule 2: a timeout is a failure, even within a step', async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  times(2, () => rollout.succeed(rollout.start('old')));
  const ids = times(2, () => rollout.start('new'));
  for (const [index, id] of ids.entries()) {
    if (index === 0) rollout.fail(id, { state: 'timedOut' });
    else rollout.suspend(id, 'the step has timed out');
  }
  t.equal(rollout.tally.strikes, 2);
});

t.test('rule 2: a run that moves before it has tried anything is no failure', async (t) => {
  const rollout = Rollout.begin();
  t.equal(rollout.fail(rollout.start('new'), STEP_MOVE), 'rejected');
  t.equal(rollout.tally.latestFailure, null);
});

t.test('rule 2: nothing counts once the old workers have gone', async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  rollout.succeed(rollout.start('old'));
  t.equal(rollout.stopInstance('old').failOnNew().tally.strikes, 0);
  t.equal(rollout.keeps(), false);

  const repair = Rollout.begin();
  const late = repair.start('old');
  breakOld(repair.failOnNew()).stopInstance('old').succeed(late);
  t.equal(repair.keeps(), false, 'a broken old version is not started again');
});

// --- 3. The verdict ---

t.test('rule 3: three successes since the latest strike pass the handler', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.succeed(rollout.start('new')));
  rollout.strike().wait(5000);
  times(2, () => rollout.succeed(rollout.start('new')));
  t.equal(rollout.failOnNew().mailState, 'comparing', 'this failure is no strike');

  rollout.wait(5000).succeed(rollout.start('new'));
  t.equal(rollout.mailState, 'passed');
  t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['open', 'open']);

  times(20, () => rollout.strike());
  t.equal(rollout.mailState, 'passed', 'that is final');
});

t.test('rule 3: a wait is a success, but the backoff of a failed step is not', async (t) => {
  const rollout = Rollout.begin();
  const [sleeps, retries] = [rollout.start('new'), rollout.start('new')];
  rollout.suspend(rollout.write(sleeps, { kind: 'sleep', name: 'pause', delay: 600_000 }));
  t.equal(rollout.tally.successes, 1);

  const backoff = {
    kind: 'backoff',
    name: 'send',
    tries: 1,
    error: ERROR,
    delay: 600_000,
  } as const;
  rollout.suspend(rollout.write(retries, backoff));
  t.equal(rollout.tally.successes, 1);
});

t.test('rule 3: six strikes since the latest success fail the rollout', async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  const [first, late] = [rollout.start('new'), rollout.start('new')];
  times(5, () => rollout.strike());
  rollout.succeed(first);
  times(5, () => rollout.strike());
  t.equal(rollout.plan().failure, null);

  rollout.strike().succeed(late);
  t.match(
    rollout.plan().failure,
    /^an error in the handler mail, .* version 2 \(such as job-\d+\) .*: user is undefined$/,
  );
});

t.test('rule 3: strikes in the warm-up do not count towards the six', async (t) => {
  for (const [settings, warmUpMs] of [
    [{}, 30_000],
    [withWarmUp(70_000), 70_000],
  ] as const) {
    const rollout = Rollout.begin(settings).wait(9000);
    const [early, late] = [rollout.start('new'), rollout.start('new')];
    times(3, () => rollout.succeed(rollout.start('old')));
    rollout.failOnNew();

    rollout.wait(warmUpMs - 1).fail(early);
    t.equal(rollout.tally.strikes, 0);
    rollout.wait(1).fail(late);
    t.equal(rollout.tally.strikes, 1);
  }
});

t.test('rule 3: a stepMismatch is no strike', async (t) => {
  const rollout = Rollout.begin(NO_WARM_UP);
  times(6, () => rollout.strike(MISMATCH));
  t.same([rollout.tally.strikes, rollout.plan().failure], [0, null]);
});

t.test('rule 3: two tasks that only the old version can continue fail the rollout', async (t) => {
  for (const rollout of [Rollout.begin(), Rollout.begin().passWoken()]) {
    rollout.succeed(rollout.run(rollout.mismatch(), 'old'));
    const second = rollout.run(rollout.mismatch(), 'old');
    t.equal(rollout.plan().failure, null);

    rollout.suspend(second);
    t.match(rollout.plan().failure, /^an error in the handler mail.*user is undefined$/);
    t.equal(rollout.mailState, 'failed');
  }
});

t.test('rule 3: a woken task that began on the new version does not always count', async (t) => {
  const rollout = Rollout.begin();
  const wakeOnNew = (beganOn: string) =>
    rollout.wait(5000).run(rollout.submitWoken(beganOn), 'new');
  const isOwnSuccessCounted = (): boolean => {
    const before = rollout.wokenTally.successes;
    rollout.succeed(wakeOnNew('new'));
    return rollout.wokenTally.successes > before;
  };

  t.equal(isOwnSuccessCounted(), false, 'before the first result');

  rollout.succeed(wakeOnNew('old'));
  t.equal(isOwnSuccessCounted(), true, 'after a task of the old version has succeeded');

  rollout.succeed(rollout.run(rollout.submitWoken('old'), 'old'));
  rollout.fail(wakeOnNew('old'), MISMATCH);
  t.equal(isOwnSuccessCounted(), false, 'after a stepMismatch');

  rollout.fail(wakeOnNew('old'), NON_RETRYABLE);
  t.equal(isOwnSuccessCounted(), true, 'after an ordinary failure');
});

// --- 4. One task at a time ---

t.test('rule 4: after a failure, the new version gets one task at a time', async (t) => {
  const rollout = Rollout.begin().startWorker('second new');
  rollout.start('new');
  rollout.failOnNew().wait(5000);
  const sole = rollout.submitFor('new');
  rollout.submitFor('new');
  t.match(rollout.place(), [/new/, 'old']);
  t.same([rollout.routeNew(), rollout.routeNew(REPORT)], ['limited', 'preferred']);

  rollout.fail(sole, { retryAfterMs: 1000 });
  t.not(rollout.routeNew(), 'limited');
  rollout.wait(1000).run(sole, 'old');
  t.not(rollout.routeNew(), 'limited');
});

t.test('rule 4: the pause is 5 s in the warm-up, and 1 s afterwards', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  rollout.start('old');
  for (const pauseMs of [5000, 1000]) {
    const id = rollout.failOnNew().submit();
    t.same(rollout.place(), []);
    t.equal(nextDueMs(rollout.state), rollout.nowMs + pauseMs, 'the scheduler will wake up');
    t.same(rollout.wait(pauseMs).place(), ['new']);
    rollout.cancel(id).fail(id);
    rollout.wait(30_000);
  }
});

t.test('rule 4: the limit ends when the rollout no longer waits', async (t) => {
  const rollout = Rollout.begin().failOnNew().wait(5000);
  rollout.start('new');
  t.equal(rollout.wait(54_999).routeNew(), 'limited');
  t.not(rollout.wait(1).routeNew(), 'limited');
});

// --- 5. Retries ---

t.test('rule 5: retries go to the new version until a task has failed there', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const ids = [rollout.submitFailed(['old']), rollout.submitFailed(['outside'])];
  const listRoutes = () => ids.map((id) => rollout.route(id));
  t.same(listRoutes(), ['preferred', 'preferred']);

  rollout.failOnNew().wait(5000);
  t.same(listRoutes(), ['retry', 'retry']);

  rollout.pass();
  t.same(listRoutes(), ['preferred', 'preferred'], 'and again after a pass');
  t.equal(rollout.route(rollout.submitFailed(['new'])), 'open');
});

t.test('rule 5: a task that has failed stays on the old version after a wait', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.suspend(rollout.run(rollout.submitFailed(['new']), 'old'));
  t.equal(rollout.route(id), 'retry');
});

t.test('rule 5: a retry avoids the old worker on which it has failed', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1, slots: 1 }).failOnNew();
  rollout.submitFailed(['old']);
  t.same(rollout.place(), ['second old']);
});

t.test('rule 5: a retry after a lost worker goes to the old version', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  const id = rollout.start('second old');
  t.equal(rollout.loseNode('second old').route(id), 'retry');
});

t.test('rule 5: so does a retry after a failure on a version that has ended', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.submitFailed(['new']);
  rollout.update().stopInstance('new').endInstance('new').startWorker('third');
  t.equal(rollout.route(id, 'third'), 'retry');
});

t.test('rule 5: a retry goes to the new version although its old worker has ended', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  const id = rollout.wait(1).submitFailed(['second old']);
  rollout.stopInstance('second old').endInstance('second old');
  t.equal(rollout.route(id), 'preferred');
  t.equal(rollout.removeNode('second old').route(id), 'preferred');
});

t.test('rule 5: a failing step moves in the same direction as a retry', async (t) => {
  const rollout = Rollout.begin();
  const [onOld, onNew] = [rollout.start('old'), rollout.start('new')];
  t.same([rollout.movesSteps(onOld), rollout.movesSteps(onNew)], [true, true]);

  t.equal(rollout.fail(rollout.failStep(onNew), STEP_MOVE), 'rejected');
  t.equal(rollout.movesSteps(onOld), false);
  t.same(rollout.place(), ['old']);
});

t.test('rule 5: the run after a move uses all remaining tries', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.failStep(rollout.start('old'));
  rollout.fail(id, STEP_MOVE);
  t.same(rollout.place(), ['new']);
  t.equal(rollout.movesSteps(id), false);
});

t.test('rule 5: steps do not move with one attempt, or after a pass', async (t) => {
  const rollout = Rollout.begin().register('outside').wait(30_000);
  t.equal(rollout.movesSteps(rollout.start('new', ONCE)), false);
  t.equal(rollout.movesSteps(rollout.start('outside')), false);
  t.equal(rollout.movesSteps(rollout.pass().start('new')), false);
});

t.test('rule 5: a task with one attempt stays on the old version for warmUp', async (t) => {
  const rollout = Rollout.begin(withWarmUp(40_000), { slots: 1 });
  const startedAt = rollout.nowMs;
  rollout.start('old');
  rollout.submit(ONCE);
  t.same(rollout.place(), []);
  t.equal(nextDueMs(rollout.state), startedAt + 40_000, 'the scheduler will wake up');

  rollout.wait(10_000).startWorker('second new');
  t.same(rollout.wait(29_999).place(), []);
  t.match(rollout.wait(1).place(), [/new/], 'the time counts from the first new worker');
});

t.test('rule 5: it also stays there while the rollout waits for another handler', async (t) => {
  const rollout = Rollout.begin().wait(30_000).failOnNew();
  const payment = { ...ONCE, ...REPORT };
  t.equal(rollout.wait(59_999).routeNew(payment), 'oneAttempt');
  t.equal(rollout.wait(1).routeNew(payment), 'open');
});

t.test('rule 5: no task gets an additional attempt', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.submitFailed(['old'], { maxAttempts: 2 });
  t.equal(rollout.failOn('new', id), 'failed for good');
});

t.test('rule 5: a stepMismatch and a rejected input move without using an attempt', async (t) => {
  for (const failure of [MISMATCH, BAD_SCHEMA]) {
    const rollout = Rollout.begin();
    const id = rollout.start('new');
    t.equal(rollout.fail(id, failure), 'rejected');
    t.same(rollout.getTask(id).status.rejections, [], 'probation has moved the task');
    t.same([rollout.route(id), rollout.route(id, 'old')], ['retry', 'preferred']);
    t.same(rollout.place(), ['old']);
  }
});

// --- 6. A broken old version ---

t.test(
  'rule 6: an old version that has failed three tasks and completed none is broken',
  async (t) => {
    const rollout = Rollout.begin();
    const retry = rollout.submitFailed(['new', 'old']);
    const running = rollout.start('old');
    const listFacts = () => [rollout.route(retry), rollout.routeNew(ONCE), rollout.keeps()];
    times(2, () => rollout.fail(rollout.start('old')));
    t.same(listFacts(), ['retry', 'oneAttempt', true]);

    rollout.fail(rollout.start('old'));
    t.same(listFacts(), ['preferred', 'preferred', false]);

    rollout.succeed(running);
    t.same(listFacts(), ['retry', 'oneAttempt', true]);
    breakOld(rollout);
    t.same(listFacts(), ['retry', 'oneAttempt', true]);
  },
);

t.test('rule 6: steps leave a broken old version, and stay on the new version', async (t) => {
  const rollout = breakOld(Rollout.begin().failOnNew());
  t.same(
    ['old', 'new'].map((worker) => rollout.movesSteps(rollout.start(worker))),
    [true, false],
  );
});

t.test('rule 6: a retry returns to the new worker on which it has failed', async (t) => {
  const rollout = breakOld(Rollout.begin());
  rollout.submitFailed(['new']);
  t.same(rollout.place(), ['new']);
});

t.test('rule 6: unknown inputs and histories do not make the old version broken', async (t) => {
  for (const failure of [MISMATCH, BAD_SCHEMA]) {
    const rollout = Rollout.begin();
    times(3, () => rollout.fail(rollout.start('old'), failure));
    t.equal(rollout.routeNew(ONCE), 'oneAttempt');
  }
});

// --- 7. How long the rollout waits ---

t.test('rule 7: no old instance stops until a handler that has had a task succeeds', async (t) => {
  const rollout = Rollout.begin().wait(10_000);
  t.same(listStops(rollout), [rollout.getInstanceId('old')], 'without tasks, nothing waits');

  const id = rollout.start('new');
  t.same([listStops(rollout), rollout.keeps(2)], [[], false]);
  rollout.succeed(id);
  t.same(listStops(rollout), [rollout.getInstanceId('old')]);
  t.equal(rollout.failOnNew().keeps(), false, 'a later failure is no reason to wait');
});

t.test('rule 7: after a strike, the rollout waits until the handler has passed', async (t) => {
  const rollout = Rollout.begin().strike().wait(5000);
  times(2, () => rollout.succeed(rollout.start('new')));
  t.equal(rollout.keeps(), true);
  rollout.succeed(rollout.start('new'));
  t.equal(rollout.keeps(), false);
});

t.test('rule 7: the wait ends if there is no result within warmUp', async (t) => {
  const rollout = Rollout.begin(withWarmUp(40_000)).wait(10_000);
  rollout.start('new');
  t.equal(measureWait(rollout), 30_000);
});

t.test('rule 7: the wait ends 60 s after the first failure or the latest strike', async (t) => {
  t.equal(measureWait(Rollout.begin().failOnNew().wait(20_000).failOnNew()), 40_000);
  t.equal(measureWait(Rollout.begin().failOnNew().wait(20_000).strike()), 60_000);
});

t.test('rule 7: the wait ends at the latest 270 s after the warm-up', async (t) => {
  const rollout = Rollout.begin();
  times(5, () => rollout.strike().wait(55_000));
  t.equal(measureWait(rollout.strike()), 25_000);
  t.match(rollout.describe()?.handlers[0], { state: 'inconclusive' });
});

t.test('rule 7: the waits do not count towards the progress deadline', async (t) => {
  const rollout = Rollout.begin({ update: { ...DEFAULT_UPDATE, progressDeadline: 5000 } });
  rollout.wait(20_000).failOnNew();
  t.match(rollout.wait(59_999).plan(), { stop: [], failure: null, isDone: false });
});

t.test('rule 7: a wait voids a plan that was about to stop an old instance', async (t) => {
  const rollout = Rollout.begin();
  const { revision } = rollout.service;
  rollout.succeed(rollout.start('old'));
  t.equal(rollout.service.revision, revision);

  rollout.start('new');
  t.not(rollout.service.revision, revision);
});

// --- 8. Abandoned versions ---

t.test('rule 8: a failed or superseded version gets no task that is at risk', async (t) => {
  for (const abandon of ['abort', 'update'] as const) {
    const rollout = Rollout.begin().wait(30_000);
    const retry = rollout.submitFailed(['old'], REPORT);
    rollout.failOnNew()[abandon]();

    t.equal(rollout.routeNew(), 'abandoned', 'the handler has failed there');
    t.equal(rollout.routeNew(REPORT), 'open');
    t.equal(rollout.routeNew({ ...REPORT, ...ONCE }), 'abandoned');
    t.equal(rollout.route(retry), 'abandoned');
  }
});

t.test('rule 8: it still gets all tasks of a handler that has passed', async (t) => {
  const rollout = Rollout.begin().failOnNew().wait(5000).pass().abort();
  const retry = rollout.submitFailed(['old']);
  t.same(
    [rollout.routeNew(), rollout.routeNew(ONCE), rollout.route(retry)],
    times(3, () => 'open'),
  );
});

t.test('rule 8: its steps still move, and its results no longer count', async (t) => {
  const rollout = Rollout.begin();
  const [onOld, onNew] = [rollout.start('old'), rollout.start('new')];
  const { probation } = rollout.abort().service;
  t.same([rollout.movesSteps(onOld), rollout.movesSteps(onNew)], [false, true]);

  rollout.succeed(onOld);
  rollout.fail(onNew);
  t.equal(rollout.service.probation, probation);
});

// --- Where the rules apply ---

const WITHOUT_OLD_WORKER: Record<string, (rollout: Rollout) => unknown> = {
  'lacks the handler': (rollout) => rollout.register('old', { handlers: ['report'] }),
  'is closing': (rollout) => rollout.register('old', { stopping: true }),
  'is in an instance that is stopping': (rollout) => rollout.stopInstance('old'),
  'is lost': (rollout) => rollout.loseNode('old'),
};

for (const [what, bringAbout] of Object.entries(WITHOUT_OLD_WORKER)) {
  t.test(`nothing waits if the old worker ${what}`, async (t) => {
    const rollout = Rollout.begin();
    bringAbout(rollout);
    t.equal(rollout.routeNew(ONCE), 'open');

    const id = rollout.start('new');
    t.equal(rollout.movesSteps(id), false);
    t.equal(rollout.keeps(), false);
    rollout.fail(id);
    t.equal(rollout.keeps(), false);
    t.equal(rollout.failOn('new', id), 'failed');
  });
}

t.test('a task that the old worker has rejected does not wait for that worker', async (t) => {
  const rollout = Rollout.begin().failOnNew();
  const id = rollout.submit();
  rollout.failOn('old', id, BAD_SCHEMA);
  t.equal(rollout.failOn('new', id), 'failed');
});

t.test('the rules do not apply to programs', async (t) => {
  const capabilities = { programs: true, handlers: ['mail'] };
  const rollout = new Rollout({}, { capabilities }).update().startWorker('new', { capabilities });
  t.equal(rollout.routeNew({ ...ONCE, run: PROGRAM }), 'open');
  t.equal(rollout.failOn('new', rollout.submitFailed(['new'], { run: PROGRAM })), 'failed');
  t.same(rollout.service.probation?.tallies, []);
});

t.test('the workers of another service are no evidence about this service', async (t) => {
  const other = { serviceId: 'other' };
  const rollout = Rollout.begin().update({ id: 'other' }).startWorker('other old', other);
  rollout.complete('other').update({ id: 'other' }).startWorker('other new', other);

  rollout.succeed(rollout.start('other new'));
  rollout.succeed(rollout.start('other old'));
  t.same(rollout.service.probation?.tallies, []);
  t.equal(rollout.route(rollout.submitFailed(['other new'])), 'retry');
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
  t.same(rollout.service.probation, {
    version: 2,
    startedAt,
    hadOldWorker: true,
    tallies: [],
  });
});

t.test('a backlog on the old version does not write the record again and again', async (t) => {
  const rollout = Rollout.begin();
  times(3, () => rollout.succeed(rollout.start('old')));
  const { probation } = rollout.service;
  rollout.succeed(rollout.start('old'));
  t.equal(rollout.service.probation, probation);
});

t.test('only a worker whose version has proven the handler may prefetch its tasks', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const task = rollout.getTask(rollout.submit());
  const listUnproven = (...workers: string[]): string[] =>
    workers.filter((worker) => isUnprovenFor(rollout.state, task, rollout.getNode(worker)));
  t.same(listUnproven('outside', 'old', 'new'), ['new']);

  rollout.pass();
  t.same(listUnproven('new'), []);

  rollout.update().startWorker('third').pass('third');
  t.same(listUnproven('old', 'new', 'third'), ['new'], 'the evidence is about the third version');
});

t.test('after a stepMismatch on an old worker, the task tries the other workers', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  const id = rollout.submitWoken('new');
  t.equal(rollout.failOn('old', id, MISMATCH), 'rejected');
  t.same(rollout.place(), ['new']);

  t.equal(rollout.fail(rollout.start('old', ONCE), MISMATCH), 'failed for good');
});

t.test('outside a rollout, a stepMismatch fails the task', async (t) => {
  const rollout = new Rollout().register('outside');
  t.equal(rollout.fail(rollout.start('old'), MISMATCH), 'failed for good');
});
