/** An agent works in a small container: with little heap, without a home, and without /tmp. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

t.setTimeout(300_000);

/** Starts an agent, submits as many tasks of 100 kB as its argument says, and ends. */
const APPLICATION = `
import { startAgent } from '${pathToFileURL(join(packageRoot(), 'dist/lib/agent.js'))}';
const { client, close } = await startAgent({ dataDir: 'data', handlers: { idle() {} } });
for (let n = 0; n < Number(process.argv[2]); n++)
  await client.submit({ run: ['echo', String(n).padEnd(100_000)], delay: '1h' });
await close();`;

t.test('a start warns only if the heap is too small for the stored state', async (t) => {
  const terminal = new Terminal(t);
  writeFileSync(join(terminal.home, 'app.mjs'), APPLICATION);
  const start = (heapMiB: number, tasks = 0): Promise<string> =>
    terminal.run(`node --max-old-space-size=${heapMiB} app.mjs ${tasks} 2>&1`);

  t.notMatch(await start(256, 1), /heapTooSmall/, 'the first start');
  t.notMatch(await start(108), /heapTooSmall/, 'a smaller heap that holds the state');
  t.notMatch(await start(256, 55), /heapTooSmall/, 'a larger heap');

  // A heap of 108 MiB holds a state of 4.8 MiB.
  const output = await start(108);
  t.equal(output.match(/heapTooSmall/g)?.length, 1, output);
  t.match(output, /holds a state of 4\.8 MiB.*--max-old-space-size=\d+/);
});

/** Makes `homedir` fail as it does for a user id that has neither HOME nor an entry in /etc/passwd. */
const NO_HOME = `require('node:os').homedir = () => {
  throw new Error('A system error occurred: uv_os_homedir returned ENOENT');
};`;

t.test('an agent and the client commands work without a home directory', async (t) => {
  const terminal = new Terminal(t, { NODE_OPTIONS: '--require ./no-home.cjs' });
  writeFileSync(join(terminal.home, 'no-home.cjs'), NO_HOME);
  const address = `127.0.0.1:${await freePort(new Set(), null)}`;

  await terminal.run(`quorate agent --data-dir data --listen ${address} --allow handlers`);
  await terminal.run('quorate status --managers ./data');
  await terminal.run('quorate tokens create app --role read --managers ./data > token');
  await terminal.run(`QUORATE_TOKEN=$(cat token) quorate tasks --managers ${address}`);

  const login = `quorate login http://${address} --token-file token`;
  await t.rejects(terminal.run(login), /\[invalidConfig\].*set HOME or XDG_CONFIG_HOME/);
  await terminal.run(`XDG_CONFIG_HOME=$PWD/config ${login}`);
});

t.test('a Python handler that cannot use /tmp names TMPDIR', NEEDS_PYTHON, async (t) => {
  const terminal = new Terminal(t);
  writeFileSync(join(terminal.home, 'tasks.py'), '');
  const address = `127.0.0.1:${await freePort(new Set(), null)}`;

  await t.rejects(
    terminal.run(
      `TMPDIR=/nonexistent quorate agent --data-dir data --listen ${address} --allow handlers --handlers tasks.py --python ${PYTHON}`,
    ),
    /\[invalidConfig\].*Set TMPDIR to a directory/,
  );
});
