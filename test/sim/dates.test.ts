/** A single manager is its own majority, so each jump of its clock corrects the date. */
import { slow } from '../slow.js';
import { runSeed } from './run.js';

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
      profile: { ...plan.profile, faults: { jumpWall: 1 }, everyMs: 700 },
    }),
  });
  t.equal(failure, null);
});
