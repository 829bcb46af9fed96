/**
 * A single manager is its own majority, so each jump of its clock corrects the date.
 *
 * `runSeed` simulates a cluster under random load, with the faults of a profile for `faultsMs`. Its
 * `failure` is the first rule that a checker saw broken.
 */
import { slow } from '../../support/slow.ts';
import { runSeed } from '../run.ts';

slow.test('tasks keep their dates while the clock jumps', { timeout: 120_000 }, async (t) => {
  const { failure } = await runSeed(1, {
    profile: 'pauses',
    faultsMs: 5000,
    change: (plan) => ({
      ...plan,
      managers: 1,
      workers: 1,
      clients: 3,
      thinkMs: 150,
      // The only fault is a jump of the wall clock, about every 700 ms.
      profile: { ...plan.profile, faults: { jumpWall: 1 }, everyMs: 700 },
    }),
  });
  t.equal(failure, null);
});
