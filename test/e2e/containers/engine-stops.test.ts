/** What becomes of a job when somebody else stops its container, or its engine. */

import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import { ContainerCalls } from '../../../src/worker/executors/docker/engine/containers.ts';
import { ExitCalls } from '../../../src/worker/executors/docker/engine/exits.ts';
import { ExitWatch } from '../../../src/worker/executors/docker/exits/process-exit.ts';
import { EXIT_CHECK_MS } from '../../../src/worker/executors/docker/exits/unreported-exit.ts';
import { listFirstProcesses } from '../../../src/worker/executors/docker/networks/namespaces.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import { createExecutor } from '../../support/containers/executor.ts';
import { ENGINE, IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const EXITS_CLEANLY = `trap 'exit 0' TERM`;
/** A released attempt is handed back to the cluster, so that its task runs again. */
const INTERRUPTED = { state: 'released', result: { error: /engine was stopped or restarted/ } };
/** The reason names no engine, because REQUIRED_TOOLS would take that name for a missing program. */
const ON_DOCKER = {
  skip: ENGINE === 'docker' ? false : 'it runs with the other TEST_ENGINE',
  timeout: 0,
};

/** The id of a container's first process as this process sees it, or 0. */
async function findPid(containerId: string): Promise<number> {
  const processes = await listFirstProcesses();
  return Number(processes.find(({ cgroup }) => cgroup.includes(containerId))?.pid ?? 0);
}

/** Returns a socket that passes each request on to the engine, except the waits for an exit. */
async function swallowWaits(t: Test, engineSocket: string): Promise<string> {
  const path = join(temporary(t), 'proxy.sock');
  const proxy = createServer((caller) => {
    caller.on('error', () => {});
    caller.once('data', (request) => {
      if (request.includes('/wait')) return;
      const engine = connect(engineSocket).on('error', () => caller.destroy());
      engine.write(request);
      caller.pipe(engine).pipe(caller);
    });
  });
  t.teardown(() => void proxy.close());
  await once(proxy.listen(path), 'listening');
  return path;
}

t.test('stops from outside', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start({ hasLiveRestore: true });
  const source = temporary(t);

  // Through this clock, a test can make the engine's time lag, and speed up the checks for an exit.
  let engineLagMs = 0;
  const exitChecks = { intervalMs: EXIT_CHECK_MS, count: 0 };
  const clock = {
    ...systemClock,
    wallMs: () => systemClock.wallMs() + engineLagMs,
    after(ms: number, call: () => void) {
      if (ms !== EXIT_CHECK_MS) return systemClock.after(ms, call);
      exitChecks.count += 1;
      return systemClock.after(exitChecks.intervalMs, call);
    },
  };

  const hurryExitChecks = (t: Test): void => {
    Object.assign(exitChecks, { intervalMs: 20, count: 0 });
    t.teardown(() => {
      exitChecks.intervalMs = EXIT_CHECK_MS;
    });
  };

  // The executor is the part of a worker that runs containers. `key` identifies the worker, and
  // `start` this run of it. There are no containers to adopt, so that callback is empty.
  const executor = createExecutor(engine.socket, { key: 'k', start: 'a1' }, () => {}, clock);
  t.teardown(() => executor.close(/* isDetached */ () => false).finally(() => engine.close()));
  await executor.open();

  let epoch = 0;
  /** Resolves when the job has run `setup`. The job then works until `finish` is called. */
  const startJob = async (taskId: string, setup: string, options: object = {}) => {
    const script = `${setup}; touch ${taskId}; until [ -e ${taskId}.go ]; do sleep 0.1; done`;
    const run = {
      type: 'container',
      image: IMAGE,
      network: 'none',
      cwd: '/in',
      mounts: [{ source, target: '/in', readOnly: false, shared: true }],
      command: ['sh', '-c', script],
    } as const;

    const seen = { message: null as string | null, hasStarted: false, hasEnded: false };
    const attempt = executor.start(
      { ...RUN_OPTIONS, taskId, epoch: ++epoch, attempt: 1, run, ...options },
      {
        progress: (_, message) => Object.assign(seen, { message }),
        onStarted: () => Object.assign(seen, { hasStarted: true }),
        output: new AttemptOutput(),
      },
    );
    void attempt.done.then(() => Object.assign(seen, { hasEnded: true }));
    await waitFor(taskId, () => seen.hasStarted && existsSync(join(source, taskId)));

    const id = engine.docker('ps', '-q', '--no-trunc', '-f', `label=quorate.task=${taskId}`);
    const finish = () => writeFileSync(join(source, `${taskId}.go`), '');
    const untilExitShows = () => waitFor('the exit', () => seen.message?.includes('has exited'));
    return { attempt, id, seen, finish, untilExitShows };
  };

  await t.test('docker stop is no success, but another signal is harmless', async (t) => {
    const stopped = await startJob('stopped', EXITS_CLEANLY);
    const reloaded = await startJob('reloaded', `trap 'exit 0' USR1`);

    engine.docker('stop', stopped.id);
    engine.docker('kill', '-s', 'USR1', reloaded.id);
    t.match(await stopped.attempt.done, {
      state: 'failed',
      result: { exitCode: 0, error: /^containerStopped: / },
    });
    t.match(await reloaded.attempt.done, { state: 'succeeded' });
  });

  await t.test('a stop is noticed although its event is missing', { timeout: 0 }, async (t) => {
    // Podman leaves the event out only if it loses a race, so this test always removes the event.
    const { events } = ExitCalls.prototype;
    t.capture(ExitCalls.prototype, 'events', async function (this: ExitCalls, id, wallMs) {
      return (await events.call(this, id, wallMs)).filter((action) => action !== 'stop');
    });

    const job = await startJob('no-event', EXITS_CLEANLY);
    engine.docker('stop', job.id);
    t.match(await job.attempt.done, { state: 'failed', result: { error: /^containerStopped: / } });
  });

  await t.test('an exit is noticed although its report is lost', { timeout: 0 }, async (t) => {
    const script = 'until [ -e /in/unreported.go ]; do sleep 0.1; done';
    const id = engine.docker(
      'run',
      '-d',
      '--network=none',
      '-v',
      `${source}:/in`,
      IMAGE,
      'sh',
      '-c',
      script,
    );
    hurryExitChecks(t);
    const docker = new DockerClient(await swallowWaits(t, engine.socket), clock);
    t.teardown(() => docker.close());

    let hasExited = false;
    const waiting = docker.exits.wait(id).finally(() => {
      hasExited = true;
    });
    await waitFor('many checks', () => exitChecks.count > 20);
    t.equal(hasExited, false, 'a running container has no time limit');

    writeFileSync(join(source, 'unreported.go'), '');
    await waitFor('the exit', () => hasExited);
    await t.resolves(waiting);
  });

  await t.test('an attempt fails if the engine never learns of the exit', ON_DOCKER, async (t) => {
    // Unlike a usual engine, the private engine counts its process ids in a namespace of its own.
    const { inspect } = ContainerCalls.prototype;
    t.capture(ContainerCalls.prototype, 'inspect', async function (this: ContainerCalls, id) {
      const details = await inspect.call(this, id);
      return { ...details, State: { ...details.State, Pid: await findPid(id) } };
    });

    hurryExitChecks(t);
    const job = await startJob('stuck', 'true');
    await waitFor('the first check', () => exitChecks.count > 0);

    // The parent of the container's first process is the shim that tells the engine of the exit.
    const pid = await findPid(job.id);
    const shim = Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
    process.kill(shim, 'SIGSTOP');
    t.teardown(() => void process.kill(shim, 'SIGCONT'));

    job.finish();
    await waitFor('the outcome', () => job.seen.hasEnded);
    t.match(await job.attempt.done, { state: 'failed', result: { error: /^exitUnreported: / } });
  });

  await t.test("jobs end although the engine's clock is an hour behind", ON_DOCKER, async (t) => {
    engineLagMs = 3_600_000;
    t.teardown(() => {
      engineLagMs = 0;
    });

    const good = await startJob('lag-good', 'true');
    const stopped = await startJob('lag-stopped', EXITS_CLEANLY);

    good.finish();
    engine.docker('stop', stopped.id);
    await waitFor('both outcomes', () => good.seen.hasEnded && stopped.seen.hasEnded);
    t.match(await good.attempt.done, { state: 'succeeded' });
    t.match(await stopped.attempt.done, { result: { error: /^containerStopped: / } });
  });

  await t.test('the engine knows the stop timeout, within limits for a job', async (t) => {
    const readSeconds = async (stopTimeout: number, options: object = {}) => {
      const job = await startJob(`stop${epoch}`, 'true', { stopTimeout, ...options });
      const seconds = engine.docker('inspect', '-f', '{{.Config.StopTimeout}}', job.id);
      job.finish();
      await job.attempt.done;
      return Number(seconds);
    };

    // A job's timeout is rounded up, and kept between 10 and 60 s. An instance has no such maximum.
    const instance = { service: 'db', version: 1, ports: [], imageDigest: null };
    t.equal(await readSeconds(5000), 10);
    t.equal(await readSeconds(14_200), 15);
    t.equal(await readSeconds(300_000), 60);
    t.equal(await readSeconds(300_000, { instance }), 300);
  });

  await t.test('a job that ends during an outage keeps its outcome', { timeout: 0 }, async (t) => {
    const good = await startJob('good', 'true');
    const bad = await startJob('bad', `trap 'exit 3' EXIT`);
    const cancelled = await startJob('cancelled', 'true');
    const long = await startJob('long', 'true');

    const { wait } = ExitWatch.prototype;
    const watches = new Map<string, ExitWatch>();
    t.capture(ExitWatch.prototype, 'wait', function (this: ExitWatch, id, signal) {
      watches.set(id, this);
      return wait.call(this, id, signal);
    });

    await engine.end('SIGTERM');
    await waitFor('the silence', () => !executor.available);
    // A job must not end before its attempt has found its process. The attempts share one search, so
    // a further wait, for a container that does not exist, ends only after that search.
    await waitFor('the searches', () => [good, bad, cancelled].every(({ id }) => watches.has(id)));
    await watches.get(good.id)?.wait('no-such-container', AbortSignal.abort());

    // Three jobs exit while the engine is down. A timeout after the exit must not spoil a success.
    for (const job of [good, bad, cancelled]) job.finish();
    for (const job of [good, bad, cancelled]) await job.untilExitShows();
    good.attempt.stop('timeout', 0);
    cancelled.attempt.stop('cancelled', 0);
    t.match(await cancelled.attempt.done, { state: 'cancelled' }, 'a cancel needs no engine');
    t.match([good.seen, bad.seen], [{ hasEnded: false }, { hasEnded: false }]);
    t.match(long.seen, { hasEnded: false, message: null });

    await engine.begin();
    t.match(await good.attempt.done, { state: 'succeeded' });
    t.equal(good.seen.message, null);
    t.match(await bad.attempt.done, { state: 'failed', result: { exitCode: 3 } });
    long.finish();
    t.match(await long.attempt.done, { state: 'succeeded' });
  });

  await t.test('a restart that changes live restore is no success', ON_DOCKER, async (t) => {
    for (const hasLiveRestore of [false, true]) {
      // First the new daemon stops the job, and then the old daemon does.
      const job = await startJob(`restore-${hasLiveRestore}`, EXITS_CLEANLY);
      engine.hasLiveRestore = hasLiveRestore;
      await engine.end('SIGTERM');
      await engine.begin();
      t.match(await job.attempt.done, INTERRUPTED);
    }
  });
});
