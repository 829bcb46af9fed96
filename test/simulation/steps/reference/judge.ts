import { isDeepStrictEqual } from 'node:util';
import { fail } from '../../../support/simulated/failure.ts';
import type { Transfer } from './bank.ts';
import { CHAT, type Trial } from './cluster.ts';
import type { Program } from './programs.ts';
import { Reference } from './reference.ts';

const CANCELLED = 'error cancelled';
const INTERRUPTED = 'error stepInterrupted';

const count = (transfers: readonly Transfer[], { id, memo }: Transfer): number =>
  transfers.filter((each) => each.id === id && each.memo === memo).length;

/**
 * Rejects unless the reference can produce the trial's ledger and result. The order in which the
 * handlers saw their calls end is the proof, so no search over all orders is needed.
 */
export async function judge(
  program: Program,
  { seen, bank, result, faults }: Trial,
): Promise<void> {
  const hasCancel = [...faults.values()].includes('cancel');
  const hasStaleRuns = [...faults.values()].includes('silent');
  const hasInterruption = [...faults.values()].some(
    (each) => each !== 'cancel' && each !== 'failover',
  );

  const reference = new Reference((path) =>
    [...(seen.get(path) ?? [])].map(([name, outcome]) => ({
      name,
      timesOut: outcome === 'error signalTimeout',
      isCancelled: outcome === CANCELLED && (path.includes('/') || hasCancel),
      isInterrupted: outcome === INTERRUPTED && hasInterruption,
    })),
  );
  const expected = await reference.run({ path: '', program }, [...CHAT]);

  for (const [path, outcomes] of seen)
    for (const [name, outcome] of outcomes) {
      const plain = reference.outcomes.get(`${path} ${name}`);
      if (outcome !== plain) fail('outcomes', `${path} ${name} gives ${outcome}, not ${plain}`);
    }

  // A cancelled task that has had effects must have run to its end, which includes its undoing.
  const mayBeCancelled = hasCancel && (expected !== null || bank.requests.length === 0);
  const allowed = mayBeCancelled ? [expected, { error: 'cancelled' }] : [expected];
  if (!allowed.some((each) => isDeepStrictEqual(result, each)))
    fail('result', `it is ${JSON.stringify(result)}, not ${JSON.stringify(expected)}`);

  for (const transfer of [...bank.requests, ...reference.bank.requests]) {
    const outcome = reference.outcomes.get(transfer.id);
    const isCancelled = outcome === CANCELLED;

    // A cancel ends a backoff. The failed try may have had its effect, or a stale one has it later.
    const mayBeUnnoticed =
      transfer.behaviour === 'lostResponse' || (transfer.behaviour === 'flaky' && hasStaleRuns);
    if (isCancelled && !mayBeUnnoticed && count(bank.ledger, transfer) > 0)
      fail('ledger', `${transfer.id} has succeeded, but its handler got the cancel`);

    // A child is also cancelled if its parent ends first.
    const mayStopEarly =
      isCancelled ||
      outcome === INTERRUPTED ||
      (outcome === undefined && transfer.isAtMostOnce && hasInterruption) ||
      (outcome === undefined && (hasCancel || transfer.id.includes('/')));

    const compare = (list: 'ledger' | 'requests', maxRepeats: number): void => {
      const [actual, plain] = [count(bank[list], transfer), count(reference.bank[list], transfer)];
      if (actual < (mayStopEarly ? 0 : plain) || actual > (plain === 0 ? 0 : plain + maxRepeats))
        fail(list, `${transfer.id} (${transfer.behaviour}) occurs ${actual} times, not ${plain}`);
    };
    compare('ledger', 0);
    compare('requests', transfer.isAtMostOnce ? 0 : faults.size);
  }
}
