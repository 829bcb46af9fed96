/**
 * Docker restarts behind a socket that stays open, as it does under systemd. A call that is made
 * during such a restart does not fail. The call waits, and the new daemon answers it.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import { ExitCalls } from '../../../src/worker/executors/docker/engine/exits.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import { createExecutor } from '../../support/containers/executor.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const EXITS_CLEANLY = `trap 'exit 0' TERM`;
/** A released attempt is handed back to the cluster, so that its task runs again. */
const INTERRUPTED = { state: 'released', result: { error: /engine was stopped or restarted/ } };
const skip = PrivateEngine.missing('docker') ?? false;

t.test('Docker restarts behind an open socket', { skip, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start({ kind: 'docker', isSocketActivated: true });
  const source = temporary(t);
  // The executor is the part of a worker that runs containers. `key` identifies the worker, and
  // `start` this run of it.
  const executor = createExecutor(engine.socket, { key: 'k', start: 'a1' });
  t.teardown(() => executor.close(/* isDetached */ () => false).finally(() => engine.close()));
  await executor.open();

  let epoch = 0;
  /** Resolves when the job has run `setup`. The job then works until the file `go` exists. */
  const startJob = async (taskId: string, setup: string) => {
    const script = `${setup}; touch ${taskId}; until [ -e go ]; do sleep 0.1; done; echo complete`;
    const run = {
      type: 'container',
      image: IMAGE,
      network: 'none',
      cwd: '/in',
      mounts: [{ source, target: '/in', readOnly: false, shared: true }],
      command: ['sh', '-c', script],
    } as const;
    const attempt = executor.start(
      { ...RUN_OPTIONS, taskId, epoch: ++epoch, attempt: 1, run },
      { progress() {}, output: new AttemptOutput() },
    );
    await waitFor(taskId, () => existsSync(join(source, taskId)));
    return attempt;
  };

  await t.test('a job that the restart has stopped runs again', { timeout: 0 }, async (t) => {
    const clean = await startJob('clean', EXITS_CLEANLY);
    const plain = await startJob('plain', 'true');
    // The daemon stops only once this job has exited, so it has time to report the other exits.
    const slow = await startJob('slow', `trap 'sleep 1; exit 0' TERM`);

    await engine.end('SIGTERM');
    t.match(await clean.done, INTERRUPTED, 'exit code 0 is not a success');
    t.match(await plain.done, INTERRUPTED, 'exit code 143 is not a failure');
    t.match(await slow.done, { state: 'released' });
  });

  await t.test('a crash between two calls of the worker is noticed', { timeout: 0 }, async (t) => {
    // The daemon is killed just before the worker begins to wait for the container.
    const { wait } = ExitCalls.prototype;
    const delayed = mock.method(ExitCalls.prototype, 'wait');
    t.teardown(() => delayed.mock.restore());
    delayed.mock.mockImplementationOnce(async function (this: ExitCalls, id: string) {
      await waitFor('the job', () => existsSync(join(source, 'crash')));
      await engine.end('SIGKILL');
      return wait.call(this, id);
    });

    const outcome = await (await startJob('crash', EXITS_CLEANLY)).done;
    t.match(outcome, INTERRUPTED);
    t.match(outcome, { result: { output: /output may be missing/ } });
  });

  await t.test('the next job succeeds with its exact output', { timeout: 0 }, async (t) => {
    const watch = mock.method(ExitCalls.prototype, 'waitForRemoval');
    t.teardown(() => watch.mock.restore());

    const job = await startJob('next', EXITS_CLEANLY);
    writeFileSync(join(source, 'go'), '');
    t.match(await job.done, { state: 'succeeded', result: { output: /^complete\n$/ } });
    const areClosed = watch.mock.calls.map(({ arguments: [, signal] }) => signal?.aborted);
    t.same(areClosed, [true], 'the connection that watched for a restart is closed');
  });
});
