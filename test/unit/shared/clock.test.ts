import { systemClock } from '../../../src/shared/clock.ts';
import t from '../../support/exact-tap.ts';

/** Replaces the real timers and records their delays. The test fires them. */
function fakeTimers(t: { teardown(undo: () => void): void }) {
  const real = { set: globalThis.setTimeout, clear: globalThis.clearTimeout };
  const timers: { readonly ms: number; readonly call: () => void; cancelled: boolean }[] = [];
  globalThis.setTimeout = ((call: () => void, ms: number) =>
    timers.push({ ms, call, cancelled: false }) - 1) as never;
  globalThis.clearTimeout = ((id: number) => {
    (timers[id] as { cancelled: boolean }).cancelled = true;
  }) as never;

  t.teardown(() => {
    globalThis.setTimeout = real.set;
    globalThis.clearTimeout = real.clear;
  });
  return timers;
}

t.test('a negative delay becomes 0, and one longer than the maximum timer is split', async (t) => {
  const timers = fakeTimers(t);
  let calls = 0;
  const call = (): void => {
    calls += 1;
  };

  systemClock.after(-3, call);
  systemClock.after(5, call);
  t.same(
    timers.map(({ ms }) => ms),
    [0, 5],
  );

  // A timer lasts at most 2 ** 31 - 1 ms, about 25 days. So 60 days take the timers 2, 3 and 4.
  const day = 86_400_000;
  const long = systemClock.after(60 * day, call);
  timers[2]?.call();
  timers[3]?.call();
  t.equal(calls, 0, 'not yet');
  t.equal(
    timers.slice(2).reduce((sum, { ms }) => sum + ms, 0),
    60 * day,
  );
  t.ok(timers.every(({ ms }) => ms < 2 ** 31));

  long.cancel();
  t.same(
    timers.map(({ cancelled }) => cancelled),
    [false, false, false, false, true],
    'the current timer is cancelled',
  );

  timers[0]?.call();
  t.equal(calls, 1);
});
