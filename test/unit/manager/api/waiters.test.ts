import { TaskWaiters } from '../../../../src/manager/replica/waiters.js';
import { taskId } from '../../../../src/model/ids.js';
import { VirtualClock } from '../../../../src/testing/virtual-clock.js';
import t, { type Test } from '../../../exact-tap.js';

const LINGER_MS = 20;

function wait(t: Test, ms: number) {
  const clock = new VirtualClock(0);
  t.teardown(() => clock.close());
  const waiters = new TaskWaiters(clock, 10);
  const controller = new AbortController();
  const call = {
    hasSignal: false,
    get signal() {
      this.hasSignal = true;
      return controller.signal;
    },
  };
  void waiters.waitForAll([taskId('a')], ms, call, LINGER_MS);
  /** Moves the clock until the wait has ended, and returns the time. */
  const findEnd = (): number => {
    while (waiters.size > 0 && clock.nowMs() < 2 * ms) clock.move(1);
    return clock.nowMs();
  };
  return { clock, waiters, controller, call, findEnd };
}

t.test('a wait for a quick task never creates the signal of its call', async (t) => {
  const { clock, waiters, call } = wait(t, 500);
  waiters.wake(taskId('a'));
  clock.move(1000);
  t.same([waiters.size, call.hasSignal], [0, false]);
});

t.test('a wait ends at its time', async (t) => {
  for (const ms of [5, LINGER_MS, 500]) t.equal(wait(t, ms).findEnd(), ms);
});

t.test('a wait ends when its caller has gone, whether before or after it looks', async (t) => {
  for (const abortAt of [0, 100]) {
    const { clock, controller, findEnd } = wait(t, 500);
    clock.move(abortAt);
    controller.abort();
    t.equal(findEnd(), Math.max(abortAt, LINGER_MS));
  }
});
