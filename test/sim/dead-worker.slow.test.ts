/**
 * How soon a dead worker's task runs elsewhere when leaders die as well (docs/decisions/failover.md).
 * Whole managers and workers, virtual time.
 */
import t from '../exact-tap.js';
import { Scenario } from './story.js';

t.setTimeout(0);

const TASK = 'orphan';

/**
 * Kills a worker, then one or two leaders. The first delay counts from the worker's death, the
 * second from the new leader's start.
 */
function msUntilItRunsElsewhere(
  seed: number,
  managers: number,
  leadersDieAtMs: readonly number[],
): Promise<number> {
  const scenario = new Scenario('dead worker', seed, { managers, workers: 4 });
  const { world, random } = scenario;

  return scenario.run(async () => {
    const {
      status: { nodeId: first },
    } = await scenario.begin(TASK, { ms: 600_000, fate: 'hang' });

    await world.scheduler.sleep(random.real(0, 3000));
    world.workers.find(({ nodeId }) => nodeId === first)?.crash();
    const diedMs = world.scheduler.nowMs;

    const runsElsewhere = (): boolean => {
      const task = scenario.task(TASK);
      return task?.status.state === 'running' && task.status.nodeId !== first;
    };

    for (const atMs of leadersDieAtMs) {
      const leader = await scenario.until('a leader', () => scenario.leader);
      await world.scheduler.sleep(atMs);
      // No need to kill a leader that has already reassigned the task.
      if (!runsElsewhere()) world.crashManager(leader);
    }

    await scenario.until('the task runs elsewhere', runsElsewhere);
    return world.scheduler.nowMs - diedMs;
  });
}

/** When the leader dies, after the worker. */
const DELAYS_MS = Array.from({ length: 14 }, (_, at) => at * 500);

t.test("a dead worker's task runs elsewhere within 10 s, whenever the leader dies", async (t) => {
  for (const [at, atMs] of DELAYS_MS.entries()) {
    const tookMs = await msUntilItRunsElsewhere(at + 1, 3, [atMs]);
    t.ok(tookMs < 10_000, `${tookMs} ms, with the leader dead ${atMs} ms after the worker`);
  }
});

t.test("a dead worker's task runs elsewhere within 18 s if two leaders die in a row", async (t) => {
  for (const [at, atMs] of DELAYS_MS.entries()) {
    const secondMs = at % 2 === 0 ? 5500 : 2500;
    const tookMs = await msUntilItRunsElsewhere(at + 1, 5, [atMs, secondMs]);
    t.ok(
      tookMs < 18_000,
      `${tookMs} ms, with the first dead after ${atMs} ms and the second after ${secondMs} ms more`,
    );
  }
});
