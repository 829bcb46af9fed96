/**
 * Clients call real managers during faults, and the history of their calls must be linearizable. A
 * stranded leader is one that is frozen, and wakes up cut off from the others.
 */
import t from '../support/exact-tap.ts';
import { runHistory } from './linearizability.ts';

/** This short form has two faults. `make check ONLY=linearizability MEMBER=faults` runs all faults. */
const seed = Number(process.env['SEED'] ?? Date.now() % 1_000_000);
const LIMIT_MS = 200_000;
t.setTimeout(LIMIT_MS + 100_000);

t.test(
  'a frozen leader that wakes up partitioned serves no stale reads',
  { timeout: LIMIT_MS },
  async (t) => {
    t.comment(`SEED=${seed}`);
    const run = await runHistory({
      plan: { faults: ['killLeader', 'strandedLeader'] },
      seed,
      tell: (line) => t.comment(line),
    });

    t.same(run.faults, [], 'linearizable');
    t.same(run.unclean, [], 'every process ended cleanly');
    // The run proves something only if it had enough operations, and reads that could be stale.
    t.ok(
      run.known > 50 && run.readsOfSleepers > 0,
      `${run.known} operations with a known outcome, ${run.readsOfSleepers} reads at frozen managers`,
    );
  },
);
