/** Sends random requests and peer frames to a real manager. VISITS says how many. */
import t from '../support/exact-tap.ts';
import { MAX_GROWTH_MIB, runHostile } from './hostile.ts';

// Fixed, because not every seed meets each status. `make check ONLY=bad-input MEMBER=random-requests` tries other seeds.
const seed = Number(process.env['SEED'] ?? 1);
const count = Number(process.env['VISITS'] ?? 1500);
t.setTimeout(300_000 + count * 50);

t.test('random requests and peer frames: no crash, no 500, no growth', async (t) => {
  t.comment(`SEED=${seed} VISITS=${count}`);
  const {
    answers: responses,
    faults,
    grownMiB,
  } = await runHostile(count, seed, (line) => t.comment(line));

  t.same(faults, []);
  t.ok(grownMiB < MAX_GROWTH_MIB, `the heap grew by ${grownMiB} MiB`);
  // The requests must be varied enough to get past the first validation.
  for (const status of ['200', '400', '404', '405', '409'])
    t.ok((responses[status] ?? 0) > 0, `${responses[status]} answers with ${status}`);
});
