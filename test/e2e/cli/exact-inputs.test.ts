/** However an input reaches the command line, its task gets the input as it was written. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const JSON_INPUT = '{"42": 1.0, "7": [9007199254740993, 1e3]}';
const YAML_INPUT = '{ 42: +1., 7: [9007199254740993, 1e3] }';
const IN_PYTHON = "{'42': 1.0, '7': [9007199254740993, 1000.0]}";
const TASKS = 'from quorate import handler\n@handler\ndef show(input, context): return repr(input)';
const PRINT_INPUT = ['printenv', 'QUORATE_ARRAY_INPUT'];

t.test('inputs keep their numbers and the order of their keys', NEEDS_PYTHON, async (t) => {
  const folder = temporary(t);
  const write = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text);
    return join(folder, name);
  };

  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  cluster.startCli(
    'worker',
    '--allow',
    'exec',
    '--handlers',
    write('tasks.py', TASKS),
    '--python',
    PYTHON,
  );

  const quorate = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await cluster.cli(...args);
    t.equal(code, 0, stderr);
    return stdout;
  };
  const read = async (id: string): Promise<unknown> => {
    const { result } = await client.waitFor(id, { timeout: WAIT_MS });
    return result?.value ?? result?.output?.trim();
  };

  await t.test('--inputs', async (t) => {
    await quorate('submit', '--id', 'a', '--handler', 'show', '--inputs', `[${JSON_INPUT}]`);
    await quorate('submit', '--id', 'b', '--inputs', '[3.10]', '--', ...PRINT_INPUT);

    t.equal(await read('a:0'), IN_PYTHON);
    t.equal(await read('b:0'), '3.10');
  });

  await t.test('the short forms in a file of tasks', async (t) => {
    const lines = `{"id": "c", "name": "show", "array": {"inputs": [${JSON_INPUT}]}}
      {"id": "d", "run": ${JSON.stringify(PRINT_INPUT)}, "array": {"inputs": [3.10]}}`;
    await quorate('submit', '--file', write('tasks.jsonl', lines));

    t.equal(await read('c:0'), IN_PYTHON);
    t.equal(await read('d:0'), '3.10');
  });

  await t.test('a workflow', async (t) => {
    const workflow = `x-input: &input ${YAML_INPUT}
tasks:
  - { id: one, name: show, input: *input }
  - { id: merged, run: { type: handler, name: show, input: { <<: *input } } }
  - { id: many, name: show, array: { inputs: [*input, .5, -0.0, 0x10] } }
  - { id: program, run: [${PRINT_INPUT}], array: { inputs: [*input] } }`;
    await quorate('submit', '--id', 'w', '--file', write('workflow.yaml', workflow));

    for (const id of ['one', 'merged', 'many:0']) t.equal(await read(`w:${id}`), IN_PYTHON, id);
    t.same(await Promise.all([1, 2, 3].map((n) => read(`w:many:${n}`))), ['0.5', '-0.0', '16']);
    t.equal(await read('w:program:0'), '{"42":1.0,"7":[9007199254740993,1e3]}');
  });

  await t.test('the schedules of an applied file', async (t) => {
    const apply = (input: string) => {
      const task = `name: show, input: [${input}, "\${UNSET:-filled}"]`;
      const schedules = `schedules:
  single: { cron: 0 3 1 1 *, task: { ${task} } }
  flow: { cron: 0 3 1 1 *, workflow: { tasks: [{ id: one, ${task} }] } }`;
      return quorate('apply', write('schedules.yaml', schedules));
    };

    await apply(YAML_INPUT.replace('+1.', '1'));
    t.match(await apply(YAML_INPUT), /input.*1\.0/, 'an integer that becomes a float is a change');
    t.notMatch(await apply(YAML_INPUT), /input/);

    for (const name of ['single', 'flow']) {
      await quorate('schedules', 'run', name);
      const { id } = await waitFor('the run', async () =>
        (await client.listTasks()).find(({ id, kind }) => id.includes(name) && kind === 'job'),
      );
      t.equal(await read(id), `[${IN_PYTHON}, 'filled']`, name);
    }
  });
});
