/** What users see of a probation: the states of its handlers, and the words that describe them. */

import type { HandlerProbationView as Handler } from '../../../../src/protocol/schemas/probation.ts';
import {
  describeProbationWait,
  formatProbation,
  NOTHING_COMPARED,
} from '../../../../src/protocol/text/probation.ts';
import { times } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { ERROR, NON_RETRYABLE, REPORT, Rollout } from '../../../support/probation/rollout.ts';

const describeMail = (rollout: Rollout, scope?: string[]) => rollout.describe(scope)?.handlers[0];

const toHandler = (handler: string, state: Handler['state'], fields: Partial<Handler> = {}) => ({
  handler,
  state,
  successes: 0,
  strikes: 0,
  isWarmingUp: false,
  error: null,
  taskId: null,
  ...fields,
});

const format = (...handlers: Handler[]): string[] =>
  formatProbation({ version: 2, hadOldWorker: true, handlers });

t.test('a probation lists the handlers that the new version offers or has run', async (t) => {
  const rollout = new Rollout({}, { handlers: ['print', 'report'] }).update();
  t.equal(rollout.describe(), null);

  rollout.startWorker('new').succeed(rollout.start('new', REPORT));
  rollout.succeed(rollout.start('old', { run: { type: 'handler', name: 'print' } }));
  const report = toHandler('report', 'working', { successes: 1 });
  t.same(rollout.describe(), {
    version: 2,
    hadOldWorker: true,
    handlers: [toHandler('mail', 'untried'), report],
  });
  t.same(rollout.loseNode('new').describe()?.handlers, [report]);
});

t.test('a probation is shown until the next rollout begins', async (t) => {
  t.equal(Rollout.begin().wait(1).complete().describe()?.version, 2);
  t.equal(Rollout.begin().wait(1).abort().describe()?.version, 2);
  t.equal(Rollout.begin().wait(1).update().describe(), null);
  t.equal(Rollout.begin().wait(1).update().abort().describe(), null);
});

t.test('a handler is being compared for as long as the rollout waits for it', async (t) => {
  const rollout = Rollout.begin().strike();
  const details = { error: ERROR, taskId: 'job-2' };
  t.equal(describeMail(rollout.wait(29_999))?.isWarmingUp, true);
  t.same(describeMail(rollout.wait(30_000)), toHandler('mail', 'comparing', details));
  t.same(describeMail(rollout.wait(1)), toHandler('mail', 'inconclusive', details));

  t.equal(Rollout.begin().strike().abort().mailState, 'inconclusive');
  t.same(describeMail(rollout.pass()), toHandler('mail', 'passed', { successes: 3 }));
});

t.test('a handler whose new tasks have passed can still fail after a wait', async (t) => {
  const rollout = Rollout.begin().pass();
  t.equal(rollout.mailState, 'passed');

  rollout.failOn('new', rollout.submitWoken(), NON_RETRYABLE);
  rollout.wait(30_000);
  times(6, () => {
    rollout.succeed(rollout.run(rollout.submitWoken(), 'old'));
    rollout.wait(1000).failOn('new', rollout.submitWoken(), NON_RETRYABLE);
  });
  t.match(describeMail(rollout.abort()), { state: 'failed', strikes: 6, error: ERROR });
});

t.test('only a token that covers the queue of the failed task sees the details', async (t) => {
  const rollout = Rollout.begin().failOnNew(NON_RETRYABLE, { queue: 'billing' });
  t.match(describeMail(rollout, ['billing']), { error: ERROR, taskId: 'job-1' });
  t.match(describeMail(rollout, ['mail']), { state: 'comparing', error: null, taskId: null });
});

t.test('the text has a line for each state, with an error unless the rollout has it', async (t) => {
  const failure = { error: ERROR, taskId: 'a' };
  const lines = format(
    toHandler('mail', 'passed'),
    toHandler('print', 'passed'),
    toHandler('report', 'inconclusive', failure),
    toHandler('send', 'failed', failure),
  );
  t.same(lines, [
    'failed: handler send',
    `had errors, and no verdict: handler report (${ERROR})`,
    'passed: handlers mail, print',
  ]);
  t.same(formatProbation({ version: 2, hadOldWorker: false, handlers: [] }), [NOTHING_COMPARED]);
});

t.test('the text warns if a handler has had errors, and no verdict', async (t) => {
  const listWarnings = (state: Handler['state']) =>
    format(toHandler('mail', state)).filter((line) => /^warn/.test(line));
  t.match(listWarnings('inconclusive'), [/^warning: this version may be broken.*rollback/]);
  t.same([...listWarnings('working'), ...listWarnings('untried')], []);
});

t.test('the text says for which handlers the rollout is waiting', async (t) => {
  const describeWait = (...handlers: Handler[]) =>
    describeProbationWait({ version: 2, hadOldWorker: true, handlers });
  t.equal(describeWait(toHandler('mail', 'passed')), null);
  t.equal(
    describeWait(
      toHandler('mail', 'comparing', { strikes: 4 }),
      toHandler('print', 'untried'),
      toHandler('report', 'comparing', { successes: 2, isWarmingUp: true }),
    ),
    'waiting for tasks to succeed on the new version: handler mail (0 of 3 successes, 4 of 6 strikes), handler report (2 of 3 successes, 0 of 6 strikes; it has failed, but may still be warming up)',
  );
});
