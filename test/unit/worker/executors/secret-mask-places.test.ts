/**
 * The mask is applied to everything that an attempt sends to the leader. secret-mask.test.ts has
 * its rules.
 */
import type { Assignment } from '../../../../src/protocol/schemas/workers.js';
import { silentLogger } from '../../../../src/shared/logger.js';
import {
  createOutcome,
  type ExecutorHooks,
  finishedAttempt,
} from '../../../../src/worker/executors/executor.js';
import { reportProgress } from '../../../../src/worker/executors/handler/progress.js';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.js';
import { Attempt } from '../../../../src/worker/tasks/attempt.js';
import { type LaunchOptions, launch } from '../../../../src/worker/tasks/launch.js';
import { TaskLogs } from '../../../../src/worker/tasks/logs.js';
import { maskSecrets } from '../../../../src/worker/tasks/outcomes.js';
import t from '../../../support/exact-tap.js';
import { ManualClock } from '../../../support/manual-clock.js';
import { assignment } from '../../../support/worker/helpers.js';

const OWN = 'secret-of-the-task';
const OF_SERVICE = 'secret-of-the-service';
const BOTH = `${OWN} ${OF_SERVICE}`;
const WITH_SECRET = { secrets: ['shop:KEY'], secretValues: { 'shop:KEY': OWN } };
const SERVICE_MASK = new SecretMask({}, new SecretMask({ DATABASE: OF_SERVICE }));

/** Launches an attempt, and returns its hooks. `sent` has what the worker would send. */
function start(fields: Partial<Assignment>, serviceMask: SecretMask | null) {
  const attempt = new Attempt({ ...assignment(1), ...fields }, null);
  const sent: unknown[] = [];
  const send = async (_taskId: string, _epoch: number, report: unknown) => sent.push(report);
  let hooks!: ExecutorHooks;

  const handler = {
    start(_: Assignment, given: ExecutorHooks) {
      hooks = given;
      return finishedAttempt(createOutcome('succeeded', {}));
    },
  };
  const options = {
    executors: { handler },
    logs: new TaskLogs(new ManualClock(), silentLogger),
    outbox: { running: send, write: send },
    secrets: () => null,
    serviceMask,
  };
  launch(attempt, options as unknown as LaunchOptions);
  return { attempt, hooks, sent };
}

t.test("logs, progress and errors hide the task's secrets, and those of its service", async (t) => {
  const cases: [Partial<Assignment>, SecretMask | null, expected: string][] = [
    [{}, null, BOTH],
    [WITH_SECRET, null, `*** ${OF_SERVICE}`],
    [{}, SERVICE_MASK, `${OWN} ***`],
    [WITH_SECRET, SERVICE_MASK, '*** ***'],
  ];

  for (const [fields, serviceMask, expected] of cases) {
    const { attempt, hooks, sent } = start(fields, serviceMask);
    hooks.output.write('stdout', Buffer.from(`${BOTH}\n`));
    hooks.output.write('stderr', Buffer.from(`${BOTH}\n`));
    t.equal(hooks.output.result().output, `${expected}\n${expected}\n`);

    hooks.progress(null, BOTH);
    hooks.progress(1, null);
    t.match(sent, [{ message: expected }, { message: null }]);
    t.equal(maskSecrets(attempt, createOutcome('failed', { error: BOTH })).result.error, expected);
  }
});

t.test("a step's error hides the secrets of the service, but its stored copy stays", async (t) => {
  const { hooks, sent } = start({}, SERVICE_MASK);
  const withError = (error: string) => ({
    seq: 1,
    values: [],
    entries: [
      { kind: 'begin', name: 'pay' },
      { kind: 'failure', name: 'pay', error, payload: OF_SERVICE },
    ] as const,
  });

  await hooks.openHistory?.().write(withError(OF_SERVICE));
  hooks.resume?.('t1', 1, withError(OF_SERVICE));
  const { rulesVersion } = assignment(1);
  t.same(sent, [{ ...withError('***'), rulesVersion }, withError('***')]);
});

t.test('the digest that a preflight has found is not masked, but its error is', async (t) => {
  const attempt = new Attempt({ ...assignment(1), preflight: {} } as Assignment, null);
  attempt.mask = new SecretMask({ PIN: '123456789012' });
  const getResult = (state: 'succeeded' | 'failed') =>
    maskSecrets(attempt, createOutcome(state, { payload: '"sha256:123456789012"' })).result;

  t.equal(getResult('succeeded').payload, '"sha256:123456789012"');
  t.equal(getResult('failed').payload, undefined);

  const job = start(WITH_SECRET, null).attempt;
  t.equal(maskSecrets(job, createOutcome('succeeded', { payload: OWN })).state, 'failed');
});

t.test('the data of a progress report is refused if it contains a secret', async (t) => {
  const { hooks, sent } = start({}, null);
  const report = (data: object) => reportProgress(hooks, data, null, { KEY: OWN });

  t.throws(() => report({ key: OWN }), { code: 'invalidProgress', message: /the secret KEY/ });
  report({ page: 1 });
  t.match(sent, [{ data: { page: 1 } }]);
});
