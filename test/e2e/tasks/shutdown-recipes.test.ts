/** The listeners for SIGTERM that the guides and the examples offer, with a shutdown that hangs. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

const FILES = [
  'docs/guides/frameworks.md',
  'docs/guides/sdk.md',
  'docs/operations/agent.md',
  'examples/hello/server.mjs',
  'examples/shop/api.mjs',
];
const LISTENER = /^process\.on\('SIGTERM', \(\) => (\{[\s\S]*?^\}\)|.*\));/gm;
const APPLICATION = `
let closing;
const close = () => new Promise(() => console.log('closing'));
const [shutDown, server, app] = [close, { close }, { close }];
setInterval(() => {}, 1000);`;

t.test('each recipe cleans up once, and lets a later SIGTERM end it', NEEDS_LINUX, async (t) => {
  const listeners = FILES.flatMap(
    (file) => readFileSync(join(packageRoot(), file), 'utf8').match(LISTENER) ?? [],
  );
  t.equal(listeners.length, 6);

  const check = async (listener: string) => {
    const child = spawn(process.execPath, ['-e', `${APPLICATION}${listener}console.log('ready')`]);
    t.teardown(() => void child.kill('SIGKILL'));
    const closed = once(child, 'close');
    let output = '';
    child.stdout.on('data', (text) => {
      output += text;
    });
    await waitFor('the listener', () => output.includes('ready'));

    child.kill();
    await waitFor('the cleanup', () => output.includes('closing'));
    await waitFor('the end of the process', () => !child.kill());

    t.same(await closed, [null, 'SIGTERM'], listener);
    t.equal(output, 'ready\nclosing\n', listener);
  };
  await Promise.all(listeners.map(check));
});
