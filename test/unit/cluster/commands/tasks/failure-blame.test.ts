/**
 * Failures to which several of the mechanisms in cluster/commands/tasks/failure-blame.ts could
 * apply.
 */

import type { TaskId } from '../../../../../src/model/ids.ts';
import { times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import {
  BAD_SCHEMA,
  type Failure,
  MISMATCH,
  NON_RETRYABLE,
  ONCE,
  Rollout,
  STEP_MOVE,
} from '../../../../support/probation/rollout.ts';

const isBlamed = (rollout: Rollout, worker: string): boolean =>
  rollout.getNode(worker).failureRates.length > 0;

/** Drains the worker's node, and lets the deadline of the drain pass. */
function evict(rollout: Rollout, worker: string): void {
  const nodeId = rollout.getNode(worker).id;
  rollout.apply({ type: 'setDraining', nodeId, draining: true, deadlineMs: 1000 });
  rollout.wait(1000);
}

t.test('a run that was told to stop blames neither its version nor its node', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.start('new');
  rollout.cancel(id).fail(id);
  t.equal(rollout.tally.latestFailure, null);
  t.equal(isBlamed(rollout, 'new'), false);
});

t.test('the move of a step is free, even if the rollout has ended in the meantime', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.start('new');
  t.equal(rollout.complete().fail(id, STEP_MOVE), 'rejected');
  t.equal(isBlamed(rollout, 'new'), false);
});

t.test('outside a service, the code stepMoved is an ordinary error', async (t) => {
  const rollout = Rollout.begin().register('outside');
  t.equal(rollout.fail(rollout.start('outside'), STEP_MOVE), 'failed');
});

t.test('the move of a step is free although a drain has overtaken its report', async (t) => {
  const failAfterDrain = (rollout: Rollout, failure: Failure) => {
    const id = rollout.start('new');
    evict(rollout, 'new');
    return rollout.fail(id, failure);
  };
  t.equal(failAfterDrain(Rollout.begin(), STEP_MOVE), 'rejected');
  t.equal(failAfterDrain(Rollout.begin(), BAD_SCHEMA), 'failed for good');
});

t.test('the move of a step is not free if the worker has cancelled the run', async (t) => {
  const rollout = Rollout.begin();
  t.not(rollout.fail(rollout.start('new'), { ...STEP_MOVE, state: 'cancelled' }), 'rejected');
});

t.test('the breaker gets the failures that probation does not put down to a version', async (t) => {
  const rollout = Rollout.begin();
  rollout.fail(rollout.start('old'), NON_RETRYABLE);
  rollout.fail(rollout.start('old'), BAD_SCHEMA);
  t.equal(isBlamed(rollout, 'old'), false, "a non-retryable error is the task's own");

  t.equal(rollout.fail(rollout.start('old'), { rejected: true }), 'rejected');
  t.equal(isBlamed(rollout, 'old'), true);

  rollout.fail(rollout.start('new'));
  t.equal(isBlamed(rollout, 'new'), false, 'a failure on probation spares the node');

  rollout.wait(5000).pass();
  t.equal(rollout.fail(rollout.start('new')), 'failed');
  t.equal(isBlamed(rollout, 'new'), true);
});

t.test('the successes of an unproven worker do not degrade an old worker', async (t) => {
  const degradesOld = (rollout: Rollout): boolean => {
    const listRates = () => rollout.getNode('old').failureRates;
    times(30, () => {
      const pauseEndsAt = Math.max(rollout.nowMs, ...listRates().map((rate) => rate.pausedUntil));
      rollout.wait(pauseEndsAt - rollout.nowMs + 1).fail(rollout.start('old'));
      times(2, () => rollout.wait(1).succeed(rollout.start('new')));
    });
    return listRates().some(({ isDegraded }) => isDegraded);
  };

  // After the abort, no success can pass the handler.
  t.equal(degradesOld(Rollout.begin().abort()), false);
  t.equal(degradesOld(Rollout.begin().pass().abort()), true);
});

t.test('a task with one attempt survives a schema, because its code has not run', async (t) => {
  const rollout = Rollout.begin().wait(30_000);
  const id = rollout.start('new', ONCE);
  t.equal(rollout.fail(id, BAD_SCHEMA), 'rejected');
  t.same(rollout.getTask(id).status.rejections, [{ nodeId: 'new', variant: 'v2' }]);
});

t.test('a stepMismatch moves a task while no old worker could run it', async (t) => {
  const rollout = Rollout.begin().register('outside').loseNode('old');
  t.equal(rollout.fail(rollout.start('new'), MISMATCH), 'rejected');
  t.same(rollout.place(), ['outside']);
});

t.test('a task fails once all workers have rejected it, or at its ninth rejection', async (t) => {
  const countRejections = (workerCount: number): number => {
    const rollout = new Rollout();
    const workers = times(workerCount - 1, (index) => `outside-${index}`);
    for (const worker of workers) rollout.register(worker);
    const id = rollout.submit();
    return ['old', ...workers].findIndex(
      (each) => rollout.failOn(each, id, BAD_SCHEMA) !== 'rejected',
    );
  };
  t.equal(countRejections(3), 2);
  t.equal(countRejections(12), 8);
});

t.test(
  'a degraded node costs no attempt, but repeats no task that must not be repeated',
  async (t) => {
    const failOnDegraded = (options = {}, failure: Failure = {}) => {
      const rollout = new Rollout().register('broken');
      const startThere = (): TaskId => {
        const pauseEnds = rollout.getNode('broken').failureRates.map((rate) => rate.pausedUntil);
        rollout.wait(Math.max(rollout.nowMs, ...pauseEnds) - rollout.nowMs + 1);
        return rollout.start('broken', options);
      };
      while (!rollout.getNode('broken').failureRates.some(({ isDegraded }) => isDegraded)) {
        rollout.fail(startThere());
        times(2, () => rollout.wait(1).succeed(rollout.start('old')));
      }
      return rollout.fail(startThere(), failure);
    };
    t.equal(failOnDegraded(), 'rejected');
    t.equal(failOnDegraded(ONCE), 'failed for good');
    t.equal(failOnDegraded({}, NON_RETRYABLE), 'failed for good');
  },
);
