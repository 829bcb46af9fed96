/** Arrays over inputs and matrices, and the parameters of workflows, through the SDK and the API. */
import { z } from 'zod';
import {
  defineHandlers,
  type HandlerContext,
  NonRetryableError,
  type QuorateError,
  type TaskRequest,
} from '../../../../src/index.ts';
import { fillRun } from '../../../../src/model/workflow-parameters.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

async function start(t: Test) {
  const failing = new Set<string>();
  const handlers = defineHandlers({
    echo(input: unknown, { taskId }: HandlerContext) {
      if (failing.has(taskId)) throw new NonRetryableError('as ordered');
      return input;
    },
    double: { input: z.number(), run: (input) => 2 * input },
    where: (_: undefined, context: HandlerContext) => {
      const { workflowId, workflowMember: member, arrayIndex, arraySize, parameters } = context;
      return { workflowId, member, arrayIndex, arraySize, parameters };
    },
    values: async (_: undefined, { results }: HandlerContext) =>
      (await results()).map(({ value }) => value),
  });

  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  return { cluster, client: cluster.client, failing, handlers };
}

t.test('each element gets its own input, also when it is retried', async (t) => {
  const { client, failing } = await start(t);
  const inputs = ['a', { b: [1] }, null, 'x'.repeat(5000)];
  const build = (list: unknown[]) => {
    const flow = client.workflow('w');
    const each = flow.addEach('echo', list, { id: 'each', array: { maxParallel: 2 } });
    return { flow, all: flow.add('values', undefined, { dependsOn: [each] }) };
  };
  const { flow, all } = build(inputs);

  failing.add('w:each:3');
  await flow.submit();
  t.equal((await flow.wait()).state, 'failed');
  t.match((await client.getTask('w:each:1')).run, { input: { b: [1] } });
  // The same id with other inputs is a different workflow.
  await t.rejects(build(inputs.toReversed()).flow.submit(), { code: 'taskConflict' });

  failing.clear();
  await flow.retry();
  t.equal((await flow.wait()).state, 'succeeded');
  t.strictSame(await all.result(), inputs);
});

t.test('an empty array succeeds after its dependencies, and has no results', async (t) => {
  const { cluster, client } = await start(t);
  const flow = client.workflow('w');
  const first = flow.add('echo', 1, { delay: '1m' });
  const none = flow.addEach('echo', [], { id: 'none', dependsOn: [first] });
  const noMatrix = flow.add('where', undefined, { array: { matrix: { A: ['1'], B: [] } } });
  const all = flow.add('values', undefined, { dependsOn: [none, noMatrix] });
  await flow.submit();

  await cluster.advance('59s');
  t.match(await client.workflows.get('w:none'), { state: 'pending', size: 0 });

  await cluster.advance('1s');
  t.strictSame(await all.result(), []);

  await client.submit('echo', undefined, { id: 'alone', array: { inputs: [] } });
  t.equal((await client.waitFor('alone')).state, 'succeeded');
});

t.test('the inputs have the type of the handler, and its schema checks each', async (t) => {
  const { cluster, handlers } = await start(t);
  const client = cluster.createClient({ handlers });
  const valid = client.workflow();
  valid.addEach('double', [1, 2]);
  t.equal((await valid.submit()).size, 1);

  const invalid = client.workflow();
  // @ts-expect-error a string is no number
  invalid.addEach('double', [1, 'two']);
  await t.rejects(invalid.submit(), { code: 'invalidInput' });
});

t.test('a task knows its place, its parameters and its values of a matrix', async (t) => {
  const { client } = await start(t);
  const parameters = { BRANCH: 'main', OS: 'any' };
  const flow = client.workflow('w', { parameters });
  const matrix = { OS: ['linux', 'mac'], NODE: ['20', '22', '24'] };
  const one = flow.add('where', undefined, { id: 'one', unique: 'deploy-${BRANCH}' });
  const test = flow.add('where', undefined, { id: 'test', array: { matrix } });
  const all = flow.add('values', undefined, { dependsOn: [test] });
  await client.schedules.upsert('s', { every: '1d', workflow: flow.definition });
  await flow.submit();

  const place = { workflowId: 'w', member: 'one', arrayIndex: null, arraySize: null, parameters };
  t.strictSame(await one.result(), place);
  t.equal((await client.getTask('w:one')).unique?.key, 'deploy-main');

  // Each element gets one combination, whose OS overrides the workflow's parameter.
  const combinations = matrix.OS.flatMap((OS) => matrix.NODE.map((NODE) => ({ OS, NODE })));
  t.strictSame(
    await all.result(),
    combinations.map((values, arrayIndex) => ({
      ...place,
      member: 'test',
      arrayIndex,
      arraySize: 6,
      parameters: { ...parameters, ...values },
    })),
  );

  const listed: unknown[] = [];
  for await (const task of client.workflows.listTasks('w:test')) listed.push(task.matrix);
  t.strictSame(listed, combinations);

  await t.rejects(
    client.workflows.submit({
      ...flow.definition,
      id: 'w',
      parameters: { ...parameters, OS: 'x' },
    }),
    { code: 'taskConflict' },
  );

  // A scheduled run has the same parameters, under its own workflow id.
  const { id: taskId } = await client.schedules.run('s');
  t.strictSame((await client.waitFor(`${taskId}:one`)).result?.value, {
    ...place,
    workflowId: taskId,
  });
});

/** The reference to a parameter, such as `${NAME}`. */
const ref = (name: string): string => `\${${name}}`;

t.test('a run is filled in once, and other names are left to the shell', async (t) => {
  const values = { A: '1', B: ref('A') };
  const command = [`v${ref('A')}`, '$A', `$${ref('A')}`, ref('HOME'), ref('constructor')];
  t.strictSame(fillRun({ image: `app:${ref('A')}`, command, env: { A: ref('B') } }, values), {
    image: 'app:1',
    command: ['v1', '$A', ref('A'), ref('HOME'), ref('constructor')],
    env: { A: ref('A'), B: ref('A') },
  });
});

t.test('bad input names its field', async (t) => {
  const { client } = await start(t);
  const sh = (script: string) => ({ run: { type: 'exec', argv: ['sh', '-c', script] } });
  const image = (name: string) => ({ run: { type: 'container', image: name } });
  // Three such axes give 125,000 elements, which is too many.
  const wide = Array.from({ length: 50 }, String);

  // Each case has the path in the error, the fields of a task, and the workflow's parameters.
  const cases: [string, object, Record<string, string | null>?][] = [
    ['tasks.0.array', { array: {} }],
    ['tasks.0.array', { array: { from: 1 } }],
    ['tasks.0.array', { array: { from: 1, to: 2, inputs: [] } }],
    ['tasks.0.array', { array: { matrix: { A: wide, B: wide, C: wide } } }],
    ['tasks.0.array.matrix.a-b', { array: { matrix: { 'a-b': ['1'] } } }],
    ['tasks.0.array.inputs.1', { array: { inputs: ['a', 'b\0'] } }],
    ['tasks.0.array.inputs.0', { array: { inputs: ['x'.repeat(70_000)] } }],
    [
      'tasks.0.run.input',
      { run: { type: 'handler', name: 'echo', input: 1 }, array: { inputs: [] } },
    ],
    [
      'tasks.0.run.input',
      { run: { type: 'handler', name: 'echo', input: 'x'.repeat(5000) }, array: { inputs: [] } },
    ],
    ['parameters.A', {}, { A: null }],
    ['parameters.A', {}, { A: '\0' }],
    // Values that a shell would interpret must not be pasted into a script.
    ...['a; id', '$(id)', '`id`', 'a b', "'", 'a\nid', '*'].map((A): (typeof cases)[number] => [
      'tasks.0.run.argv.2',
      sh(`echo ${ref('A')}`),
      { A },
    ]),
    ['tasks.0.run.argv.2', { ...sh(ref('A')), array: { matrix: { A: ['ok', 'a|b'] } } }],
    ['tasks.0.run.argv.2', sh(ref('A').repeat(100)), { A: 'x'.repeat(1000) }],
    ['tasks.0.run.image', { ...image(`a:${ref('A')}`), array: { matrix: { A: ['1', 'b c'] } } }],
    ['tasks.0.run.image', image(`a:${ref('TYPO')}`), { A: '1' }],
    ['tasks.0.unique', { unique: ref('TYPO') }, { A: '1' }],
    ['tasks.0.unique', { unique: ref('A') }, { A: 'x'.repeat(300) }],
    // The same characters are safe if the script reads them from its environment.
    ['accepted', { ...sh('echo "$A"'), delay: '1h' }, { A: '$(id); "' }],
  ];

  for (const [expected, fields, parameters = {}] of cases) {
    const task = { id: 'a', ...sh('true'), ...fields } as TaskRequest as never;
    const path = await client.workflows.submit({ tasks: [task], parameters }).then(
      () => 'accepted',
      (error: QuorateError) => error.path?.join('.'),
    );
    t.equal(path, expected, JSON.stringify(fields).slice(0, 100));
  }
});
