/** Workflows, schedules and services in files: their commands, and errors with line and field. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Compile } from 'typebox/compile';
import { DefinitionFile } from '../../../../../src/cli/lib/config/definition-file.ts';
import { formatFileSchema } from '../../../../../src/cli/lib/config/file-schema.ts';
import type { TaskFlags } from '../../../../../src/cli/lib/tasks/flags.ts';
import { readWorkflowFile } from '../../../../../src/cli/lib/workflows/file.ts';
import { ManifestSchema } from '../../../../../src/protocol/schemas/services.ts';
import { createTestCluster } from '../../../../../src/testing/index.ts';
import t from '../../../../support/exact-tap.ts';

const path = join(t.testdir(), 'f.yaml');

function read(...lines: string[]): DefinitionFile {
  writeFileSync(path, lines.join('\n'));
  return new DefinitionFile(path);
}

t.test('a command is written alike in a workflow, a schedule and a service', async (t) => {
  for (const [command, argv] of [
    ['echo  hi --to=a/b', ['echo', 'hi', '--to=a/b']],
    ['true', ['true']],
    ['[sleep, 1.50, "a b", false]', ['sleep', '1.50', 'a b', 'false']],
  ] as const) {
    const run = { type: 'exec', argv };
    t.same(read(`tasks: [{ run: ${command} }]`).content, { tasks: [{ run }] });
    t.same(
      read(
        `schedules: { a: { task: { run: ${command} } }, b: { workflow: { tasks: [{ run: ${command} }] } } }`,
        `services: { run: { run: ${command} }, task: { command: ${command} } }`,
      ).content,
      {
        schedules: { a: { task: { run } }, b: { workflow: { tasks: [{ run }] } } },
        services: { run: { command: argv }, task: { command: argv } },
      },
    );
  }
});

t.test('a task in a file names its handler as in the SDK', async (t) => {
  const file = read('tasks:', '  - id: a', '    name: zip', '    input: { run: 1 }');
  t.strictSame(file.content, {
    tasks: [{ id: 'a', run: { type: 'handler', name: 'zip', input: { run: 1 } } }],
  });
  t.match(file.errorAt(['tasks', 0, 'run', 'name'], 'bad').message, /:3: tasks\[0\]\.name: bad$/);

  t.strictSame(read('tasks: [{ name: zip, array: { inputs: [1] } }]').content, {
    tasks: [{ array: { inputs: [1] }, run: { type: 'handler', name: 'zip' } }],
  });
  t.throws(() => read('tasks:', '  - id: a'), {
    message: /:2: tasks\[0\]\.run: is missing: write .* a handler's name/,
  });
  t.throws(() => read('tasks:', '  - run: make', '    name: build'), {
    name: 'UsageError',
    message: /:3: tasks\[0\]\.name: .* Did you mean id\?/,
  });

  const schema = Compile(JSON.parse(formatFileSchema(ManifestSchema)));
  t.ok(schema.Check({ schedules: { a: { task: { name: 'zip', input: 1 } } } }));
});

t.test('the schema for editors accepts the short forms of a command', async (t) => {
  const schema = Compile(JSON.parse(formatFileSchema(ManifestSchema)));
  t.ok(
    schema.Check({ services: { a: { run: 'a b' } }, schedules: { b: { task: { run: ['a'] } } } }),
  );
  t.notOk(schema.Check({ services: { a: { runs: 'a b' } } }));
});

t.test('every command of a service can be written as run', async (t) => {
  const schema = Compile(JSON.parse(formatFileSchema(ManifestSchema)));
  for (const part of ['beforeRollout', 'healthCheck']) {
    for (const name of ['run', 'command']) {
      const file = read('services:', '  a:', `    ${part}:`, `      ${name}: sleep 1.50`);
      t.same(file.content, { services: { a: { [part]: { command: ['sleep', '1.50'] } } } });
      t.equal(
        file.errorAt(['services', 'a', part, 'command', 0], 'no').message,
        `${path}:4: services.a.${part}.${name}: no`,
      );
      t.ok(schema.Check({ services: { a: { [part]: { [name]: 'a b' } } } }));
    }

    t.throws(() => read(`services: { a: { ${part}: { run: a, command: a } } }`), {
      message: `${path}:1: services.a.${part}.run: command is another name for it: remove one of them`,
    });
  }
});

t.test('a workflow that is given to apply gets the command that runs it', async (t) => {
  writeFileSync(path, 'parameters: { TAG: a }\ntasks: [{ run: [echo, "${TAG}"] }]');
  t.throws(() => new DefinitionFile(path, { variables: {}, schema: ManifestSchema }), {
    message: `${path}:2: tasks: this is a workflow: start it with quorate run --file ${path}`,
  });
});

t.test('texts stay as they are written, also through a merge, and inputs stay data', async (t) => {
  const { content } = read(
    'tasks:',
    '  - &base { priority: &n 007, labels: { v: 1.10 }, run: [a, *n] }',
    '  - { <<: *base, devices: { run: 1 } }',
    '  - run: { type: handler, input: { run: a b, env: { A: 1 } } }',
  );

  const base = { priority: 7, labels: { v: '1.10' }, run: { type: 'exec', argv: ['a', '007'] } };
  const handler = { type: 'handler', input: { run: 'a b', env: { A: 1 } } };
  t.same(content, { tasks: [base, { ...base, devices: { run: 1 } }, { run: handler }] });
  t.same(read('labels: { v: 1.50 }').content, { labels: { v: '1.50' } }, 'those of a workflow');
});

t.test('a command in another form gets the form to write', async (t) => {
  const words = '[program, argument, ...]';
  const shell = (line: string) =>
    `tasks[0].run: no shell reads this line: write [sh, -c, "${line}"], or its words as ${words}`;

  for (const [text, expected] of [
    ['tasks:\n  - run: echo $HOME | wc', shell('echo $HOME | wc')],
    ['tasks:\n  - run: A=1 env', shell('A=1 env')],
    ['tasks:\n  - run: |\n      a\n      b', shell('a\\nb')],
    ['tasks:\n  - run:', `tasks[0].run: it has no command: write ${words}`],
    ['tasks:\n  - command: echo hi', 'tasks[0].command: write run: ["echo","hi"]'],
    [
      'services:\n  a: { run: { type: exec } }',
      `services.a.run: a service runs a command: write ${words}`,
    ],
    [
      'services:\n  a: { run: a, command: b }',
      'services.a.run: command is another name for it: remove one of them',
    ],
  ] as const)
    t.throws(() => read(text), { code: 'invalidRequest', message: `${path}:2: ${expected}` });
});

t.test('a misspelled field of a workflow gets a suggestion', async (t) => {
  read('id: a', 'task: []');
  await t.rejects(readWorkflowFile(path, {} as TaskFlags, []), {
    message: `${path}:2: task: unknown field; did you mean tasks?`,
  });
});

t.test('a line in a workflow may use parameters, and other variables get advice', async (t) => {
  const run = { type: 'exec', argv: ['echo', 'to=${WHO}'] };
  for (const declared of [
    'parameters: { WHO: a }\ntasks:\n  -',
    'tasks:\n  - array: { matrix: { WHO: [a] } }\n   ',
  ]) {
    const { tasks } = read(`${declared} run: echo to=\${WHO}`).content;
    t.strictSame((tasks as { run: unknown }[])[0]?.run, run);
  }

  t.throws(() => read('tasks:\n  - run: echo ${WHO}'), {
    message: `${path}:2: tasks[0].run: WHO is not a parameter: add it to parameters and give --param WHO=VALUE, or write [sh, -c, "echo \${WHO}"] to read it from the task's environment`,
  });

  t.throws(() => read('tasks:\n  - run: [echo, ${WHO}]'), {
    message: /:2: not YAML: within \[ \] or \{ \}, put a word with \$\{NAME\} in quotes$/,
  });
});

t.test('what a manager rejects gets its line and field', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const { client } = cluster;

  /**
   * Sends the content of a file, and matches the error's text after the file's path. `field` is
   * where the request holds that content, if it is not the whole body.
   */
  const expectError = async (
    lines: string[],
    send: (body: never) => Promise<unknown>,
    expected: RegExp,
    field?: string,
  ) => {
    const file = read(...lines);
    const error = await send(file.content as never).catch((thrown) => file.locate(thrown, field));
    t.match((error as Error).message.slice(path.length), expected);
  };

  // Each case adds fields to the task `test`, from line 5 on. It is sent alone and within a
  // schedule.
  const tasks = ['tasks:', '  - { id: build, run: a, dependsOn: [] }', '  - id: test'];
  for (const [fields, expected] of [
    [['run: a', 'timout: 1s'], /^:5: tasks\[1\]\.timout: unknown field; did you mean timeout\?$/],
    [['run: a', 'timeout: soon'], /^:5: tasks\[1\]\.timeout: "soon" /],
    [['run: a', 'placement: spred'], /^:5: tasks\[1\]\.placement: .*did you mean spread\?$/],
    [['priority: 1', 'run: [""]'], /^:5: tasks\[1\]\.run\[0\]: it is empty/],
    [['run:', '  typ: exec'], /^:5: tasks\[1\]\.run\.typ: unknown field; did you mean type\?$/],
    [
      ['run: a', 'dependsOn: [test]'],
      /^:5: tasks\[1\]\.dependsOn: it forms a cycle: test -> test$/,
    ],
  ] as const) {
    const lines = [...tasks, ...fields.map((field) => `    ${field}`)];
    await expectError(lines, (body) => client.workflows.submit(body), expected);
    const schedule = (workflow: never) => client.schedules.upsert('a', { every: '1h', workflow });
    await expectError(lines, schedule, expected, 'workflow');
  }

  await expectError(
    [...tasks, '    run: a', '    dependsOn: [buld]'],
    (body) => client.workflows.submit(body),
    /^:5: tasks\[1\]\.dependsOn\[0\]: .*did you mean build\?$/,
  );
  await expectError(
    [...tasks, '    run: a', '    deadline: 2001-12-01T00:00:00Z'],
    (body) => client.workflows.submit(body),
    /^:5: tasks\[1\]\.deadline: task \S+:test cannot end before its deadline/,
  );

  for (const [text, expected] of [
    ['services:\n  a:\n    run: [""]', /^:3: services\.a\.run\[0\]: it is empty/],
    ['services:\n  a:\n    image: A B', /^:3: services\.a\.image: /],
    ['services:\n  a: { run: a, secrets: [K],\n    env: { K: 1 } }', /^:3: services\.a\.env\.K: /],
    ['queues:\n  a.b:\n    defaults: { timeout: x }', /^:3: queues\.a\.b\.defaults\.timeout: /],
    ['schedules:\n  a:\n    cron: x\n    task: { run: a }', /^:3: schedules\.a\.cron: /],
    [
      'schedules:\n  a:\n    task: { run: a, delay: x }\n    every: 1h',
      /^:3: schedules\.a\.task\.delay: /,
    ],
  ] as const)
    await expectError([text], (body) => client.apply(body), expected);

  // Without a file, an error has only the path of its field.
  const run = { type: 'exec', argv: ['a'] } as const;
  await t.rejects(client.submit({ run, priority: 0.5 }), {
    message: 'task.priority: expected an integer, got 0.5',
    path: ['priority'],
    reason: 'expected an integer, got 0.5',
  });
  await t.rejects(client.submitMany([{ run }, { run, timeout: 'x' }]), {
    code: 'invalidRequest',
    path: [1, 'timeout'],
  });
  await t.rejects(client.listTasks({ cursor: 'x' }), { code: 'invalidRequest', path: ['cursor'] });
  await t.rejects(client.getTask('none'), { code: 'taskNotFound', path: null });
});
