/**
 * A short network cut loses no healthy node, and hides no dead node
 * (docs/decisions/cluster.md#network-outages). Whole managers and workers, virtual time.
 */
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';

t.setTimeout(0);

const WORKERS = 6;
const TASKS = Array.from({ length: WORKERS }, (_, index) => `task-${index}`);
const TWO_LEASES_MS = 12_000;

/** Plays a story in a cluster whose workers are running tasks that never end. */
function play(seed: number, story: (scenario: Scenario) => Promise<void>): Promise<void> {
  // `hurried: null` means that no manager's clock runs at double speed.
  const plan = { managers: 3, workers: WORKERS, hurried: null };
  const scenario = new Scenario('outage', seed, plan);
  const { world, random } = scenario;
  // An attempt to connect is repeated during a cut, as TCP repeats its SYN.
  world.network.repeatsConnects = true;

  return scenario.run(async () => {
    for (const id of TASKS) {
      await scenario.begin(id, { ms: 600_000, fate: 'hang' });
      await world.scheduler.sleep(random.real(0, 700));
    }
    await story(scenario);
  });
}

async function cutOffWorkers({ world }: Scenario, ms: number): Promise<void> {
  for (const { nodeId } of world.workers)
    for (const manager of ['m1', 'm2', 'm3']) world.network.cutBoth(nodeId, manager);
  await world.scheduler.sleep(ms);
  world.network.heal();
}

/** A node that was lost returns with a new session, and its tasks get new epochs. */
const getSessionsAndEpochs = (scenario: Scenario) => ({
  nodes: [...(scenario.leader?.replica?.state.nodes.values() ?? [])].map(
    ({ id, state, session }) => `${id} is ${state} in session ${session}`,
  ),
  epochs: TASKS.map((id) => scenario.task(id)?.status.epoch),
});

t.test('two cuts of up to 8 s lose no node, and start no task again', async (t) => {
  for (const [index, cutMs] of [3000, 4000, 5000, 6000, 6500, 7000, 7500, 8000].entries())
    await play(index + 1, async (scenario) => {
      const before = getSessionsAndEpochs(scenario);

      for (const healthyMs of [6000, TWO_LEASES_MS]) {
        await cutOffWorkers(scenario, cutMs);
        await scenario.world.scheduler.sleep(healthyMs);
      }

      t.same(getSessionsAndEpochs(scenario), before, `cuts of ${cutMs} ms`);
    });
});

t.test('a dead node is lost after two leases, although the network fails again', async (t) => {
  for (const seed of [1, 2, 3])
    await play(seed, async (scenario) => {
      const { world } = scenario;
      world.workers[0]?.crash();

      // Together these take 12.5 s, just over two leases.
      await cutOffWorkers(scenario, 5000);
      await world.scheduler.sleep(3500);
      await cutOffWorkers(scenario, 4000);

      const lost = getSessionsAndEpochs(scenario).nodes.filter((node) => node.includes('lost'));
      t.match(lost.join(), /^w1 is lost in session \d+$/);
    });
});
