/**
 * Failures with the same fingerprint form one error group. test/fixtures/errors has recorded
 * failures, each labelled with its true cause.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runInThisContext } from 'node:vm';
import { transformSync } from 'esbuild';
import {
  describeFailure,
  type FailedTask,
  getFingerprint,
} from '../../../../../../src/manager/api/handlers/failures/fingerprint.ts';
import { findStatus } from '../../../../../../src/manager/api/handlers/failures/message.ts';
import { NO_RESULT } from '../../../../../../src/model/task.ts';
import { errorToOutcome } from '../../../../../../src/worker/executors/errors.ts';
import t from '../../../../../support/exact-tap.ts';
import { packageRoot } from '../../../../../support/package-root.ts';

function readRecorded(set: string) {
  const lines = readFileSync(join(packageRoot(), `test/fixtures/errors/${set}.ndjson`), 'utf8');
  return lines
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as { cause: string; task: FailedTask });
}

/** The causes that are split into several groups, or share a group with another. */
function findMisgrouped(set: string): string[] {
  const rows = readRecorded(set).map(({ cause, task }) => ({
    cause,
    fingerprint: getFingerprint(task),
  }));

  const wrong = rows.filter((a) =>
    rows.some((b) => (a.cause === b.cause) !== (a.fingerprint === b.fingerprint)),
  );
  return [...new Set(wrong.map(({ cause }) => cause))];
}

t.test(
  'the causes of real libraries and programs are one group each, in two releases',
  async (t) => {
    t.same(findMisgrouped('first'), []);
    // A single message does not show which of its words are data (docs/reference/task-errors.md).
    const knownMisgrouped = ['text person', 'provider Stripe', 'provider PayPal', 'progress'];
    t.same(findMisgrouped('second'), knownMisgrouped);
  },
);

t.test(
  "a mail server's 421 and 550 are told apart at each step of nodemailer and smtplib",
  async (t) => {
    t.same(findMisgrouped('mail'), []);

    const withoutStatus = readRecorded('mail').filter(({ cause, task }) =>
      describeFailure(task).chain.every(({ status }) => !cause.endsWith(` ${status}`)),
    );
    t.same([...new Set(withoutStatus.map(({ cause }) => cause))], []);
  },
);

const toTask = (fields: object): FailedTask => ({
  id: 'task' as never,
  run: { type: 'handler', name: 'job', input: null },
  labels: {},
  group: '',
  nodeId: null,
  result: NO_RESULT,
  attempts: [],
  finishedAt: 1,
  ...fields,
});

/** A task that has failed with the error that `run` throws. */
function catchTask(run: () => void): FailedTask {
  try {
    run();
  } catch (error) {
    return toTask({ result: errorToOutcome(error).result });
  }
  throw new Error('it did not throw');
}

t.test(
  'a group survives a new bundle, but another function or file is another group',
  async (t) => {
    /** Bundles and runs a file in which the function `name` throws. `before` is code above it. */
    const fingerprintOf = (
      filename: string,
      name: string,
      before = '',
      { minify = false } = {},
    ): string => {
      const source = `${before}; function ${name}(id) { throw new Error('no row ' + id); } ${name}(1); ${name}(2)`;
      const { code } = transformSync(source, { minify, format: 'iife' });
      return getFingerprint(catchTask(() => runInThisContext(code, { filename })));
    };
    const otherCode = 'function other(a) { return [a, other] } other(other(1)); other(2)';

    t.equal(
      fingerprintOf('/v1/main-3F2ABC1Q.js', 'load', '', { minify: true }),
      fingerprintOf('/v2/main-ZZK7PQ2X.js', 'load', otherCode, { minify: true }),
    );
    t.equal(
      fingerprintOf('/v1/app.5d41402abc4b.js', 'load'),
      fingerprintOf('/v2/app.7b52009b64fd.js', 'load', otherCode),
    );
    t.not(fingerprintOf('/v1/app.js', 'load'), fingerprintOf('/v1/app.js', 'save'));
    t.not(fingerprintOf('/v1/app.js', 'load'), fingerprintOf('/v1/customer.js', 'load'));
  },
);

t.test('a lost attempt is the failure, not the error of the attempt before it', async (t) => {
  const { result } = errorToOutcome(new Error('earlier'));
  const lostOn = (nodeId: string) =>
    toTask({
      nodeId,
      result,
      attempts: [
        {
          outcome: 'lost',
          reason: `node ${nodeId} was lost: no heartbeat`,
          errors: [],
          finishedAt: 1,
        },
      ],
    });

  t.equal(describeFailure(lostOn('oak')).summary, 'node oak was lost: no heartbeat');
  t.equal(getFingerprint(lostOn('oak')), getFingerprint(lostOn('birch')));
  t.not(getFingerprint(lostOn('oak')), getFingerprint(toTask({ result })));
});

t.test(
  "a container's group ignores the image tag, and the output if it ran out of memory",
  async (t) => {
    const fingerprintOf = (image: string, output: string, code: string | null = null): string => {
      const errors = code === null ? [] : [{ name: 'Error', message: 'it took too much', code }];
      const result = { ...NO_RESULT, exitCode: 137, error: 'exited with code 137', output, errors };
      return getFingerprint(toTask({ run: { type: 'container', image }, result }));
    };

    t.equal(
      fingerprintOf('host:5000/etl:1.2', 'reading', 'outOfMemory'),
      fingerprintOf('etl@sha256:ab', 'sorting', 'outOfMemory'),
    );
    t.equal(fingerprintOf('etl:1', 'reading'), fingerprintOf('etl:2', 'sorting'));
    t.not(fingerprintOf('etl', '', 'outOfMemory'), fingerprintOf('etl', ''));
    t.not(fingerprintOf('etl', ''), fingerprintOf('backup', ''));
  },
);

t.test('a number is a status only where the message says so', async (t) => {
  for (const text of ['HTTP/1.1 429', 'status=429', 'GET /a -> 429', 'hook: Too Many Requests'])
    t.equal(findStatus(text), 429, text);

  for (const text of [
    'SMTP 421 try later',
    'smtp: 421 try later',
    'SMTP 421-try later',
    'Message failed: 421-Too many messages',
    'SMTPError: 421 try later',
    'Invalid login: 421 try later',
    "Can't send mail - all recipients were rejected: 421 try later",
    'the SMTP server said: 421',
    'refused: 421-4.7.0 try later',
    "(421, b'try later')",
  ])
    t.equal(findStatus(text), 421, text);

  for (const text of [
    'order 404 not found',
    'SMTP timeout after 500 ms',
    'smtp.example.com:587 is down',
    'connect ECONNREFUSED smtp:587',
    'no greeting (smtpPort=587)',
    'no handshake with SMTPS 465',
    'SMTP 500-600 recipients',
    'failed with 500 rows',
    'code 4040',
    'Conflict of names',
  ])
    t.equal(findStatus(text), null, text);
});

t.test('of a thrown object, only the fields that describe an error are stored', async (t) => {
  const { error } = errorToOutcome({ code: 'DENIED', status: 403, headers: { key: 'k' } }).result;
  t.equal(error, 'the handler threw {"code":"DENIED"} (status 403)');
});
