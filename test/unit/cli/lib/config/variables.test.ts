/** Variables and `source` in the file of `apply`. "Compose" means Docker Compose 5.5.1. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DefinitionFile } from '../../../../../src/cli/lib/config/definition-file.ts';
import { ManifestSchema } from '../../../../../src/protocol/schemas/services.ts';
import t from '../../../../support/exact-tap.ts';

const folder = t.testdir();

/**
 * Reads a file with these variables: S is set, E is empty, N holds a nested reference, and U is
 * unset.
 */
function read(lines: string[], more: NodeJS.ProcessEnv = {}): DefinitionFile {
  const path = join(folder, 'f.yaml');
  writeFileSync(path, lines.join('\n'));
  const variables = { S: 's', E: '', N: '${S}', ...more };
  return new DefinitionFile(path, { variables, schema: ManifestSchema });
}

/** Reads a file whose only service has these lines, and returns that service. */
function readService(fields: string[], variables?: NodeJS.ProcessEnv): unknown {
  const lines = ['services:', '  a:', ...fields.map((field) => `    ${field}`)];
  const { content } = read(lines, variables);
  return Object.values(content['services'] as object)[0];
}

t.test("${cluster.managers} is the cluster's addresses in a fixed order", async (t) => {
  const input =
    "{ A: '${cluster.managers}', B: '${U:-${cluster.managers}}', C: '$${cluster.managers}' }";
  const file = read(['schedules:', `  s: { task: { run: { type: handler, input: ${input} } } }`]);
  t.equal(file.needsManagers, true);

  file.setManagers(['https://b:7101', 'https://a:7101']);
  const all = 'https://a:7101,https://b:7101';
  const run = { type: 'handler', input: { A: all, B: all, C: '${cluster.managers}' } };
  t.same(file.content, { schedules: { s: { task: { run } } } });

  const overridden = read(['services:', "  a: { env: { A: '${S:-${cluster.managers}}' } }"]);
  t.equal(overridden.needsManagers, false, 'the cluster is asked only if the value is used');
});

t.test('${cluster.managers} stays where the leader fills it', async (t) => {
  const env = "{ A: '${U:-${cluster.managers}}', B: '$${cluster.managers}', C: '${V}' }";
  const task = "{ run: { type: handler, name: h, input: '${cluster.managers}' } }";
  const file = read(['services:', `  a: { env: ${env} }`, 'schedules:', `  s: { task: ${task} }`], {
    V: '${cluster.managers}',
  });

  file.setManagers(['https://a:7101']);
  const escaped = '$${cluster.managers}';
  t.same(file.content, {
    services: { a: { env: { A: '${cluster.managers}', B: escaped, C: escaped } } },
    schedules: { s: { task: { run: { type: 'handler', name: 'h', input: 'https://a:7101' } } } },
  });
});

t.test('defaults and escapes are those of Compose', async (t) => {
  for (const [text, expected] of Object.entries({
    '${S:-${U:-x}}': 's',
    '${U:-${U:-x}}y': 'xy',
    '${E:-d}': 'd',
    '${E-d}': '',
    '${U-d}': 'd',
    '${S:+r}': 'r',
    '${E+r}': 'r',
    '${E:+r}': '',
    '${U+r}': '',
    '${E?boom}': '',
    $$: '$',
    $$S: '$S',
    '$${S}': '${S}',
    '$$${S}': '$s',
    '5$': '5$',
    '${N}': '${S}',
    '${U:-a}b}': 'ab}',
    '${U:-{a}}': '{a}',
    '${S:-{a}}': 's',
    '${U:-$${S}}': '${S}',
    '${S:-${U?no}}': 's',
    '${U:-{}x': '{x',
    '${S:-a}{b}': 's{b}',
    '${S:-a{b}c}d': 'sd',
  }))
    t.same(readService([`env: { V: '${text}' }`]), { env: { V: expected } }, text);
});

t.test('keys, `$NAME` and the notation of values stay as they are written', async (t) => {
  t.same(readService(["env: { '${S}': $S, A: 010, B: 1.10, C: 2026-01-01 }"]), {
    env: { '${S}': '$S', A: '010', B: '1.10', C: '2026-01-01' },
  });
});

t.test('an unset variable or a wrong expression names its line', async (t) => {
  for (const [field, message] of [
    [
      "ports: [{ name: a, static: '${P}' }]",
      /f\.yaml:4: services\.a\.ports\[0\]\.static: the variable P is not set/,
    ],
    ["mounts: [{ source: '${D}/x', target: /x }]", /:4: .*source: the variable D is not set/],
    [
      "run: [sh, -c, 'echo ${constructor}']",
      /:4: services\.a\.run\[2\]: .*\$\$\{constructor\} for a shell/,
    ],
    ['cwd: ${E:?name ${S}}', /:4: .*the variable E is empty: name s$/],
    ['cwd: ${ports.http}', /:4: .*works only in the commands, env and files of a service/],
    ['run: run --db=h?a=1&b=2 -v', /:4: .*no shell reads this line/],
    [`cwd: ${'${U:-'.repeat(5000)}${'}'.repeat(5000)}`, /:4: .*nest deeper/],
    ...['${', '${}', '${S', '${1}', '${S:1}', '${a.b}', '${U:=x}', '${U:-x'].map(
      (text) => [`cwd: '${text}'`, /:4: services\.a\.cwd: expected \$\{NAME\}/] as const,
    ),
  ] as const)
    t.throws(() => readService(['image: x', field]), { message }, field.slice(0, 50));
});

t.test('a value never changes the structure, and has the type of its field', async (t) => {
  const X = 'a b"\n    replicas: 9 # ]}, ${ports.http}';
  t.same(readService(['image: ${X}', 'run: echo ${X}'], { X }), {
    image: X,
    // The dollar is doubled, so that the cluster does not take it for a reference.
    command: ['echo', X.replace('$', '$$$$')],
  });

  t.same(
    readService(
      [
        'replicas: ${N}',
        'queue: ${N}',
        'exclusive: ${B}',
        "env: { N: '${N}', B: '${B}' }",
        "ports: [{ name: a, static: '${P:-80}' }]",
        "resources: { cpu: '0.${N}' }",
      ],
      { N: '3', B: 'true' },
    ),
    {
      replicas: 3,
      queue: '3',
      exclusive: true,
      env: { N: '3', B: 'true' },
      ports: [{ name: 'a', static: 80 }],
      resources: { cpu: 0.3 },
    },
  );
});

t.test('references, parameters and the names of a matrix are left to the cluster', async (t) => {
  const words = ['${ports.http}', '$${ports.http}', '${services.db.sql}'];
  t.same(readService([`run: ${JSON.stringify(words)}`]), { command: words });
  const beforeRollout = { command: words };
  t.same(readService([`beforeRollout: ${JSON.stringify(beforeRollout)}`]), { beforeRollout });

  const workflow = (first: string[], second: string[]) => ({
    parameters: { S: 'x' },
    tasks: [
      { array: { matrix: { E: ['1'] } }, run: { type: 'exec', argv: first } },
      { run: { type: 'exec', argv: second } },
    ],
  });
  const file = (...both: [string[], string[]]) => ({
    schedules: { a: { workflow: workflow(...both) } },
  });

  // S is a parameter of both tasks. E is in the matrix of the first, and a variable in the second.
  const written = ['${S}', '$${S}', '${E}', '${T}'];
  t.same(
    read([JSON.stringify(file(written, written))], { T: 't' }).content,
    file(['${S}', '$${S}', '${E}', 't'], ['${S}', '$${S}', '', 't']),
  );
  t.throws(() => read([JSON.stringify(file(['${S:-d}'], ['x']))]), { message: /S is a parameter/ });
});

t.test('a source is read beside the file, as it is', async (t) => {
  writeFileSync(join(folder, 'a.conf'), 'port ${ports.http}, ${S}, $$\n');
  t.same(
    readService([
      "files: [{ target: /a, source: './${U:-a}.conf' }, { target: /b, content: 1.0 }]",
    ]),
    {
      files: [
        { target: '/a', content: 'port ${ports.http}, ${S}, $$\n' },
        { target: '/b', content: '1.0' },
      ],
    },
  );

  writeFileSync(join(folder, 'binary'), Uint8Array.of(255));
  for (const [source, message] of [
    ['missing', /:3: services\.a\.files\[0\]\.source: missing: ENOENT/],
    ['binary', /:3: .*binary: it is not text in UTF-8.*or use an image or a mount/],
    ['/dev/zero', /:3: .*not a small text file/],
    ['a.conf, secret: A', /:3: .*only one of/],
  ] as const)
    t.throws(() => readService([`files: [{ target: /a, source: ${source} }]`]), { message });
});

t.test('a difference has the names of the file', async (t) => {
  const file = read([
    'services: { a: { run: x }, b: { command: x } }',
    'schedules: { c: { task: { run: x } } }',
  ]);

  t.equal(file.formatField(['services', 'a'], 'command'), 'run');
  t.equal(file.formatField(['services', 'b'], 'command'), 'command');
  t.equal(file.formatField(['schedules', 'c'], 'task.run.argv'), 'task.run');
});

t.test('envFile has the syntax of Compose, and env overrides it', async (t) => {
  const readEnv = (text: string, ...fields: string[]) => {
    writeFileSync(join(folder, 'a.env'), text);
    return readService(fields.length > 0 ? fields : ['envFile: a.env']);
  };

  for (const [text, expected] of Object.entries({
    'V=a#b=c # note': 'a#b=c',
    '\ufeff# note\r\n\r\nexport V = a b \r\n': 'a b',
    "V='a $S\\n' # note": 'a $S\\n',
    'V="a\\"\\n\n$S\\$S"': 'a"\n\ns$S',
    'V=a\nV=${V}$S$$\nU': 'as$',
    "V='${ports.http}'": '$${ports.http}',
    'V=\n': '',
  }))
    t.same(readEnv(text), { env: { V: expected } }, JSON.stringify(text));

  for (const text of ['V="a', "V='a'b", 'a b', 'V=pa$sword', 'V=${U}'])
    t.throws(
      () => readEnv(`A=1\n${text}`),
      { message: /f.yaml:3: .*envFile: a.env: line 2: / },
      text,
    );

  writeFileSync(join(folder, 'b.env'), 'B=b\nC=b\nS');
  t.same(readEnv('A=a\nB=a', 'envFile: [a.env, b.env]', 'env: { C: c }'), {
    env: { A: 'a', B: 'b', C: 'c', S: 's' },
  });
  t.throws(() => readService(['envFile: none']), { message: /envFile: none: ENOENT/ });
});

t.test('an application takes variables from .env, and refuses $NAME without braces', async (t) => {
  writeFileSync(join(folder, '.env'), 'S=other\nVERSION=15');
  const image = "image: '${S}:${VERSION:-latest}'";
  const readApplication = (field: string) => read(['name: shop', `services: { a: { ${field} } }`]);

  t.same(readApplication(image).content['services'], { a: { image: 's:15' } });
  t.same([...readApplication(image).takenFromDotEnv], ['VERSION']);
  // A file without `name` is no application, and ignores .env.
  t.same(readService([image]), { image: 's:latest' });

  for (const field of ['env: { A: $U }', 'run: [serve, $VERSION]'])
    t.throws(() => readApplication(field), { message: /is not replaced: write \$\{/ });
  t.same(readApplication('run: [sh, -c, $E $$VERSION]').content['services'], {
    a: { command: ['sh', '-c', '$E $VERSION'] },
  });
});

t.test('a user may be a number, and env_file gets the advice to write envFile', async (t) => {
  t.same(readService(['user: 1000']), { user: '1000' });
  t.throws(() => readService(['env_file: a.env']), { message: /env_file: write envFile$/ });
});

t.test('labels and sysctls of a container keep their texts', async (t) => {
  const labels = 'containerLabels: { a: 1.0, b: "${V}", c: "${COMMIT}", run: web, on: true }';
  t.same(readService([labels, 'sysctls: { net.a: 010 }'], { V: '1.4', COMMIT: '0012' }), {
    containerLabels: { a: '1.0', b: '1.4', c: '0012', run: 'web', on: 'true' },
    sysctls: { 'net.a': '010' },
  });
});

t.test('null does not become the text "null"', async (t) => {
  for (const field of ['env: { A: null }', 'env: { A: ~ }', 'labels: { a: NULL }', 'user: null'])
    t.throws(() => readService([field]), { message: /f\.yaml:3: .*it is null: leave it out/ });

  t.same(readService(['env:', '  A:', '  B: "null"', '  010: 1.50']), {
    env: { A: '', B: 'null', '010': '1.50' },
  });
});

t.test("the values of .env and the shell do not reach a URL in a service's env file", async (t) => {
  writeFileSync(join(folder, '.env'), 'DB_HOST=localhost');
  writeFileSync(join(folder, 'common.env'), 'USER=shop');
  writeFileSync(join(folder, 'prod.env'), 'DB_HOST=db.example\nDB_URL=pg://$USER@${DB_HOST}/shop');
  const lines = ['name: shop', 'services: { a: { envFile: [common.env, prod.env] } }'];

  t.match(read(lines, { USER: 'ann' }).content['services'], {
    a: { env: { DB_URL: 'pg://shop@db.example/shop' } },
  });
});
