/** Presses Ctrl-C in an application that runs under the real tsx, while the leader is frozen. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/model/util/invariant.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * On a busy machine, tsx sometimes kills even an application that responds at once. A worker that
 * waits for the frozen leader is killed every time, so a single graceful shutdown is proof enough.
 */
const MAX_TRIES = 20;

const APPLICATION = `import { setTimeout as pause } from 'node:timers/promises';
import { Worker } from 'quorate-cluster/worker';

const managers = process.argv.slice(2);
await new Worker({ managers, dataDir: './ctrl-c', handlers: { work() {} } }).start();
process.once('SIGINT', async () => {
  // This cleanup takes longer than tsx waits before it kills the process.
  await pause(500);
  console.log('cleaned up');
  process.exit(0);
});
console.log('started');
`;

/** `project` is a folder in which quorate and tsx are installed. */
export async function expectCleanupAfterCtrlC(t: Test, project: string): Promise<void> {
  const plainText = 'the application is as simple as those in the README';
  const { local } = await TestCluster.start(t, { managers: 1, workers: [], plainText });
  const leader = must(local.managers.get(1), 'the manager exists');
  writeFileSync(join(project, 'ctrl-c.mts'), APPLICATION);

  async function pressCtrlC(): Promise<string> {
    const args = ['ctrl-c.mts', ...local.addresses];
    const tsx = spawn('node_modules/.bin/tsx', args, { cwd: project, detached: true });
    const closed = once(tsx, 'close');
    t.teardown(() => tsx.kill() && closed);

    let output = '';
    for (const stream of [tsx.stdout, tsx.stderr])
      stream.on('data', (text) => {
        output += text;
      });
    await waitFor(
      'the worker starts',
      () => output.includes('started\n'),
      () => output,
    );

    leader.signal('SIGSTOP');
    // A terminal sends the signal to the whole process group.
    process.kill(-must(tsx.pid, 'tsx has started'), 'SIGINT');
    await closed.finally(() => leader.signal('SIGCONT'));
    return output;
  }

  let output = '';
  for (let tries = 0; tries < MAX_TRIES && !output.includes('cleaned up'); tries++)
    output = await pressCtrlC();
  t.match(output, /cleaned up/, 'Ctrl-C under tsx lets the application clean up');
}
