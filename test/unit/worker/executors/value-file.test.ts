/** The value that a program writes to a file, and the variables that later tasks get from values. */
import { closeSync, openSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../../src/model/task.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import { decodeValue } from '../../../../src/shared/payload.ts';
import { AttemptOutput } from '../../../../src/worker/executors/output.ts';
import { writeResults } from '../../../../src/worker/executors/results.ts';
import {
  NO_VALUE,
  readValueFile,
  VALUE_FILE,
} from '../../../../src/worker/executors/value-file.ts';
import t from '../../../support/exact-tap.ts';
import { folder, launcher } from '../../../support/worker/programs.ts';

t.setTimeout(300_000);

t.test('only a regular file with JSON becomes the value', async (t) => {
  const { sh } = launcher(t, 'group');
  const run = async (script: string) => {
    const { state, result } = await sh(`f=$QUORATE_VALUE_FILE; ${script}`).done;
    return [state, decodeValue(result.payload ?? 'null'), result.error];
  };

  for (const [script, value] of [
    ['true', null],
    [': > $f', null],
    [`echo '{"id":9007199254740993}' > $f.new; mv $f.new $f`, { id: 9007199254740993n }],
    ['rmdir $TMPDIR', null],
  ] as const)
    t.strictSame(await run(script), ['succeeded', value, null], script);

  const { result } = await sh(`printf '"%5000s"' > $QUORATE_VALUE_FILE`).done;
  t.equal(result.payload && decodeValue(result.payload), ' '.repeat(5000), 'a large one');
  const exact = await sh(`echo '{ "42": 1.0, "7": [1e20, "a\\/b c"] }' > $QUORATE_VALUE_FILE`).done;
  t.equal(
    exact.result.payload,
    '{"42":1.0,"7":[1e20,"a/b c"]}',
    'keys and numbers keep their text',
  );
  t.strictSame(await run('echo 1 > $f; exit 3'), ['failed', null, 'exited with code 3']);

  for (const [script, reason] of [
    ['ln -s /etc/passwd $f', /is not a regular file/],
    ['mkfifo $f', /is not a regular file/],
    ['mkdir $f', /is not a regular file/],
    // A huge sparse file.
    ['dd if=/dev/null of=$f bs=1 seek=99999999999 2>&1', /has 99999999999 bytes/],
    ['echo version=1 > $f', /is not one JSON value/],
    [`printf '"\\377"' > $f`, /is not one JSON value/],
    ['echo 1e999 > $f', /1e999/],
    ['(yes [ | head -n 9999; yes ] | head -n 9999) > $f', /nests deeper/],
  ] as const) {
    const [state, value, error] = await run(script);
    t.strictSame([state, value], ['failed', null], script);
    t.match(error, new RegExp(`^invalidValue: .*${reason.source}`));
  }
});

t.test("the worker does not read another user's file for a program", async (t) => {
  const directory = folder(t);
  const uid = process.getuid?.() ?? 0;
  writeFileSync(join(directory, VALUE_FILE), '1');
  t.equal(String(readValueFile(directory, uid)), '1');
  t.equal(readValueFile(directory, uid + 1), 'belongs to another user');

  symlinkSync(directory, join(directory, 'swapped'));
  t.equal(readValueFile(join(directory, 'swapped'), uid), NO_VALUE);
});

t.test('the values of members that succeeded become variables with a prefix', async (t) => {
  // Each row is a dependency's id, value and state. `w:` marks a member of the task's own workflow.
  const results = [
    // Keys that would get the same variable are all left out: `version` and `Version` here, and the
    // two sources of BUILD_LINUX_FILE below.
    ['w:my-build', { version: '1.2', PATH: '/evil', 'a=b': [1], nul: '\0', Version: 'again' }],
    ['w:count', 3],
    ['w:build', { linux_file: 'forged' }],
    ['w:build-linux', { file: 'app' }],
    ['earlier', { LD_PRELOAD: 'x' }],
    // An item of an array, a failed task and a task without a value give no variables.
    ['w:array:0', { a: 1 }],
    ['w:failed', { a: 1 }, 'failed'],
    ['w:silent', null],
    // All variables share 64 KiB, so `second` does not fit.
    ['w:large', { first: 'x'.repeat(40_000), second: 'x'.repeat(40_000), third: true }],
  ].map(([id, value, state = 'succeeded']) => ({ id, value, state }));

  const output = new AttemptOutput();
  const descriptor = openSync(join(folder(t), 'results'), 'w');
  const readResults = async () => ({ results, cursor: null }) as never;
  const assignment = { workflowId: 'w' } as Assignment;

  t.strictSame(await writeResults(assignment, { readResults, output }, descriptor), {
    QUORATE_RESULT_MY_BUILD_PATH: '/evil',
    QUORATE_RESULT_MY_BUILD_A_B: '[1]',
    QUORATE_RESULT_COUNT: '3',
    QUORATE_RESULT_EARLIER_LD_PRELOAD: 'x',
    QUORATE_RESULT_LARGE_FIRST: 'x'.repeat(40_000),
    QUORATE_RESULT_LARGE_THIRD: 'true',
  });
  closeSync(descriptor);
  t.match(output.result().output, /^quorate: QUORATE_RESULT_MY_BUILD_NUL is too large, has a NUL/);
});

t.test("a program's results file keeps the order of keys and the floats", async (t) => {
  const payload = '{"42":1.0,"7":0.5}';
  const results = [{ id: 'scores', state: 'succeeded', value: null, payload }];
  const readResults = async () => ({ results, cursor: null }) as never;
  const file = join(folder(t), 'results');
  const descriptor = openSync(file, 'w');
  t.teardown(() => closeSync(descriptor));

  const hooks = { readResults, output: new AttemptOutput() };
  const variables = await writeResults({} as Assignment, hooks, descriptor);
  t.equal(readFileSync(file, 'utf8'), `{"id":"scores","state":"succeeded","value":${payload}}\n`);
  t.equal(variables['QUORATE_RESULT_SCORES_7'], '0.5');
});

t.test('a program does not start if the result of a dependency was purged', async (t) => {
  const run = { type: 'exec', argv: ['true'], env: {}, cwd: null } as const;
  const readResults = async () =>
    ({ results: [{ id: 'a:1', state: null }], cursor: null }) as never;
  const { done } = launcher(t, 'group').executor.start(
    { taskId: 'sum', epoch: 1, attempt: 1, run, ...RUN_OPTIONS },
    { progress() {}, output: new AttemptOutput(), readResults },
  );

  t.match(await done, {
    state: 'failed',
    result: { nonRetryable: true, errors: [{ code: 'resultPurged' }] },
  });
});
