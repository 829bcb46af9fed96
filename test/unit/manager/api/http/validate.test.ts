/** The messages of request validation, and the scan that measures JSON before it is parsed. */

import * as fc from 'fast-check';
import { Type } from 'typebox';
import { scanJson } from '../../../../../src/manager/api/http/parse-budget.ts';
import { compileValidator, queryCoercion } from '../../../../../src/manager/api/http/validate.ts';
import { formatFieldProblem } from '../../../../../src/protocol/errors.ts';
import { contracts } from '../../../../../src/protocol/http.ts';
import { ReportsBodySchema } from '../../../../../src/protocol/schemas/workers.ts';
import t from '../../../../support/exact-tap.ts';
import { TASK } from '../../../../support/manager/http-helpers.ts';

const BAD_ID =
  'body.id: expected a name of up to 128 characters (A-Z a-z 0-9 . _ : -) that begins with a letter or digit';

/** A valid item of a worker's report. */
const ITEM = {
  taskId: 'a',
  epoch: 1,
  state: 'succeeded',
  result: {
    exitCode: 0,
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
  },
};

/** Returns a function that gives the error message for a body, or null if the body is valid. */
function createExplainer(schema: Parameters<typeof compileValidator>[0]) {
  const validate = compileValidator(schema);
  return (value: unknown): string | null => {
    const invalid = validate(value);
    return invalid && formatFieldProblem(invalid, 'body');
  };
}

t.test('an unknown field is reported before the wrong values beside it', async (t) => {
  t.equal(
    createExplainer(contracts.submitTask.body)({ priority: 'high', rnu: {} }),
    'body.rnu: unknown field; did you mean run?',
  );
});

t.test('an emoji counts as one character, so a valid field is not blamed', async (t) => {
  const Short = Type.String({ maxLength: 2, pattern: '^.{1,2}$' });
  const labels = Type.Record(Type.String({ pattern: '^.$' }), Short, {
    additionalProperties: false,
  });
  const explain = createExplainer(Type.Object({ name: Short, labels, count: Type.Integer() }));
  const emoji = '\u{1f600}';
  const valid = { name: emoji.repeat(2), labels: { [emoji]: 'a' }, count: 1 };

  t.equal(explain(valid), null);
  t.equal(explain({ ...valid, count: 'a' }), 'body.count: expected an integer, got "a"');
  t.equal(
    explain({ ...valid, name: emoji.repeat(3) }),
    'body.name: expected at most 2 characters, got 3',
  );
});

const explainTask = createExplainer(contracts.submitTask.body);
const explainBatch = createExplainer(contracts.submitTasks.body);
const explainSubmit = (value: unknown) =>
  (Array.isArray(value) ? explainBatch : explainTask)(value);

t.test('a validation error names the field, the expected value and the actual one', async (t) => {
  const exec = (run: object): unknown => ({ run: { type: 'exec', argv: ['a'], ...run } });

  // Each case is a body and its error message, or null if the body is valid.
  for (const [value, expected] of [
    [TASK, null],
    [
      [
        TASK,
        {
          ...TASK,
          id: 'x',
          priority: -1000,
          constraints: [{ label: 'zone', operator: 'in', values: ['a'] }],
          resources: { slots: 0 },
        },
      ],
      null,
    ],
    [
      exec({
        env: {
          PATH: '/bin',
          'spring.profiles-active': 'x',
          'npm_config_//a.b/:_c': 'y',
          'ProgramFiles(x86)': 'z',
        },
        cwd: '/',
        stopSignal: 'SIGRTMIN+3',
        mergeOutput: true,
        childTimeout: 0,
      }),
      null,
    ],
    [
      exec({ stopSignal: 'SIGNOTHING' }),
      /^body\.run\.stopSignal: expected a signal .*, got "SIGNOTHING"$/,
    ],
    ['text', 'body: expected an object, got "text"'],
    [null, 'body: expected an object, got null'],
    [[], 'body: expected at least 1 items, got 0'],
    [{}, 'body.run: is missing; expected an object whose type is one of exec, container, handler'],
    [{ run: {} }, 'body.run.type: is missing; expected one of exec, container, handler'],
    [
      { run: { type: 'shell' } },
      'body.run.type: expected one of exec, container, handler, got "shell"',
    ],
    [
      { run: 7 },
      'body.run: expected an object whose type is one of exec, container, handler, got 7',
    ],
    [{ run: { type: 'exec' } }, 'body.run.argv: is missing; expected an array'],
    [exec({ argv: 'ls -l' }), 'body.run.argv: expected an array, got "ls -l"'],
    [exec({ argv: [] }), 'body.run.argv: expected at least 1 items, got 0'],
    [[TASK, exec({ argv: ['a', 5] })], 'body[1].run.argv[1]: expected a string, got 5'],
    [
      exec({ env: { 'A=B': '1' } }),
      /^body\.run\.env\.A=B: the name is not valid: expected a name .* without = /,
    ],
    [
      exec({ shell: true }),
      'body.run.shell: unknown field; known: type, argv, env, cwd, stopSignal, stopScope, mergeOutput, childTimeout, archiveSha256, stdin, collect',
    ],
    [
      {
        run: {
          type: 'container',
          image: 'alpine',
          command: ['true'],
          mounts: [{ source: '/a', target: '/b' }],
          user: '1:1',
          pull: 'never',
        },
      },
      null,
    ],
    [{ run: { type: 'container' } }, 'body.run.image: is missing; expected a string'],
    [{ run: { type: 'container', image: 'a', pid: 'host' } }, /^body\.run\.pid: unknown field/],
    [
      { run: { type: 'container', image: 'a', network: 'container:other' } },
      /^body\.run\.network: expected a name .*, got "container:other"$/,
    ],
    [
      { run: { type: 'container', image: 'a', mounts: [{ source: 'data', target: '/b' }] } },
      /^body\.run\.mounts\[0\]\.source: expected an absolute path, such as \/data, got "data"$/,
    ],
    [{ ...TASK, prioritty: 5 }, 'body.prioritty: unknown field; did you mean priority?'],
    [
      { ...TASK, priority: 1001 },
      'body.priority: expected an integer from -1000 to 1000, got 1001',
    ],
    [{ ...TASK, priority: '5' }, 'body.priority: expected an integer, got "5"'],
    [{ ...TASK, priority: 1.5 }, 'body.priority: expected an integer, got 1.5'],
    [
      { ...TASK, maxAttempts: Infinity },
      'body.maxAttempts: expected an integer, got a number too large for JSON',
    ],
    [
      { ...TASK, resources: { cpuMillis: -5 } },
      'body.resources.cpuMillis: expected an integer from 0 to 10000000, got -5',
    ],
    [
      { ...TASK, resources: { gpu: 1 } },
      'body.resources.gpu: unknown field; known: cpuMillis, memoryMiB, slots',
    ],
    [{ ...TASK, resources: [] }, 'body.resources: expected an object, got an array'],
    [
      { ...TASK, constraints: [{ label: 'a', operator: 'like' }] },
      'body.constraints[0].operator: expected one of in, notIn, exists, notExists, got "like"',
    ],
    [{ ...TASK, id: '../../etc/passwd' }, `${BAD_ID}, got "../../etc/passwd"`],
    [{ ...TASK, id: '' }, `${BAD_ID}, got ""`],
    [{ ...TASK, id: 'x'.repeat(129) }, 'body.id: expected at most 128 characters, got 129'],
    [{ ...TASK, id: 'a\u0000b' }, `${BAD_ID}, got "a\\u0000b"`],
    [{ ...TASK, id: 'ä' }, `${BAD_ID}, got "ä"`],
    [
      JSON.parse('{"run":{"type":"handler","name":"x"},"__proto__":{"priority":1}}'),
      /^body\.__proto__: unknown field/,
    ],
    [
      exec(JSON.parse('{"env":{"constructor":1}}')),
      'body.run.env.constructor: expected a string, got 1',
    ],
  ] as [unknown, string | RegExp | null][]) {
    const actual = explainSubmit(value);
    if (expected instanceof RegExp) t.match(actual, expected);
    else t.equal(actual, expected);
  }
});

t.test('a validation error in a report names the item and its field', async (t) => {
  const explainReport = createExplainer(ReportsBodySchema);
  for (const [items, expected] of [
    [[ITEM], null],
    [[], null],
    [
      [{ ...ITEM, state: 'lost' }],
      'body.items[0].state: expected one of running, succeeded, failed, timedOut, cancelled, released, got "lost"',
    ],
    [
      [{ ...ITEM, epoch: 0 }],
      'body.items[0].epoch: expected an integer from 1 to 9007199254740991, got 0',
    ],
    [
      [{ ...ITEM, epoch: 2 ** 53 }],
      'body.items[0].epoch: expected an integer from 1 to 9007199254740991, got 9007199254740992',
    ],
    [[{ taskId: 'a', epoch: 1, state: 'succeeded' }], null],
    [[{ ...ITEM, result: { output: 'x' } }], null],
    [[{ ...ITEM, result: null }], 'body.items[0].result: expected an object, got null'],
    // A newer worker may send fields that this manager does not know.
    [[{ ...ITEM, result: { outputs: 'x' } }], null],
    [
      [{ ...ITEM, result: { ...ITEM.result, exitCode: 'no' } }],
      'body.items[0].result.exitCode: expected an integer or null, got "no"',
    ],
    [
      [{ ...ITEM, result: { ...ITEM.result, exitCode: 256 } }],
      'body.items[0].result.exitCode: expected an integer from -1 to 255, got 256',
    ],
    [[{ taskId: 'a', epoch: 1, state: 'running' }], /^body\.items\[0\]\.progress: is missing/],
    [
      [{ taskId: 'a', epoch: 1, state: 'running', progress: { fraction: 2, message: null } }],
      'body.items[0].progress.fraction: expected a number from 0 to 1, got 2',
    ],
  ] as [unknown, string | RegExp | null][]) {
    const actual = explainReport({ session: 1, items });
    if (expected instanceof RegExp) t.match(actual, expected);
    else t.equal(actual, expected);
  }
});

t.test('every rejection of a random body has an explanation', async (t) => {
  await fc.assert(
    fc.property(
      fc.object({
        key: fc.constantFrom('run', 'type', 'argv', 'name', 'id', 'priority', 'x'),
        maxDepth: 3,
      }),
      (value) => {
        const message = explainSubmit(value);
        t.ok(message === null || /^body.*: ./.test(message));
      },
    ),
    { numRuns: 300 },
  );
});

t.test('in a query, only plain integers in numeric fields become numbers', async (t) => {
  const coerce = queryCoercion(contracts.listTasks.query);
  for (const [text, value] of [
    ['5', 5],
    ['-5', -5],
    ['5x', '5x'],
    ['', ''],
    ['1e3', '1e3'],
    [' 5', ' 5'],
    [
      ['1', '2'],
      ['1', '2'],
    ],
    ['12345678901234567890', '12345678901234567890'],
  ]) {
    const query = { limit: text, cursor: '5' };
    coerce(query);
    t.same(query, { limit: value, cursor: '5' });
  }
});

t.test('in a query, only true and false in boolean fields become booleans', async (t) => {
  const flag = Type.Boolean();
  const query = { on: 'true', off: 'false', count: '1', name: 'true', constructor: 'true' };
  queryCoercion(Type.Object({ on: flag, off: flag, count: flag, name: Type.String() }))(query);
  t.strictSame(query, { on: true, off: false, count: '1', name: 'true', constructor: 'true' });
});

t.test('JSON that is nested too deeply is detected without parsing it', async (t) => {
  const depthOf = (value: unknown): number =>
    typeof value === 'object' && value !== null
      ? 1 + Math.max(0, ...Object.values(value).map(depthOf))
      : 0;

  t.equal(scanJson(Buffer.from('{"a":"[[[[\\"[["}')).depth, 1, 'brackets in strings do not count');
  t.equal(scanJson(Buffer.from('['.repeat(2000))).depth, 2000);

  await fc.assert(
    fc.property(fc.jsonValue(), (value) => {
      t.equal(scanJson(Buffer.from(JSON.stringify(value))).depth, depthOf(value));
    }),
    { numRuns: 100 },
  );
});

t.test('a scan finds the end of a long string, whatever escapes come before a quote', async (t) => {
  for (let length = 60; length < 70; length++)
    for (const escapes of ['', '"', '\\', '\\"', '\\\\', '"\\', '\\'.repeat(99)]) {
      const text = `${'['.repeat(length)}${escapes}`;
      const json = Buffer.from(JSON.stringify([text, [`${text}${text}`], [[]]]));
      t.equal(scanJson(json).depth, 3);
    }

  t.equal(scanJson(Buffer.from(`["${'['.repeat(200)}`)).depth, 1);
});
