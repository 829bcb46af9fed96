/** The rules of the history of queues. queue-figures.test.ts has it in a cluster. */
import t from '../../exact-tap.js';
import type { ClusterEvent, ClusterState } from '../../../src/cluster/state/state.js';
import {
  MAX_QUEUES_PER_STEP,
  QueueRecorder,
  RANGES,
} from '../../../src/manager/shared/queue-history.js';
import type { ClockSegment } from '../../../src/model/dates.js';
import { MAX_QUEUES } from '../../../src/model/queue.js';
import { THROUGHPUT_RANGES, type ThroughputRange } from '../../../src/protocol/schemas/overview.js';

const DAY_MS = 86_400_000;
const START = 100 * DAY_MS;

const assigned = (queue: string, waitedMs: number, kind = 'job') =>
  ({ type: 'assigned', kind, queue, waitedMs }) as ClusterEvent;
const finished = (queue: string, ranMs: number | null, kind = 'job') =>
  ({ type: 'finished', kind, queue, ranMs }) as ClusterEvent;

/** Times are seconds after START. */
function open() {
  const recorder = new QueueRecorder();
  const byName = new Map<string, object>();
  const clockSegments: ClockSegment[] = [];
  const state = { queues: { byName }, clockSegments } as unknown as ClusterState;
  return {
    clockSegments,
    /** Like a batch that leaves these backlogs. */
    apply(seconds: number, backlogs: Record<string, number>, events: ClusterEvent[] = []): void {
      recorder.advance(state, START + seconds * 1000);
      for (const [name, size] of Object.entries(backlogs))
        byName.set(name, { name, due: { size } });
      recorder.record(events);
    },
    read: (seconds: number, name: string, range: ThroughputRange = '15m') =>
      recorder.read(state, name, range, START + seconds * 1000),
  };
}

t.test('a step has the highest backlog and the means, and the time before is a gap', async (t) => {
  const { apply, read } = open();
  apply(3, { a: 5 }, [assigned('a', 100), assigned('a', 200), assigned('b', 9000)]);
  apply(12, { a: 9 }, [finished('a', 40), finished('a', null)]);
  apply(13, {}, [assigned('a', 7, 'instance'), finished('a', 7, 'workflow')]);
  apply(41, { a: 0 }, [assigned('a', 900)]);
  apply(52, { a: 2 });
  const fine = read(55, 'a');
  t.same([fine.startAt, fine.recordedSince], [START - 84 * 10_000, START + 3000]);
  t.same(fine.backlog, [...Array(84).fill(null), 5, 9, 9, 9, 0, 2]);
  t.same(fine.meanWaitMs.slice(-6), [150, null, null, null, 900, null]);
  t.same(fine.meanRunMs.slice(-6), [null, 40, null, null, null, null]);
  const coarse = read(55, 'a', '1h');
  t.same(coarse.backlog.slice(-2), [null, 9]);
  t.equal(coarse.meanWaitMs.at(-1), 400, 'the mean of the attempts, not of the steps');
  t.same(read(55, 'unused').backlog.slice(-7), [null, 0, 0, 0, 0, 0, 0]);
});

t.test('a backlog stays through any time without a batch, and old steps leave', async (t) => {
  const { apply, read } = open();
  apply(0, { a: 7 }, [assigned('a', 100)]);
  for (const range of THROUGHPUT_RANGES) {
    const { backlog, meanWaitMs } = read(1000 * 86_400, 'a', range);
    t.same(backlog, Array(RANGES[range].steps).fill(7), range);
    t.same([...new Set(meanWaitMs)], [null]);
  }
});

t.test('the history has dates, and none from before the start of the cluster', async (t) => {
  const { apply, read, clockSegments } = open();
  apply(0, { a: 7 });
  apply(60, {});
  clockSegments.push({ startAt: START + 60_000, downtimeMs: 55_000, aheadMs: DAY_MS });
  const { startAt, recordedSince, backlog } = read(70, 'a');
  t.same([startAt, recordedSince], [START + DAY_MS - 82 * 10_000, START + DAY_MS + 60_000]);
  t.same(backlog.slice(-4), [null, null, 7, 7]);
});

t.test('a step keeps the queues with the largest backlog, and the others have a gap', async (t) => {
  const { apply, read } = open();
  const all = (size: (index: number) => number) =>
    Object.fromEntries(Array.from({ length: 1000 }, (_, index) => [`q${index}`, size(index)]));
  apply(0, { q0: 1 });
  apply(
    10,
    all((index) => index + 1),
  );
  apply(
    20,
    all(() => 0),
  );
  const [kept, dropped] = [`q${1000 - MAX_QUEUES_PER_STEP}`, `q${999 - MAX_QUEUES_PER_STEP}`];
  t.same(read(30, kept).backlog.slice(-4), [0, 1001 - MAX_QUEUES_PER_STEP, 0, 0]);
  t.same(read(30, dropped).backlog.slice(-4), [0, null, 0, 0]);
  t.equal(read(30, kept, '1h').backlog.at(-1), 1001 - MAX_QUEUES_PER_STEP);
  t.same(read(60, 'q0', '1h').backlog.slice(-2), [null, 0], 'a step with a gap in it is a gap');

  const names = Array.from({ length: MAX_QUEUES + 1 }, (_, index) => `short-${index}`);
  apply(
    70,
    {},
    names.map((name) => assigned(name, 5)),
  );
  t.equal(read(70, 'short-0').meanWaitMs.at(-1), 5);
  t.equal(read(70, `short-${MAX_QUEUES}`).backlog.at(-1), null, 'the current step is bounded too');
});
