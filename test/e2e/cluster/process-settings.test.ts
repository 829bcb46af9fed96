/** What a manager changes in its whole process: the flags of V8, and the addon that stays loaded. */
import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

const run = promisify(execFile);
/** The path of a locate file, as a string literal for a script. */
const locate = (path: string): string => JSON.stringify(join(packageRoot(), path));

const START_AND_CLOSE = `
  require(${locate('dist/lib/agent.cjs')})
    .startAgent({ dataDir: 'data', handlers: { echo: (input) => input } })
    .then((agent) => agent.close())`;
/** Prints at the exit whether LevelDB's native addon is still mapped into the process. */
const PRINT_IF_LOADED = `process.on('exit', () =>
  console.log(/classic.level.*\\.node/.test(require('fs').readFileSync('/proc/self/maps', 'utf8'))));`;

for (const [when, program] of Object.entries({
  'after an agent has closed': START_AND_CLOSE,
  'after a host that is a thread has ended': `new worker_threads.Worker(${JSON.stringify(START_AND_CLOSE)}, { eval: true })`,
  'in the host, on a system that cannot pin it': `require(${locate('storage/addon.ts')}).holdAddon('win32')`,
}))
  t.test(`the addon is loaded ${when}`, NEEDS_LINUX, async (t) => {
    const cwd = new Terminal(t).home;
    const { stdout } = await run(process.execPath, ['-e', PRINT_IF_LOADED + program], { cwd });
    t.equal(stdout, 'true\n');
  });

/** Makes every thread see a grown heap, and creates the file `set` in place of setting a flag. */
const SPY = `
  const v8 = require('node:v8');
  v8.getHeapSpaceStatistics = () => [{ space_name: 'new_space', space_used_size: 0, space_available_size: 16 << 20 }];
  v8.setFlagsFromString = () => require('node:fs').writeFileSync('set', '');
  setInterval(() => { globalThis.garbage = new Array(100_000).fill(0); }, 10).unref();`;

for (const command of ['manager', 'agent'])
  t.test(`quorate ${command} sets flags of V8`, async (t) => {
    const terminal = new Terminal(t, { NODE_OPTIONS: '--require ./spy.cjs' });
    writeFileSync(join(terminal.home, 'spy.cjs'), SPY);

    const port = await freePort(new Set(), null);
    if (command === 'manager') await terminal.run('quorate init --data-dir data');
    const more =
      command === 'manager'
        ? `--listen-peer 127.0.0.1:${await freePort(new Set([port]), null)}`
        : '--allow handlers';
    await terminal.run(`quorate ${command} --data-dir data --listen 127.0.0.1:${port} ${more}`);
    await waitFor('a flag', () => existsSync(join(terminal.home, 'set')));
  });

t.test('an embedded agent sets no flags of V8', async (t) => {
  const cwd = new Terminal(t).home;
  writeFileSync(join(cwd, 'spy.cjs'), SPY);
  const env = { ...process.env, NODE_OPTIONS: '--require ./spy.cjs' };
  await run(process.execPath, ['-e', START_AND_CLOSE], { cwd, env });
  t.equal(existsSync(join(cwd, 'set')), false);
});

/** Replaces 16 MiB of objects twenty times, and prints the largest young generation in MiB. */
const CHURN = `
  import { getHeapSpaceStatistics } from 'node:v8';
  (await import(${locate('src/manager/heap-growth.ts')})).limitHeapGrowth();
  const live = [];
  let bytes = 0;
  for (let turn = 0; turn < 640; turn++) {
    live[turn % 32] = Array.from({ length: 64 }, () => new Array(1024).fill(turn));
    await new Promise(setImmediate);
    bytes = Math.max(bytes, getHeapSpaceStatistics().find((each) => each.space_name === 'new_space').space_size);
  }
  console.log(bytes >> 20);`;
/** With concurrent marking, the sizes depend on how much processor time the collector's threads get. */
const UNTIMED_GC = ['--no-incremental-marking', '--single-threaded-gc'];

t.test('Node.js accepts the flags, and keeps a small young generation', async (t) => {
  const churn = (NODE_OPTIONS: string) =>
    run(process.execPath, [...UNTIMED_GC, '--input-type=module', '-e', CHURN], {
      env: { NODE_OPTIONS },
    });
  const { stdout, stderr } = await churn('--max-old-space-size=2048');
  t.equal(stderr, '');
  t.ok(Number(stdout) <= 24, `${stdout} MiB`);

  // The user's flag only allows a larger size. On a busy machine, V8 does not always use it.
  let sizedMiB = 0;
  for (let tries = 0; tries < 5 && sizedMiB <= 24; tries++)
    sizedMiB = Number((await churn('--max-semi-space-size=64')).stdout);
  t.ok(sizedMiB > 24, 'unless the user sizes it');
});
