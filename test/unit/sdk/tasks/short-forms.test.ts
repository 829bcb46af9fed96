/** A task has the same short forms in every call that takes tasks. */
import { z } from 'zod';
import {
  defineHandlers,
  type QuorateClient,
  type TasksRejectedError,
} from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const handlers = defineHandlers({
  double: { input: z.number(), run: (input) => 2 * input },
  parent: (child: unknown, { runChildren }) => runChildren('c', [child as never]),
});

async function start(t: Test) {
  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  return cluster;
}

/** Each call submits the task in its own way, and returns the id that the task has got. */
const CALLS: Record<string, (client: QuorateClient, task: never) => Promise<string>> = {
  submit: async (client, task) => (await client.submit(task)).id,
  submitMany: async (client, task) => (await client.submitMany([task]))[0]?.id ?? '',
  async 'workflows.submit'(client, task) {
    const { id } = await client.workflows.submit({ tasks: [Object.assign({ id: 'a' }, task)] });
    return `${id}:a`;
  },
  async 'workflow().add'(client, task) {
    const flow = client.workflow();
    const { id } = flow.add(task);
    await flow.submit();
    return id;
  },
  async 'schedules.upsert'(client, task) {
    await client.schedules.upsert('s', { every: '1d', task });
    return (await client.schedules.run('s')).id;
  },
  async 'apply, with a scheduled workflow'(client, task) {
    const workflow = { tasks: [Object.assign({ id: 'a' }, task)] };
    await client.apply({ schedules: { s: { every: '1d', workflow } } });
    return `${(await client.schedules.run('s')).id}:a`;
  },
};

const MISTAKES: [task: object, field: string, reason: RegExp][] = [
  [{ name: 'double', run: ['true'] }, 'name', /not both/],
  [{ run: ['true'], input: 1 }, 'input', /beside the name of a handler/],
  [{ run: ['env'], env: { A: 'b' } }, 'env', /inside run: .*type: 'exec', argv, env/],
  [{ run: ['pwd'], cwd: '/' }, 'cwd', /inside run: .*type: 'exec', argv, cwd/],
  [{ run: ['true'], image: 'alpine' }, 'image', /inside run: .*type: 'container', image/],
  [{ run: [] }, 'run', /expected a list of words/],
  [{ run: 'echo hi' }, 'run', /expected a list of words/],
  [{ nmae: 'double', input: 1 }, 'run', /is missing: .* The task has: .*nmae/],
  [{ name: 'other', inptu: 1 }, 'inptu', /unknown field/],
  [{ name: 'double', data: 1 }, 'data', /did you mean input/],
  [{ name: 'other', attempts: 5 }, 'attempts', /did you mean maxAttempts/],
  [{ handler: 'double' }, 'run', /give a handler's name/],
];

for (const [name, call] of Object.entries(CALLS)) {
  t.test(`${name} takes the short forms, and explains mistakes`, async (t) => {
    const cluster = await start(t);

    // A client that knows no handlers takes a quicker way through `submitMany`.
    for (const client of [cluster.createClient({ handlers }), createPlainClient(cluster)]) {
      const handler = await call(client, { name: 'double', input: 2, priority: 3 } as never);
      t.match(await client.waitFor(handler), { priority: 3, result: { value: 4 } });

      const program = await call(client, { run: ['echo', 'hi'] } as never);
      t.match((await client.getTask(program)).run, { type: 'exec', argv: ['echo', 'hi'] });

      for (const [task, field, message] of MISTAKES) {
        const error = await call(client, task as never).catch((thrown) => thrown);
        t.match(error, { code: 'invalidRequest', message }, JSON.stringify(task));
        t.equal(error.path.at(-1), field);
      }
    }
  });
}

const createPlainClient = (cluster: Awaited<ReturnType<typeof start>>): QuorateClient =>
  cluster.createClient({ handlers: undefined } as never);

t.test('a task of the wrong shape does not affect the others of its list', async (t) => {
  const cluster = await start(t);
  for (const client of [cluster.client, createPlainClient(cluster)]) {
    const good = { name: 'double', input: 1 } as const;
    const error: TasksRejectedError = await client
      .submitMany([good, { run: [] }, good])
      .catch((thrown) => thrown);

    t.strictSame(error.path, [1, 'run']);
    t.strictSame(
      error.results.map((result) => result.error?.code),
      [undefined, 'invalidRequest', undefined],
    );
  }
});

t.test('the input of a short form is checked, and middleware sees the long form', async (t) => {
  const seen: unknown[] = [];
  const client: QuorateClient = (await start(t)).createClient({
    handlers,
    middleware: [
      (task, next) => {
        seen.push(task.run);
        return next(task);
      },
    ],
  });

  const task = { name: 'double', input: 'two' };
  await t.rejects(client.submit(task), { code: 'invalidInput' });
  await t.rejects(client.schedules.upsert('s', { every: '1d', task }), { code: 'invalidInput' });
  t.strictSame(seen, [{ type: 'handler', ...task }]);
});

t.test('an input that JSON would change is refused without a schema too', async (t) => {
  const client = createPlainClient(await start(t));
  await t.rejects(client.submitMany([{ name: 'double', input: new Map() }]), {
    message: /is not JSON/,
  });
});

t.test('a child of the wrong shape fails its parent with the reason', async (t) => {
  const { client } = await start(t);
  const run = (child: object) => client.run('parent', child, { maxAttempts: 1 });

  t.strictSame(await run({ name: 'double', input: 2 }), [4]);
  await t.rejects(run({ run: ['true'] }), {
    message: /unknown field 'run'. Use one of: name, input/,
  });
  await t.rejects(run({ nmae: 'double' }), { message: /unknown field 'nmae'/ });
  await t.rejects(run({ name: 'double', inptu: 2 }), { message: /unknown field 'inptu'/ });
});

t.test('a service may say run, as it does in a file', async (t) => {
  const { client } = await start(t);

  const { definition } = await client.services.upsert('web', {
    run: ['./web'],
    beforeRollout: { run: ['./migrate'] },
    healthCheck: { run: ['true'] },
  });
  t.match(definition, {
    command: ['./web'],
    beforeRollout: { command: ['./migrate'] },
    healthCheck: { command: ['true'] },
  });

  await t.rejects(client.apply({ services: { web: { run: ['a'], command: ['b'] } } }), {
    message: 'services.web.run: command is another name for it: remove one of them',
  });
});

t.test('schedules.run answers like submit', async (t) => {
  const { client } = await start(t);
  await client.schedules.upsert('s', { every: '1d', task: { name: 'double', input: 1 } });

  const run = () => client.schedules.run('s', { runId: 'a' });
  t.strictSame(await run(), { id: 's:manual-a', existing: false });
  t.strictSame(await run(), { id: 's:manual-a', existing: true });
});

t.test('a refusal names only an id that the caller has given', async (t) => {
  const { client } = await start(t);
  const task = { name: 'double', input: 1, timeout: '99999999999d' } as const;
  const large = { name: 'parent', input: 'x'.repeat(2 << 20) } as const;
  const member = { ...task, id: 'build' };

  for (const [submit, message] of [
    [() => client.submit(task), /^task: timeout: /],
    [() => client.submit({ ...task, id: 'mine' }), /^task mine: timeout: /],
    [() => client.submit(large), /^task is larger than /],
    [() => client.submitMany([task]), /The first, at index 0: task: timeout: /],
    [() => client.workflows.submit({ tasks: [member] }), /^task build: timeout: /],
    [() => client.workflows.submit({ id: 'w', tasks: [member] }), /^task w:build: timeout: /],
    [() => client.workflows.submit({ tasks: [member, member] }), /^workflow: tasks/],
  ] as const)
    await t.rejects(submit() as Promise<unknown>, { message });
});
