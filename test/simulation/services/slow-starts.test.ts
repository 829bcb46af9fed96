/** Real workers with a service that needs long to become healthy. */
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { slow } from '../../support/slow.ts';
import { listLive } from '../checkers/services.ts';
import { Scenario } from '../story.ts';

const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };

/** Stops the worker of the only instance. Returns how long that took, and how long none was healthy. */
function stopWorker(
  { startMs, workers }: { startMs: number; workers: number },
  more: ServiceDefinition = {},
) {
  const scenario = new Scenario('slow start', 1, { managers: 1, workers, services: true });
  const { world } = scenario;
  const findHealthy = () => listLive(world.oracle.state, 'svc-a').find((each) => each.isHealthy);

  return scenario.run(async () => {
    // This job never ends, so every stop takes at least the 10 s of `drainMs`.
    await scenario.begin('job', { ms: 600_000, fate: 'hang' });
    const definition = {
      command: ['serve', 'good'],
      healthCheck: { command: ['check', 'slow', `${startMs}`] },
      stopTimeout: 100,
      update: { minHealthyTime: 0 },
      ...more,
    };
    const body = { services: { 'svc-a': definition } };
    await scenario.leader?.server.handlers?.apply(
      { params: {}, query: {}, body } as never,
      CONTEXT,
    );

    const { nodeId } = await scenario.until('the instance', findHealthy);
    await world.scheduler.sleep(1000);

    const seconds = { stop: 0, down: 0 };
    const worker = world.workers.find((each) => each.nodeId === nodeId);
    worker?.stop({ drainMs: 10_000, graceMs: 100 }, () => {});
    // A volume ties the instance to its node.
    const canMove = workers > 1 && more.volumes === undefined;

    // Count the seconds until the worker has ended and, if possible, a replacement is healthy.
    while (worker?.process || (canMove && !findHealthy() && seconds.down < 100)) {
      await world.scheduler.sleep(1000);
      if (worker?.process) seconds.stop++;
      if (!findHealthy()) seconds.down++;
    }
    return seconds;
  });
}

slow.test('a stopping worker waits for a replacement that needs 30 s', async (t) => {
  t.strictSame(await stopWorker({ startMs: 30_000, workers: 2 }), { stop: 30, down: 0 });
});

slow.test(
  'a stopping worker waits no longer than healthyDeadline, and the replacement may take longer',
  async (t) => {
    // The worker gives up after 70 s, which is 5 s before the replacement is healthy.
    t.strictSame(await stopWorker({ startMs: 75_000, workers: 2 }), { stop: 70, down: 5 });
  },
);

slow.test('a stopping worker does not wait if no replacement can start', async (t) => {
  t.match(await stopWorker({ startMs: 30_000, workers: 1 }), { stop: 10 });
  t.match(await stopWorker({ startMs: 30_000, workers: 2 }, { volumes: [{ name: 'data' }] }), {
    stop: 10,
  });
});
