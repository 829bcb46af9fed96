/**
 * An operator restores the same file twice and follows the checklist, while a worker lives on.
 *
 * An epoch is the number that identifies an attempt. Epochs must keep growing across restores, so
 * that other systems can use them to reject an old attempt.
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Child, LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Twenty years ahead, a restore gives out epochs of 15 digits. */
const LATER_CLOCK = 'const { now } = Date; Date.now = () => now() + 20 * 365 * 86_400_000;';

t.test('a second restore gives higher epochs, and each command says what it did', async (t) => {
  const folder = temporary(t);
  const [file, clock] = [join(folder, 'backup'), join(folder, 'clock.mjs')];
  writeFileSync(clock, LATER_CLOCK);
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client, local } = cluster;
  const read = async (...args: string[]) => (await cluster.cli(...args)).stdout;
  const submit = (id: string, maxAttempts: number, ...argv: string[]) =>
    client.submit({ id, maxAttempts, run: { type: 'exec', argv } });

  // The backup has two tasks that may run only once, one running and one pending. The checklist
  // that a restore prints must lead to these two, and not to `other`.
  await submit('begun', 1, 'sleep', '600');
  await waitFor('its start', async () => (await client.getTask('begun')).state === 'running');
  t.match(await read('pause'), /^paused the cluster\n/);
  await submit('once', 1, 'printenv', 'QUORATE_EPOCH');
  await submit('other', 3, 'true');
  await read('backup', file);

  const restore = async (): Promise<string> => {
    await local.kill(local.managers.get(1) as Child);
    const { directory } = local.places[0] as LocalManager;
    const args = ['restore', file, '--take-over', '--replace', '--data-dir', directory];
    const { stdout } = await cli(t, args, {
      env: { NODE_OPTIONS: `--import ${pathToFileURL(clock)}` },
    });
    await local.startManager(1).ready;
    return stdout;
  };

  const checklist = await restore();
  t.match(checklist, /cancel --force.*1 pending task.*1 running task.*quorate signal/s);
  t.match(checklist, /token is valid again.*use the old key until you run quorate backup key/);
  const listed = [];
  for (const [, command = ''] of checklist.matchAll(/List them with: quorate (.*)/g)) {
    // Split the command into words as a shell would, with its single quotes.
    const args = Array.from(command.matchAll(/'(.*?)'|\S+/g), ([word, quoted]) => quoted ?? word);
    listed.push(JSON.parse(await read(...args, '--json')).id);
  }
  t.same(listed, ['once', 'begun']);

  t.match(await read('settings', '--auto-create-volumes', 'true'), /^auto-create-volumes +true$/m);
  t.equal(await read('resume'), 'resumed the cluster\n');
  t.equal(await read('resume'), 'the cluster was not paused\n');
  const first = await client.waitFor('once');

  // After the second restore, `once` is pending again, and runs with a much higher epoch.
  await restore();
  await client.cluster.resume();
  const { epoch } = await client.waitFor('once', { timeout: '90s' });
  t.ok(epoch > first.epoch + 1000, `${epoch} follows ${first.epoch}`);
  t.match(String(epoch), /^\d{15}$/);
  t.equal(await read('logs', 'once'), `${epoch}\n`);
  t.match(await read('tasks', 'once'), new RegExp(`epoch +${epoch}\n`));
});
