/**
 * The mask is applied to everything that an attempt sends to the leader. secret-mask.test.ts has
 * its rules.
 */
import { type Handler, NonRetryableError } from '../../../../src/index.ts';
import type { HistoryWrite } from '../../../../src/model/steps/history.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { decodeValue, expand } from '../../../../src/shared/payload.ts';
import type { Executor } from '../../../../src/worker/executors/executor.ts';
import {
  createOutcome,
  type ExecutorHooks,
  finishedAttempt,
} from '../../../../src/worker/executors/executor.ts';
import { createHandlerExecutor } from '../../../../src/worker/executors/handler/handler.ts';
import { reportProgress } from '../../../../src/worker/executors/handler/progress.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { Attempt } from '../../../../src/worker/tasks/attempt.ts';
import { type LaunchOptions, launch } from '../../../../src/worker/tasks/launch.ts';
import { TaskLogs } from '../../../../src/worker/tasks/logs.ts';
import { maskSecrets } from '../../../../src/worker/tasks/outcomes.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { containing } from '../../../support/pattern.ts';
import { assignment } from '../../../support/worker/helpers.ts';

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

t.test(
  "a step's stored error hides the secrets of the service, in the first run too",
  async (t) => {
    const writes: HistoryWrite<unknown>[] = [];
    const write = async (_taskId: string, _epoch: number, sent: HistoryWrite<unknown>) => {
      writes.push(sent);
      return { verdict: 'accepted', length: writes.flatMap(({ entries }) => entries).length };
    };

    const fields = { command: `psql ${OF_SERVICE}`, host: 'db-1', [OF_SERVICE]: 1 };
    const cause = new Error(`${OF_SERVICE} db-1`);
    const pay: Handler = (_, { step }) =>
      step('pay', () =>
        Promise.reject(Object.assign(new NonRetryableError(OF_SERVICE, { cause }), fields)),
      ).catch((error) => [error.message, error.cause.message, error.command, error.host]);

    const clock = systemClock;
    const executor = createHandlerExecutor({
      handlers: { pay },
      clock,
      logger: silentLogger,
      maxBlockMs: null,
    });
    const options = {
      // A handler in a thread gets a copy of its resources.
      executors: {
        handler: {
          start: (...[assigned, hooks, resources]: Parameters<Executor['start']>) =>
            executor.start(assigned, hooks, structuredClone(resources)),
        },
      },
      logs: new TaskLogs(new ManualClock(), silentLogger),
      outbox: { write },
      secrets: () => null,
      serviceMask: new SecretMask({}, new SecretMask({ DATABASE: OF_SERVICE, HOST: 'db-1' })),
    };
    const run = { type: 'handler', name: 'pay', input: null } as const;
    const attempt = new Attempt({ ...assignment(1), run }, null);
    const { result } = await launch(attempt, options as unknown as LaunchOptions).done;

    t.same(decodeValue(result.payload ?? 'null'), ['***', '*** ***', 'psql ***', 'db-1']);
    const [failure] = writes
      .flatMap(({ entries }) => entries)
      .filter(({ kind }) => kind === 'failure');
    t.match(failure?.error, /\*\*\*/);
    t.notMatch(`${failure?.error} ${expand(failure?.payload ?? '')}`, containing(OF_SERVICE));
  },
);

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
