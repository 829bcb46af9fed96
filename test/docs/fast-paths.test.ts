import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { FAST_PATHS } from '../support/fast-paths.ts';
import { packageRoot } from '../support/package-root.ts';

t.test('bench/without.ts finds each text that it replaces exactly once', async (t) => {
  for (const [name, [file, replacements]] of Object.entries(FAST_PATHS)) {
    const text = readFileSync(join(packageRoot(), file), 'utf8');
    for (const find of Object.keys(replacements)) t.equal(text.split(find).length, 2, name);
  }
});
