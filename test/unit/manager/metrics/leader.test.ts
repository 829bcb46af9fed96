/** The metrics of a leader. Uses virtual time. */

import { serverId } from '../../../../raft/ids.ts';
import { longestWaitSinceMs } from '../../../../src/cluster/state/queues/start-order.ts';
import { LeaderCounts } from '../../../../src/manager/leadership/leader-counts.ts';
import { ReplicationLag } from '../../../../src/manager/replica/leader/follower-lag.ts';
import type { Histogram } from '../../../../src/metrics/histogram.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const read = (histogram: Histogram, part: 'sum' | 'count'): number =>
  [...histogram.samples()].find(({ metricName }) => metricName.endsWith(part))?.value ?? 0;

t.test(
  'a finished task is counted by the leader only, not by managers that replicate or catch up',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 1 }));
    await sim.wait(sim.submit(leader, { id: 'a' }));
    const { state } = leader.replica;
    await sim.until(() => state.nodes.get('n1' as never)?.assigned.size === 1, 'it is assigned');
    const epoch = state.epoch as number;
    const elapseWithHeartbeats = async (ms: number): Promise<void> => {
      for (let left = ms; left > 0; left -= 500) {
        await sim.elapse(500);
        await sim.wait(sim.report(leader, 'n1', session, []));
      }
    };

    // `a` has the only slot for 5 s, and `waits` is pending for the last 2 s of that time.
    await elapseWithHeartbeats(3000);
    await sim.wait(sim.submit(leader, { id: 'waits' }));
    const since = longestWaitSinceMs(state.queues, state.paused) as number;
    await elapseWithHeartbeats(2000);
    t.equal(
      longestWaitSinceMs(state.queues, state.paused),
      since,
      'the start of the longest wait is known',
    );
    t.ok(since > 0 && since <= state.nowMs);

    await sim.wait(sim.report(leader, 'n1', session, [succeeded('a', epoch)]));
    const others = sim.managers.filter((manager) => manager !== leader);
    await sim.until(
      () => others.every(({ replica }) => replica.state.counts.succeeded === 1),
      'the others know it too',
    );

    t.same(
      [...leader.replica.role.counts.ends.byName.values()],
      [{ succeeded: 1, failed: 0, cancelled: 0 }],
    );
    t.ok(read(leader.replica.role.counts.runSeconds, 'sum') >= 5, 'the run time');
    for (const { replica } of others) t.equal(replica.role.counts.ends.byName.size, 0);

    await sim.until(
      () => leader.replica.state.counts.pending === 0,
      'the next one is given to the node',
    );
    t.equal(read(leader.replica.role.counts.waitSeconds, 'count'), 2);
    t.ok(read(leader.replica.role.counts.waitSeconds, 'sum') >= 2, 'the wait time of both');
    t.equal(longestWaitSinceMs(state.queues, state.paused), null);

    // The replication lag is also a metric of the leader alone.
    const lags = () =>
      sim.managers.map(({ replica, process }) =>
        [...replica.membership.lag.read(process.clock.nowMs())].map(([, ms]) => ms),
      );
    t.same(
      lags()
        .map(({ length }) => length)
        .sort(),
      [0, 0, 2],
      'only the leader knows the lag of the others',
    );
  },
);

t.test('the number of handler labels is limited, and further handlers share one', async (t) => {
  const counts = new LeaderCounts();
  for (let index = 0; index < 1000; index += 1)
    counts.finished({ kind: 'job', outcome: 'failed', handler: `h${index}`, ranMs: null });
  counts.finished({ kind: 'job', outcome: 'succeeded', handler: 'h0', ranMs: 1 });
  for (const kind of ['workflow', 'instance'] as const)
    counts.finished({ kind, outcome: 'failed', handler: null, ranMs: 1 });

  t.same(counts.workflows, { succeeded: 0, failed: 1, cancelled: 0 });
  // Fifty handlers, and `(others)`.
  t.equal(counts.ends.byName.size, 51);
  t.same(counts.ends.byName.get('h0'), { succeeded: 1, failed: 1, cancelled: 0 });
  t.same(counts.ends.byName.get('(others)'), { succeeded: 0, failed: 950, cancelled: 0 });
});

t.test('known handlers begin at zero, within the limit, and idle ones make room', async (t) => {
  const { ends } = new LeaderCounts();
  const names = Array.from({ length: 1000 }, (_, index) => `h${index}`);

  ends.declare(names);
  t.same([...ends.byName.keys()], [...names.slice(0, 50), '(others)']);

  // h49 has a count, so it keeps its label. Null stands for programs. That leaves 47 of 50 labels.
  ends.count('failed', 'h49');
  ends.declare(['h999', null, ...names]);
  t.same([...ends.byName.keys()], ['h49', 'h999', '(programs)', ...names.slice(0, 47), '(others)']);
  t.same(ends.byName.get('h49'), { succeeded: 0, failed: 1, cancelled: 0 });
});

t.test("a manager's lag is the age of its data, not of the last write", async (t) => {
  const lag = new ReplicationLag();
  /** Returns the lag of a follower that has `match` entries while the leader has `lastIndex`. */
  const observeLag = (nowMs: number, lastIndex: number, match: number): number => {
    lag.observe({ lastIndex, progress: [{ server: serverId(2), match }] } as never, nowMs);
    return [...lag.read(nowMs)][0]?.[1] as number;
  };

  // The lag is the time since the latest observation whose `lastIndex` the follower has reached.
  t.equal(observeLag(0, 10, 10), 0);
  t.equal(observeLag(60_000, 10, 10), 0, 'an idle cluster has no lag');
  t.equal(observeLag(60_200, 20, 10), 200);
  t.equal(
    observeLag(61_200, 30, 15),
    1200,
    "it makes progress, but has not reached the log's position at 60,200",
  );
  t.equal(observeLag(61_400, 40, 20), 1200, 'now it has reached that position');
  t.equal(observeLag(61_600, 50, 49), 200, "it has reached the log's position at 61,400");
  t.equal(observeLag(61_800, 50, 50), 0);

  lag.observe(null, 62_000);
  t.same([...lag.read(62_000)], [], 'a follower reports no lag');
});
