/** Faulty YAML gives a usage error with file and line, in each kind of file that the CLI reads. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DefinitionFile } from '../../../src/cli/lib/config/definition-file.js';
import { readSettings } from '../../../src/cli/lib/config/file.js';
import type { TaskFlags } from '../../../src/cli/lib/tasks/flags.js';
import { readWorkflowFile } from '../../../src/cli/lib/workflows/file.js';
import { UsageError } from '../../../src/terminal/exit.js';
import t from '../../support/exact-tap.js';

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

  for (const [value, expected, affectedReaders] of [
    ['*nowhere', '2: there is no anchor with this name', readers],
    ['[*later, &later 1]', '2: there is no anchor with this name', readers],
    ['{ <<: *nowhere }', '2: there is no anchor with this name', readers],
    ['&self [*self]', '2: this alias is inside of the value that it names', readers],
    [`${'['.repeat(300)}${']'.repeat(300)}`, '2: it nests deeper than 200 levels', readers],
    [`${'['.repeat(20_000)}${']'.repeat(20_000)}`, '2: it nests deeper than 200 levels', readers],
    ['1\n---\nx: 2', '3: not YAML: Source contains multiple documents', readers],
    ['{ <<: 1 }', '1: Merge sources must be maps', jsonReaders],
    [`[&a0 1, ${aliasBomb}]`, '1: Excessive alias count', jsonReaders],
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
