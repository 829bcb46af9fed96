/** Restores a backup of the previous release with this build, and compares the copy's tasks. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient, type TaskView } from '../../../src/client/index.ts';
import { NO_RESULT } from '../../../src/model/task.ts';
import { CLI } from '../../support/command.ts';
import { startCli, temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

/** Starts an independent copy with one manager. The test's teardown stops the copy. */
export async function startCopy(t: Test, file: string, ...flags: string[]) {
  const place = ['--data-dir', join(temporary(t), 'data'), '--name', 'copy'];
  const restore = [CLI, 'restore', file, ...place, '--yes', '--json', ...flags];
  const { stdout } = await promisify(execFile)(process.execPath, restore);
  const token: string = JSON.parse(stdout).adminToken;

  const taken = new Set<number>();
  const [api, peer] = [await freePort(taken, null), await freePort(taken, null)];
  const manager = startCli(t, [
    ...['manager', ...place, '--tls'],
    ...['--listen', `127.0.0.1:${api}`, '--listen-peer', `127.0.0.1:${peer}`],
  ]);
  await waitFor('the copy to serve', () => manager.stdout().includes('serves'), manager.stderr);

  const address = `https://127.0.0.1:${api}`;
  const client = new QuorateClient({ managers: [address], token });
  t.teardown(() => client.close());
  return { client, address };
}

/** `before` was listed before the backup began, so an unfinished task may have moved on since. */
export async function checkTasks(t: Test, copy: QuorateClient, before: readonly TaskView[]) {
  const restored = new Map((await copy.listTasks()).map((task) => [task.id, task]));
  // The state and the result are compared only if the original task had finished. A result of the
  // previous release lacks the newer fields, which the copy must show with their defaults.
  const describe = (task: TaskView | undefined, { finishedAt }: TaskView): string => {
    const ending = finishedAt !== null && [task?.state, { ...NO_RESULT, ...task?.result }];
    return JSON.stringify([task?.run, task?.labels, ending]);
  };
  const differing = before.filter(
    (task) => describe(restored.get(task.id), task) !== describe(task, task),
  );

  const finished = before.filter(({ finishedAt }) => finishedAt !== null).length;
  t.ok(finished > 0 && finished < before.length, `${finished} of ${before.length} had finished`);
  t.same(
    differing
      .slice(0, 3)
      .map((task) => [describe(task, task), describe(restored.get(task.id), task)]),
    [],
    'the copy has every task, with its input and its result',
  );
}
