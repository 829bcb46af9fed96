/** The section "Repairs" of docs/reference/probation-rules.md, in the order of its rows. */

import t from '../../exact-tap.js';
import { times } from '../cluster/refusals/story.js';
import { BAD_SCHEMA, NON_RETRYABLE, ONCE, REPORT, Rollout, STEP_MOVE } from './rollout.js';

const TWICE = { maxAttempts: 2 };

/** A trial has failed on the new version, and the first try of another task on the old version. */
function failOnBoth(rollout = Rollout.begin()): Rollout {
  rollout.submitFailed(['new']);
  rollout.submitFailed(['old']);
  return rollout;
}

t.test('If a task has failed on an old worker, its retry goes to the new version', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  times(3, () => rollout.start('new'));
  rollout.submitFailed(['old']);
  t.same(rollout.place(), ['new']);
});

t.test('that is also true after a pass, and after a failure outside the service', async (t) => {
  const rollout = Rollout.begin().register('outside');
  t.equal(rollout.route(rollout.submitFailed(['outside'])), 'preferred');

  rollout.succeed(rollout.start('new'));
  t.equal(rollout.route(rollout.submitFailed(['old'])), 'preferred');
});

t.test('that is also true if the worker on which the task has failed is gone', async (t) => {
  const rollout = Rollout.begin().register('outside');
  const id = rollout.submitFailed(['outside']);
  t.equal(rollout.removeNode('outside').route(id), 'preferred');
});

t.test('a task that was lost with an old worker stays off the new version', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  const id = rollout.start('old');
  t.equal(rollout.loseNode('old').route(id), 'noTrial');
});

t.test('a task that has failed on an abandoned version stays off the new version', async (t) => {
  const rollout = Rollout.begin().update().startWorker('third');
  t.equal(rollout.route(rollout.submitFailed(['new']), 'third'), 'moved');
});

t.test(
  'If a step has failed twice on an old worker, the new version gets its next try',
  async (t) => {
    const rollout = Rollout.begin();
    const id = rollout.start('old');
    t.equal(rollout.movesSteps(id), true);

    t.equal(rollout.fail(rollout.failStep(id), STEP_MOVE), 'rejected');
    t.same(rollout.place(), ['new']);
    t.equal(rollout.movesSteps(id), false, 'this run uses all remaining tries');
  },
);

t.test('an old worker keeps its steps if the new version is worse, or has failed', async (t) => {
  const failing = Rollout.begin();
  failing.submitFailed(['new']);
  t.equal(failing.movesSteps(failing.start('old')), false);

  const aborted = Rollout.begin().abort();
  t.equal(aborted.movesSteps(aborted.start('old')), false);
});

t.test(
  'If a task of the handler has failed for good on the old version, the others avoid it',
  async (t) => {
    // The breaker does not count a NonRetryableError.
    const rollout = Rollout.begin();
    rollout.fail(rollout.start('old'), NON_RETRYABLE);
    t.equal(rollout.routeNew(ONCE), 'preferred');
    times(5, () => rollout.submit());
    t.same(rollout.place(), ['new', 'new', 'new', 'new', 'new']);
    t.equal(rollout.trialIds.length, 3);

    rollout.succeed(rollout.start('new'));
    t.equal(rollout.routeNew(ONCE), 'open', 'until the handler has passed');
  },
);

t.test(
  'a declined card sends no task away from an old version that completes others',
  async (t) => {
    const earlier = Rollout.begin();
    earlier.succeed(earlier.start('old'));
    earlier.fail(earlier.start('old'), NON_RETRYABLE);
    t.equal(earlier.routeNew(ONCE), 'noTrial');

    const later = Rollout.begin();
    later.fail(later.start('old'), NON_RETRYABLE);
    later.succeed(later.start('old'));
    t.equal(later.routeNew(ONCE), 'noTrial', 'also if the success comes after the failure');
  },
);

t.test('a failure does not count while an earlier task may still succeed', async (t) => {
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  const earlier = rollout.start('second old');
  rollout.fail(rollout.start('old'), NON_RETRYABLE);
  rollout.fail(rollout.wait(100).start('old'), NON_RETRYABLE);
  t.equal(rollout.routeNew(ONCE), 'noTrial');

  rollout.fail(earlier, NON_RETRYABLE);
  t.equal(rollout.routeNew(ONCE), 'preferred');
});

t.test('later tasks, and the tasks of other handlers, hide no failure', async (t) => {
  const rollout = Rollout.begin();
  rollout.start('old', REPORT);
  const first = rollout.start('old');
  rollout.wait(100).start('old');
  rollout.fail(first, NON_RETRYABLE);
  t.equal(rollout.routeNew(ONCE), 'preferred');
});

t.test('neither a sleep nor another handler shows that the old version works', async (t) => {
  const rollout = Rollout.begin();
  rollout.suspend(rollout.finishStep(rollout.start('old')));
  rollout.succeed(rollout.start('old', REPORT));
  rollout.fail(rollout.start('old'), NON_RETRYABLE);
  t.equal(rollout.routeNew(ONCE), 'preferred');
});

t.test('the breaker still notices an old version that breaks after a success', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('old'));
  rollout.fail(rollout.start('old', ONCE));
  t.equal(rollout.routeNew(ONCE), 'preferred');
});

t.test('only the first success of each handler on the old version is stored', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('new', REPORT));
  times(3, () => rollout.succeed(rollout.start('old')));
  t.same(rollout.service.probation?.workingOnOld, ['mail']);

  rollout.succeed(rollout.start('old', REPORT));
  t.same(rollout.service.probation?.workingOnOld, ['mail', 'report']);
});

t.test('no success is stored after a failed rollout', async (t) => {
  const rollout = Rollout.begin().abort();
  rollout.succeed(rollout.start('old'));
  t.equal(rollout.service.probation?.workingOnOld, undefined);
});

t.test('only the last attempt of a task that has run is a failure for good', async (t) => {
  // The breaker has seen no failure on the second old worker.
  const rollout = Rollout.begin().startWorker('second old', { version: 1 });
  rollout.fail(rollout.start('old', ONCE), BAD_SCHEMA);
  const id = rollout.submitFailed(['old'], TWICE);
  t.equal(rollout.routeNew(ONCE), 'noTrial');

  rollout.failOn('old', id);
  t.equal(rollout.routeNew(ONCE), 'preferred');
});

t.test(
  "If every old worker fails most of the handler's tasks, the tasks avoid the old version",
  async (t) => {
    const rollout = Rollout.begin().startWorker('second old', { version: 1 });
    times(3, () => rollout.submitFailed(['old']));
    t.equal(rollout.routeNew(ONCE), 'noTrial');

    rollout.submitFailed(['second old']);
    t.equal(rollout.routeNew(ONCE), 'preferred');

    rollout.succeed(rollout.start('old'));
    t.equal(rollout.routeNew(ONCE), 'noTrial', 'but not after a success there');
  },
);

t.test('an old worker that fails a minority of its tasks is not failing', async (t) => {
  const rollout = Rollout.begin();
  rollout.submitFailed(['old']);
  times(3, () => rollout.succeed(rollout.start('old')));
  rollout.submitFailed(['old']);
  t.equal(rollout.routeNew(ONCE), 'noTrial');
});

t.test('if the new version has failed too, only a last attempt goes there', async (t) => {
  const rollout = Rollout.begin();
  rollout.compare();
  const id = rollout.submitFailed(['old']);
  t.equal(rollout.route(id), 'noTrial');

  rollout.failOn('old', id);
  t.equal(rollout.route(id), 'preferred');
  t.equal(rollout.failOn('new', id), 'rejected');
  t.equal(rollout.route(id), 'moved');
});

t.test('a task that has moved keeps its last attempt on a better old version', async (t) => {
  const rollout = Rollout.begin();
  rollout.compare();
  t.equal(rollout.route(rollout.submitFailed(['new', 'new', 'old'])), 'moved');
});

t.test('a last attempt that follows a wait on the old version is not sent away', async (t) => {
  const rollout = Rollout.begin();
  rollout.submitFailed(['new']);
  times(3, () => rollout.run(rollout.submitWoken('old'), 'new'));
  const id = rollout.run(rollout.submitFailed(['old'], TWICE), 'old');
  t.equal(rollout.route(rollout.suspend(rollout.finishStep(id))), 'noTrial');
});

t.test('if the old version is no better, a moved task comes back, and moves no more', async (t) => {
  const rollout = failOnBoth();
  const id = rollout.submitFailed(['new', 'new', 'old']);
  t.equal(rollout.route(id), 'preferred');
  t.equal(rollout.failOn('new', id), 'failed for good');
});

t.test('a task that has come back moves again once the old version has worked', async (t) => {
  const rollout = failOnBoth();
  const id = rollout.run(rollout.submitFailed(['new', 'new', 'old']), 'new');
  rollout.succeed(rollout.start('old'));
  t.equal(rollout.fail(id), 'rejected');
});

t.test('a task that has moved from the old version may move back', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.start('old');
  rollout.fail(id, STEP_MOVE);
  t.equal(rollout.failOn('new', id), 'rejected');
});

t.test('if the old version is no better, the last try of a step goes to the new', async (t) => {
  const rollout = failOnBoth();
  const id = rollout.start('old');
  t.equal(rollout.movesSteps(id), true);

  rollout.fail(id, STEP_MOVE);
  t.equal(rollout.route(id), 'preferred');
});

t.test(
  'tasks with one attempt go there too, if the breaker has seen all old workers fail',
  async (t) => {
    const rollout = failOnBoth(Rollout.begin().startWorker('second old', { version: 1 }));
    t.equal(rollout.routeNew(ONCE), 'noTrial');

    rollout.submitFailed(['second old']);
    t.equal(rollout.routeNew(ONCE), 'preferred');

    const retried = rollout.start('new', ONCE);
    rollout.fail(retried);
    rollout.apply({ type: 'retry', taskId: retried });
    t.equal(rollout.route(retried), 'noTrial', 'unless they have just failed');
  },
);

t.test('tasks with one attempt stay on an old version that has once done better', async (t) => {
  const rollout = Rollout.begin();
  rollout.compare();
  rollout.submitFailed(['old']);
  t.equal(rollout.routeNew(ONCE), 'noTrial');
});
