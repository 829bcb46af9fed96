/** How a thrown error is turned into structured fields, and how those fields are shown as text. */

import { splitReport } from '../../../../src/manager/api/handlers/nodes/reports.ts';
import {
  formatErrorChain,
  formatTitle,
  mentions,
  summarizeError,
} from '../../../../src/model/tasks/error-text.ts';
import { parseStack } from '../../../../src/shared/v8-stack.ts';
import { describeThrown } from '../../../../src/worker/executors/describe-thrown.ts';
import { errorToOutcome } from '../../../../src/worker/executors/errors.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import t from '../../../support/exact-tap.ts';

const withStack = <Thrown extends Error>(error: Thrown, ...calls: string[]): Thrown =>
  Object.assign(error, { stack: [String(error), ...calls].join('\n    at ') });

t.test('frames are read in every form that V8 writes', async (t) => {
  const frames = parseStack(
    [
      'Error: two',
      'lines',
      '    at Client.send [as post] (/srv/app/node_modules/mailer/index.js:10:3)',
      '    at async sendMail (file:///srv/app%20(old)/mail.js:4:9)',
      '    at C:\\app\\jobs.js:7:1\r',
      '    at new Promise (<anonymous>)',
      '    at async Promise.all (index 3)',
      '    at process.processTicksAndRejections (node:internal/process/task_queues:95:5) {',
    ].join('\n'),
  );

  // The columns are function, file, line, column, and whether the frame is in the user's code.
  t.same(frames.map(Object.values), [
    ['Client.send [as post]', '/srv/app/node_modules/mailer/index.js', 10, 3, false],
    ['sendMail', 'file:///srv/app%20(old)/mail.js', 4, 9, true],
    ['', 'C:\\app\\jobs.js', 7, 1, true],
    ['new Promise', '<anonymous>', null, null, false],
    ['Promise.all', 'index 3', null, null, false],
    ['process.processTicksAndRejections', 'node:internal/process/task_queues', 95, 5, false],
  ]);
});

t.test('a summary is one line with the root cause, and no stack', async (t) => {
  const summarize = (error: unknown): string => summarizeError(describeThrown(error).error ?? '');
  const root = new RangeError('no\n  space');
  t.equal(summarize(root), 'RangeError: no space');
  t.equal(
    summarize(new Error('not saved', { cause: new Error('between', { cause: root }) })),
    'Error: not saved, caused by RangeError: no space',
  );
  t.equal(
    summarize(new Error(`not saved: ${root.message}`, { cause: root })),
    'Error: not saved: no space',
  );
  t.equal(summarize(new Error(`wrapped: ${root.stack}`)), 'Error: wrapped: RangeError: no space');
  t.equal(summarize(new Error('x'.repeat(9000))).length, 500);
});

t.test(
  "a stack ends at the user's outermost frame, and stays whole if the user has none",
  async (t) => {
    const library = 'query (/srv/node_modules/pg/index.js:1:1)';
    const worker = 'run (/srv/node_modules/quorate-cluster/dist/lib/worker.cjs:1:1)';
    const listNames = (...frames: string[]) =>
      describeThrown(withStack(new Error('no'), ...frames)).errors[0]?.frames?.map(
        ({ functionName }) => functionName,
      );

    t.same(listNames(library, 'save (/srv/db.js:1:1)', library, 'mail (/srv/job.js:1:1)', worker), [
      'query',
      'save',
      'query',
      'mail',
    ]);
    t.same(listNames(library, worker), ['query', 'run']);
  },
);

t.test('a message that looks like frames, causes and a status stays a message', async (t) => {
  const message = 'no\n    at fake (/srv/fake.js:1:2)\n    status: 500\ncaused by: Error: fake';
  t.same(describeThrown(withStack(new Error(message), 'run (/srv/job.js:3:4)')).errors, [
    {
      name: 'Error',
      message,
      code: null,
      frames: [{ functionName: 'run', file: '/srv/job.js', line: 3, column: 4, isUser: true }],
    },
  ]);
});

t.test('the text of a chain has members, causes, statuses and stacks', async (t) => {
  const member = Object.assign(withStack(new Error('one'), '/srv/a.js:1:2'), { status: 429 });
  const error = withStack(new AggregateError([member], 'all', { cause: 'why' }), 'f (b.js:3:4)');
  t.same(formatErrorChain(describeThrown(error)).split('\n'), [
    'AggregateError: all',
    '    at f (b.js:3:4)',
    'including: Error: one (status 429)',
    '    at /srv/a.js:1:2',
    'caused by: why',
  ]);
  t.equal(formatErrorChain({ error: 'only\ntext', errors: [] }), 'only\ntext');
});

t.test('a member of an AggregateError is not called its cause', async (t) => {
  const many = new AggregateError([new RangeError('first'), new Error('second')], 'many');
  t.equal(describeThrown(many).error, 'AggregateError: many, including RangeError: first');
  t.equal(
    describeThrown(new Error('no result', { cause: many })).error,
    'Error: no result, caused by AggregateError: many, including RangeError: first',
  );
});

t.test('a cause that has no JSON does not replace the error', async (t) => {
  const { errors } = describeThrown(new Error('no', { cause: { toJSON: () => undefined } }));
  t.match(errors, [{ message: 'no' }]);
});

t.test('secrets are masked in every field, also where a message is cut', async (t) => {
  const secret = 'correct-horse-battery';
  // A message is cut at 4096 characters, which is in the middle of the second secret.
  const leak = () =>
    withStack(new Error(secret + '.'.repeat(4060) + secret), `${secret} (/${secret}.js:1:2)`);
  const error = new AggregateError([leak()], secret, { cause: leak() });

  const { result } = new SecretMask({ KEY: secret }).outcome(errorToOutcome(error));
  t.notOk(JSON.stringify(result).includes('correct'));
  t.match(result.errors[1]?.frames, [{ functionName: '***', file: '/***.js' }]);
});

t.test('the worker limits the size of errors, and so does the manager', async (t) => {
  /** Returns what the manager keeps of the errors in a worker's report. */
  const store = (errors: ReturnType<typeof describeThrown>['errors']) => {
    const item = { taskId: 'a', epoch: 1, state: 'failed', result: { errors } } as const;
    const stored = splitReport([item], 1000, (result) => result)[0]?.items[0];
    return stored?.state === 'failed' ? stored.result.errors : null;
  };

  const huge = new AggregateError([], 'x'.repeat(99_999));
  withStack(huge, ...Array(999).fill(`${'f'.repeat(120)} (a.js:1:2)`));
  Object.assign(huge, { cause: huge, errors: Array(999).fill(huge) });
  const { errors } = describeThrown(huge);

  // Five errors of the chain remain, with at most 4096 characters, 32 frames and 3 members.
  t.same(
    errors.map(({ message, frames, members }) => [message.length, frames?.length, members?.length]),
    [[4096, 32, 3], ...Array(4).fill([4096, 32, undefined])],
  );
  t.same(store(errors), errors);

  // If a worker sends oversized frames anyway, the manager drops them.
  const frame = { functionName: 'f'.repeat(2000), file: '', line: 1, column: 1, isUser: true };
  const error = { name: 'Error', message: 'no', code: null };
  t.same(store([{ ...error, frames: Array(256).fill(frame) }]), [error]);
});

t.test('a title shows the status, unless the message has it as a word', async (t) => {
  const toTitle = (message: string) => formatTitle({ name: '', message, code: null, status: 500 });
  t.equal(toTitle('failed with HTTP 500.'), 'failed with HTTP 500.');
  for (const message of ['GET /orders/500 failed', 'no order 15003', 'no product x-500'])
    t.equal(toTitle(message), `${message} (status 500)`);
});

t.test("a task's id does not pass for the flag that a refusal suggests", async (t) => {
  t.ok(mentions('To run it anyway: quorate retry --after-rollback a', '--after-rollback'));
  t.notOk(mentions('task ship--after-rollback cannot be retried', '--after-rollback'));
});
