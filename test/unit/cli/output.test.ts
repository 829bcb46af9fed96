/** What the CLI prints for tables and tasks, its exit codes, and the task lines that it reads. */
import { formatExplanation } from '../../../src/cli/commands/explain.ts';
import handlers from '../../../src/cli/lib/sample-handlers.ts';
import { formatFailure, toTaskExitCode } from '../../../src/cli/lib/tasks/follow.ts';
import { formatTaskState } from '../../../src/cli/lib/tasks/progress.ts';
import { parseTaskLine } from '../../../src/cli/lib/tasks/submit-file.ts';
import {
  formatLabels,
  formatRun,
  formatTaskDetail,
  formatTaskTable,
} from '../../../src/cli/lib/text/describe.ts';
import { formatProgressLine } from '../../../src/cli/lib/text/progress-bar.ts';
import { formatFields, formatTable } from '../../../src/cli/lib/text/table.ts';
import { type SpecRequest, specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { compileValidator } from '../../../src/manager/api/http/validate.ts';
import { taskId } from '../../../src/model/ids.ts';
import { TASK_ROWS } from '../../../src/model/options/task.ts';
import { TASK_OPTIONS } from '../../../src/model/task.ts';
import { optionsOf } from '../../../src/model/tasks/spec.ts';
import { pluralize } from '../../../src/model/text/counts.ts';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import type { Explanation } from '../../../src/protocol/schemas/explanation.ts';
import { TaskRequestSchema } from '../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { formatError } from '../../../src/terminal/exit.ts';
import { formatCount, formatDuration } from '../../../src/terminal/output.ts';
import t from '../../support/exact-tap.ts';

const NOW_MS = Date.UTC(2026, 0, 2, 3, 4, 5);

function task(change: Partial<TaskView> = {}): TaskView {
  return {
    kind: 'job',
    pendingReason: null,
    id: 'job-1',
    state: 'running',
    run: { type: 'exec', argv: ['sha256sum', 'a file'], env: {}, cwd: null },
    ...TASK_OPTIONS,
    queue: 'batch',
    resources: { cpuMillis: 500, memoryMiB: 64, slots: 1 },
    constraints: [{ label: 'zone', operator: 'in', values: ['a', 'b'] }],
    attempt: 1,
    maxAttempts: 3,
    logRetention: 0,
    epoch: 7,
    nodeId: 'n1',
    cancelRequested: false,
    deadlineMissed: false,
    lostAttempts: 0,
    stuckAt: 0,
    evicted: false,
    revocation: null,
    rejections: [],
    replacedBy: null,
    backoff: { delay: 0, maxDelay: 0, jitter: 0 },
    stopTimeout: 1000,
    backoffUntil: 0,
    quarantinedUntil: 0,
    submittedAt: NOW_MS - 5000,
    retriedAt: 0,
    finishedAt: null,
    revision: 9,
    submittedRevision: 8,
    progress: null,
    attempts: [],
    result: null,
    ...change,
  };
}

const result = (
  change: Partial<NonNullable<TaskView['result']>>,
): NonNullable<TaskView['result']> => ({
  exitCode: null,
  signal: null,
  output: '',
  outputTruncated: false,
  stdoutMasked: false,
  outputHasGap: false,
  outputOffset: 0,
  outputSegments: [],
  outputBase64: null,
  value: null,
  error: null,
  errors: [],
  nonRetryable: false,
  ...change,
});

const attempt = (
  outcome: 'failed' | 'timedOut' | 'lost' | 'succeeded',
  reason: string | null = null,
): TaskView['attempts'][number] => ({
  attempt: 1,
  epoch: 7,
  nodeId: 'n1',
  assignedAt: NOW_MS - 4000,
  startedAt: NOW_MS - 3900,
  finishedAt: NOW_MS - 1000,
  outcome,
  reason,
  errors: [],
});

t.test(
  'a table is aligned, truncated to the terminal width, and free of control characters',
  async (t) => {
    const columns = [
      { title: 'ID' },
      { title: 'N', align: 'right' as const },
      { title: 'TEXT', shrinks: true },
    ];
    t.equal(
      formatTable(columns, [
        ['a', '1', 'short'],
        ['bbb', '22', 'x'],
      ]),
      ['ID    N  TEXT', 'a     1  short', 'bbb  22  x'].join('\n'),
    );

    // The third argument is the width of the terminal.
    const narrow = formatTable(columns, [['a', '1', 'x'.repeat(100)]], 30).split('\n');
    t.ok(
      narrow.every((line) => line.length <= 30),
      narrow.join('|'),
    );
    t.match(narrow[1], /…$/);

    const hostile = formatTable(columns, [['a', '1', 'bell\u0007 clear\u001b[2J']]);
    t.notOk(hostile.includes('\u0007') || hostile.includes('\u001b[2J'), hostile);

    t.equal(
      formatFields([
        ['a', '1'],
        ['long', '2'],
      ]),
      'a     1\nlong  2',
    );
  },
);

const ID_AND_TEXT = [{ title: 'ID' }, { title: 'TEXT', shrinks: true }];

t.test('a long cell does not lengthen other rows, even in a table of 200,000 rows', async (t) => {
  const long = task({ run: { type: 'handler', name: 'big', input: 'x'.repeat(1 << 20) } });
  const drawn = formatTaskTable(
    [long, ...Array.from({ length: 600 }, (_, index) => task({ id: `job-${index}` }))],
    NOW_MS,
  );
  t.ok(
    drawn.split('\n').every((line) => line.length < 300),
    'RUN is truncated even without a terminal',
  );
  t.match(drawn.split('\n')[1], /big "x+…$/);

  t.equal(
    formatTable(ID_AND_TEXT, [['a', 'x'.repeat(5000)]]).split('\n')[1]?.length,
    'ID  '.length + 5000,
    'other columns are not truncated without a terminal',
  );

  const uncut = formatTable(ID_AND_TEXT, [
    ['a', 'x'.repeat(1 << 20)],
    ...Array.from({ length: 200_000 }, () => ['b', 'y']),
  ]);
  t.ok(uncut.length < 4 << 20, `${uncut.length} characters`);
});

t.test('wide characters and emoji are aligned, and are never cut in half', async (t) => {
  t.equal(
    formatTable(ID_AND_TEXT, [
      ['漢字', 'a'],
      ['b', 'c'],
    ]),
    'ID    TEXT\n漢字  a\nb     c',
    'a wide character takes two cells',
  );
  t.equal(formatTable(ID_AND_TEXT, [['a', '漢'.repeat(20)]], 14).split('\n')[1], 'a   漢漢漢漢…');
  t.equal(formatTable(ID_AND_TEXT, [['a', '🙂'.repeat(20)]], 14).split('\n')[1], 'a   🙂🙂🙂🙂…');

  for (const emoji of ['👩‍💻', '👍🏽', '✅']) {
    t.equal(
      formatTable(ID_AND_TEXT, [[emoji, 'x']]),
      formatTable(ID_AND_TEXT, [['ab', 'x']]).replace('ab', emoji),
      `${emoji} is two cells wide`,
    );
    t.equal(
      formatTable(ID_AND_TEXT, [['a', emoji.repeat(2000)]], 13).split('\n')[1],
      `a   ${emoji.repeat(4)}…`,
    );
  }
});

t.test("control sequences in a task's fields never reach the terminal", async (t) => {
  // These clear the screen, set the title, hide text and change the colour.
  const escapes = '\u001b[2J\u001b]0;title\u0007\u009b8m\u001b[31mred';
  const hostile = task({
    state: 'failed',
    finishedAt: NOW_MS,
    run: { type: 'exec', argv: ['printf', escapes, 'a\nb'], env: {}, cwd: null },
    progress: { fraction: null, message: escapes },
    attempts: [attempt('failed', escapes)],
    result: result({ error: `Error: ${escapes}\n    at one\n    at two`, value: escapes }),
  });

  const detail = formatTaskDetail(hostile, NOW_MS);
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what must not be there
  const control = /[\u0000-\u0009\u000b-\u001f\u007f-\u009f]/;
  t.notMatch(detail, control, JSON.stringify(detail));
  t.match(
    detail,
    /error {9}Error: .*red\n {14} {4}at one\n {14} {4}at two\n/,
    'a stack is kept, each line below the first',
  );
  t.match(detail, /run +printf '.*red' 'a b'\n/);

  t.notOk(formatTaskTable([hostile], NOW_MS).includes('\u001b'));
  t.notMatch(formatTaskState({ ...hostile, state: 'running' }), control);
  t.notMatch(formatTaskState({ ...hostile, state: 'pending' }), control);
  t.notMatch(formatError(new Error(escapes)), control);
  t.notMatch(
    formatTaskDetail(
      task({
        constraints: [{ label: 'zone', operator: 'in', values: [escapes] }],
        labels: { zone: escapes },
      }),
      NOW_MS,
    ),
    control,
  );
  t.notMatch(formatLabels({ zone: escapes }), control);

  const why = { code: 'constraint', detail: `zone is ${escapes}` };
  const explanation = {
    id: 'a',
    state: 'pending',
    summary: escapes,
    unblock: [escapes],
    facts: [escapes],
    nodes: [{ nodeId: 'n', fits: false, reasons: [why] }],
  };
  t.notMatch(formatExplanation(explanation as unknown as Explanation), control);
});

t.test('numbers and times are formatted for people', async (t) => {
  t.strictSame(
    [0, 240, 1500, 14_000, 119_000, 180_000, 7_200_000, 200_000_000].map(formatDuration),
    ['0.00 s', '0.24 s', '1.5 s', '14 s', '119 s', '3 min', '2 h', '2 d'],
  );
  t.strictSame(
    [
      formatCount(1234567),
      pluralize(1, 'task'),
      pluralize(2, 'task'),
      pluralize(2, 'process', 'processes'),
    ],
    ['1,234,567', '1 task', '2 tasks', '2 processes'],
  );
});

t.test('progress is shown as a bar if a width is given, and as text otherwise', async (t) => {
  const half = { done: 50, total: 100, note: '' };
  t.equal(formatProgressLine('submitted', half, 2000, null), 'submitted: 50/100 50%  2.0 s');

  const line = formatProgressLine('submitted', half, 2000, 60);
  t.match(line, /^submitted \[#{13,15}-{13,15}\] 50\/100 50% {2}2\.0 s$/);
  t.ok(line.length < 60);

  const large = { done: 5_000_000, total: 10_000_000, note: 'a long note' };
  for (const width of [1, 10, 20, 40, 80, 200]) {
    const { length } = formatProgressLine('submitted', large, 1e6, width);
    t.ok(length < Math.max(width, 1) + 1, `width ${width}`);
  }

  t.equal(
    formatProgressLine('read', { done: 7, total: null, note: '2 rejected' }, 1000, null),
    'read: 7  1.0 s  2 rejected',
  );
});

t.test('commands and constraints are shown as a user would type them', async (t) => {
  t.equal(formatRun({ type: 'exec', argv: ['sh', '-c', "echo 'x'"] }), "sh -c 'echo '\\''x'\\'''");
  t.equal(
    formatRun({ type: 'container', image: 'alpine:3', command: ['echo', 'a b'] }),
    "[alpine:3] echo 'a b'",
  );
  t.equal(formatRun({ type: 'handler', name: 'resize', input: { w: 1 } }), 'resize {"w":1}');

  t.equal(
    TASK_ROWS.constraints.format(
      [
        { label: 'z', operator: 'notIn', values: ['a'] },
        { label: 'g', operator: 'exists', values: [] },
        { label: 'g', operator: 'notExists', values: [] },
      ],
      String,
    ),
    'z notin a; g; !g',
  );
});

t.test('a task is shown as a row, and in detail', async (t) => {
  t.equal(
    formatTaskTable([task()], NOW_MS),
    [
      'ID     STATE    NODE  ATTEMPT  EPOCH    AGE  RUN',
      "job-1  running  n1        1/3      7  5.0 s  sha256sum 'a file'",
    ].join('\n'),
  );

  const detail = formatTaskDetail(
    task({
      state: 'failed',
      finishedAt: NOW_MS,
      attempts: [attempt('failed', 'exit code 3')],
      result: result({ exitCode: 3, output: 'no such file\n' }),
    }),
    NOW_MS,
  );
  t.match(detail, /exit code {2,}3\n/);
  t.match(detail, /constraints +zone in a,b/);
  t.match(detail, /1 +7 +n1 +failed +3\.0 s +exit code 3/);
  t.match(detail, /output:\nno such file$/);
});

t.test('a workflow or array is shown without the facts of a job', async (t) => {
  const array = task({ kind: 'workflow', state: 'pending', nodeId: null, attempt: 0, epoch: 0 });
  t.notMatch(
    formatTaskDetail(array, NOW_MS),
    /^(node|attempt|epoch|priority|takes|constraints|timeout) /m,
  );
  t.match(formatTaskDetail(array, NOW_MS), /^kind +workflow$/m);

  const asleep = task({
    state: 'pending',
    pendingReason: 'suspended',
    nodeId: null,
    attempt: 0,
    attempts: [{ ...attempt('lost', 'it sleeps'), outcome: 'suspended' }],
  });
  t.match(formatTaskTable([asleep], NOW_MS), /^job-1 +pending \(suspended\) +1\/3 /m);
  t.match(formatTaskTable([array], NOW_MS), /^job-1 +pending +- +- +- /m);
});

t.test('run describes each state of its task', async (t) => {
  t.equal(formatTaskState(task()), 'job-1 running on n1 (attempt 1 of 3, epoch 7)');
  t.equal(
    formatTaskState(task({ progress: { fraction: 0.5, message: 'half way' } })),
    'job-1 running on n1 (attempt 1 of 3, epoch 7) 50% half way',
  );
  t.match(
    formatTaskState(task({ state: 'pending', nodeId: null, epoch: 0, attempt: 0 })),
    /pending; 'quorate explain job-1' shows why/,
  );
  t.equal(
    formatTaskState(task({ state: 'pending', attempts: [attempt('lost', 'node n1 was lost')] })),
    'job-1 pending again: attempt 1 ended as lost (node n1 was lost)',
  );

  const stack = 'TypeError: no path\n    at handler (a.js:1:2)\n    at run (b.js:3:4)';
  t.equal(
    formatTaskState(task({ state: 'pending', attempts: [attempt('failed', stack)] })),
    'job-1 pending again: attempt 1 ended as failed (TypeError: no path)',
    'only the first line of a stack is shown',
  );
  t.equal(
    formatFailure(
      task({
        state: 'failed',
        attempts: [attempt('failed', stack)],
        result: result({ error: stack }),
      }),
    ),
    'TypeError: no path',
  );
});

t.test("run exits with its task's code", async (t) => {
  const exitCodeOf = (change: Partial<TaskView>): number => toTaskExitCode(task(change));
  t.equal(exitCodeOf({ state: 'succeeded', result: result({ exitCode: 0 }) }), 0);
  t.equal(
    exitCodeOf({ state: 'succeeded', result: result({ value: { a: 1 } }) }),
    0,
    'a handler has no exit code',
  );
  t.equal(
    exitCodeOf({ state: 'failed', result: result({ exitCode: 3 }), attempts: [attempt('failed')] }),
    3,
  );

  // As in a shell: 128 + 9 for SIGKILL, 124 as from timeout(1), and 130 as after Ctrl-C.
  t.equal(
    exitCodeOf({
      state: 'failed',
      result: result({ signal: 'SIGKILL' }),
      attempts: [attempt('failed')],
    }),
    137,
  );
  t.equal(
    exitCodeOf({
      state: 'failed',
      result: result({ signal: 'SIGTERM' }),
      attempts: [attempt('timedOut')],
    }),
    124,
  );
  t.equal(
    exitCodeOf({
      state: 'failed',
      result: result({ error: 'thrown' }),
      attempts: [attempt('failed')],
    }),
    1,
  );
  t.equal(exitCodeOf({ state: 'failed', result: null, attempts: [attempt('lost')] }), 1);
  t.equal(exitCodeOf({ state: 'cancelled', result: result({ signal: 'SIGTERM' }) }), 130);
});

t.test('a line of --file becomes a task, with the flags as defaults', async (t) => {
  t.strictSame(
    parseTaskLine('{"id":"a","run":{"type":"exec","argv":["true"]},"priority":3}', {
      priority: 1,
      maxAttempts: 2,
    }),
    {
      id: 'a',
      run: { type: 'exec', argv: ['true'] },
      priority: 3,
      maxAttempts: 2,
    },
  );
  t.match(
    parseTaskLine('{"run":{"type":"handler","name":"x"}}', {}).id,
    /^[0-9a-f-]{36}$/,
    'it gets an id, so that retrying is safe',
  );
});

t.test('flags such as --env reach only the kinds of run that have them', async (t) => {
  const defaults = { env: { A: 'flag', B: 'flag' } };
  t.strictSame(
    parseTaskLine(
      '{"id":"a","run":{"type":"exec","argv":["true"],"env":{"B":"line"}}}',
      {},
      defaults,
    ).run,
    { type: 'exec', argv: ['true'], env: { A: 'flag', B: 'line' } },
    '--env is a default for each variable',
  );
  t.strictSame(
    parseTaskLine('{"id":"a","run":{"type":"exec","argv":["true"]}}', {}, defaults).run,
    {
      type: 'exec',
      argv: ['true'],
      env: { A: 'flag', B: 'flag' },
    },
  );
  t.strictSame(
    parseTaskLine(
      '{"id":"a","run":{"type":"container","image":"a"}}',
      {},
      { ...defaults, childTimeout: 5, stopSignal: 'SIGINT' },
    ).run,
    { type: 'container', image: 'a', stopSignal: 'SIGINT', env: { A: 'flag', B: 'flag' } },
    'a container gets the defaults that apply to it',
  );
  t.strictSame(
    parseTaskLine('{"id":"a","run":{"type":"handler","name":"x"}}', {}, defaults).run,
    { type: 'handler', name: 'x' },
    'a handler has no environment',
  );

  for (const run of ['5', 'null', '{"type":"exec","argv":["true"],"env":7}'])
    t.strictSame(
      parseTaskLine(`{"id":"a","run":${run}}`, {}, defaults).run,
      JSON.parse(run),
      'invalid input is left for the manager to refuse',
    );
});

t.test('a line of --file may have the short forms of the SDK', async (t) => {
  t.strictSame(parseTaskLine('{"id":"a","name":"x","input":1}', {}), {
    id: 'a',
    run: { type: 'handler', name: 'x', input: 1 },
  });
  t.strictSame(parseTaskLine('{"run":["true"]}', {}, { cwd: '/srv' }).run, {
    type: 'exec',
    argv: ['true'],
    cwd: '/srv',
  });
});

t.test('a line of --file that is no task is a usage error', async (t) => {
  for (const text of ['', '{', '[]', '1', 'null', '{}', '{"id":"a b","run":{}}'])
    t.throws(() => parseTaskLine(text, {}), { name: 'UsageError' }, JSON.stringify(text));
});

t.test('--file accepts the output of quorate tasks --json', async (t) => {
  const validate = compileValidator(TaskRequestSchema);
  const options = {
    priority: 7,
    timeout: 5,
    labels: { a: 'b' },
    unique: { key: 'k', ttl: 9, maxWait: 0, onConflict: 'ignore' },
    submittedBy: 'ann',
  } as const;

  for (const run of [
    { type: 'exec', argv: ['true'], env: { A: '1' }, cwd: null, mergeOutput: true },
    { type: 'exec', argv: ['true'], env: {}, cwd: '/tmp' },
    {
      type: 'container',
      image: 'alpine',
      command: ['true'],
      mounts: [{ source: '/a', target: '/b', readOnly: true }],
    },
    { type: 'handler', name: 'x', input: { deep: [1] } },
  ] as const) {
    const view = task({ run, ...options, state: 'failed' });
    const request = parseTaskLine(JSON.stringify(view), {});
    t.equal(validate(request), null, 'a manager accepts it');

    const spec = specFromRequest(request as SpecRequest, taskId('job-1'));
    t.equal(spec.id, 'job-1');
    t.match(optionsOf(spec), {
      priority: 7,
      timeout: 5,
      constraints: view.constraints,
      unique: options.unique,
      submittedBy: '',
    });
    t.match(spec, run.type !== 'handler' ? { run } : { input: '{"deep":[1]}' });
  }
});

t.test('--file refuses a task whose environment was hidden', async (t) => {
  const hidden = task({ run: { type: 'exec', argv: ['true'], env: { A: '(hidden)' }, cwd: null } });
  t.throws(() => parseTaskLine(JSON.stringify(hidden), {}), {
    name: 'UsageError',
    message: /admin token/,
  });
});

t.test('the example handlers of quorate dev work', async (t) => {
  const context = {
    taskId: 'x',
    epoch: 1,
    attempt: 1,
    signal: new AbortController().signal,
    progress: () => {},
    log: () => {},
  } as unknown as HandlerContext;

  t.strictSame(await handlers.echo([1, 2]), [1, 2]);
  t.match(await handlers.sha256({ path: new URL(import.meta.url).pathname }, context), {
    sha256: /^[0-9a-f]{64}$/,
  });
  await t.rejects(handlers.sha256({}, context), { message: /needs \{"path"/ });
  await t.rejects(handlers.flaky({ times: 1 }, context), { message: /as asked/ });
  t.strictSame(await handlers.flaky({ times: 1 }, { ...context, attempt: 2 }), { succeededAt: 2 });
  t.strictSame(await handlers.sleep({ ms: 1 }, context), { slept: 1 });
});

t.test('bytes are shown by their length, and an invalid payload by its error', async (t) => {
  const run = { type: 'handler', name: 'h', input: null, payload: { type: 'bytes', length: 12 } };
  t.equal(formatRun(run), 'h (12 bytes)');
  t.equal(formatRun({ ...run, payloadError: 'it is cut off' }), 'h (it is cut off)');
});
