/** Faulty YAML gives a usage error with file and line, in each kind of file that the CLI reads. */
import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { join } from 'node:path';
import { DefinitionFile } from '../../../src/cli/lib/config/definition-file.ts';
import { readSettings } from '../../../src/cli/lib/config/file.ts';
import type { TaskFlags } from '../../../src/cli/lib/tasks/flags.ts';
import { readWorkflowFile } from '../../../src/cli/lib/workflows/file.ts';
import { UsageError } from '../../../src/terminal/exit.ts';
import { YamlFile } from '../../../src/terminal/yaml.ts';
import t from '../../support/exact-tap.ts';

t.test('faulty YAML is a usage error', async (t) => {
  const path = join(t.testdir(), 'f.yaml');
  const jsonReaders = [
    async () => new DefinitionFile(path),
    () => readWorkflowFile(path, {} as TaskFlags, []),
  ];
  const readers = [...jsonReaders, () => readSettings(path, ['tasks', 'x'])];

  // Each level refers nine times to the level before, so the whole would have 9 ** 9 values.
  const aliasBomb = Array.from(
    { length: 9 },
    (_, level) => `&a${level + 1} [${`*a${level},`.repeat(9)}]`,
  );
  const aliasChain = Array.from({ length: 300 }, (_, level) => `&a${level + 1} [*a${level}]`);

  for (const [value, expected, affectedReaders] of [
    ['*nowhere', '2: there is no anchor with this name', readers],
    ['[*later, &later 1]', '2: there is no anchor with this name', readers],
    ['{ <<: *nowhere }', '2: there is no anchor with this name', readers],
    ['&self [*self]', '2: this alias is inside of the value that it names', readers],
    [`${'['.repeat(300)}${']'.repeat(300)}`, '2: it nests deeper than 200 levels', readers],
    [`${'['.repeat(20_000)}${']'.repeat(20_000)}`, '2: it nests deeper than 200 levels', readers],
    ['1\n---\nx: 2', '3: a second YAML document begins here', readers],
    ['1\n```', '3: not YAML', readers],
    ['{ a: 1, b: 2, "a": 3 }', '2: not YAML: this key appears twice', readers],
    ['{ 1: a, "1": b }', '2: not YAML: this key appears twice', readers],
    ['{ <<: 1 }', '2: << takes a map', jsonReaders],
    [`[&a0 1, ${aliasBomb}]`, '1: its aliases expand to too many values', jsonReaders],
    [`[&a ${'x'.repeat(100_000)}, ${'*a,'.repeat(1000)}]`, '1: its aliases expand', jsonReaders],
    [`[&a0 1, ${aliasChain}]`, '2: it nests deeper than 200 levels', jsonReaders],
    ['.inf', '2: JSON has no such number', jsonReaders],
    ['.nan', '2: JSON has no such number', jsonReaders],
    ['!!set { a }', '2: JSON has no value of this type', jsonReaders],
    ['!!binary YQ==', '2: JSON has no value of this type', jsonReaders],
    ['{ [a]: 1 }', '2: a key must be a text', jsonReaders],
  ] as const) {
    writeFileSync(path, `tasks: []\nx: ${value}\n`);
    for (const read of affectedReaders) {
      const error = await read().catch((thrown: unknown) => thrown);
      t.ok(error instanceof UsageError, value.slice(0, 30));
      t.match(String(error), new RegExp(`f\\.yaml:${expected}`));
    }
  }
});

const parse = (text: string): unknown =>
  new YamlFile(text, (line, reason) => new Error(`${line}: ${reason}`)).toJson();

t.test('keys stay as they were typed', async (t) => {
  const keys = ['0700', '700', '3.10', '3.1', '1e3', '0x1F', 'True', 'null', '.inf', '__proto__'];
  const text = keys.map((key) => `${key}: 1`).join('\n');

  t.strictSame(Object.keys(parse(text) as object).sort(), keys.toSorted());
});

t.test('a merge adds only the missing keys, and the first of several maps wins', async (t) => {
  t.strictSame(parse('[&a { x: 1, 01: 1 }, { y: 3, <<: [*a, { x: 2, y: 2, z: 2 }], z: 3 }]'), [
    { x: 1, '01': 1 },
    { y: 3, x: 1, '01': 1, z: 3 },
  ]);
  t.strictSame(parse('{ "<<": 1 }'), { '<<': 1 });
});

t.test('a fence around a file is refused, and a fence within a text is kept', async (t) => {
  for (const text of ['```yaml\na: 1\n```', '  ```\n  a: 1\n  ```'])
    t.throws(() => parse(text), { message: /^1: not YAML/ });
  t.strictSame(parse('a: |\n  ```\n'), { a: '```\n' });
});

t.test('the work grows linearly with the keys and aliases', async (t) => {
  const path = join(t.testdir(), 'f.yaml');
  const lines = (count: number, toLine: (index: number) => string): string =>
    Array.from({ length: count }, (_, index) => toLine(index)).join('\n');

  const session = new Session();
  session.connect();
  t.teardown(() => session.disconnect());
  await session.post('Profiler.enable');
  await session.post('Profiler.startPreciseCoverage', { callCount: true });

  /** Counts the calls of all functions, which unlike the time does not depend on the machine. */
  async function countCalls(text: string): Promise<number> {
    writeFileSync(path, text);
    await session.post('Profiler.takePreciseCoverage');
    new DefinitionFile(path);
    const { result } = await session.post('Profiler.takePreciseCoverage');
    const functions = result.flatMap((script) => script.functions);
    return functions.reduce((sum, { ranges }) => sum + (ranges[0]?.count ?? 0), 0);
  }

  for (const toText of [
    (count: number) => `labels:\n${lines(count, (index) => `  k${index}: 1`)}`,
    (count: number) => `x: &x 1\n${lines(count, (n) => `a${n}: &a${n} [*x]\nb${n}: *a${n}`)}`,
  ]) {
    const small = await countCalls(toText(200));
    const large = await countCalls(toText(800));
    t.ok(small > 200 && large < 5 * small, `${small} calls, and ${large} for four times as much`);
  }
});

t.test('CR alone ends a line, and so a comment', async (t) => {
  const path = join(t.testdir({ 'f.yaml': '# the manager\rname: m1\r\rlisten: a\r' }), 'f.yaml');
  t.same(
    [...((await readSettings(path, ['name', 'listen'])) ?? [])],
    [
      ['name', { texts: ['m1'], line: 2 }],
      ['listen', { texts: ['a'], line: 4 }],
    ],
  );
});
