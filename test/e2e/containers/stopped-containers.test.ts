/**
 * A worker adopts containers that have already received their stop signal, either from the previous
 * worker or from its reaper, the process that cleans up after a dead worker.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import { ContainerCalls } from '../../../src/worker/executors/docker/engine/containers.ts';
import { DockerUnavailableError } from '../../../src/worker/executors/docker/engine/errors.ts';
import type { RunningAttempt } from '../../../src/worker/executors/executor.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import { createExecutor } from '../../support/containers/executor.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const REAPER = new URL('../../../src/worker/executors/docker/reaper.ts', import.meta.url);
const GATE = 'until [ -e go ]; do sleep 0.1; done';
/**
 * One job handles SIGTERM, and creates the file `told`. The other ignores the signal. Each creates
 * a file with its own name when it is ready, and exits with 0 once `go` exists.
 */
const SCRIPTS = {
  // After the signal, this job ignores SIGTERM too, so its signal mask is like the other job's.
  handles: `trap 'trap "" TERM; touch told; ${GATE}; exit 0' TERM; touch handles; sleep 999 & wait`,
  ignores: `trap '' TERM; touch ignores; ${GATE}`,
};

t.test('stopped containers', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const createHooks = () => ({ progress() {}, output: new AttemptOutput() });

  /**
   * Opens the part of a worker that runs containers, and collects the attempts that it adopts.
   * `key` identifies the worker, and `start` this run of it.
   */
  const open = async (key: string, start: string) => {
    const adopted: RunningAttempt[] = [];
    const executor = createExecutor(engine.socket, { key, start }, ({ assignment }) => {
      adopted.push(executor.start(assignment, createHooks()));
    });
    await executor.open();
    return { executor, adopted };
  };

  await t.test(
    'a start that the engine has forgotten is not repeated',
    { timeout: 0 },
    async (t) => {
      const { executor } = await open('forgotten', 'c1');
      // This is all that the worker sees if Docker dies after the program has begun.
      const start = mock.method(ContainerCalls.prototype, 'start');
      start.mock.mockImplementationOnce(() =>
        Promise.reject(new DockerUnavailableError('hang up')),
      );
      t.teardown(() => start.mock.restore());

      const run = { type: 'container', image: IMAGE, network: 'none' } as const;
      const assignment = { ...RUN_OPTIONS, taskId: 'once', epoch: 1, attempt: 1, run };
      const outcome = await executor.start(assignment, createHooks()).done;

      t.match(outcome, { state: 'released', result: { error: /may have run/ } });
      t.notOk(outcome.rejected, 'a task that runs at most once gets no other attempt');
      t.equal(start.mock.callCount(), 1);
      await executor.close(/* isDetached */ () => false);
      t.equal(engine.docker('ps', '-aq'), '');
    },
  );

  for (const [sender, start] of Object.entries({ reaper: 'a1', worker: 'a2' }))
    await t.test(`exit code 0 after the signal of the ${sender}`, { timeout: 0 }, async (t) => {
      const source = temporary(t);
      const untilFile = (name: string) => waitFor(name, () => existsSync(join(source, name)));
      const first = await open(sender, start);
      const mounts = [{ source, target: '/in', readOnly: false, shared: true }];
      const container = {
        type: 'container',
        image: IMAGE,
        network: 'none',
        cwd: '/in',
        mounts,
      } as const;
      const attempts = Object.entries(SCRIPTS).map(([taskId, script], index) => {
        const run = { ...container, command: ['sh', '-c', script] };
        return first.executor.start(
          { ...RUN_OPTIONS, taskId, epoch: index + 1, attempt: 1, run },
          createHooks(),
        );
      });
      for (const name in SCRIPTS) await untilFile(name);

      // This script starts a reaper and exits, as a dying worker does. The grace is long, so that
      // the speed of the machine does not decide who sees the exit.
      const dies = `const { ContainerReaper } = await import('${REAPER}');
        new ContainerReaper('${engine.socket}', '${start}', console, { restartS: 0, graceS: 300 });`;
      if (sender === 'reaper') execFileSync(process.execPath, ['--input-type=module', '-e', dies]);
      else for (const attempt of attempts) attempt.stop('shutdown', 300_000);
      await untilFile('told');
      // A container's name has its epoch and its start, such as `1.a1`, until a stop renames it.
      await waitFor(
        'both stops',
        () => !/\d\.a\d/.test(engine.docker('ps', '-a', '--format', '{{.Names}}')),
      );

      // The first worker goes away, and leaves its containers running.
      for (const attempt of attempts) attempt.detach?.();
      await first.executor.close(/* isDetached */ () => true);

      // The job that handled the signal may have cut its work short, so it must run again.
      const second = await open(sender, 'b2');
      writeFileSync(join(source, 'go'), '');
      t.match(await Promise.all(second.adopted.map(({ done }) => done)), [
        { state: 'released', result: { exitCode: 0, error: /told to stop/ } },
        { state: 'succeeded' },
      ]);
      await second.executor.close(/* isDetached */ () => false);
    });

  await t.test(
    'a killed worker returns during the grace of its reaper',
    { timeout: 0 },
    async (t) => {
      const source = temporary(t);
      const cluster = await TestCluster.start(t, {
        managers: 1,
        managerArgs: ['--lease', '2m'],
        workers: ['w1'],
        workerArgs: ['--docker-host', engine.socket, '--allow-mount', source],
      });
      const { client, local } = cluster;

      await client.submit({
        id: 'job',
        backoff: { delay: 0 },
        run: {
          type: 'container',
          image: IMAGE,
          network: 'none',
          cwd: '/in',
          mounts: [{ source, target: '/in' }],
          command: ['sh', '-c', `[ -e told ] && echo complete && exit; ${SCRIPTS.handles}`],
        },
      });
      await waitFor('the job', () => existsSync(join(source, 'handles')));

      await cluster.killWorker('w1');
      // The worker loads its code now, and continues at the signal. If it still misses the 5 s of
      // grace, the job is killed, and must run again all the same.
      const handlers = join(source, 'late.mjs');
      writeFileSync(
        handlers,
        `import { existsSync } from 'node:fs';
      import { setTimeout } from 'node:timers/promises';
      while (!existsSync('${source}/told')) await setTimeout(50);
      export default { unused() {} };`,
      );

      await local.startWorker('w1', ['--handlers', handlers]).ready;
      writeFileSync(join(source, 'go'), '');
      t.match(await client.waitFor('job', { timeout: WAIT_MS }), {
        result: { output: /^complete/ },
        attempts: [{ outcome: /released|lost/ }, { outcome: 'succeeded' }],
      });
    },
  );
});
