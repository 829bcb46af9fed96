/**
 * Two builds in one cluster, the second supporting one more cluster version. Runs complete managers
 * in virtual time.
 */

import { type ClusterVersion, getNewestVersion } from '../../../src/model/versions.ts';
import t from '../../support/exact-tap.ts';
import { slow } from '../../support/slow.ts';
import { PROFILES } from '../profiles.ts';
import { runSeed } from '../run.ts';
import { Scenario } from '../story.ts';
import type { SimManager } from '../world/box.ts';
import { NEXT_BUILD, THIS_BUILD } from '../world/builds.ts';

t.setTimeout(0);

/** How long all managers must support a newer version before a simulated cluster moves to it. */
const UPGRADE_AFTER_MS = 700;
const CURRENT = getNewestVersion(THIS_BUILD);

t.test(
  'managers are upgraded one by one, rolled back and upgraded again; then the cluster version rises and the old build is refused',
  async (t) => {
    const scenario = new Scenario('upgrade', 1, {
      managers: 3,
      workers: 1,
      profile: PROFILES.upgrades,
    });
    const { world } = scenario;
    for (const box of world.managers) box.build = THIS_BUILD;
    const version = (): ClusterVersion => world.oracle.state.version;

    const restartWithBuild = async (box: SimManager, build: typeof THIS_BUILD): Promise<void> => {
      box.build = build;
      let hasStopped = false;
      world.stopManager(box, () => {
        hasStopped = true;
      });
      await scenario.until('it stops', () => hasStopped);
      world.startManager(box);
      await scenario.until(
        'the manager to restart and a leader to be elected',
        () => box.replica !== null && scenario.leader,
      );
    };

    /**
     * In the simulation, only `NEXT_BUILD` accepts `logRetention`. Returns "taken" or an error
     * code.
     */
    const submitWithNewOption = async (id: string): Promise<string> => {
      const body = {
        id,
        run: { type: 'handler', name: 'work', input: { ms: 1, fate: 'ok' } },
        logRetention: 1000,
      };
      const leader = await scenario.until('a leader', () => scenario.leader);
      const response = leader.server.handlers?.submitTask(
        { params: {}, query: {}, body } as never,
        {
          forwarded: false,
          caller: null,
          signal: new AbortController().signal,
        },
      );
      return (response as Promise<unknown>).then(
        () => 'taken',
        (error: { code: string }) => error.code,
      );
    };

    await scenario.run(async () => {
      await scenario.until('a leader', () => scenario.leader);
      const [m1, m2, m3] = world.managers as [SimManager, SimManager, SimManager];
      t.equal(
        await submitWithNewOption('a'),
        'invalidRequest',
        'the current build does not support the option',
      );

      await restartWithBuild(m1, NEXT_BUILD);
      await restartWithBuild(m2, NEXT_BUILD);
      await world.scheduler.sleep(3 * UPGRADE_AFTER_MS);
      t.equal(version().next, null, 'one manager does not support the newer version');

      // With the last manager, the newer version is announced as `next`, but is not yet in force.
      await restartWithBuild(m3, NEXT_BUILD);
      t.equal(await submitWithNewOption('b'), 'upgradeUnfinished');
      await scenario.until('all managers support the newer version', () => version().next !== null);
      t.equal(version().number, CURRENT);

      // A rollback in that time calls the upgrade off.
      await restartWithBuild(m2, THIS_BUILD);
      await scenario.until('one manager has been rolled back', () => version().next === null);
      await world.scheduler.sleep(3 * UPGRADE_AFTER_MS);
      t.equal(version().number, CURRENT, 'so nothing changes');

      await restartWithBuild(m2, NEXT_BUILD);
      await scenario.until('the cluster version has risen', () => version().number === CURRENT + 1);
      t.equal(await submitWithNewOption('c'), 'taken');

      // Now the old build cannot start. The simulated operator then replaces it.
      t.equal(world.stats.tooOld, 0);
      m3.build = THIS_BUILD;
      world.crashManager(m3);
      world.startManager(m3);
      await scenario.until('it is refused', () => world.stats.tooOld === 1);
      await scenario.until(
        'its operator has started the newer build',
        () => m3.replica?.state.version.number === CURRENT + 1,
      );
    });
  },
);

slow.test(
  'builds change during crashes and partitions: every build can read the log, and the cluster version eventually rises',
  async (t) => {
    // Changes of build, and uses of a new feature that were accepted and refused.
    const sums = { builds: 0, news: 0, newsRefused: 0 };
    for (let seed = 1; seed <= 8; seed += 1) {
      const { failure, counts } = await runSeed(seed, { profile: 'upgrades', faultsMs: 1500 });
      t.equal(failure, null, `seed ${seed}: ${failure?.message}`);
      for (const name of Object.keys(sums) as (keyof typeof sums)[])
        sums[name] += counts[name] ?? 0;
    }

    for (const [name, count] of Object.entries(sums)) t.ok(count > 0, `${name}: ${count}`);
  },
);
