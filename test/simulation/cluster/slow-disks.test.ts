/**
 * Whole managers with slow disks, and the replacement of a leader, in virtual time.
 *
 * `scenario.begin` submits a task and waits until it runs. `throttle(runMs, pauseMs)` lets a
 * process run and pause in turn, as a CPU quota does. One election in the statistics means that the
 * first leader still leads.
 */
import t from '../../support/exact-tap.ts';
import { PROFILES } from '../profiles.ts';
import { Scenario } from '../story.ts';
import type { SimManager } from '../world/box.ts';

t.setTimeout(0);

/** Plays a story once the cluster has settled on its first leader. */
function play(
  seed: number,
  plan: ConstructorParameters<typeof Scenario>[2],
  story: (scenario: Scenario, leader: SimManager) => Promise<void>,
): Promise<void> {
  const scenario = new Scenario('slow', seed, {
    managers: 3,
    workers: 1,
    // No manager's clock runs at double speed.
    hurried: null,
    profile: PROFILES.slow,
    ...plan,
  });
  return scenario.run(async () => {
    await scenario.world.scheduler.sleep(3500);
    await story(scenario, await scenario.until('a leader', () => scenario.leader));
  });
}

async function measureMs({ world }: Scenario, work: Promise<unknown>): Promise<number> {
  const startedAt = world.scheduler.nowMs;
  await work;
  return world.scheduler.nowMs - startedAt;
}

const WORK = { ms: 600_000, fate: 'hang' } as const;

t.test('with syncs of 2 s the cluster works, and replaces a dead leader', (t) =>
  play(1, {}, async (scenario, leader) => {
    const { world } = scenario;
    for (const box of world.managers) box.syncMs = 2000;
    world.workers[0]?.crash();
    world.workers[0]?.start();
    await world.scheduler.sleep(8000);

    const {
      status: { epoch },
    } = await scenario.begin('first', WORK);

    world.crashManager(leader);
    await scenario.until('a new leader', () => scenario.leader);
    await world.scheduler.sleep(15_000);
    t.match(scenario.task('first')?.status, { state: 'running', epoch });
  }),
);

t.test('a leader whose disk hangs commits on the others, and is replaced', (t) =>
  play(2, { profile: PROFILES.quiet }, async (scenario, leader) => {
    leader.syncMs = 3_600_000;
    t.ok((await measureMs(scenario, scenario.begin('first', WORK))) < 1000);
    t.equal(scenario.leader?.endpoint, leader.endpoint);

    const replaced = scenario.until('another', () => scenario.leader !== leader && scenario.leader);
    t.ok((await measureMs(scenario, replaced)) < 8000);
  }),
);

t.test('a killed leader is replaced long before the election timeout', async (t) => {
  for (let seed = 1; seed <= 6; seed++)
    await play(seed, { managers: seed > 4 ? 5 : 3 }, async (scenario, leader) => {
      const { world } = scenario;
      // The manager with the first turn to campaign has an older log in half of the seeds.
      const first = world.managers.find((box) => box !== leader) as SimManager;
      if (seed % 2 === 0) world.network.cut(leader.endpoint, first.endpoint);
      await scenario.begin('first', WORK);
      world.network.heal();

      // The peers find the dead leader's port closed, and need not wait for a timeout.
      world.network.reportsDeaths = true;
      world.crashManager(leader);
      const ms = await measureMs(
        scenario,
        scenario.until('a new leader', () => scenario.leader),
      );
      t.ok(ms < 150, `${ms} ms`);
    });
});

t.test('one flapping link, or a follower that stalls, does not unseat the leader', (t) =>
  play(3, {}, async ({ world, random }, leader) => {
    const follower = world.managers.find((box) => box !== leader) as SimManager;

    for (let count = 0; count < 20; count++) {
      if (count === 10) follower.process?.throttle(5, 900);
      world.network.cutBoth(leader.endpoint, follower.endpoint);
      // The follower is also told, wrongly, that the leader's port is closed.
      follower.reaches.get(follower.config.serverId)?.reportRefused(leader.config.serverId);
      await world.scheduler.sleep(random.real(0, 800));
      world.network.heal();
      await world.scheduler.sleep(random.real(0, 300));
    }

    t.equal(world.raft.stats.elections, 1);
  }),
);

t.test('a leader that is short of CPU survives a long pause, but is replaced if it hangs', (t) =>
  play(5, { profile: PROFILES.quiet }, async (scenario, leader) => {
    const { world } = scenario;
    for (const pauseMs of [300, 1200]) {
      leader.process?.throttle(25, pauseMs);
      await world.scheduler.sleep(3000);
    }
    t.equal(world.raft.stats.elections, 1);

    leader.process?.throttle(25, 60_000);
    const replaced = scenario.until('another', () => scenario.leader !== leader && scenario.leader);
    t.ok((await measureMs(scenario, replaced)) < 4000);
  }),
);

t.test('the checker reports a change of leader without a crash', (t) =>
  t.rejects(
    play(4, {}, async ({ world }, leader) => {
      leader.process?.throttle(5, 2000);
      await world.scheduler.sleep(5000);
    }),
    /though nothing has failed/,
  ),
);
