/** What users see of a probation: the states of its handlers, and the words that describe them. */

import { formatProbation, NOTHING_COMPARED } from '../../../src/protocol/probation-text.js';
import type { ProbationView } from '../../../src/protocol/schemas/probation.js';
import t from '../../exact-tap.js';
import { times } from '../cluster/refusals/story.js';
import { BAD_SCHEMA, ERROR, MISMATCH, REPORT, Rollout, STEP_MOVE } from './rollout.js';

type Handler = ProbationView['handlers'][number];

const describeMail = (rollout: Rollout, scope?: string[]) => rollout.describe(scope)?.handlers[0];

const toHandler = (handler: string, state: Handler['state'], fields: Partial<Handler> = {}) => ({
  handler,
  state,
  error: null,
  taskIds: [],
  ...fields,
});

const format = (...handlers: Handler[]): string[] =>
  formatProbation({ version: 2, hadOldWorker: true, handlers });

t.test('a probation lists the handlers that the new version offers or has run', async (t) => {
  const rollout = new Rollout({}, { handlers: ['print'] }).update();
  t.equal(rollout.describe(), null);

  rollout.startWorker('new').succeed(rollout.start('new', REPORT));
  t.same(rollout.describe(), {
    version: 2,
    hadOldWorker: true,
    handlers: [toHandler('mail', 'untried'), toHandler('report', 'passed')],
  });
  t.same(rollout.loseNode('new').describe()?.handlers, [toHandler('report', 'passed')]);
});

t.test('a probation is shown until the next rollout begins', async (t) => {
  t.equal(Rollout.begin().wait(1).complete().describe()?.version, 2);
  t.equal(Rollout.begin().wait(1).abort().describe()?.version, 2);
  t.equal(Rollout.begin().wait(1).update().describe(), null);
  t.equal(Rollout.begin().wait(1).update().abort().describe(), null);
});

t.test('a handler is being compared for as long as the rollout waits for it', async (t) => {
  const rollout = Rollout.begin();
  const details = { error: ERROR, taskIds: [rollout.compare()] };
  t.same(describeMail(rollout.wait(29_999)), toHandler('mail', 'comparing', details));
  t.same(describeMail(rollout.wait(1)), toHandler('mail', 'inconclusive', details));

  const aborted = Rollout.begin();
  aborted.compare();
  t.equal(aborted.abort().mailState, 'inconclusive');
});

t.test('a handler that has passed is compared again after a stepMismatch', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('new'));
  times(3, () => rollout.compare({}, MISMATCH));
  t.equal(rollout.mailState, 'comparing', 'it has failed only once the rollout has');
  t.equal(rollout.abort().mailState, 'failed');
});

t.test('the error is that of the verdict, or else that with the most evidence', async (t) => {
  const rollout = Rollout.begin();
  times(2, () => rollout.compare({}, { ...BAD_SCHEMA, error: 'twice' }));
  rollout.compare({}, { ...MISMATCH, error: 'mismatch' });
  const id = rollout.failStep(rollout.start('new'), 'send', 1, 'never compared');
  rollout.fail(id, STEP_MOVE);
  t.equal(describeMail(rollout)?.error, 'twice');

  rollout.compare({}, { ...BAD_SCHEMA, error: 'three times' });
  times(2, () => rollout.compare({}, { ...MISMATCH, error: 'mismatch' }));
  t.equal(describeMail(rollout.abort())?.error, 'mismatch');
});

t.test('only a token that covers the queues of the failed tasks sees the details', async (t) => {
  const rollout = Rollout.begin();
  rollout.compare({ queue: 'billing' });
  t.equal(describeMail(rollout, ['billing'])?.error, ERROR);
  t.same(describeMail(rollout, ['mail']), toHandler('mail', 'comparing'));
});

t.test('the text has a line for each state, with an error unless the rollout has it', async (t) => {
  const failure = { error: ERROR, taskIds: ['a'] };
  const lines = format(
    toHandler('mail', 'passed'),
    toHandler('print', 'passed'),
    toHandler('report', 'inconclusive', failure),
    toHandler('send', 'failed', failure),
  );
  t.same(lines, [
    'failed: handler send',
    `had errors, but the comparison was inconclusive: handler report (${ERROR})`,
    'passed: handlers mail, print',
  ]);
  t.same(formatProbation({ version: 2, hadOldWorker: false, handlers: [] }), [NOTHING_COMPARED]);
});

t.test('the text warns if a task has succeeded only on the old version', async (t) => {
  const listWarnings = (handler: Handler) => format(handler).filter((line) => /^warn/.test(line));
  t.match(listWarnings(toHandler('mail', 'inconclusive', { taskIds: ['a'] })), [
    /^warning: handler mail may be broken, because task a failed on this version /,
  ]);
  t.same(listWarnings(toHandler('mail', 'inconclusive')), []);
  t.same(listWarnings(toHandler('mail', 'comparing', { taskIds: ['a'] })), []);
});
