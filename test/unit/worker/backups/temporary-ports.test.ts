/** The wait for the ports of a container that loads a dump. e2e/backups has whole restores. */
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import type { VolumeTaskContext } from '../../../../src/worker/backups/context.ts';
import { waitingForPorts } from '../../../../src/worker/backups/temporary-ports.ts';
import type {
  CommandRunner,
  Executor,
  ExecutorHooks,
  RunningAttempt,
} from '../../../../src/worker/executors/executor.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

t.test('a container that never lists its ports delays its checks for 30 s', async (t) => {
  const clock = new ManualClock();
  const context = { instanceHost: { clock }, signal: new AbortController().signal };
  const assignment = {
    run: { type: 'container' },
    instance: { healthyDeadline: 600_000 },
  } as Assignment;

  const exec: CommandRunner = (_, signal) =>
    new Promise((_resolve, reject) => signal.addEventListener('abort', reject));
  const container = { exec, address: null, imageDigest: null, healthCheck: null };
  const executor: Executor = {
    start(_, hooks) {
      hooks.onStarted?.({ ...container, exposedPorts: [5432] });
      return { done: new Promise(() => {}) } as RunningAttempt;
    },
  };

  let hasStarted = false;
  const onStarted = (): void => {
    hasStarted = true;
  };
  const waiting = waitingForPorts(
    context as unknown as VolumeTaskContext,
    executor,
    null,
    assignment,
  );
  waiting.start(assignment, { onStarted } as ExecutorHooks);

  await clock.advance(29_999);
  t.notOk(hasStarted);
  await clock.advance(1);
  t.ok(hasStarted);
});
