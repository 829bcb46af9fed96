/**
 * A prefetched attempt waits on the worker for a free slot. If the main thread is blocked, the
 * connection thread hands such attempts back, and reports finished results in its place.
 *
 * Attempts are numbered by their epochs. Both threads claim them through shared memory:
 * `claimThrough(epoch)` claims all attempts up to that epoch, and returns the highest earlier
 * claim. The tests act as the main thread, and the guard belongs to the connection thread.
 */
import { PrefetchGuard } from '../../../../src/worker/connection/prefetch-guard.ts';
import { PrefetchClaims } from '../../../../src/worker/shared/prefetch-claims.ts';
import type { Attempt } from '../../../../src/worker/tasks/attempt.ts';
import { PrefetchedAttempts } from '../../../../src/worker/tasks/prefetched.ts';
import { Outbox } from '../../../../src/worker/tasks/reports.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

function open() {
  const clock = new ManualClock();
  const claims = new PrefetchClaims();
  const reported: string[] = [];
  const guard = new PrefetchGuard(clock, new PrefetchClaims(claims.memory), (items) =>
    reported.push(...items.map(({ epoch, state }) => `${epoch} ${state}`)),
  );

  const receive = (...epochs: number[]) => {
    const start = epochs.map((epoch) => ({ taskId: `t${epoch}`, epoch, prefetched: true }));
    guard.onUpdate(JSON.stringify({ id: 1, update: { type: 'change', start } }));
  };
  return { clock, claims, guard, reported, receive };
}

t.test(
  'only overdue, unclaimed attempts are handed back, and those can no longer start',
  async (t) => {
    const { clock, claims, reported, receive } = open();
    receive(1, 2, 3);
    t.equal(claims.claimThrough(1), 0);

    await clock.advance(100);
    receive(4);
    t.same(reported, []);

    // Attempts 2 and 3 are now overdue, but attempt 4 has only just arrived.
    await clock.advance(20);
    t.same(reported, ['2 released', '3 released']);

    // An attempt may start only if `claimThrough` returns an epoch below its own.
    t.same([claims.claimThrough(2) < 2, claims.claimThrough(4) < 4], [false, true]);

    await clock.advance(1000);
    t.equal(reported.length, 2);
  },
);

t.test('it reports only the results that the main thread has not sent', async (t) => {
  const { clock, guard, reported } = open();
  guard.keep([{ taskId: 'a', epoch: 1, state: 'succeeded' }]);
  // The main thread sends a report, which includes the result of a.
  guard.onReport();
  guard.keep([{ taskId: 'b', epoch: 2, state: 'succeeded' }]);

  await clock.advance(1000);
  t.same(reported, ['2 succeeded']);
});

t.test('the connection thread gets the last progress together with a success', async (t) => {
  const outbox = new Outbox();
  const handedOver: unknown[] = [];
  const prefetched = new PrefetchedAttempts({
    clock: new ManualClock(),
    outbox,
    getConnection: () => ({ claimPrefetched: (_, unsent) => handedOver.push(...unsent) > 0 }),
    countFreeSlots: () => 0,
    admit() {},
    handBack() {},
  });
  const run = { type: 'handler', name: 'work' };
  const createAttempt = (epoch: number) =>
    ({ assignment: { epoch, run }, history: null, startedAt: 0 }) as Attempt;
  const next = createAttempt(2);

  // Attempt 1 succeeds. The claim of the next attempt hands over what has not been sent yet.
  prefetched.add(next);
  outbox.running('a', 1, { fraction: 1, message: null });
  prefetched.onOutcome(createAttempt(1), { taskId: 'a', epoch: 1, state: 'succeeded' }, 0);
  prefetched.claim(next);

  t.match(handedOver, [{ progress: { fraction: 1 } }, { state: 'succeeded' }]);
});
