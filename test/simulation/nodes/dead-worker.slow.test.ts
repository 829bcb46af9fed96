/**
 * How soon a dead worker's task runs elsewhere when leaders die as well
 * (docs/decisions/cluster.md#failover). Whole managers and workers, virtual time.
 *
 * `scenario.begin` submits a task and waits until it runs.
 */
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';

t.setTimeout(0);

const TASK = 'orphan';

/**
 * Kills a worker, then one or two leaders. The first delay counts from the worker's death, the
 * second from the new leader's start.
 */
function msUntilItRunsElsewhere(
  seed: number,
  { managers, leadersDieAtMs }: { managers: number; leadersDieAtMs: readonly number[] },
): Promise<number> {
  const scenario = new Scenario('dead worker', seed, { managers, workers: 4 });
  const { world, random } = scenario;

  return scenario.run(async () => {
    const {
      status: { nodeId: deadNodeId },
    } = await scenario.begin(TASK, { ms: 600_000, fate: 'hang' });

    await world.scheduler.sleep(random.real(0, 3000));
    world.workers.find(({ nodeId }) => nodeId === deadNodeId)?.crash();
    const diedMs = world.scheduler.nowMs;

    const runsElsewhere = (): boolean => {
      const task = scenario.task(TASK);
      return task?.status.state === 'running' && task.status.nodeId !== deadNodeId;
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
  for (const [index, atMs] of DELAYS_MS.entries()) {
    const seed = index + 1;
    const tookMs = await msUntilItRunsElsewhere(seed, { managers: 3, leadersDieAtMs: [atMs] });
    t.ok(tookMs < 10_000, `${tookMs} ms, with the leader dead ${atMs} ms after the worker`);
  }
});

t.test("a dead worker's task runs elsewhere within 18 s if two leaders die in a row", async (t) => {
  for (const [index, atMs] of DELAYS_MS.entries()) {
    const secondMs = index % 2 === 0 ? 5500 : 2500;
    const seed = index + 1;
    const tookMs = await msUntilItRunsElsewhere(seed, {
      managers: 5,
      leadersDieAtMs: [atMs, secondMs],
    });
    t.ok(
      tookMs < 18_000,
      `${tookMs} ms, with the first dead after ${atMs} ms and the second after ${secondMs} ms more`,
    );
  }
});
