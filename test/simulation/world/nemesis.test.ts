/** Whoever investigates a failed seed relies on what the nemesis has logged about its faults. */
import t from '../../support/exact-tap.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { getPlan } from '../profiles.ts';
import { Scenario } from '../story.ts';
import { Nemesis } from './nemesis.ts';

t.test('the log names the managers whose disks have stalled', async (t) => {
  const { profile } = getPlan(1, new SimRandom(1, 'plan'), 'quiet', 5000);
  const scenario = new Scenario('stalled disks', 1, {
    managers: 3,
    workers: 0,
    profile: { ...profile, faults: { stallDisk: 1 }, everyMs: 1 },
  });
  const { world, random } = scenario;

  await scenario.run(async () => {
    await scenario.until('a leader', () => scenario.leader);
    new Nemesis(world, random.fork('nemesis')).start();
    await scenario.until('a stall of every disk', () =>
      world.managers.every(({ stalledUntilMs }) => stalledUntilMs > 0),
    );
  });

  for (const { endpoint } of world.managers)
    t.ok(world.log.join('\n').includes(`the disk of ${endpoint} stalls`), endpoint);
});
