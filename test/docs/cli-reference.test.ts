import { readFileSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { renderCliReference } from './cli-reference.ts';

// A stored login would change the default of --managers.
process.env['XDG_CONFIG_HOME'] = devNull;

t.test('docs/reference/cli-reference.md is up to date', async (t) => {
  const path = join(packageRoot(), 'docs/reference/cli-reference.md');
  const expected = await renderCliReference();
  if (process.env['UPDATE_DOCS'] === '1') writeFileSync(path, expected);
  t.equal(readFileSync(path, 'utf8'), expected, 'if not, run make docs');
});
