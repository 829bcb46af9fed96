import type { QueuePatch, RateBucket } from '../../../../src/model/queue.ts';
import { chargeStart, countAllowed, rateOpensAt } from '../../../../src/model/queues/rate-limit.ts';
import { draw, Fleet } from '../../../support/cluster/fleet.ts';
import t from '../../../support/exact-tap.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const START_MS = 1.8e12;
const hourly = (max: number, burst: number | null = null) => ({
  rateLimit: { max, per: HOUR, burst },
});
const OWNERS = {
  queue: hourly,
  group: (max: number, burst?: number) => ({ perGroup: hourly(max, burst) }),
};
const ANN = { group: 'ann' };

/** A fleet whose queue has `settings`. `starts` collects the time of each start, in seconds. */
function open(settings: QueuePatch) {
  const fleet = Object.assign(new Fleet(1), { runMs: 0 });
  const starts: number[] = [];
  fleet.fate = (_, __, ms) => {
    starts.push(ms / 1000);
    return 'ok';
  };

  const set = (next: QueuePatch) =>
    fleet.apply({ type: 'upsertQueue', name: 'work', settings: next, merge: false });

  /** Lets time pass, checks the invariants, and restarts the replica. */
  const idle = (ms: number): Fleet => {
    fleet.at += ms;
    fleet.replica.apply({ at: fleet.at, commands: [] }, fleet.state.revision + 1);
    return fleet.restart();
  };

  set(settings);
  return { fleet, starts, set, idle };
}

for (const [owner, limit] of Object.entries(OWNERS)) {
  t.test(`the quota of a ${owner} is spread over a minute, and outlasts a restart`, async (t) => {
    const { fleet, starts, idle } = open(limit(5));
    fleet.submit(3, ANN).run();
    idle(30 * MINUTE)
      .submit(6, ANN)
      .run(2 * HOUR);
    // After five starts, each further one comes 3600 s after the start that it replaces.
    t.same(starts, [0, 12, 24, 1824, 1836, 3600, 3612, 3624, 5424]);
    t.equal(idle(HOUR).state.queues.byName.get('work')?.groups.size, 0);
  });

  t.test(`a changed limit of a ${owner} counts the starts so far`, async (t) => {
    // Three tasks start under `from`, at 0, 20 and 40 s, or all at 0 with a burst. Ten minutes
    // later the limit changes. `expected` has the start times of the next two tasks.
    for (const [from, to, expected] of [
      [limit(3), limit(4), [640, 3600]],
      [limit(3), limit(2), [3620, 3650]],
      [limit(3), limit(3, 3), [1840, 3040]],
      [limit(3, 3), limit(3), [3600, 3620]],
    ] as const) {
      const { fleet, starts, set, idle } = open(from);
      fleet.submit(3, ANN).run();

      idle(10 * MINUTE);
      set(to);
      idle(0)
        .submit(2, ANN)
        .run(2 * HOUR);
      t.same(starts.slice(3), expected);
    }
  });
}

t.test('no period has more than max starts, with 61 counters at most', async (t) => {
  for (const max of [1, 60, 61, 2500])
    for (const per of [61_000, HOUR, 31 * 24 * HOUR])
      for (const hasPauses of [false, true]) {
        const rateLimit = { max, per, burst: null };
        const starts: number[] = [];
        let bucket: RateBucket | null = null;
        let nowMs = START_MS;
        let counters = 0;
        let agrees = true;
        const allows = (at: number): boolean =>
          countAllowed(
            { concurrency: null, rateLimit },
            { active: 0, bucket },
            { starts: [], ends: 0 },
            at,
          ) > 0;

        while (starts.length <= 3 * max) {
          if (hasPauses && draw(starts.length) < 0.2) nowMs += Math.ceil((4 * per) / max);
          // The scheduler uses `countAllowed`, and `apply` uses `rateOpensAt`. They must agree.
          const opensAt = rateOpensAt(bucket, rateLimit);
          if (opensAt > nowMs) agrees &&= !allows(opensAt - 1);
          nowMs = Math.max(nowMs, opensAt);
          agrees &&= allows(nowMs);
          bucket = chargeStart(bucket, rateLimit, nowMs);
          // The bucket stores two numbers for each counter.
          counters = Math.max(counters, (bucket.starts?.length ?? 0) / 2);
          starts.push(nowMs);
        }

        const name = `${max} in ${per} ms`;
        t.ok(
          starts.slice(max).every((at, n) => at - (starts[n] as number) >= per),
          name,
        );
        t.ok(agrees, `${name}: the scheduler and apply agree`);
        t.ok(counters <= 61, `${name}: ${counters} counters`);
        t.ok(hasPauses || nowMs - START_MS <= 3 * per * 1.02, `${name}: a backlog gets its rate`);
      }
});
