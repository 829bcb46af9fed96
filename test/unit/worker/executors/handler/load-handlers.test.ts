/** Error messages for handler files that Node.js cannot load. */
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { loadHandlers } from '../../../../../src/worker/executors/handler/load-handlers.ts';
import t from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';

t.test('the error for a handler file that cannot be loaded says how to fix it', async (t) => {
  // Outside this package, where the package name does not resolve.
  const folder = mkdtempSync(join(tmpdir(), 'quorate-handlers-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const load = (name: string, text: string): Promise<unknown> => {
    writeFileSync(join(folder, name), text);
    return loadHandlers(pathToFileURL(join(folder, name)));
  };

  await t.rejects(
    load(
      'a.mjs',
      "import { defineHandlers } from 'quorate-cluster/worker';\nexport default defineHandlers({});\n",
    ),
    {
      message: /Cannot find package .*\. Install it in .*quorate-handlers-/,
    },
  );
  await t.rejects(load('old.mjs', "import 'quorate/worker';\n"), {
    message: containing("Quorate's package is called quorate-cluster."),
  });

  await t.rejects(load('b.mjs', "import 'another-package';\n"), {
    message: /^could not be loaded: Cannot find package 'another-package'[^\n]*b\.mjs$/,
  });

  const typed = load('c.ts', 'export default { now: (input: string) => input };\n');
  t.match(await typed, { now: Function });
  await t.rejects(load('d.tsx', 'export default {};\n'), { message: /--import tsx/ });
  await t.rejects(load('e.rb', 'puts 1\n'), { message: /chmod \+x/ });
});

t.test('a syntax error has its place, and tsx is named if TypeScript does not load', async (t) => {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), 'quorate handlers-')));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const write = (name: string, text: string): void => writeFileSync(join(folder, name), text);
  write('package.json', '{"type":"module"}');
  write('util.ts', 'export const one = 1;\nexport type Id = string;\n');
  write('broken.js', '\n\nconst a = ;\n');

  const check = async (name: string, text: string, expected: RegExp, needsTsx: boolean) => {
    write(name, text);
    const message = await loadHandlers(pathToFileURL(join(folder, name))).then(
      () => 'loaded',
      (error: Error) => error.message.replaceAll(folder, '.'),
    );
    t.match(message, expected, name);
    t.equal(message.includes('--import tsx'), needsTsx, name);
  };

  await check('js.ts', "import './util.js';", /util\.js.*js\.ts\. /, true);
  await check('bare.ts', "import './util';", /bare\.ts\. /, true);
  await check('folder.ts', "import '../';", /folder\.ts\. /, true);
  await check(
    'type.ts',
    "\nimport { Id } from './util.ts';",
    /\/type\.ts:2: .*export named 'Id'/,
    true,
  );
  await check('enum.ts', '\nenum Size { S }', /\/enum\.ts:2: TypeScript enum/, true);
  await check('class.ts', 'class A {\r\n\t@log run() {}\r\n}', /\/class\.ts:2: /, true);
  await check('export.ts', 'export @log class A {}', /\/export\.ts:1: /, true);
  await check('field.ts', 'class A {\n  constructor(private a) {}\n}', /\/field\.ts:2: /, true);
  await check('paths.ts', "import '@/util';", /paths\.ts\. /, true);
  await check('typo.ts', '\nconst a = ;', /\/typo\.ts:2: /, true);
  await check('twice.ts', 'let a;\nlet a;', /\/twice\.ts:2: Identifier/, true);
  await check('nested.ts', "import './broken.js';", /: \.\/broken\.js:3: Unexpected/, true);
  await check('json.ts', "\nJSON.parse('{');", /\/json\.ts:2: Expected/, true);

  await check('old.cjs', '\nconst a = ;', /\/old\.cjs:2: Unexpected/, false);
  await check('dir.ts', '\nconsole.log(__dirname);', /\/dir\.ts:2: __dirname/, false);
  await check('own.ts', "throw new Error('no database');", /: no database$/, false);
  await check('missing.js', "import './nowhere.js';", /missing\.js$/, false);
});
