/**
 * docs/guides/first-deployment.md promises a number of commands, which this file counts.
 * `getCommands` returns those of the sections whose heading matches. Two long tests run them.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { getCommands } from '../../e2e/installer/guide.ts';
import t from '../../support/exact-tap.ts';
import { PACKED_FILE, usePackedFile } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';

t.test('the first release takes thirteen commands, and a later release takes two', async (t) => {
  t.equal(getCommands(/^\d/).length, 13);
  t.equal(getCommands(/^Each later release/).length, 2);
  t.equal(getCommands(/^Get a message/).length, 2);
  t.equal(getCommands(/./).length, 17, 'no other section has commands');

  // No line hides several commands, or a script.
  for (const command of getCommands(/./)) t.notMatch(command, /&|;|\|\||\.sh\b/);

  // A pipe may carry a value into a secret, but must not chain other commands.
  for (const command of getCommands(/./).filter((line) => line.includes('|')))
    t.match(command, /^quorate (tokens create|ca) [^|]*\| quorate secrets set \w+ \w+$/);
});

t.test('the examples name this release', async (t) => {
  for (const file of [
    'ai-agent/package.json',
    'hello/cluster.yaml',
    'hello/package.json',
    'bookshop/cluster.yaml',
  ])
    t.match(
      usePackedFile(readFileSync(join(packageRoot(), 'examples', file), 'utf8'), '.'),
      containing(PACKED_FILE),
      file,
    );
});
