/** The section "The verdict" of docs/reference/probation-rules.md, in the order of its text. */

import { taskId } from '../../../src/model/ids.js';
import {
  type Comparison,
  findStepPart,
  findVerdict,
  getComparisonEnd,
  getLatestWaitEnd,
  getRetryHoldEnd,
  getTrialPauseEnd,
  type HandlerPart,
  type HandlerProbation,
  listVerdictQueues,
  needsFirstTryOnOld,
  type Probation,
  parseVerdict,
  type Trial,
  withFailureOnNew,
  withFirstTryOnOld,
  withOutcomeOnOld,
  withQueue,
  withSuccessOnNew,
  withWholeTaskOnOld,
} from '../../../src/model/probation.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { setQueue, times } from '../cluster/refusals/story.js';
import { BAD_SCHEMA, ERROR, ONCE, Rollout } from './rollout.js';

const [A, B, C] = [taskId('a'), taskId('b'), taskId('c')];
const UNTRIED: HandlerProbation = {
  handler: 'mail',
  hasPassed: false,
  trials: [],
  comparisons: [],
};

/** Three trials have succeeded on the old version, and the new version still fails when warm. */
const BROKEN_IN_VERSION_7: Comparison = {
  part: 'handler',
  hasPassed: false,
  error: ERROR,
  historyLength: 0,
  firstFailedAt: 0,
  lastFailedAt: 31_000,
  taskIds: [A, B, C],
  oldWorkedAt: 1000,
  confirmations: 0,
  hasFailedOnOld: false,
  worksAtFirstTry: true,
};
const BROKEN: Comparison = { ...BROKEN_IN_VERSION_7, warmUpEndsAt: 30_000 };

const toRecord = (changes: Partial<Comparison>, trials: Trial[] = []): HandlerProbation => ({
  ...UNTRIED,
  trials,
  comparisons: [{ ...BROKEN, ...changes }],
});

const toProbation = (...handlers: HandlerProbation[]): Probation => ({
  version: 2,
  startedAt: 0,
  hadOldWorker: true,
  handlers,
});

const toTrial = (changes: Partial<Trial> = {}): Trial => ({
  taskId: A,
  isResumed: false,
  startedAt: 0,
  failedPart: 'handler',
  ...changes,
});

const failPart = (record: HandlerProbation, part: HandlerPart, error = ERROR, historyLength = 0) =>
  withFailureOnNew(record, A, { part, error, historyLength }, 0, 30_000);

/** The first time at which this evidence fails the rollout, or null. */
function findVerdictTime(record: HandlerProbation): number | null {
  const hasVerdict = (nowMs: number): boolean => findVerdict(toProbation(record), nowMs) !== null;
  let [without, first] = [-1, 3_600_000];
  if (!hasVerdict(first)) return null;

  while (first - without > 1) {
    const middle = Math.floor((without + first) / 2);
    if (hasVerdict(middle)) first = middle;
    else without = middle;
  }
  return first;
}

const getVerdictTime = (...evidence: Parameters<typeof toRecord>) =>
  findVerdictTime(toRecord(...evidence));

t.test('a handler has up to eight comparisons, each with its latest error', async (t) => {
  const parts = times(9, (index): HandlerPart => `step '${index}'`);
  const full = parts.reduce((record, part) => failPart(record, part), UNTRIED);
  t.same(
    full.comparisons.map(({ part }) => part),
    parts.slice(0, 8),
  );

  const failedAgain = failPart(
    failPart(full, "step '0'", ERROR, 3),
    "step '0'",
    'x'.repeat(501),
    2,
  );
  t.match(failedAgain.comparisons.at(-1), { error: 'x'.repeat(500), historyLength: 3 });
});

t.test('steps share a comparison if their errors differ only in ids and details', async (t) => {
  const record = failPart(failPart(UNTRIED, 'handler', 'no key'), "step 'a'", 'no user u-17\nat x');
  t.equal(findStepPart(record, 'b', 'no user u-4711\nat y'), "step 'a'");
  t.equal(findStepPart(record, 'b', 'no group u-17'), "step 'b'");
  t.equal(findStepPart(record, 'b', 'no key'), "step 'b'", 'a step is not the code around it');
  t.equal(findStepPart(record, 'b'), "step 'b'");

  const withOwn = failPart(record, "step 'b'", 'timeout');
  t.equal(findStepPart(withOwn, 'b', 'no user u-17'), "step 'b'");
  t.equal(findStepPart(withSuccessOnNew(record, "step 'a'"), 'b', 'no user u-17'), "step 'b'");
});

t.test('the first failure opens a comparison with a warm-up of 30 s', async (t) => {
  const rollout = Rollout.begin();
  const other = rollout.start('new');
  const firstFailedAt = rollout.nowMs;
  const id = rollout.submitFailed(['new']);
  rollout.wait(1000).failOn('new', id);

  const [lastFailedAt, warmUpEndsAt] = [rollout.nowMs, firstFailedAt + 30_000];
  t.match(rollout.record, {
    queues: ['mail'],
    comparisons: [{ firstFailedAt, lastFailedAt, warmUpEndsAt }],
    trials: [
      { taskId: other, failedPart: null },
      { taskId: id, failedPart: 'handler' },
    ],
  });
});

t.test('a task that is no trial shows its error, but only as the first failure', async (t) => {
  const rollout = Rollout.begin().wait(30_000);
  const second = rollout.start('new', ONCE);
  rollout.fail(rollout.start('new', ONCE), { error: 'first' });
  rollout.fail(second, { error: 'second' });
  t.match(rollout.record, { trials: [], comparisons: [{ error: 'first' }] });
});

t.test(
  'a task that fails on the new version becomes a trial if there is room by then',
  async (t) => {
    const rollout = Rollout.begin().wait(30_000);
    const trials = times(3, () => rollout.start('new'));
    const late = rollout.start('new');
    for (const id of trials) rollout.cancel(id).fail(id, { state: 'cancelled' });

    rollout.fail(late);
    t.same(rollout.trialIds, [late]);
  },
);

t.test('only an opened or closed comparison voids a plan of the service', async (t) => {
  const rollout = Rollout.begin();
  const changesRevision = (act: () => unknown): boolean => {
    const { revision } = rollout.service;
    act();
    return rollout.service.revision !== revision;
  };
  const failTrial = () => rollout.submitFailed(['new']);
  const passTrial = () => rollout.succeed(rollout.start('new'));
  t.same([failTrial, failTrial, passTrial].map(changesRevision), [true, false, true]);
});

t.test(
  'in the warm-up, trials pause for 5 s once three have succeeded on the old version',
  async (t) => {
    const getPauseEnd = (fields: Parameters<typeof toRecord>[0]) => {
      const record = toRecord(fields);
      const probation = { version: 2, startedAt: 0, hadOldWorker: true, handlers: [record] };
      return getTrialPauseEnd(probation, record);
    };
    t.equal(getPauseEnd({ lastFailedAt: 1001 }), 6001);
    t.equal(getPauseEnd({ lastFailedAt: 1000 }), 0, 'no failure since that success');
    t.equal(getPauseEnd({ lastFailedAt: 1001, oldWorkedAt: null }), 0);
    t.equal(getPauseEnd({ lastFailedAt: 1001, taskIds: [A, B] }), 0);
    t.equal(getPauseEnd({ lastFailedAt: 28_000 }), 30_000);
  },
);

t.test('the scheduler wakes up for the next trial when the pause ends', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  times(3, () => rollout.wait(100).compare());
  rollout.succeed(rollout.start('old'));
  rollout.start('old');

  rollout.submit();
  t.same(rollout.place(), []);
  t.equal(nextDueMs(rollout.state), rollout.nowMs + 5000);
  t.same(rollout.wait(4999).place(), []);
  t.same(rollout.wait(1).place(), ['new']);
});

t.test('a task that is no trial waits beyond the pause, until the comparison ends', async (t) => {
  const rollout = Rollout.begin({}, { slots: 1 });
  times(3, () => rollout.wait(100).compare());
  rollout.start('old');
  rollout.wait(5000).submit(ONCE);
  t.same(rollout.place(), []);
  t.equal(nextDueMs(rollout.state), rollout.nowMs + 25_000);
});

t.test('only a failure after the warm-up can fail the rollout', async (t) => {
  t.equal(getVerdictTime({ lastFailedAt: 29_999, confirmations: 5 }), null);
  t.equal(getVerdictTime({ lastFailedAt: 30_000 }), 40_000);
});

t.test(
  'the latest of three failed trials saves its retry for the end of the warm-up',
  async (t) => {
    const rollout = Rollout.begin();
    const first = rollout.compare();
    const second = rollout.submitFailed(['new']);
    t.equal(rollout.route(second), 'preferred');

    const third = rollout.submitFailed(['new']);
    t.same([rollout.route(third, 'new'), rollout.route(third, 'old')], ['warmUp', 'warmUp']);
    t.same(rollout.record.comparisons[0]?.taskIds, [first]);
    t.equal(rollout.route(second), 'preferred');
    t.equal(rollout.wait(29_999).route(third), 'warmUp');
    t.equal(rollout.wait(1).route(third), 'preferred');
  },
);

const ENDS_OF_THE_WAIT: Record<string, (rollout: Rollout) => unknown> = {
  'a later trial takes its place': (rollout) => rollout.submitFailed(['new']),
  'the handler succeeds': (rollout) => rollout.succeed(rollout.start('new')),
  'a trial fails on the old version': (rollout) => {
    const id = rollout.start('new');
    rollout.fail(id, BAD_SCHEMA);
    rollout.failOn('old', id);
  },
  'the rollout fails': (rollout) => rollout.abort(),
  'the old worker is lost': (rollout) => rollout.loseNode('old'),
  'its queue becomes ordered': (rollout) => rollout.apply(setQueue('mail', { ordered: true })),
};

for (const [what, bringAbout] of Object.entries(ENDS_OF_THE_WAIT)) {
  t.test(`that retry stops waiting when ${what}`, async (t) => {
    const rollout = Rollout.begin();
    times(2, () => rollout.compare());
    const id = rollout.submitFailed(['new']);
    t.equal(rollout.route(id), 'warmUp');

    bringAbout(rollout);
    t.not(rollout.route(id), 'warmUp');
  });
}

t.test('the scheduler starts that retry on the new version when the warm-up ends', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.compare());
  rollout.wait(10_000).submitFailed(['new']);
  t.same(rollout.place(), []);
  t.equal(nextDueMs(rollout.state), rollout.nowMs + 20_000);
  t.same(rollout.wait(20_000).place(), ['new']);
});

t.test('neither a task with a deadline nor a step waits for the warm-up', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.compare());
  const id = rollout.submitFailed(['new'], { deadline: rollout.nowMs + 3_600_000 });
  t.equal(rollout.route(id), 'preferred');

  t.equal(getRetryHoldEnd(toRecord({}, [toTrial()]), A), 30_000);
  t.equal(getRetryHoldEnd(toRecord({}, [toTrial({ failedPart: "step 'send'" })]), A), 0);
});

t.test('a verdict needs three trials that have succeeded on the old version', async (t) => {
  t.equal(getVerdictTime({ taskIds: [A, B], confirmations: 5 }), null);
  t.equal(getVerdictTime({ taskIds: [A, B], part: 'replay' }), null);
});

t.test('there is no verdict if the same code has worked on the new version', async (t) => {
  t.equal(getVerdictTime({ hasPassed: true }), null);
  t.equal(findVerdictTime({ ...toRecord({}), hasPassed: true }), null);
});

t.test('a stepMismatch needs no further evidence', async (t) => {
  const doubts = { lastFailedAt: 0, hasFailedOnOld: true, worksAtFirstTry: false };
  t.equal(findVerdictTime({ ...toRecord({ ...doubts, part: 'replay' }), hasPassed: true }), 0);
});

t.test(
  'five confirmations are enough, even if trials have failed on the old version',
  async (t) => {
    t.equal(getVerdictTime({ confirmations: 5, hasFailedOnOld: true }), 0);
    t.equal(getVerdictTime({ confirmations: 4, hasFailedOnOld: true }), null);
  },
);

t.test(
  'a confirmation began after the warm-up, and after the first success on the old version',
  async (t) => {
    const succeedOnOld = (startedAt: number, oldWorkedAt: number | null) => {
      const record = toRecord({ oldWorkedAt, confirmations: 1 });
      return withOutcomeOnOld(record, toTrial({ startedAt }), true, 50_000).comparisons;
    };
    t.match(succeedOnOld(29_999, 1000), [{ confirmations: 1, oldWorkedAt: 1000 }]);
    t.match(succeedOnOld(30_000, 1000), [{ confirmations: 2, taskIds: [A, B, C] }]);
    t.match(succeedOnOld(34_999, 35_000), [{ confirmations: 1 }]);
    t.match(succeedOnOld(35_000, 35_000), [{ confirmations: 2 }]);
    t.match(succeedOnOld(35_000, null), [{ confirmations: 1, oldWorkedAt: 50_000 }]);
  },
);

t.test('a trial whose failure has found no room for a comparison just ends', async (t) => {
  const trial = toTrial({ failedPart: "step 'ninth'" });
  t.same(withOutcomeOnOld(toRecord({}, [trial]), trial, true, 0), toRecord({}));
});

t.test('unanimous evidence is enough at 40 s, if the new version has failed again', async (t) => {
  t.equal(getVerdictTime({ oldWorkedAt: 30_999 }), 40_000);
  t.equal(getVerdictTime({}, [toTrial()]), 40_000, 'further trials do not delay that');
  t.equal(getVerdictTime({ oldWorkedAt: 31_000 }), 61_000);
});

t.test('otherwise the comparison must have ended without a further trial', async (t) => {
  const quiet = { oldWorkedAt: 35_000 };
  const running = (startedAt: number) => [toTrial({ startedAt, failedPart: null })];
  t.equal(getVerdictTime(quiet, running(31_000)), 65_000);
  t.equal(getVerdictTime(quiet, running(31_001)), null);
  t.equal(getVerdictTime(quiet, [toTrial()]), null);
  t.equal(getVerdictTime({ ...quiet, hasFailedOnOld: true }), null);
  t.equal(getVerdictTime({ oldWorkedAt: 80_000 }), 95_000, 'the first success is 15 s old');
});

t.test('trials stop until the old version has run the code at a first try', async (t) => {
  t.equal(needsFirstTryOnOld(toRecord({ worksAtFirstTry: false })), true);
  t.equal(needsFirstTryOnOld(toRecord({ worksAtFirstTry: null, taskIds: [A, B] })), false);
  t.equal(needsFirstTryOnOld(toRecord({ worksAtFirstTry: null, lastFailedAt: 1000 })), false);

  const rollout = Rollout.begin();
  const retried = rollout.run(rollout.submitFailed(['old']), 'old');
  const failsAgain = rollout.run(rollout.submitFailed(['old']), 'old');
  times(3, () => rollout.wait(100).compare());
  rollout.wait(5000).succeed(retried);
  rollout.fail(failsAgain);
  t.match(rollout.record.comparisons, [{ worksAtFirstTry: null }], 'a retry is no first try');
  t.equal(rollout.routeNew(), 'noTrial');

  rollout.submitWoken('old');
  t.equal(rollout.routeNew(), 'preferred');
});

t.test('there is no verdict if all first tries fail on the old version too', async (t) => {
  t.equal(getVerdictTime({ worksAtFirstTry: false, confirmations: 5 }), null);
  t.equal(getVerdictTime({ worksAtFirstTry: null }), 61_000, 'without such a try, it comes late');
});

t.test('a whole task counts as a first try only if it began after the first failure', async (t) => {
  const [unknown, failing] = [
    toRecord({ worksAtFirstTry: null }),
    toRecord({ worksAtFirstTry: false }),
  ];
  t.same(withWholeTaskOnOld(unknown, 1), toRecord({ worksAtFirstTry: true }));
  t.equal(withWholeTaskOnOld(unknown, 0), unknown);
  t.equal(withWholeTaskOnOld(failing, 1), failing);
});

t.test('a result that adds no evidence writes no record', async (t) => {
  const passed = toRecord({ hasPassed: true });
  t.equal(withSuccessOnNew(passed, 'handler'), passed);
  t.equal(withFirstTryOnOld(passed, 'handler', true), passed);

  const rollout = Rollout.begin().wait(30_000);
  rollout.succeed(rollout.start('old'));
  const running = times(4, () => rollout.start('new'));
  const { service } = rollout;
  rollout.succeed(rollout.finishStep(rollout.start('old')));
  rollout.submitFailed(['old']);
  rollout.finishStep(rollout.start('new'));
  t.equal(rollout.service, service);

  const [first, ...others] = running.map((id) => rollout.succeed(id) && rollout.service);
  t.ok(others.every((each) => each === first));
});

t.test('only the first task that fails for good on the old version writes a record', async (t) => {
  const rollout = Rollout.begin();
  rollout.fail(rollout.start('old', ONCE));
  const { service } = rollout;
  rollout.fail(rollout.start('old', ONCE));
  t.equal(rollout.service, service);
});

t.test('a broken version is refused, and its verdict names a task and the error', async (t) => {
  const rollout = Rollout.begin();
  const first = rollout.compare();
  rollout.succeed(rollout.start('old'));
  times(2, () => rollout.wait(15_000).compare());
  t.equal(rollout.wait(9999).plan().failure, null);

  const reason = `an error in the handler mail, whose tasks failed on version 2 and then succeeded on the old version (such as ${first}): ${ERROR}`;
  t.equal(rollout.wait(1).plan().failure, reason);
  t.same(parseVerdict(reason), { handler: 'mail', taskId: first });
  t.equal(parseVerdict('exit code 1'), null);

  rollout.change(rollout.plan());
  t.match(rollout.service.rollout, { state: 'rollingBack', failure: { queues: ['mail'] } });
  t.equal(rollout.mailState, 'failed');
});

t.test('a verdict finds the broken step behind a good handler', async (t) => {
  const probation = toProbation({ ...UNTRIED, handler: 'report' }, toRecord({ part: "step 'a'" }));
  t.match(findVerdict(probation, 40_000), /^an error in the step 'a' of the handler mail, /);
});

t.test('a record lists up to 64 queues, and a verdict those of its suspects', async (t) => {
  const names = times(66, (index) => `queue-${index}`);
  const full = names.slice(0, 64).reduce(withQueue, UNTRIED);
  t.same(withQueue(full, 'queue-0').queues, names.slice(0, 64));
  t.same(names.reduce(withQueue, full).queues, [...names.slice(0, 64), '*']);

  const suspect = { ...toRecord({ taskIds: [A] }), queues: ['mail'] };
  const uncompared = { ...toRecord({ taskIds: [] }), queues: ['report'] };
  t.same(listVerdictQueues(toProbation(suspect, uncompared, suspect)), ['mail']);
});

t.test('a comparison ends 30 s after its latest result, and lasts at most 90 s', async (t) => {
  const getEnd = (changes: Partial<Comparison>) => getComparisonEnd({ ...BROKEN, ...changes });
  t.equal(getEnd({ oldWorkedAt: null }), 61_000);
  t.equal(getEnd({ oldWorkedAt: 40_000 }), 70_000);
  t.equal(getEnd({ lastFailedAt: 70_000 }), 90_000);
  t.equal(getEnd({ hasFailedOnOld: true }), 61_000);
  t.equal(getEnd({ hasFailedOnOld: true, oldWorkedAt: null }), 30_000, 'in an outage, 30 s');

  const latestWaitEnds = [[], [UNTRIED], [toRecord({})]].map((handlers) =>
    getLatestWaitEnd(toProbation(...handlers)),
  );
  t.same(latestWaitEnds, [0, 30_000, 90_000]);
});
