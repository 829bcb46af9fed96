/**
 * Encoding and decoding of log entries and state records.
 *
 * A batch is the commands of one log entry, and a pack is a record with several tasks. Both begin
 * with a byte for the format version. The key of a record begins with t (unfinished tasks), f
 * (finished tasks), n (a node) or m (metadata). `bare` gives an empty state machine, and
 * `takeChanges` returns the records that it would write.
 */

import type { CodecError } from '../../../../src/cluster/codec/bytes.ts';
import { validateJson } from '../../../../src/cluster/codec/json.ts';
import {
  decodeFinishedHeader,
  decodeMeta,
  decodePack,
  decodeTaskIds,
  encodeUnfinishedPack,
} from '../../../../src/cluster/codec/records.ts';
import { decodeBatch, encodeBatch } from '../../../../src/cluster/commands/command-batch.ts';
import type { SpecRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import { findTask, taskView } from '../../../../src/cluster/queries/views.ts';
import { takeChanges } from '../../../../src/cluster/state/dirty-set.ts';
import { NODES } from '../../../../src/cluster/state/entities.ts';
import { StateRestorer } from '../../../../src/cluster/state/restore.ts';
import type { Command, CommandBatch } from '../../../../src/model/command.ts';
import { epoch, nodeId, revision, session, taskId } from '../../../../src/model/ids.ts';
import type { FullTask, TaskStatus } from '../../../../src/model/task.ts';
import { type Attempt, type Json, NO_RESULT } from '../../../../src/model/task.ts';
import { specOf, withStatus } from '../../../../src/model/tasks/spec.ts';
import {
  bare,
  handler,
  item,
  readInline,
  register,
  submit,
} from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

const TAB = 9;
const NEWLINE = 10;

const UNUSUAL_STRINGS = [
  '',
  ' ',
  '"',
  '\\',
  '\n\u0000\u001f',
  'ümläut',
  '日本語',
  '\u{1f600}',
  '\ud800 alone',
  '\u2028',
  '</script>',
  '__proto__',
  "it's",
  '$&',
  '\u007f',
];

/** Commands of many types, of which the first four submit the tasks a to d, and a result. */
function createUnusualCommands() {
  const env = Object.fromEntries(
    UNUSUAL_STRINGS.map((value, i) => [value === '__proto__' ? '__proto__' : `V${i}`, value]),
  );
  // Unlike a literal, JSON.parse makes `__proto__` an ordinary key.
  const input = JSON.parse(
    `{"__proto__":{"x":1},"constructor":null,"list":${JSON.stringify(UNUSUAL_STRINGS)}}`,
  ) as Json;
  const result = {
    exitCode: -1,
    signal: 'SIGKILL',
    output: UNUSUAL_STRINGS.join(''),
    outputTruncated: true,
    outputOffset: 9_000_000_000,
    outputSegments: [],
    outputBase64: null,
    stdoutMasked: false,
    outputHasGap: false,
    value: input,
    error: UNUSUAL_STRINGS.join('|'),
    errors: [{ name: UNUSUAL_STRINGS.join(''), message: UNUSUAL_STRINGS.join('|'), code: 7 }],
    nonRetryable: true,
  };
  const commands: Command[] = [
    submit('a', {
      run: { type: 'exec', argv: UNUSUAL_STRINGS, env, cwd: '/tmp/"x"' },
      constraints: [
        { label: 'a/b', operator: 'notIn', values: UNUSUAL_STRINGS },
        { label: 'c', operator: 'exists' },
      ],
    }),
    submit('b', { run: { type: 'exec', argv: ['true'] }, priority: -1000 }),
    submit('c', { run: { type: 'handler', name: 'x', input } }),
    submit('d', { run: handler }),
    { type: 'cancel', taskId: taskId('a'), reason: UNUSUAL_STRINGS.join('') },
    register('n', { labels: { zone: UNUSUAL_STRINGS.join('') }, held: [['a', 3]] }),
    {
      type: 'report',
      nodeId: nodeId('n'),
      session: session(3),
      items: [
        { taskId: taskId('a'), epoch: epoch(5), state: 'succeeded', result },
        {
          taskId: taskId('a'),
          epoch: epoch(5),
          state: 'failed',
          result: { ...result, value: null, signal: null, error: null },
        },
        { taskId: taskId('a'), epoch: epoch(5), state: 'running', progress: null },
        {
          taskId: taskId('a'),
          epoch: epoch(5),
          state: 'running',
          progress: { fraction: 0.1, message: null },
        },
        {
          taskId: taskId('a'),
          epoch: epoch(5),
          state: 'running',
          progress: { fraction: null, message: UNUSUAL_STRINGS.join('') },
        },
      ],
    },
    { type: 'report', nodeId: nodeId('n'), session: session(3), items: [] },
    {
      type: 'assign',
      pairs: [
        { taskId: taskId('a'), nodeId: nodeId('n') },
        { taskId: taskId('b'), nodeId: nodeId('m') },
      ],
    },
    { type: 'assign', pairs: [] },
    { type: 'setDraining', nodeId: nodeId('n'), draining: true },
    { type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'x' },
    { type: 'removeNode', nodeId: nodeId('n') },
    { type: 'removeNode', nodeId: nodeId('n'), session: session(1) },
    {
      type: 'registerNode',
      nodeId: nodeId('n'),
      labels: {},
      capabilities: { programs: false, handlers: ['a', 'b'] },
      capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
      devices: { gpu: ['GPU-5c89', '1'] },
      volumes: [{ name: 'db', id: '1' }],
      secrets: ['DB_PASSWORD'],
      limits: true,
      incarnation: 'i',
      metrics: '10.0.0.1:9464',
      address: null,
      stopping: true,
      restarting: false,
      paused: false,
      held: [],
      session: session(7),
    },
    { type: 'timeoutAttempt', taskId: taskId('a'), epoch: epoch(Number.MAX_SAFE_INTEGER) },
    { type: 'purge', upTo: 7 },
    { type: 'tick' },
  ];
  return { commands, result };
}

t.test('a batch round-trips, including unusual strings', async (t) => {
  const { commands } = createUnusualCommands();
  const batch: CommandBatch = { at: 1_700_000_000_123, commands };

  const bytes = encodeBatch(batch);
  t.equal(bytes[0], 13, 'the format version');
  t.strictSame(
    JSON.stringify(decodeBatch(bytes)),
    JSON.stringify(batch),
    'including the order of keys',
  );
  t.same(decodeBatch(encodeBatch({ at: 0, commands: [] })), { at: 0, commands: [] });
});

t.test('records round-trip, including unusual strings', async (t) => {
  const { commands, result } = createUnusualCommands();
  const { state, apply } = bare();
  apply(...commands.slice(0, 4), register('n', { labels: { zone: UNUSUAL_STRINGS.join('') } }), {
    type: 'assign',
    pairs: [{ taskId: taskId('c'), nodeId: nodeId('n') }],
  });
  apply({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: [{ taskId: taskId('c'), epoch: epoch(1), state: 'succeeded', result }],
  });

  const checked: string[] = [];
  for (const { key, value } of takeChanges(state).changes) {
    if (/^[tf]/.test(key)) {
      for (const task of decodePack(value as Uint8Array)) {
        const known = findTask(state, task.id, () => undefined);
        t.equal(
          JSON.stringify(taskView(task, readInline)),
          JSON.stringify(taskView(known as never, readInline)),
          `${key} ${task.id}`,
        );
        checked.push(task.id);
      }
    }
    if (key.startsWith('n/'))
      t.same(NODES.decode(value as Uint8Array).labels, { zone: UNUSUAL_STRINGS.join('') });
    if (key === 'm')
      t.match(decodeMeta(value as Uint8Array), { revision: 2, epoch: 1, counts: { succeeded: 1 } });
  }

  t.same(checked.sort(), ['a', 'b', 'c', 'd']);
});

/** Each sets one option to a non-default value. */
const UNUSUAL_OPTIONS: readonly Partial<SpecRequest>[] = [
  { priority: 1 },
  { resources: { cpuMillis: 1 } },
  { resources: { memoryMiB: 1 } },
  { resources: { slots: 2 } },
  { resources: { slots: 0 } },
  { constraints: [{ label: 'zone', operator: 'exists' }] },
  { maxAttempts: 4 },
  { backoff: { delay: 1001 } },
  { backoff: { maxDelay: 60_001 } },
  { runAt: 1 },
  { delay: 1 },
  { backoff: { jitter: 0.1 } },
  { labels: { of: 'x' } },
  { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } },
  { startDeadline: 9e12 },
  { deadline: 9e12 },
  { timeout: 1 },
  { stopTimeout: 5001 },
];

t.test('default options take less space, and other options and results round-trip', async (t) => {
  const { state, apply } = bare();
  const variants: Partial<SpecRequest>[] = [{}, ...UNUSUAL_OPTIONS];
  const plain = {
    exitCode: null,
    signal: null,
    output: '',
    outputTruncated: false,
    outputOffset: 0,
    outputSegments: [],
    outputBase64: null,
    stdoutMasked: false,
    outputHasGap: false,
    value: null,
    error: null,
    errors: [],
    nonRetryable: false,
  };
  const results = [
    plain,
    { exitCode: 0 },
    { signal: 'SIGTERM' },
    { output: 'x' },
    { outputTruncated: true },
    { value: 0 },
    { value: false },
    { error: '' },
  ];
  const submits = variants.map((overrides, index) =>
    submit(`t${index}`, { run: handler, ...overrides }),
  );
  const reports: Command = {
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: results.map((overrides, index) => ({
      taskId: taskId(`r${index}`),
      epoch: epoch(index + 1),
      state: 'succeeded',
      result: { ...plain, ...overrides },
    })),
  };

  const batch: CommandBatch = { at: 5, commands: [...submits, reports] };
  t.equal(JSON.stringify(decodeBatch(encodeBatch(batch))), JSON.stringify(batch));

  const sizeOf = (command: Command) => encodeBatch({ at: 5, commands: [command] }).length;
  t.ok(
    submits.slice(1).every((command) => sizeOf(command) > sizeOf(submits[0] as Command) + 8),
    'only the first has all the defaults',
  );

  // The tasks r0, r1 and so on each end with one of the results. The other tasks never run.
  const ran = results.map((_, index) => submit(`r${index}`, { run: handler }));
  apply(register('n', { capacity: { slots: 100 } }), ...submits, ...ran);
  apply({
    type: 'assign',
    pairs: results.map((_, index) => ({ taskId: taskId(`r${index}`), nodeId: nodeId('n') })),
  });
  apply({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: [{ taskId: taskId('r0'), epoch: epoch(1), state: 'running', progress: null }],
  });

  const views = new Map<string, string>();
  const rememberView = (id: string) =>
    views.set(
      id,
      JSON.stringify(taskView(findTask(state, taskId(id), () => undefined) as never, readInline)),
    );
  for (const id of [...submits.keys()].map((index) => `t${index}`)) rememberView(id);
  apply(reports);
  for (const id of results.keys()) rememberView(`r${id}`);

  let seen = 0;
  for (const { key, value } of takeChanges(state).changes) {
    if (!/^[tf]/.test(key)) continue;
    for (const task of decodePack(value as Uint8Array)) {
      t.equal(JSON.stringify(taskView(task, readInline)), views.get(task.id), task.id);
      seen += 1;
    }
  }
  t.equal(seen, variants.length + results.length);
});

t.test('a field that an untyped caller omits is written to the log as null', async (t) => {
  const loose = {
    type: 'report',
    nodeId: 'n',
    session: 1,
    items: [{ taskId: 'a', epoch: 1, state: 'failed', result: {} }],
  } as unknown as Command;
  t.same(decodeBatch(encodeBatch({ at: 1, commands: [loose] })).commands[0], {
    type: 'report',
    nodeId: 'n',
    session: 1,
    items: [
      {
        taskId: 'a',
        epoch: 1,
        state: 'failed',
        result: {
          exitCode: null,
          signal: null,
          output: '',
          outputTruncated: false,
          outputOffset: 0,
          outputSegments: [],
          outputBase64: null,
          stdoutMasked: false,
          outputHasGap: false,
          value: null,
          error: null,
          errors: [],
          nonRetryable: false,
        },
      },
    ],
  });
});

t.test('a value that could not be encoded again is kept out of the log', async (t) => {
  let deep: Json = null;
  for (let i = 0; i < 200_000; i++) deep = [deep];
  t.match(validateJson(deep), /nests deeper than 128 levels/);
  t.match(validateJson({ a: [1, JSON.parse('1e999')] }), /too large for JSON/);
  t.equal(validateJson({ a: [{ b: 1 }, null, 'x', true] }), null);

  const code = 'unwritable';
  const batch = (command: Command): CommandBatch => ({ at: 1, commands: [command] });
  t.throws(() => encodeBatch(batch(submit('a', { priority: Number.NaN }))), { code });
  t.throws(() => encodeBatch(batch(submit('a', { resources: { slots: Infinity } }))), { code });

  const report = (result: object): Command => ({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: [item('a', 1, 'failed', result)],
  });
  t.throws(() => encodeBatch(batch(report({ value: deep }))), { code });
  t.throws(() => encodeBatch(batch(report({ value: { x: JSON.parse('-1e999') } }))), { code });
  t.throws(() => encodeBatch(batch(report({ exitCode: Number.NaN }))), { code });
});

t.test(
  'decoding rejects another format version, an unknown command and damaged bytes',
  async (t) => {
    const codeOf = (work: () => unknown) => {
      try {
        work();
        return null;
      } catch (error) {
        return (error as CodecError).code;
      }
    };

    const good = encodeBatch({ at: 1, commands: [submit('a')] });
    const newer = Uint8Array.from(good);
    newer[0] = 99;
    const text = (json: string) => Buffer.from(`${String.fromCharCode(good[0] as number)}${json}`);

    t.equal(
      codeOf(() => decodeBatch(newer)),
      'unknownVersion',
    );
    t.equal(
      codeOf(() => decodeBatch(new Uint8Array())),
      'unknownVersion',
    );
    t.equal(
      codeOf(() => decodeFinishedHeader(newer.fill(99, 0, 1))),
      'unknownVersion',
    );
    t.equal(
      codeOf(() => decodePack(newer)),
      'unknownVersion',
    );

    t.equal(
      codeOf(() => decodeBatch(good.subarray(0, good.length - 1))),
      'damaged',
    );
    for (const json of ['null', '{}', '[1]', '["1",[]]', '[1,{}]'])
      t.equal(
        codeOf(() => decodeBatch(text(json))),
        'damaged',
        json,
      );

    for (const json of [
      '[1,[{"type":"explode"}]]',
      '[1,[["z",1]]]',
      '[1,[null]]',
      '[1,[7]]',
      '[1,[{}]]',
      '[1,[{"type":"submit"}]]',
    ])
      t.equal(
        codeOf(() => decodeBatch(text(json))),
        'unknownCommand',
        json,
      );

    // No kind of record has this key.
    t.throws(() => new StateRestorer().add('x/a', good), { code: 'invariant' });
  },
);

/** The task as it is read back from a record, without the fields that only the state has. */
const taskOf = (entry: FullTask): FullTask =>
  decodePack(encodeUnfinishedPack([entry]))[0] as FullTask;

t.test(
  'inputs are stored verbatim after the JSON, for any text and order, and mixed with tasks without input',
  async (t) => {
    const inputs: Json[] = [
      null,
      '',
      '\t',
      'a\tb\nc\u0000\u007f',
      '\ud800 alone',
      'äöü 漢字 🚀',
      { 'k\t"': ['\\', 1e-7] },
      'x'.repeat(70_000),
      [],
    ];
    const commands = inputs.flatMap((input, index) => [
      submit(`h${index}`, { run: { type: 'handler', name: `n\t${index}`, input } }),
      submit(`e${index}`, { run: { type: 'exec', argv: ['echo', 'a\tb'] } }),
    ]);
    const batch: CommandBatch = { at: 7, commands };
    t.equal(JSON.stringify(decodeBatch(encodeBatch(batch))), JSON.stringify(batch));

    const without: CommandBatch = {
      at: 7,
      commands: commands.filter((_, index) => index % 2 === 1),
    };
    t.equal(JSON.stringify(decodeBatch(encodeBatch(without))), JSON.stringify(without));

    const { state, apply } = bare();
    apply(...commands);
    const tasks = [...state.tasks.values()] as FullTask[];
    t.same(
      JSON.stringify(decodePack(encodeUnfinishedPack(tasks)).map(specOf)),
      JSON.stringify(tasks.map(specOf)),
    );
  },
);

t.test('a truncated or overlong batch or record is never decoded as a valid one', async (t) => {
  const commands = [
    submit('a', { run: handler }),
    submit('b', { run: { type: 'exec', argv: ['true'] } }),
    submit('c', { run: { type: 'handler', name: 'n', input: 123 } }),
  ];
  const bytes = encodeBatch({ at: 1, commands });

  for (let length = 1; length < bytes.length; length++)
    t.throws(
      () => decodeBatch(bytes.subarray(0, length)),
      { code: 'damaged' },
      `${length} of ${bytes.length}`,
    );
  t.throws(() => decodeBatch(Buffer.concat([bytes, Buffer.from('1\t')])), {
    code: 'damaged',
    message: /do not match its commands/,
  });

  const { state, apply } = bare();
  apply(commands[2] as Command);
  const fresh = [...state.tasks.values()] as FullTask[];
  const pack = encodeUnfinishedPack(fresh);

  for (let length = 1; length < pack.length; length++)
    t.throws(
      () => decodePack(pack.subarray(0, length)),
      { code: 'damaged' },
      `${length} of ${pack.length}`,
    );
  t.throws(() => decodePack(Buffer.concat([pack, Buffer.from('1\t')])), {
    code: 'damaged',
    message: /more texts than tasks/,
  });

  // A task that has run is encoded as a line, after a header line.
  const lines = encodeUnfinishedPack(fresh.map((task) => withStatus(task, { attempt: 1 })));
  const line = lines.indexOf(NEWLINE) + 1;
  for (let length = line + 1; length < lines.length; length++)
    t.throws(
      () => decodePack(lines.subarray(0, length)),
      { code: 'damaged' },
      `${length} of ${lines.length}`,
    );
});

t.test('submits round-trip in a batch, with any options and any neighbours', async (t) => {
  const variants: Partial<SpecRequest>[] = [
    { run: { type: 'handler', name: 'other', input: 1 } },
    { run: { type: 'exec', argv: ['true'] } },
    ...UNUSUAL_OPTIONS,
  ];
  const batchOf = (commands: Command[]): CommandBatch => ({ at: 7, commands });
  const checkRoundTrip = (commands: Command[], what: string) => {
    const bytes = encodeBatch(batchOf(commands));
    t.equal(JSON.stringify(decodeBatch(bytes)), JSON.stringify(batchOf(commands)), what);
  };

  for (const overrides of variants) {
    const differs = submit('x', { run: handler, ...overrides });
    const before = [submit('a', { run: handler }), submit('b', { run: handler })];
    const after = [submit('c', { run: handler }), submit('d', { run: handler })];
    const what = JSON.stringify(overrides);
    checkRoundTrip([...before, differs, ...after], `in the middle: ${what}`);
    checkRoundTrip([differs, ...after], `first: ${what}`);
    checkRoundTrip([...before, differs], `last: ${what}`);
  }

  for (const id of ['a\tb', 'a b', 'ümläut', '\u007f', '"', '\n', ''])
    checkRoundTrip(
      [submit('a', { run: handler }), submit(id, { run: handler }), submit('c', { run: handler })],
      `the id ${JSON.stringify(id)}`,
    );
  checkRoundTrip(
    [
      { type: 'tick' },
      submit('a', { run: handler }),
      submit('b', { run: handler }),
      { type: 'tick' },
      submit('c', { run: handler }),
    ],
    'two groups',
  );

  const grouped = encodeBatch(
    batchOf([
      submit('a', { run: handler }),
      submit('b', { run: handler }),
      submit('c', { run: { type: 'exec', argv: ['x'] } }),
    ]),
  );
  for (let length = 1; length < grouped.length; length++)
    t.throws(
      () => decodeBatch(grouped.subarray(0, length)),
      { code: 'damaged' },
      `${length} of ${grouped.length}`,
    );
});

t.test(
  'tasks that never ran share their common fields in a pack, with one run per batch',
  async (t) => {
    const { state, apply } = bare();
    apply(
      submit('a', { run: handler }),
      submit('b', { run: handler }),
      submit('c', { run: handler, priority: 3 }),
    );
    apply(submit('d', { run: handler }), submit('e', { run: handler }));
    apply(submit('f', { run: handler }));
    const tasks = [...state.tasks.values()].sort((a, b) => a.queuedSeq - b.queuedSeq) as FullTask[];

    /** A run is a series of neighbours with the same batch and options. Returns their lengths. */
    const runsIn = (packed: readonly FullTask[]): unknown[] => {
      const bytes = Buffer.from(encodeUnfinishedPack(packed));
      const text = bytes.toString('utf8', 1, bytes.indexOf(TAB));
      return (JSON.parse(text) as [number, ...unknown[]][]).map(([count]) => count);
    };
    const decodedViews = (packed: readonly FullTask[]) =>
      JSON.stringify(
        decodePack(encodeUnfinishedPack(packed)).map((task) => taskView(task, readInline)),
      );
    const views = (packed: readonly FullTask[]) =>
      JSON.stringify(packed.map((task) => taskView(task, readInline)));

    // The runs are ab, c, de and f.
    t.same(runsIn(tasks), [2, 1, 2, 1]);
    t.equal(decodedViews(tasks), views(tasks));
    t.same(decodeTaskIds(encodeUnfinishedPack(tasks)), ['a', 'b', 'c', 'd', 'e', 'f']);
    t.equal(
      decodePack(encodeUnfinishedPack(tasks)).find((task) => task.id === 'd')?.submitted.revision,
      2,
    );

    const gap = tasks.filter((task) => task.id !== 'd' && task.id !== 'c');
    t.same(runsIn(gap), [2, 1, 1]);
    t.equal(decodedViews(gap), views(gap), 'a pack with a gap');

    const apart = [tasks[0], tasks[4]] as FullTask[];
    t.same(runsIn(apart), [1, 1]);
    t.equal(decodedViews(apart), views(apart));

    // A single task prevents runs if it has had an attempt, has a tab in its id, or is a program.
    for (const mixed of [
      tasks.map((task) => (task.id === 'b' ? withStatus(task, { attempt: 1 }) : task)),
      tasks.map((task) => (task.id === 'e' ? { ...task, id: taskId('e\te') } : task)),
      tasks.map((task) =>
        task.id === 'e'
          ? {
              ...task,
              run: { type: 'exec' as const, argv: ['x'], env: {}, cwd: null },
              input: 'null',
            }
          : task,
      ),
    ]) {
      t.equal(
        encodeUnfinishedPack(mixed).indexOf(NEWLINE) > 0,
        true,
        'a mixed pack is encoded as lines',
      );
      t.equal(decodedViews(mixed), views(mixed));
      t.same(
        decodeTaskIds(encodeUnfinishedPack(mixed)),
        mixed.map((task) => task.id),
      );
    }
  },
);

t.test(
  'tasks that never ran or succeeded on the first attempt have a short encoding that loses nothing',
  async (t) => {
    const { state, apply } = bare();
    apply(submit('a', { run: handler }), register('n', {}));
    const fresh = taskOf(state.tasks.get(taskId('a')) as FullTask);
    const first: Attempt = {
      attempt: 1,
      epoch: epoch(9),
      nodeId: nodeId('n'),
      assignedAt: 2,
      startedAt: 3,
      finishedAt: 5,
      outcome: 'succeeded',
      reason: null,
      errors: [],
    };
    const done = withStatus(fresh, {
      state: 'succeeded',
      attempt: 1,
      epoch: epoch(9),
      nodeId: nodeId('n'),
      finishedAt: 5,
      revision: revision(7),
      finishedSeq: 4,
      attempts: [first],
      result: NO_RESULT,
    });

    // Each variant changes one field, which the short encoding must not swallow.
    const variants: Partial<TaskStatus>[] = [
      { state: 'failed' },
      { attempt: 2 },
      { epoch: epoch(8) },
      { nodeId: nodeId('m') },
      { nodeId: null },
      { cancelRequested: true },
      { backoffUntil: 10 },
      { finishedAt: 6 },
      { finishedAt: null },
      { revision: revision(8) },
      { finishedSeq: 9 },
      { attempts: [first, first] },
      { attempts: [] },
      { progress: { fraction: 0.5, message: null } },
      { result: null },
      { result: { ...NO_RESULT, value: { x: 1 } } },
      ...(
        [
          { attempt: 2 },
          { epoch: epoch(8) },
          { nodeId: nodeId('m') },
          { assignedAt: 1 },
          { startedAt: null },
          { finishedAt: 6 },
          { finishedAt: null },
        ] as Partial<Attempt>[]
      )
        .concat([{ outcome: 'lost' }, { outcome: null }, { reason: 'x' }])
        .map((one) => ({ attempts: [{ ...first, ...one }] })),
    ];
    const tasks = [fresh, done].flatMap((one) => [
      one,
      ...variants.map((changes) => withStatus(one, changes)),
      { ...one, submitted: { at: 2, revision: revision(3) }, queuedSeq: 77 },
    ]);

    const read = decodePack(encodeUnfinishedPack(tasks));
    t.equal(read.length, tasks.length);
    for (let at = 0; at < tasks.length; at++)
      t.equal(
        JSON.stringify(read[at]),
        JSON.stringify(tasks[at]),
        // The message names the variant. Each series has one more task before and after its
        // variants.
        JSON.stringify(variants[(at % (variants.length + 2)) - 1] ?? 'as usual'),
      );

    const sizeOf = (task: FullTask): number => encodeUnfinishedPack([task]).length;
    t.ok(sizeOf(fresh) + 30 < sizeOf(withStatus(fresh, { cancelRequested: true })), 'short');
    t.ok(sizeOf(done) + 30 < sizeOf(withStatus(done, { cancelRequested: true })), 'short');
  },
);
