/**
 * Plants a bug in a copy of the sources, and expects linearizability.slow.test.ts to fail on that
 * copy.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ask } from '../mutation/check.ts';
import { type Mutant, unit } from '../mutation/mutant.ts';
import { MUTANTS } from '../mutation/mutants.ts';
import { Slot } from '../mutation/slot.ts';
import t from '../support/exact-tap.ts';
import { containing } from '../support/pattern.ts';

t.setTimeout(360_000);

t.test(
  'the history check on real processes detects a planted stale read every time',
  { timeout: 300_000 },
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-planted-'));
    t.teardown(() => rmSync(directory, { recursive: true, force: true }));
    // A slot is a copy of the sources, and a mutant is a bug that can be planted there.
    const slot = new Slot(directory);
    slot.break(MUTANTS.find(({ id }) => id === 'leader-reads-alone') as Mutant);

    // This runs the test with that title on the copy. 'seen' means that the test has failed.
    t.match(await ask(slot, unit('a frozen leader that wakes up partitioned')), {
      kind: 'seen',
      text: containing('linearizable'),
    });
  },
);
