import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Node } from 'typescript/ast';
import { API, type Project, type Symbol as TsSymbol, type Type } from 'typescript/sync';
import { documentRow, type Rows } from '../../../src/model/options/option.ts';
import { QUEUE_ROWS } from '../../../src/model/options/queue.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../../src/model/options/run.ts';
import { REQUEST_ROWS } from '../../../src/model/options/task.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test('editors show the description of each option in the types of the SDK', async (t) => {
  // Each key is a type of the SDK, whose properties must have the docstrings of these options.
  const types: { readonly [type: string]: Rows } = {
    TaskRequest: REQUEST_ROWS,
    TaskOptions: REQUEST_ROWS,
    TaskView: REQUEST_ROWS,
    QueueOptions: QUEUE_ROWS,
    "TaskRequest['backoff'] & {}": REQUEST_ROWS.backoff.fields as Rows,
    "Extract<TaskRequest['run'], { type: 'exec' }>": PROGRAM_ROWS,
    "Extract<TaskRequest['run'], { type: 'container' }>": CONTAINER_ROWS,
  };

  // A small project exports these types as T0, T1 and so on, so that the compiler can be asked.
  const directory = t.testdir();
  const [file, config] = [join(directory, 'use.ts'), join(directory, 'tsconfig.json')];
  const source = [
    `import type { QueueOptions, TaskOptions, TaskRequest, TaskView } from '${packageRoot()}/dist/types/src/client/index.js';`,
    ...Object.keys(types).map((type, index) => `export type T${index} = ${type};`),
  ];
  writeFileSync(file, source.join('\n'));
  writeFileSync(config, JSON.stringify({ files: [file], compilerOptions: { module: 'nodenext' } }));

  const api = new API({ cwd: packageRoot() });
  t.teardown(() => api.close());
  const { program, checker } = api
    .createSnapshot({ openProjects: [config] })
    .getConfiguredProject(config) as Project;
  const module = checker.getSymbolAtLocation(program.getSourceFile(file) as Node) as TsSymbol;
  const exported = checker.getExportsOfModule(module);

  for (const [index, [title, rows]] of Object.entries(types).entries()) {
    const symbol = exported.find(({ name }) => name === `T${index}`) as TsSymbol;
    const type: Type = checker.getDeclaredTypeOfSymbol(symbol);
    t.same(
      Object.keys(rows).map((name) =>
        checker.getPropertyOfType(type, name)?.getDocumentationComment(checker),
      ),
      Object.values(rows).map(documentRow),
      title,
    );
  }
});
