/**
 * The rules of the recorder of queue figures. figures.test.ts has it in a cluster.
 *
 * A series has one value for each interval, the newest last, and null where nothing is known. The
 * range `15m` has intervals of 10 s, and `1h` has intervals of a minute. Only tasks of the kind
 * `job` count.
 */

import type { ClusterEvent, ClusterState } from '../../../../../src/cluster/state/state.ts';
import {
  QUEUES_PER_INTERVAL,
  QueueRecorder,
  RANGES,
} from '../../../../../src/manager/shared/queues/recorder.ts';
import { toScope } from '../../../../../src/model/access/scope.ts';
import type { ClockSegment } from '../../../../../src/model/dates.ts';
import { MAX_QUEUES } from '../../../../../src/model/queue.ts';
import {
  THROUGHPUT_RANGES,
  type ThroughputRange,
} from '../../../../../src/protocol/schemas/overview.ts';
import t from '../../../../support/exact-tap.ts';

const DAY_MS = 86_400_000;
const START = 100 * DAY_MS;

const assigned = (queue: string, waitedMs: number, kind = 'job') =>
  ({ type: 'assigned', kind, queue, waitedMs }) as ClusterEvent;
const finished = (queue: string, ranMs: number | null, kind = 'job') =>
  ({ type: 'finished', kind, queue, ranMs, outcome: 'succeeded' }) as ClusterEvent;
const failed = (queue: string) => ({ ...finished(queue, 1), outcome: 'failed' }) as ClusterEvent;

/** Creates a recorder with shortcuts, whose times are in seconds after START. */
function open({ finishedSeq = 0 } = {}) {
  const recorder = new QueueRecorder();
  const byName = new Map<string, object>();
  const clockSegments: ClockSegment[] = [];
  const state = { queues: { byName }, clockSegments, finishedSeq } as unknown as ClusterState;

  return {
    clockSegments,
    /** Plays a batch of commands that causes `events`, and leaves these backlogs by queue. */
    apply(seconds: number, backlogs: Record<string, number>, events: ClusterEvent[] = []): void {
      recorder.advance(state, START + seconds * 1000);
      for (const [name, size] of Object.entries(backlogs))
        byName.set(name, { name, due: { size } });
      recorder.record(events);
    },
    recent: (seconds: number, name: string) => recorder.summarize(name, START + seconds * 1000),
    starts: (seconds: number, ...names: string[]) =>
      [...recorder.measureStarts(names, START + seconds * 1000).values()].map(Math.round),
    chart: (seconds: number, scope?: string[], range: ThroughputRange = '1h') =>
      recorder.readThroughput(state, toScope(scope), range, START + seconds * 1000),
    read: (seconds: number, name: string, range: ThroughputRange = '15m') =>
      recorder.readHistory(state, name, range, START + seconds * 1000),
  };
}

t.test(
  'an interval has the highest backlog and the means, and the time before is a gap',
  async (t) => {
    const { apply, read } = open();
    apply(3, { a: 5 }, [assigned('a', 100), assigned('a', 200), assigned('b', 9000)]);
    apply(12, { a: 9 }, [finished('a', 40), finished('a', null)]);
    apply(13, {}, [assigned('a', 7, 'instance'), finished('a', 7, 'workflow')]);
    apply(41, { a: 0 }, [assigned('a', 900)]);
    apply(52, { a: 2 });

    // Fifteen minutes are 90 intervals of 10 s, of which 84 lie before START.
    const fine = read(55, 'a');
    t.same([fine.startAt, fine.recordedSince], [START - 84 * 10_000, START + 3000]);
    t.same(fine.backlog, [...Array(84).fill(null), 5, 9, 9, 9, 0, 2]);
    t.same(fine.meanWaitMs.slice(-6), [150, null, null, null, 900, null]);
    t.same(fine.meanRunMs.slice(-6), [null, 40, null, null, null, null]);

    const coarse = read(55, 'a', '1h');
    t.same(coarse.backlog.slice(-2), [null, 9]);
    t.equal(coarse.meanWaitMs.at(-1), 400, 'the mean of the attempts, not of the intervals');
    t.same(read(55, 'unused').backlog.slice(-7), [null, 0, 0, 0, 0, 0, 0]);
  },
);

t.test('a backlog stays through any time without a batch, and old intervals leave', async (t) => {
  const { apply, read } = open();
  apply(0, { a: 7 }, [assigned('a', 100)]);

  for (const range of THROUGHPUT_RANGES) {
    const { backlog, meanWaitMs } = read(1000 * 86_400, 'a', range);
    t.same(backlog, Array(RANGES[range].intervals).fill(7), range);
    t.same([...new Set(meanWaitMs)], [null]);
  }
});

t.test('the history has dates, and none from before the start of the cluster', async (t) => {
  const { apply, read, clockSegments } = open();
  apply(0, { a: 7 });
  apply(60, {});

  // The cluster starts again at 60 s, with its date a day ahead. At 70 s, 82 of the 90 intervals
  // lie before START.
  clockSegments.push({ startAt: START + 60_000, downtimeMs: 55_000, aheadMs: DAY_MS });
  const { startAt, recordedSince, backlog } = read(70, 'a');
  t.same([startAt, recordedSince], [START + DAY_MS - 82 * 10_000, START + DAY_MS + 60_000]);
  t.same(backlog.slice(-4), [null, null, 7, 7]);
});

t.test('finished tasks are counted per minute, for all queues or a scope', async (t) => {
  const { apply, chart, clockSegments } = open();
  apply(3, {}, [finished('a-1', 5), finished('a-2', null), finished('a-1', 5, 'workflow')]);
  apply(15, {}, [finished('b', 5)]);

  // Read far ahead, before the batch of second 61 is applied.
  chart(500);
  apply(61, {}, [finished('a-1', 5), failed('b')]);

  const all = chart(130);
  t.same(all.succeeded.slice(-4), [0, 3, 1, 0], 'a read does not move what is applied late');
  t.same(all.failed.slice(-3), [0, 1, 0]);
  t.equal(all.completeSince, all.startAt);
  t.same(chart(130, ['a-*']).succeeded.slice(-3), [2, 1, 0]);
  t.equal(Math.max(...chart(3660).succeeded), 0);

  clockSegments.push({ startAt: START, downtimeMs: 0, aheadMs: DAY_MS });
  t.equal(chart(130).startAt, all.startAt + DAY_MS, 'the chart follows a date correction');

  // Five tasks have finished before this recorder began, so its chart is incomplete.
  const restarted = open({ finishedSeq: 5 });
  restarted.apply(3, {});
  t.equal(restarted.chart(130).completeSince, START + 3000);
});

t.test('the recent activity covers up to five minutes', async (t) => {
  const { apply, recent } = open();
  apply(0, {}, [assigned('a', 100), finished('a', 1), failed('a')]);
  apply(70, {}, [assigned('a', 300)]);

  t.match(recent(120, 'a'), {
    windowMs: 120_000,
    perMinute: 1,
    failureRate: 0.5,
    meanWaitMs: 200,
    maxWaitMs: 300,
  });

  // The window moves by whole minutes, so it now begins at 60 s.
  t.match(recent(310, 'a'), { windowMs: 250_000, succeeded: 0, meanWaitMs: 300 });
});

t.test('an old interval keeps the queues with the largest backlog, and the total', async (t) => {
  const { apply, read, recent, chart } = open();
  const names = Array.from({ length: 8000 }, (_, index) => `q${index}`);
  const backlogs = Object.fromEntries(names.slice(-QUEUES_PER_INTERVAL).map((name) => [name, 3]));

  for (const seconds of [0, 60, 120]) apply(seconds, backlogs, names.map(failed));
  t.equal(recent(120, 'q0').failed, 3, 'nothing is left out while there is room');

  // Now the room is used up. The oldest minute keeps q7999, which has a backlog, and drops q0.
  t.same(read(180, 'q7999', '1h').backlog.slice(-4), [3, 3, 3, 3]);
  t.same(read(180, 'q0', '1h').backlog.slice(-4), [null, 0, 0, 0]);
  t.match(recent(180, 'q0'), { windowMs: 120_000, failed: 2 });
  for (const name of ['q0', 'q*']) t.equal(chart(180, [name]).completeSince, START + 60_000);
  t.equal(chart(180, ['q7999']).completeSince, chart(180).startAt);
  t.same(chart(180).failed.slice(-4), [8000, 8000, 8000, 0]);
});

t.test('short-lived queues are bounded, and a part of their figures is never shown', async (t) => {
  const { apply, read, chart } = open();

  // The queue `last` is recorded at 0 s, but is one queue too many at 10 s.
  const last = `q${MAX_QUEUES}`;
  apply(0, {}, [failed(last)]);
  apply(
    10,
    {},
    Array.from({ length: MAX_QUEUES + 1 }, (_, index) => failed(`q${index}`)),
  );

  for (const seconds of [10, 20]) {
    t.equal(read(seconds, 'q0', '1h').meanRunMs.at(-1), 1);
    t.equal(read(seconds, last, '1h').backlog.at(-1), null);
    t.equal(chart(seconds).failed.at(-1), MAX_QUEUES + 2);
  }
});

t.test(
  'the rate of starts leaves out the idle time before, and adds up among queues',
  async (t) => {
    const { apply, starts } = open();
    const work = (from: number, to: number, ...queues: string[]): void => {
      for (let second = from; second < to; second++)
        apply(
          second,
          {},
          queues.map((queue) => assigned(queue, 0)),
        );
    };
    apply(0, {});
    t.same(starts(200, 'a', 'b'), [0, 0]);

    work(205, 225, 'a', 'a');
    t.same(starts(225, 'a', 'b'), [120, 0], 'after 20 s');
    work(225, 305, 'a', 'a');
    t.same(starts(305, 'a', 'b'), [120, 0], 'after 100 s');
    work(305, 325, 'a', 'b');
    t.same(starts(325, 'a', 'b'), [102, 18], 'a second queue takes its share');
    t.same(starts(400, 'a', 'b'), [0, 0]);
  },
);
