/**
 * Small parts of a manager: watches, timeouts, clocks, queues, size estimates and assignment lines.
 *
 * A *watch* is the stream of lines that tells a worker its assignments: first the whole `set`, and
 * then each `change`. `open`, `flush` and `tick` of `Watches` take the current time. An *epoch*
 * identifies one attempt of a task. `track(promise).text` is 'waiting' or the result as JSON, and
 * `await tick()` lets promises settle.
 */

import { logIndex, term } from '../../../raft/ids.ts';
import { createState } from '../../../src/cluster/state/state.ts';
import { Watches } from '../../../src/manager/leadership/assignments/watches.ts';
import { ClusterClock } from '../../../src/manager/leadership/cluster-clock.ts';
import { AttemptTimeouts } from '../../../src/manager/leadership/controllers/timeouts.ts';
import { LogCompaction } from '../../../src/manager/replica/log-compaction.ts';
import {
  largerThan,
  measureJson,
  NOT_A_NUMBER,
  TOO_DEEP,
} from '../../../src/manager/shared/json-size.ts';
import { TaskIds } from '../../../src/manager/tasks/ids.ts';
import { NEW_STATUS } from '../../../src/model/task.ts';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.ts';
import { BLANK_SPEC, readHeld, readInline } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { tick, track } from '../../support/promises.ts';
import { SimRandom } from '../../support/simulated/random.ts';

const NODE = 'n' as never;
const SESSION = 1 as never;

/** A task with this status, for a state in which only `tasks` is filled. */
const fakeTask = (id: string, status: object, input = 'null'): never =>
  ({
    ...BLANK_SPEC,
    id,
    input,
    submitted: { at: 0 },
    queuedSeq: 1,
    status: { ...NEW_STATUS, ...status },
  }) as never;

/** The assignment streams of a leader in term 3, with a heartbeat after 1000 ms without a line. */
function createWatches(state = createState()): Watches {
  const source = {
    term: 3,
    lookup: () => undefined,
    readPayload: readInline,
    readTexts: readHeld,
    formatManagers: () => '',
    state,
  };
  return new Watches(source, 1000);
}

t.test(
  'an unread watch omits assignments that were withdrawn again, but keeps the stop of an earlier one',
  async (t) => {
    const state = createState();
    const watches = createWatches(state);
    const node = { assigned: new Map() };
    state.nodes.set(NODE, node as never);
    const watch = watches.open(NODE, SESSION, 0);
    const next = async (): Promise<unknown> => (await watch.next()).value;
    t.match(await next(), { type: 'set', term: 3, assignments: [], stop: [] });

    for (const [id, epoch] of [
      ['a', 5],
      ['b', 6],
    ] as const) {
      state.tasks.add(fakeTask(id, { epoch, nodeId: 'n', state: 'assigned', attempt: 1 }));
      watches.assigned(NODE, id as never, epoch as never);
    }
    watches.stop(NODE, { taskId: 'a', epoch: 5, reason: 'superseded' });
    watches.stop(NODE, { taskId: 'old', epoch: 2, reason: 'superseded' });
    watches.flush(0);
    t.match(await next(), {
      type: 'change',
      start: [{ taskId: 'b', epoch: 6 }],
      stop: [{ taskId: 'old', epoch: 2 }],
    });

    watches.tick(999);
    const waiting = track(next());
    await tick();
    t.equal(waiting.text, 'waiting');
    watches.tick(1000);
    await tick();
    t.match(JSON.parse(waiting.text), { type: 'heartbeat', term: 3 });

    const last = track(next());
    watch.close();
    await tick();
    t.equal(last.text, undefined as never, 'closed without a final line');
  },
);

t.test(
  'a watch splits large inputs into lines of a few megabytes, announces the rest in the set, and repeats nothing',
  async (t) => {
    const state = createState();
    const watches = createWatches(state);
    const node = { assigned: new Map() };
    state.nodes.set(NODE, node as never);
    // A line ends with the assignment that brings it to 4 MiB, so it takes three of these inputs.
    const inputText = JSON.stringify('x'.repeat(1_500_000));
    const assign = (epoch: number, taskState: string, cancelRequested = false): void => {
      const id = `t${epoch}`;
      const status = { epoch, nodeId: 'n', state: taskState, attempt: 1, cancelRequested };
      const task = fakeTask(id, status, inputText);
      state.tasks.add(task);
      node.assigned.set(id, task);
    };

    // Attempt 5 is already running, and attempt 6 is being cancelled.
    for (let epoch = 1; epoch <= 6; epoch++)
      assign(epoch, epoch === 5 ? 'running' : 'assigned', epoch === 6);

    const watch = watches.open(NODE, SESSION, 0);
    const next = async (): Promise<unknown> => (await watch.next()).value;
    t.match(await next(), {
      type: 'set',
      assignments: [{ epoch: 1 }, { epoch: 2 }, { epoch: 3 }],
      stop: [{ taskId: 't6', epoch: 6, reason: 'cancelled' }],
      later: [4, 5, 6],
    });

    const second = (await next()) as AssignmentUpdate & { type: 'change' };
    t.same(
      second.start.map(({ epoch }) => epoch),
      [4, 6],
      'running attempts are not sent again',
    );

    for (let epoch = 7; epoch <= 11; epoch++) {
      assign(epoch, 'assigned');
      watches.assigned(NODE, `t${epoch}` as never, epoch as never);
    }
    watches.flush(0);
    t.match(await next(), { type: 'change', start: [{ epoch: 7 }, { epoch: 8 }, { epoch: 9 }] });
    const last = (await next()) as AssignmentUpdate & { type: 'change' };
    t.same(
      last.start.map(({ epoch }) => epoch),
      [10, 11],
    );

    const waiting = track(next());
    await tick();
    t.equal(waiting.text, 'waiting');
    watch.close();
  },
);

t.test('thousands of watches are served in batches, and each gets its line once', async (t) => {
  const state = createState();
  const watches = createWatches(state);
  const actual: string[] = [];
  for (let index = 0; index < 1000; index += 1) {
    const id = `n${index}`;
    state.nodes.set(id as never, { assigned: new Map() } as never);
    const watch = watches.open(id as never, index as never, 0);
    await watch.next();
    void watch.next().then(() => actual.push(id));
    watches.stop(id as never, { taskId: 'a', epoch: index, reason: 'cancelled' });
  }

  let largestBatch = 0;
  for (let more = true; more;) {
    const before = actual.length;
    more = watches.flush(0, 64);
    await tick();
    largestBatch = Math.max(largestBatch, actual.length - before);
  }

  t.equal(largestBatch, 64);
  t.same(
    actual,
    Array.from({ length: 1000 }, (_, index) => `n${index}`),
  );
});

t.test('a watch gets a heartbeat only after a whole interval without a line', async (t) => {
  const watches = createWatches();
  const watch = watches.open(NODE, SESSION, 0);
  await watch.next();

  const change = watch.next();
  watches.stop(NODE, { taskId: 'a', epoch: 1, reason: 'cancelled' });
  watches.flush(600);
  await change;

  const heartbeat = track(watch.next());
  // An attempt that is over before it was sent makes no line, and is not remembered.
  watches.assigned(NODE, 'b' as never, 2 as never);
  watches.stop(NODE, { taskId: 'b', epoch: 2, reason: 'superseded' });
  watches.flush(900);
  t.same([...watches.getUnconfirmed(NODE)], []);

  // The last line was sent at 600.
  watches.tick(1599);
  await tick();
  t.equal(heartbeat.text, 'waiting');

  watches.tick(1600);
  await tick();
  t.match(heartbeat.text, /"type":"heartbeat"/);
});

t.test(
  'timeouts fire in order, once, and only for running attempts; memory is proportional to those attempts',
  async (t) => {
    const state = createState();
    const finish = (id: string): void => {
      const task = state.tasks.get(id as never);
      if (task !== undefined) state.tasks.delete(task);
    };
    const run = (id: string, epoch: number): void => {
      finish(id);
      state.tasks.add(fakeTask(id, { epoch, state: 'running' }));
    };

    const timeouts = new AttemptTimeouts();
    for (const [id, timeoutMs] of [
      ['c', 3000],
      ['a', 1000],
      ['b', 2000],
      ['never', 0],
    ] as const) {
      run(id, 7);
      timeouts.add(id as never, 7 as never, timeoutMs, 500, 0, state);
    }

    // An attempt is due after its timeout, its stop timeout of 500 ms, and 5 s of grace.
    // The arguments are the time, and the most attempts to return.
    t.same(timeouts.due(6499, 10, state), []);
    t.same(timeouts.due(8500, 1, state), [{ taskId: 'a', epoch: 7 }]);

    run('b', 8);
    t.same(
      timeouts.due(8500, 10, state),
      [{ taskId: 'c', epoch: 7 }],
      'another epoch is another attempt',
    );

    for (let index = 0; index < 100_000; index += 1) {
      const id = `t${index}`;
      run(id, index);
      timeouts.add(id as never, index as never, 3_600_000, 0, 0, state);
      if (index >= 10) finish(`t${index - 10}`);
    }
    t.ok(timeouts.size < 3000, `${timeouts.size} entries for 10 running attempts`);
  },
);

t.test('the cluster clock is monotonic and converges on the date', async (t) => {
  const clock = new ManualClock();
  clock.wallOffsetMs = 50_000 - clock.nowMs();
  // A cluster clock starts from the time in the state (0 in a new cluster), and the time that the
  // previous leader has handed over (null if there is none).
  const time = new ClusterClock(clock, 0, null);
  t.equal(time.nowMs(), 50_000, 'a new cluster starts at the wall clock time');

  clock.wallOffsetMs = 1;
  clock.set(1010.7);
  t.equal(time.nowMs(), 50_010, 'it follows the monotonic clock, in whole milliseconds');
  clock.set(900);
  t.equal(time.nowMs(), 50_010, 'it never runs backwards');

  // `synchronize` takes the date. It evens out a small difference gradually and returns null, but
  // returns a command for a large one.
  const uncorrected = { startAt: 0, downtimeMs: 0, aheadMs: 0 };
  for (const byMs of [-1500, 0, 1500]) {
    clock.set(0);
    const inherited = new ClusterClock(clock, 60_000, 70_000);
    t.equal(inherited.nowMs(), 70_000, "the previous leader's time overrides the wall clock");
    t.equal(inherited.synchronize(70_000 + byMs, uncorrected), null);
    clock.set(1_000_000);
    t.equal(
      inherited.nowMs(),
      1_070_000 + Math.sign(byMs) * 1000,
      'it approaches the date by 1 ms per second',
    );
    clock.set(4_000_000);
    t.equal(inherited.nowMs(), 4_070_000 + byMs, 'and does not overshoot');
  }

  clock.set(0);
  const other = new ClusterClock(clock, 60_000, 70_000);
  t.same(
    other.synchronize(10_000, uncorrected),
    { type: 'setClock', downtimeMs: 0, aheadMs: -60_000 },
    'the date changes, and cluster time continues',
  );
  t.equal(other.synchronize(10_000, { ...uncorrected, aheadMs: -60_000 }), null);
  t.equal(other.nowMs(), 70_000);

  // The whole cluster was down, so the difference from the date counts as downtime.
  const woken = new ClusterClock(clock, 60_000, null);
  t.equal(woken.nowMs(), 60_000, 'the downtime is not known yet');
  t.same(woken.synchronize(99_000, uncorrected), {
    type: 'setClock',
    downtimeMs: 39_000,
    aheadMs: 0,
  });
  t.equal(woken.nowMs(), 99_000);
  t.same(
    new ClusterClock(clock, 60_000, null).synchronize(10_000, uncorrected),
    { type: 'setClock', downtimeMs: 0, aheadMs: -50_000 },
    'time never runs backwards',
  );
});

t.test(
  'the size of JSON is estimated, and values that cannot be stored are detected',
  async (t) => {
    // The second argument of `measureJson` is the maximum depth.
    let deep: unknown = 'x';
    for (let index = 0; index < 64; index += 1) deep = index % 2 === 0 ? [deep] : { a: deep };
    t.ok(measureJson(deep, 64) > 0);
    t.equal(measureJson([deep], 64), TOO_DEEP);
    t.equal(measureJson({ a: [1, JSON.parse('1e999')] }, 9), NOT_A_NUMBER);

    for (const value of [
      { a: 'text', b: [1, 2, 3], c: null, d: true, e: { f: 'x'.repeat(1000) } },
      [],
      {},
      'abc',
      Array.from({ length: 100 }, (_, index) => ({ at: index })),
    ]) {
      const size = measureJson(value, 9);
      const text = JSON.stringify(value);
      // An array or object counts as 32 bytes, which is 30 more than its brackets.
      const exact = Buffer.byteLength(text) + 30 * (text.match(/[[{]/g)?.length ?? 0);
      t.ok(size >= exact * 0.7 && size <= exact * 2 + 16, `${size} for ${exact}`);
    }

    // Three bytes for each character and two quotes make 3,002 bytes.
    const euro = '€'.repeat(1000);
    t.equal(largerThan(euro, measureJson(euro, 1), 3002), false);
    t.equal(largerThan(euro, measureJson(euro, 1), 3001), true, 'bytes, not characters');
  },
);

t.test('generated task ids are unique UUIDs of version 7, in ascending order', async (t) => {
  const clock = new ManualClock();
  const ids = new TaskIds(clock, new SimRandom(1));
  const other = new TaskIds(clock, new SimRandom(2));
  const generated = Array.from({ length: 10_000 }, (_, index) => {
    if (index % 1000 === 0) clock.jump(1);
    return ids.next() as string;
  });

  t.same([...generated].sort(), generated, 'in order');
  t.equal(
    new Set([...generated, ...Array.from({ length: 10_000 }, () => other.next() as string)]).size,
    20_000,
  );
  t.match(generated[0], /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
});

t.test('compaction keeps the retained bytes, and what is not durable yet', async (t) => {
  const configuration = {
    voters: [],
    outgoing: null,
    learners: [],
    next: null,
    book: '',
  };
  const at = (index: number) => ({ index: logIndex(index), term: term(1), configuration });
  const compaction = new LogCompaction(8000);
  compaction.begin(at(0));
  // With its overhead, each entry counts as 1,000 bytes.
  const apply = (from: number, to: number): void => {
    for (let index = from; index <= to; index += 1)
      compaction.applied(
        { index: logIndex(index), term: term(1), kind: 'command', data: new Uint8Array(936) },
        configuration,
      );
  };

  apply(1, 8);
  // `due` takes the position of the durable state, and whether a snapshot is being sent. It returns
  // how far to compact.
  t.equal(compaction.due(at(8), false), null);

  apply(9, 20);
  t.equal(compaction.due(at(0), false), null, 'never beyond what is durable');
  t.equal(compaction.due(at(20), true), null, 'an outgoing snapshot keeps the log after it');
  t.equal(compaction.due(at(10), false)?.index, 10);
  t.equal(compaction.due(at(20), false)?.index, 12, '8,000 bytes stay');
  t.equal(compaction.due(at(20), false), null, 'each once');
});
