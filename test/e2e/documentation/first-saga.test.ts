/** Runs the first program of docs/guides/sagas.md against `quorate dev`, as a newcomer would. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { linkPackage } from '../../support/own-package.ts';

t.setTimeout(300_000);

t.test('the first saga prints what the guide shows', async (t) => {
  const [program, printed] = BLOCKS.filter(({ page }) => page === 'docs/guides/sagas.md');
  const port = await freePort(new Set(), null);
  const terminal = new Terminal(t);
  linkPackage(terminal.home);
  const source = program?.text.replace(':7101', `:${port}`) ?? '';
  writeFileSync(join(terminal.home, 'saga.mts'), source);

  await terminal.run(`quorate dev --port ${port}`);

  t.equal(await terminal.run(`'${process.execPath}' saga.mts`), printed?.text);
});
