/** What a caller learns if the response to a submit is lost, and the repeated submit is refused. */

import { toRejectedResult } from '../../../../src/client/errors.ts';
import { QuorateClient, type QuorateError } from '../../../../src/client/index.ts';
import type { ErrorCode } from '../../../../src/protocol/errors.ts';
import { FakeCluster, type Interceptor, refusal } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

type Answer = ReturnType<Interceptor>;
type Submit = (client: QuorateClient) => Promise<unknown>;

const DETAIL = 'the reason of the manager';

/** An attempt that arrives at another time may get another answer. */
const PASSING_REFUSALS = [
  'tokenInvalid',
  'permissionDenied',
  'storageNearlyFull',
  'queueFull',
  'stateFull',
  'tooManyQueues',
  'uniqueConflict',
  'dependencyNotFound',
  'deadlineExceeded',
  'upgradeUnfinished',
] as const;

const submitTask: Submit = (client) =>
  client.submit({ id: 'a', run: { type: 'exec', argv: ['true'] } });
const submitWorkflow: Submit = (client) =>
  client.workflows.submit({ id: 'a', tasks: [{ id: 'b', run: { type: 'exec', argv: ['true'] } }] });
const runSchedule: Submit = (client) => client.schedules.run('a');

const refuseRequest = (code: ErrorCode): Answer => refusal(code, DETAIL);
const refuseTask = (code: ErrorCode): Answer => ({
  kind: 'ok',
  response: { results: [toRejectedResult('a', { code, detail: DETAIL })] } as never,
});

/** Gives each attempt the next of `answers`, and returns the error that the caller gets. */
async function getError(submit: Submit, answers: Answer[]): Promise<QuorateError> {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  cluster.intercept = ({ name }) =>
    /^(submit|trigger)/.test(name) ? (answers.shift() ?? null) : null;
  const client = new QuorateClient({
    managers: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(1),
  });

  const outcome = submit(client).catch((error: unknown) => error);
  await clock.advance(10_000);
  return (await outcome) as QuorateError;
}

const CASES = [
  ['a request with tasks', submitTask, refuseRequest],
  ['one task of a request', submitTask, refuseTask],
  ['a workflow', submitWorkflow, refuseRequest],
  ['the run of a schedule', runSchedule, refuseRequest],
] as const;

for (const [subject, submit, refuse] of CASES) {
  t.test(`the refusal of ${subject} does not hide an earlier attempt`, async (t) => {
    for (const code of PASSING_REFUSALS) {
      const repeated = await getError(submit, ['lose', refuse(code)]);
      t.equal(repeated.code, 'outcomeUnknown', `${code} after a lost response`);
      t.match(repeated.message, new RegExp(` a may have been submitted.*${DETAIL}`));

      const first = await getError(submit, [refusal('noLeader'), refuse(code)]);
      t.equal(first.code, code, `${code} after an attempt that had no effect`);
    }
  });

  t.test(`a conclusive refusal of ${subject} keeps its code after a lost response`, async (t) => {
    for (const code of ['invalidRequest', 'taskConflict'] as const) {
      const error = await getError(submit, ['lose', refuse(code)]);
      t.equal(error.code, code);
    }
  });
}
