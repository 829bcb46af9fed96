import { RUN_OPTIONS } from '../../../src/model/task.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import {
  defineHandlers,
  type HandlerContext,
  Worker,
  type WorkerOptions,
} from '../../../src/worker/index.ts';
import { FakeCluster } from '../client/fake-cluster.ts';
import type { Test } from '../exact-tap.ts';
import { ManualClock } from '../manual-clock.ts';
import { seededRandom } from '../seeded-random.ts';
import { createFakeConnection } from './fake-connection.ts';

/** One attempt of handler `h`, as a manager gives it to a worker. */
export const assignment = (epoch: number, taskId = `t${epoch}`): Assignment => ({
  taskId,
  epoch,
  attempt: 1,
  run: { type: 'handler', name: 'h', input: null },
  ...RUN_OPTIONS,
  stopTimeout: 100,
  rulesVersion: getNewestVersion(VERSIONS),
});

export const handler = (name: string, input: unknown = null): Assignment['run'] => ({
  type: 'handler',
  name,
  input,
});

/** A running attempt of the handler `hold` or `deaf`, which the test can finish. */
export interface Gate {
  readonly context: HandlerContext;
  readonly input: unknown;
  finish(value?: unknown): void;
}

/**
 * Creates a worker for a fake cluster, in virtual time. It has three handlers: `now` returns its
 * input, `hold` waits for its gate or an abort, and `deaf` waits for its gate and ignores aborts.
 */
export async function setUp(
  t: Test,
  options: Partial<WorkerOptions> & {
    readonly cluster?: FakeCluster;
    readonly clock?: ManualClock;
    readonly seed?: number;
  } = {},
) {
  const clock = options.clock ?? new ManualClock();
  const cluster = options.cluster ?? new FakeCluster(clock);
  const gates: Gate[] = [];
  const logged: string[] = [];
  const logger: Logger = {
    log: (level, message, fields) =>
      logged.push(`${level}: ${message} ${JSON.stringify(fields ?? {})}`),
    child: () => logger,
  };

  const handlers = defineHandlers({
    now: (input) => input,
    hold: (input, context) =>
      new Promise((resolve, reject) => {
        context.signal.addEventListener('abort', () => reject(context.signal.reason));
        gates.push({ context, input, finish: resolve });
      }),
    deaf: (input, context) =>
      new Promise((resolve) => gates.push({ context, input, finish: resolve })),
  });

  const { cluster: _cluster, seed: _seed, ...workerOptions } = options;
  const worker = new Worker({
    nodeId: 'n1',
    managers: cluster.addresses,
    connection: createFakeConnection(
      cluster.port(),
      [options.managers ?? cluster.addresses].flat(),
      clock,
      seededRandom(options.seed ?? 1),
    ),
    clock,
    random: seededRandom(options.seed ?? 1),
    logger,
    handlers,
    capacity: { cpuMillis: 4000, memoryMiB: 1024, slots: 10 },
    ...workerOptions,
  });

  const failure: { error: Error | null } = { error: null };
  void worker.failed.then((error) => {
    failure.error = error;
  });
  t.teardown(async () => {
    const stopped = worker.close({ timeout: 0, stopTimeout: 0 });
    await clock.advance(30_000);
    await stopped;
  });
  return { clock, cluster, worker, gates, logged, failure };
}

/** Like `setUp`, but also starts the worker and waits until it receives assignments. */
export async function started(t: Test, options: Parameters<typeof setUp>[1] = {}) {
  const harness = await setUp(t, options);
  const ready = harness.worker.start();
  await harness.clock.until(
    () => harness.cluster.open > 0,
    'the stream is open',
    20_000,
    () => harness.cluster.calls.slice(-5),
  );
  await ready;
  return harness;
}
