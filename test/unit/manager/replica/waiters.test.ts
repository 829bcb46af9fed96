/**
 * `TaskWaiters`, which hold a call until its tasks finish, its time is up, or its caller leaves.
 */
import { TaskWaiters } from '../../../../src/manager/replica/waiters.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { VirtualClock } from '../../../../src/testing/virtual-clock.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

/** A wait does not look at the abort signal of its call during this time. */
const LINGER_MS = 20;
const MAX_WAITERS = 10;

/**
 * Starts a wait for task `a`. `call.wasSignalRead` tells whether the wait has read the abort signal.
 */
function startWait(t: Test, timeoutMs: number) {
  const clock = new VirtualClock(0);
  t.teardown(() => clock.close());
  const waiters = new TaskWaiters(clock, MAX_WAITERS);

  const controller = new AbortController();
  const call = {
    wasSignalRead: false,
    get signal() {
      this.wasSignalRead = true;
      return controller.signal;
    },
  };

  void waiters.waitForAll([taskId('a')], timeoutMs, call, LINGER_MS);
  /** Moves the clock until the wait has ended, and returns the time. */
  const advanceToEnd = (): number => {
    while (waiters.size > 0 && clock.nowMs() < 2 * timeoutMs) clock.move(1);
    return clock.nowMs();
  };
  return { clock, waiters, controller, call, advanceToEnd };
}

t.test('a wait for a quick task never creates the signal of its call', async (t) => {
  const { clock, waiters, call } = startWait(t, 500);

  waiters.wake(taskId('a'));
  clock.move(1000);

  t.same([waiters.size, call.wasSignalRead], [0, false]);
});

t.test('a wait ends at its timeout', async (t) => {
  for (const timeoutMs of [5, LINGER_MS, 500])
    t.equal(startWait(t, timeoutMs).advanceToEnd(), timeoutMs);
});

t.test(
  'a wait ends when its caller leaves, before or after the wait reads the signal',
  async (t) => {
    for (const abortAt of [0, 100]) {
      const { clock, controller, advanceToEnd } = startWait(t, 500);

      clock.move(abortAt);
      controller.abort();

      t.equal(advanceToEnd(), Math.max(abortAt, LINGER_MS));
    }
  },
);
