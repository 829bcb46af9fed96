/**
 * The timeout of a health check in a container applies to the command, and not to the engine. The
 * engine is real, but the checks use a manual clock, so the speed of the machine decides nothing.
 */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import type { CommandRunner } from '../../../src/worker/executors/executor.ts';
import { watchHealth } from '../../../src/worker/services/health.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const TIMING = { interval: 3_600_000, timeout: 2000, failureThreshold: 1 };

/** Stands in front of runc, and holds every command back while the file `hold` exists. */
const SLOW_RUNC = `#!/bin/sh
here=$(dirname "$0")
case " $* " in *' exec '*)
  while [ -e "$here/hold" ]; do sleep 0.5; touch "$here/held"; done
esac
PATH='${process.env['PATH']}' exec runc "$@"
`;

/** Waits until the command has started, which shows in the timer for its timeout. */
const untilStarted = (clock: ManualClock) =>
  waitFor('the start', () => clock.nextDueMs === clock.nowMs() + TIMING.timeout);

t.test('health commands', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const folder = temporary(t);
  writeFileSync(join(folder, 'runc'), SLOW_RUNC, { mode: 0o755 });
  process.env['PATH'] = `${folder}:${process.env['PATH']}`;
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const docker = new DockerClient(engine.socket);
  const id = engine.docker('run', '--detach', '--network', 'none', IMAGE, 'sleep', '999');

  /** Begins one check of an instance that has been running for a long time. */
  const beginCheck = (
    t: Test,
    script: string,
    runCommand: CommandRunner = (...rest) => docker.commands.runCheck(id, ...rest),
  ) => {
    const clock = new ManualClock();
    const ending = new AbortController();
    t.teardown(() => ending.abort());
    let verdict = '';
    void watchHealth({
      options: {
        service: 'api',
        version: 1,
        ports: [],
        healthCheck: { ...TIMING, type: 'command', argv: ['sh', '-c', script] },
        healthyDeadline: 60_000,
        imageDigest: null,
        shutdownDelay: 0,
      },
      imageCheck: null,
      ranMs: 60_000,
      isPublished: false,
      clock,
      signal: ending.signal,
      runCommand,
      getEndpoint: () => ({ host: 'unused', port: 0 }),
      report(health, message) {
        verdict = message ?? health;
      },
    });
    return { clock, untilVerdict: () => waitFor('the verdict', () => verdict !== '' && verdict) };
  };
  /** Begins a check whose command the engine cannot start until `release` is called. */
  const beginHeldCheck = async (t: Test) => {
    rmSync(join(folder, 'held'), { force: true });
    writeFileSync(join(folder, 'hold'), '');
    const check = beginCheck(t, 'true');
    await waitFor('runc to be called', () => existsSync(join(folder, 'held')));
    return { ...check, release: () => rmSync(join(folder, 'hold')) };
  };

  const skip = engine.kind !== 'docker' && 'it runs with the other TEST_ENGINE';
  await t.test('a slow engine does not fail the check', { skip, timeout: 0 }, async (t) => {
    const { clock, release, untilVerdict } = await beginHeldCheck(t);

    // The engine gets 30 s on top of the command's timeout.
    await clock.advance(31_999);
    release();
    t.equal(await untilVerdict(), 'healthy');
  });

  await t.test(
    'an engine that never starts the check is named',
    { skip, timeout: 0 },
    async (t) => {
      const { clock, release, untilVerdict } = await beginHeldCheck(t);
      await clock.advance(32_000);
      t.equal(await untilVerdict(), 'the container engine did not complete the check within 32 s');
      release();
    },
  );

  await t.test('a command that fails is reported with its output', { timeout: 0 }, async (t) => {
    const { clock, untilVerdict } = beginCheck(t, 'echo no database; exit 3');
    t.equal(await untilVerdict(), 'sh: exited with code 3: no database');
    t.equal(clock.pending, 1, 'only the timer for the next check is left');
  });

  // The second command also closes its streams, which must not be taken for its end.
  for (const script of ['sleep 999', 'exec sleep 999 <&- >&- 2>&-'])
    await t.test(`a command that hangs times out: ${script}`, { timeout: 0 }, async (t) => {
      const { clock, untilVerdict } = beginCheck(t, script);
      await untilStarted(clock);
      await clock.advance(TIMING.timeout);
      t.equal(await untilVerdict(), 'no response within 2000 ms');
    });

  await t.test('an exit that is reported late still counts', { timeout: 0 }, async (t) => {
    let report: (() => void) | undefined;
    let runningAtTimeout: Promise<boolean> | undefined;
    /**
     * Runs the command, but withholds its result until `report` is called. It also records the
     * engine's answer when the check asks whether the command still runs.
     */
    const reportLate: CommandRunner = async (argv, signal, onStarted) => {
      const result = await docker.commands.runCheck(id, argv, signal, (isRunning) =>
        onStarted(() => {
          runningAtTimeout = isRunning();
          return runningAtTimeout;
        }),
      );
      await new Promise<void>((resolve) => {
        report = resolve;
      });
      signal.throwIfAborted();
      return result;
    };

    const script = 'until [ -e /tmp/go ]; do sleep 0.1; done';
    const { clock, untilVerdict } = beginCheck(t, script, reportLate);
    await untilStarted(clock);

    engine.docker('exec', id, 'touch', '/tmp/go');
    await waitFor('the exit', () => report !== undefined);

    await clock.advance(TIMING.timeout);
    t.equal(
      await runningAtTimeout,
      false,
      'at the timeout, the engine says that the command has ended',
    );
    report?.();
    t.equal(await untilVerdict(), 'healthy');
  });
});
