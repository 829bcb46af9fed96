/**
 * The section "Steps" of docs/reference/probation-rules.md, in the order of its rows. The worker
 * decides when a step has failed often enough, which integration/probation/step-tries.test.ts tests.
 */

import type { TaskId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { times } from '../cluster/refusals/story.js';
import { ERROR, MISMATCH, ONCE, Rollout, STEP_MOVE } from './rollout.js';

/** A trial whose step has failed twice on the new version, and that now runs on the old version. */
function moveStep(rollout: Rollout, name = 'send'): TaskId {
  const id = rollout.failStep(rollout.failStep(rollout.start('new'), name, 1), name, 2);
  rollout.fail(id, STEP_MOVE);
  return rollout.run(id, 'old');
}

t.test(
  'If a step has failed twice on the new version, the old version gets its next try',
  async (t) => {
    const rollout = Rollout.begin();
    const id = rollout.start('new');
    t.equal(rollout.movesSteps(id), true);

    rollout.failStep(id);
    t.equal(rollout.fail(id, STEP_MOVE), 'rejected');
    t.match(rollout.record.comparisons, [{ part: "step 'send'", error: ERROR }]);
    t.same(rollout.place(), ['old']);

    rollout.finishStep(id, 'send', 3);
    t.match(rollout.record, {
      trials: [],
      comparisons: [{ taskIds: [id], hasFailedOnOld: false }],
    });
  },
);

t.test('a step that fails on the old version too does not count against the new', async (t) => {
  for (const kind of ['backoff', 'failure'] as const) {
    const rollout = Rollout.begin();
    rollout.write(moveStep(rollout), { kind, name: 'send', tries: 3, error: ERROR, delay: 0 });
    t.match(rollout.record, { trials: [], comparisons: [{ taskIds: [], hasFailedOnOld: true }] });
  }
});

t.test('a renamed step that fails its first try on the old version counts too', async (t) => {
  const rollout = Rollout.begin();
  rollout.failStep(moveStep(rollout), 'old name', 1, 'another error');
  t.match(rollout.record, { trials: [], comparisons: [{ hasFailedOnOld: true }] });
});

t.test('steps do not move if the task has one attempt, or the handler has passed', async (t) => {
  const rollout = Rollout.begin().register('outside').wait(30_000);
  t.equal(rollout.movesSteps(rollout.start('new', ONCE)), false);
  t.equal(rollout.movesSteps(rollout.start('outside')), false);

  rollout.succeed(rollout.start('new'));
  t.equal(rollout.movesSteps(rollout.start('new')), false);
});

t.test('If the old version has no such step, its whole run counts', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.finishStep(moveStep(rollout), 'another step');
  t.match(rollout.record.comparisons, [{ taskIds: [], hasFailedOnOld: false }]);

  rollout.succeed(id);
  t.match(rollout.record.comparisons, [{ taskIds: [id] }]);
});

t.test('a run that waits on the old version counts, unless it has timed out', async (t) => {
  const rollout = Rollout.begin();
  rollout.suspend(moveStep(rollout), 'the step has timed out');
  const id = rollout.suspend(moveStep(rollout));
  t.match(rollout.record.comparisons, [{ taskIds: [id] }]);
});

t.test('If a step that has failed succeeds on the new version, that step has passed', async (t) => {
  const rollout = Rollout.begin();
  rollout.failStep(rollout.start('new'));
  rollout.finishStep(rollout.start('new'), 'another step');
  t.equal(rollout.mailState, 'comparing');

  const id = rollout.finishStep(rollout.start('new'));
  t.equal(rollout.mailState, 'untried');
  rollout.failStep(id, 'send', 1, 'another error');
  t.match(rollout.record.comparisons, [{ hasPassed: true, error: ERROR }], 'that is final');
});

t.test('steps with computed names share a comparison, which a retry can pass', async (t) => {
  const rollout = Rollout.begin();
  rollout.failStep(rollout.start('new'), 'send-1', 1, 'no user 1');
  const id = rollout.failStep(rollout.start('new'), 'send-2', 1, 'no user 2');
  rollout.finishStep(id, 'another step', 1);
  t.match(rollout.record.comparisons, [{ part: "step 'send-1'", hasPassed: false }]);

  rollout.finishStep(id, 'send-2', 2);
  t.match(rollout.record.comparisons, [{ part: "step 'send-1'", hasPassed: true }]);
});

t.test('only the tries of steps are evidence about steps', async (t) => {
  const rollout = Rollout.begin().register('outside');
  rollout.write(rollout.start('new'), { kind: 'sleep', name: 'pause', delay: 1000 });
  rollout.failStep(rollout.start('outside'));
  rollout.failStep(rollout.start('old'), 'send', 2);
  t.same(rollout.record.comparisons, []);

  rollout.write(rollout.start('new'), { kind: 'failure', name: 'send', error: ERROR });
  rollout.finishStep(rollout.start('old'), 'send', 2);
  t.match(rollout.record.comparisons, [{ hasPassed: false, worksAtFirstTry: null }]);
});

t.test("a step's retry says nothing about an error outside the steps", async (t) => {
  const rollout = Rollout.begin();
  const retried = rollout.run(rollout.submitFailed(['new']), 'new');
  rollout.finishStep(retried, 'send', 2);
  rollout.fail(retried);
  rollout.finishStep(rollout.run(retried, 'old'), 'store', 2);
  t.match(rollout.record.comparisons, [{ part: 'handler', hasPassed: false, taskIds: [] }]);
});

t.test('the first tries of a step on the old version show whether it works there', async (t) => {
  const rollout = Rollout.begin();
  rollout.failStep(rollout.start('new'));
  rollout.failStep(rollout.start('old'));
  t.match(rollout.record.comparisons, [{ worksAtFirstTry: false }]);

  rollout.finishStep(rollout.start('old'));
  rollout.failStep(rollout.start('old'));
  t.match(rollout.record.comparisons, [{ worksAtFirstTry: true }]);
});

t.test('a whole task on the old version shows that it works without a new step', async (t) => {
  const rollout = Rollout.begin();
  const earlier = rollout.start('old');
  const moved = moveStep(rollout);
  rollout.wait(1);
  const waitsOnce = rollout.suspend(moveStep(rollout));

  for (const id of [earlier, moved, rollout.run(waitsOnce, 'old')]) rollout.succeed(id);
  const later = rollout.submitWoken('old');
  t.match(rollout.record.comparisons, [{ worksAtFirstTry: null }]);

  rollout.succeed(rollout.run(later, 'old'));
  t.match(rollout.record.comparisons, [{ worksAtFirstTry: true }]);
});

t.test('a task that goes to sleep must have come further than the failed tasks', async (t) => {
  const rollout = Rollout.begin();
  rollout.fail(rollout.finishStep(rollout.start('new')));
  const id = rollout.submitWoken('new');
  t.equal(rollout.mailState, 'comparing');

  rollout.suspend(rollout.finishStep(rollout.run(id, 'new')));
  t.equal(rollout.mailState, 'untried');
});

t.test(
  'a task that succeeds with steps from elsewhere ends the comparison of its code',
  async (t) => {
    const rollout = Rollout.begin();
    rollout.fail(rollout.finishStep(rollout.start('new')));
    rollout.succeed(rollout.run(rollout.submitWoken('old'), 'new'));
    t.equal(rollout.mailState, 'untried');
  },
);

t.test(
  'If the new version fails with stepMismatch, the task moves even after a pass',
  async (t) => {
    const rollout = Rollout.begin();
    rollout.succeed(rollout.start('new'));
    t.equal(rollout.route(rollout.submitWoken('old', ONCE)), 'open');
    const id = rollout.submitWoken('old');
    t.equal(rollout.route(id), 'preferred');

    t.equal(rollout.failOn('new', id, MISMATCH), 'rejected');
    t.same(rollout.getTask(id).status.rejections, [], 'probation has moved the task');
    rollout.succeed(rollout.run(id, 'old'));
    t.match(rollout.record.comparisons, [{ part: 'replay', taskIds: [id] }]);
  },
);

t.test('a stepMismatch puts a handler that has passed on probation again', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('new'));
  rollout.compare({}, MISMATCH);
  t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['preferred', 'noTrial']);
});

t.test('three mismatches fail the rollout during the warm-up', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.compare({}, MISMATCH));
  t.equal(rollout.plan().failure, null);

  rollout.compare({}, MISMATCH);
  t.match(rollout.plan().failure, /^an error in the replay of the handler mail, /);
});

t.test('If an old worker fails with stepMismatch, the task tries the other workers', async (t) => {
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
