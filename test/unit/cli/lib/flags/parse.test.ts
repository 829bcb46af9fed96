/** How the CLI parses the values of flags, and how it reports errors. */
import {
  parseConstraint,
  parseCpuMillis,
  parseDurationFlag,
  parseManagerAddresses,
  parseMemoryMiB,
  parsePair,
} from '../../../../../src/cli/lib/flags/parse.ts';
import { buildTaskRequest } from '../../../../../src/cli/lib/tasks/flags.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import {
  EXIT,
  ExitError,
  formatError,
  toExitCode,
  UsageError,
} from '../../../../../src/terminal/exit.ts';
import t from '../../../../support/exact-tap.ts';

const usageError = (words: RegExp) => ({ name: 'UsageError', message: words });
const fixedId = () => 'fixed';

t.test('durations need a unit, and units can be combined', async (t) => {
  const good: Record<string, number> = {
    '0': 0,
    '250ms': 250,
    '30s': 30_000,
    '5m': 300_000,
    '2h': 7_200_000,
    '1d': 86_400_000,
    '1.5s': 1500,
    '1m30s': 90_000,
  };
  for (const [text, ms] of Object.entries(good))
    t.equal(parseDurationFlag(text, '--timeout'), ms, text);

  for (const text of ['', '5', '-1s', '5 s', 's', '1w', '1s!', 'NaN', '1e3s'])
    t.throws(
      () => parseDurationFlag(text, '--timeout'),
      usageError(/^--timeout .*30s/),
      JSON.stringify(text),
    );
});

t.test('memory is given in MiB, and CPU in cores', async (t) => {
  for (const [text, miB] of Object.entries({
    '512': 512,
    '512MiB': 512,
    '2GiB': 2048,
    '0.5GiB': 512,
    '1TiB': 1_048_576,
    // Decimal units are converted and rounded up: 512 MB are 488.3 MiB.
    '1MB': 1,
    '512MB': 489,
    '512Mi': 512,
    '2Gi': 2048,
    '2G': 1908,
    '1025Ki': 2,
  }))
    t.equal(parseMemoryMiB(text, '--memory'), miB, text);

  for (const text of ['', '-1', '512m', '2iB', '1 GiB', 'GiB', '1gib'])
    t.throws(() => parseMemoryMiB(text, '--memory'), usageError(/512MiB/), JSON.stringify(text));

  for (const [text, millis] of Object.entries({
    '2': 2000,
    '0.5': 500,
    '1.005': 1005,
    '500m': 500,
    '2cores': 2000,
    '1core': 1000,
  }))
    t.equal(parseCpuMillis(text, '--cpu'), millis, text);

  for (const text of ['', '-3', '1.5m', '0.0001', 'two'])
    t.throws(
      () => parseCpuMillis(text, '--cpu'),
      usageError(/2 or 0\.5, .*500m/),
      JSON.stringify(text),
    );
});

t.test('constraints are parsed from expressions such as "zone in a,b"', async (t) => {
  const good: Record<string, unknown> = {
    'zone in a,b': { label: 'zone', operator: 'in', values: ['a', 'b'] },
    ' zone  in  a , b ': { label: 'zone', operator: 'in', values: ['a', 'b'] },
    'zone notin a': { label: 'zone', operator: 'notIn', values: ['a'] },
    'zone not in a': { label: 'zone', operator: 'notIn', values: ['a'] },
    'zone notIn a': { label: 'zone', operator: 'notIn', values: ['a'] },
    'zone=a': { label: 'zone', operator: 'in', values: ['a'] },
    'zone!=a': { label: 'zone', operator: 'notIn', values: ['a'] },
    gpu: { label: 'gpu', operator: 'exists' },
    'gpu exists': { label: 'gpu', operator: 'exists' },
    '!gpu': { label: 'gpu', operator: 'notExists' },
    'gpu notexists': { label: 'gpu', operator: 'notExists' },
  };
  for (const [text, value] of Object.entries(good))
    t.strictSame(parseConstraint(text), value, text);

  for (const text of [
    '',
    '=',
    'zone in',
    'zone in ,',
    'zone=',
    'zone=a=b',
    '!gpu exists',
    'zone is a',
  ])
    t.throws(() => parseConstraint(text), usageError(/'zone in a,b'/), JSON.stringify(text));
});

t.test('manager addresses are base URLs or HOST:PORT', async (t) => {
  t.strictSame(parseManagerAddresses('http://a:1, https://b:2/,', '--managers'), [
    'http://a:1',
    'https://b:2',
  ]);
  t.strictSame(parseManagerAddresses('a:1,[::1]:2', '--managers'), [
    'http://a:1',
    'http://[::1]:2',
  ]);
  t.strictSame(
    parseManagerAddresses('a:1,http://b:2', '--managers', (address) => `https://${address}`),
    ['https://a:1', 'http://b:2'],
  );

  for (const text of ['', ',', 'ftp://a', 'http://a/v1', 'http://a?x=1', 'nonsense', 'a:99999'])
    t.throws(
      () => parseManagerAddresses(text, '--managers'),
      usageError(/127\.0\.0\.1:7101|HOST:PORT/),
      JSON.stringify(text),
    );
});

t.test('NAME=VALUE is split at the first equals sign', async (t) => {
  t.strictSame(parsePair('A=', '--env'), ['A', '']);
  t.strictSame(parsePair('A=b=c', '--env'), ['A', 'b=c']);
  for (const text of ['A', '=b', ''])
    t.throws(() => parsePair(text, '--env'), usageError(/NAME=VALUE/), JSON.stringify(text));
});

t.test('flags are turned into a task request', async (t) => {
  t.strictSame(
    buildTaskRequest({}, ['echo', '--json'], fixedId),
    { id: 'fixed', run: { type: 'exec', argv: ['echo', '--json'] } },
    'flags after the command belong to it',
  );

  t.strictSame(
    buildTaskRequest(
      {
        id: 'job-1',
        priority: '-5',
        cpu: '2',
        memory: '1GiB',
        slots: '2',
        constraint: ['zone in a,b', '!spot'],
        maxAttempts: '3',
        backoff: '1s',
        maxBackoff: '1m',
        backoffJitter: '.5',
        nonRetryableExitCodes: '64,78',
        unique: 'nightly',
        uniqueTtl: '1h',
        onConflict: 'ignore',
        label: ['team=a'],
        runAt: '2026-12-24T18:00:00+01:00',
        delay: '90s',
        startDeadline: '2026-12-24T20:00:00Z',
        deadline: '2026-12-24T21:00:00Z',
        timeout: '5m',
        stopTimeout: '0',
        env: ['A=1', 'B='],
        cwd: '/srv',
        stopSignal: 'int',
        mergeOutput: true,
        childTimeout: '1s',
      },
      ['make', 'all'],
      fixedId,
    ),
    {
      id: 'job-1',
      run: {
        type: 'exec',
        argv: ['make', 'all'],
        env: { A: '1', B: '' },
        cwd: '/srv',
        stopSignal: 'SIGINT',
        mergeOutput: true,
        childTimeout: 1000,
      },
      priority: -5,
      resources: { cpuMillis: 2000, memoryMiB: 1024, slots: 2 },
      constraints: [
        { label: 'zone', operator: 'in', values: ['a', 'b'] },
        { label: 'spot', operator: 'notExists' },
      ],
      maxAttempts: 3,
      backoff: { delay: 1000, maxDelay: 60_000, jitter: 0.5 },
      nonRetryableExitCodes: [64, 78],
      unique: { key: 'nightly', ttl: 3_600_000, onConflict: 'ignore' },
      labels: { team: 'a' },
      runAt: '2026-12-24T18:00:00+01:00',
      delay: 90_000,
      startDeadline: '2026-12-24T20:00:00Z',
      deadline: '2026-12-24T21:00:00Z',
      timeout: 300_000,
      stopTimeout: 0,
    },
    'every flag',
  );

  t.strictSame(buildTaskRequest({ handler: 'resize', input: '{"w":1}' }, [], fixedId), {
    id: 'fixed',
    run: { type: 'handler', name: 'resize', input: { w: 1 } },
  });
});

t.test('missing, conflicting and invalid task flags are usage errors', async (t) => {
  t.throws(
    () => buildTaskRequest({}, [], fixedId),
    usageError(/nothing to run: quorate submit \[flags\] -- COMMAND/),
  );
  t.throws(
    () => buildTaskRequest({}, [], fixedId, 'run'),
    usageError(/nothing to run: quorate run \[flags\] -- COMMAND/),
  );
  t.throws(
    () => buildTaskRequest({ handler: 'x' }, ['ls'], fixedId),
    usageError(/both --handler x and the command "ls"/),
  );
  t.throws(
    () => buildTaskRequest({ handler: 'x', env: ['A=1'] }, [], fixedId),
    usageError(/--env is for commands/),
  );
  t.throws(
    () => buildTaskRequest({ handler: 'x', stopSignal: 'INT' }, [], fixedId),
    usageError(/--stop-signal is for commands/),
  );
  t.throws(
    () => buildTaskRequest({ stopSignal: 'NOTHING' }, ['ls'], fixedId),
    usageError(/there is no such signal/),
  );
  t.throws(
    () => buildTaskRequest({ input: '1' }, ['ls'], fixedId),
    usageError(/--input is for handlers/),
  );
  t.throws(
    () => buildTaskRequest({ handler: 'x', input: '{' }, [], fixedId),
    usageError(/--input: not JSON/),
  );
  t.throws(() => buildTaskRequest({ id: 'a b' }, ['ls'], fixedId), usageError(/"a b": not an id/));
  t.throws(
    () => buildTaskRequest({ priority: '1001' }, ['ls'], fixedId),
    usageError(/-1000 to 1000/),
  );
});

t.test('every error has a one-line message', async (t) => {
  t.equal(
    formatError(new QuorateError('taskNotFound', 'task x: there is none\n  ask again')),
    'error [taskNotFound]: task x: there is none ask again',
  );
  t.equal(formatError(new UsageError('--x: no')), 'error [usage]: --x: no');
  t.equal(
    formatError(Object.assign(new Error('EACCES: permission denied, mkdir x'), { code: 'EACCES' })),
    'error [systemError]: EACCES: permission denied, mkdir x',
  );
  t.equal(
    formatError(Object.assign(new Error('no'), { code: 'ERR_INVALID_ARG_TYPE' })),
    'error [internal]: no',
  );
  t.equal(formatError('thrown text'), 'error [internal]: thrown text');
});

t.test('every error has a meaningful exit code', async (t) => {
  t.equal(toExitCode(new UsageError('no')), EXIT.usage);
  t.equal(toExitCode(new ExitError(42)), 42);
  t.equal(toExitCode(new Error('anything')), EXIT.failed);

  const exitCodes = {
    invalidRequest: 2,
    bodyTooLarge: 2,
    taskNotFound: 4,
    nodeNotFound: 4,
    taskConflict: 5,
    taskFinished: 5,
    tooManyManagers: 5,
    nodeConflict: 5,
    rolloutFailed: 1,
    rolloutIncomplete: 1,
    drainIncomplete: 1,
    noLeader: 3,
    notReady: 3,
    outcomeUnknown: 3,
    overloaded: 3,
    shuttingDown: 3,
    internal: 1,
  } as const;
  for (const [code, exit] of Object.entries(exitCodes))
    t.equal(toExitCode(new QuorateError(code as keyof typeof exitCodes, 'x')), exit, code);
});
