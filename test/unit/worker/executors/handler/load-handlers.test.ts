/** Error messages for handler files that Node.js cannot load. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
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
  await t.rejects(load('d.tsx', 'export default {};\n'), { message: /compile the file, and name/ });
});
