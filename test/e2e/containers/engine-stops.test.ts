/** What becomes of a job when somebody else stops its container, or its engine. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../src/model/model.js';
import { systemClock } from '../../../src/shared/clock.js';
import { ExitWatch } from '../../../src/worker/executors/docker/process-exit.js';
import { AttemptOutput } from '../../../src/worker/executors/output.js';
import { createExecutor } from '../../engine/executor.js';
import t from '../../exact-tap.js';
import { ENGINE, IMAGE, PrivateEngine } from '../../support/private-engine.js';
import { temporary, waitFor } from '../cluster.js';

t.setTimeout(0);
const EXITS_CLEANLY = `trap 'exit 0' TERM`;
const INTERRUPTED = { state: 'released', result: { error: /engine was stopped or restarted/ } };
/** The reason names no engine, because REQUIRED_TOOLS would take that name for a missing program. */
const ON_DOCKER = {
  skip: ENGINE === 'docker' ? false : 'it runs with the other TEST_ENGINE',
  timeout: 0,
};

t.test('stops from outside', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start({ hasLiveRestore: true });
  const source = temporary(t);
  let engineLagMs = 0;
  const clock = { ...systemClock, wallMs: () => systemClock.wallMs() + engineLagMs };
  const executor = createExecutor(engine.socket, { key: 'k', start: 'a1' }, () => {}, clock);
  t.teardown(() => executor.close(() => false).finally(() => engine.close()));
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
