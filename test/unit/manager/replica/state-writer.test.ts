/**
 * When the state is persisted, and how much of the log can then be compacted.
 *
 * `applied` tells the writer of a log entry, `take` returns a write if one is due and ready, and
 * `written` reports it as durable. The writer scales its interval and most limits by a random
 * factor between 2/3 and 1. Traps are listed in docs/internals/raft-traps.md.
 */

import { encodeConfiguration } from '../../../../raft/codec.ts';
import type { EntryKind } from '../../../../raft/entry.ts';
import { logIndex, serverId, term } from '../../../../raft/ids.ts';
import { plainConfiguration } from '../../../../raft/membership.ts';
import { createState } from '../../../../src/cluster/state/state.ts';
import { addFinished } from '../../../../src/cluster/state/tasks/finished.ts';
import { StateWriter } from '../../../../src/manager/replica/state-writer.ts';
import { Cluster, Replica } from '../../../support/cluster/replicas.ts';
import { add, array } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

const FLUSH_INTERVAL_MS = 1000;
const LOG_RETENTION_BYTES = 8000;
/** Tells the compaction that no snapshot is being sent. */
const NOT_STREAMING = false;

t.test(
  'the persisted state and the base of the log carry the configuration at their index (trap A42)',
  async (t) => {
    const clock = new ManualClock();
    const begin = plainConfiguration([serverId(1)]);
    const later = plainConfiguration([serverId(2)]);
    const writer = new StateWriter(clock, seededRandom(1), FLUSH_INTERVAL_MS, LOG_RETENTION_BYTES, {
      index: logIndex(0),
      term: term(0),
      configuration: begin,
    });
    const apply = (from: number, to: number, kind: EntryKind, data: Uint8Array): void => {
      for (let index = from; index <= to; index += 1)
        writer.applied({ index: logIndex(index), term: term(1), kind, data });
    };
    const write = (index: number) => {
      writer.writeSoon();
      const taken = writer.take(createState(), logIndex(index), term(1));
      if (taken !== null) writer.written(taken);
      return taken?.applied;
    };

    // With its overhead, each command counts as 1,000 bytes, and the log retains 8,000.
    apply(1, 2, 'command', new Uint8Array(936));
    t.match(write(2), { index: 2, configuration: begin });

    apply(3, 3, 'configuration', encodeConfiguration(later));
    t.match(write(3), { index: 3, configuration: later }, 'a configuration alone is written too');

    apply(4, 10, 'command', new Uint8Array(936));
    t.match(write(10), { index: 10, configuration: later });
    t.match(
      writer.compaction(NOT_STREAMING),
      { index: 1, configuration: begin },
      'an older index has the older configuration',
    );

    apply(11, 14, 'command', new Uint8Array(936));
    write(14);
    t.match(writer.compaction(NOT_STREAMING), { index: 6, configuration: later });
    t.equal(write(14), undefined);

    writer.replaced({ index: logIndex(20), term: term(1), configuration: begin });
    apply(21, 21, 'command', new Uint8Array(9));
    t.match(
      write(21),
      { index: 21, configuration: begin },
      'a snapshot brings its own configuration',
    );
  },
);

t.test(
  'a growing backlog is persisted in small batches, and a steady flow of short tasks only periodically',
  async (t) => {
    const begin = {
      index: logIndex(0),
      term: term(0),
      configuration: plainConfiguration([serverId(1)]),
    };
    const isWriteDue = (changedUnfinished: number, changedFinished: number): boolean => {
      const writer = new StateWriter(
        new ManualClock(),
        // This makes the random factor 1.
        { uint32: () => 0xffff_ffff },
        FLUSH_INTERVAL_MS,
        LOG_RETENTION_BYTES,
        begin,
      );
      writer.applied({
        index: logIndex(1),
        term: term(1),
        kind: 'command',
        data: new Uint8Array(1),
      });

      const state = createState();
      state.tasks.dirtyCount = changedUnfinished;
      state.finished.dirtyCount = changedFinished;
      return writer.take(state, logIndex(1), term(1)) !== null;
    };

    // A write is due above 6,000 changed unfinished tasks.
    t.same([isWriteDue(5900, 0), isWriteDue(6100, 0)], [false, true]);
    // That holds only while fewer than half as many tasks have finished.
    t.same(
      [isWriteDue(6100, 2000), isWriteDue(6100, 4000), isWriteDue(14_000, 8000)],
      [true, false, false],
    );
    // Above 30,000 changed tasks in all, a write is always due.
    t.same(
      [isWriteDue(10_000, 15_000), isWriteDue(14_000, 17_000), isWriteDue(0, 31_000)],
      [false, true, true],
    );
  },
);

t.test(
  'managers that apply the same batches persist at different times, between two thirds of the interval and all of it',
  async (t) => {
    const begin = {
      index: logIndex(0),
      term: term(0),
      configuration: plainConfiguration([serverId(1)]),
    };
    const measureWaits = async (seed: number): Promise<number[]> => {
      const clock = new ManualClock();
      const writer = new StateWriter(clock, seededRandom(seed), 900, LOG_RETENTION_BYTES, begin);
      const waited: number[] = [];
      for (let index = 1; index <= 4; index += 1) {
        writer.applied({
          index: logIndex(index),
          term: term(1),
          kind: 'command',
          data: new Uint8Array(1),
        });

        const sinceMs = clock.nowMs();
        for (;;) {
          const taken = writer.take(createState(), logIndex(index), term(1));
          if (taken !== null) {
            writer.written(taken);
            break;
          }
          await clock.advance(10);
        }
        waited.push(clock.nowMs() - sinceMs);
      }
      return waited;
    };

    const waitsByManager = [await measureWaits(1), await measureWaits(2), await measureWaits(3)];
    for (const ms of waitsByManager.flat()) t.ok(ms >= 600 && ms <= 900, `${ms}`);
    for (const write of [0, 1, 2, 3])
      t.ok(
        new Set(waitsByManager.map((waits) => waits[write])).size > 1,
        `write ${write}: ${waitsByManager.map((waits) => waits[write]).join(', ')} ms`,
      );
  },
);

t.test('a write that is encoded in slices includes the changes made in between', async (t) => {
  const sim = await VirtualCluster.open({ timing: { flushIntervalMs: 60_000 } });
  const { leader } = sim;
  const { state } = leader.replica;
  const ids = Array.from({ length: 500 }, (_, index) => `t${index}`);
  await sim.wait(Promise.all(ids.map((id) => sim.submit(leader, { id }))));

  // Each reading of this clock uses up a slice, and also the writer's interval of 1 ms.
  let nowMs = 0;
  const slowClock = { ...leader.process.clock, nowMs: () => (nowMs += 20) };
  const base = {
    index: logIndex(0),
    term: term(0),
    configuration: plainConfiguration([serverId(1)]),
  };
  const writer = new StateWriter(slowClock, seededRandom(1), 1, LOG_RETENTION_BYTES, base);
  writer.applied({ index: logIndex(1), term: term(1), kind: 'command', data: new Uint8Array() });
  t.equal(writer.take(state, logIndex(1), term(1)), null, 'one slice is not enough');

  for (const id of ids.slice(0, 40))
    await sim.wait(sim.call(leader, 'cancelTask', { params: { id }, body: {} }));
  while (writer.encodeSlice(state));
  const { changes = [] } = writer.take(state, logIndex(1), term(1)) ?? {};

  // Compare only the records of unfinished tasks, whose keys share a prefix.
  const expected = state.tasks.records();
  const prefix = expected[0]?.key.slice(0, 2) as string;
  const format = (records: typeof changes) =>
    records
      .filter(({ key, value }) => key.startsWith(prefix) && value !== null)
      .map(({ key, value }) => `${key} ${value}`)
      .sort();
  t.same(format(changes), format(expected));
});

t.test('a write is due at 1 MiB of finished tasks, or at up to 1.5 MiB with peers', async (t) => {
  const cluster = new Cluster();
  cluster.register('n1');
  cluster.submit('a');
  cluster.place();
  cluster.report('a', 'succeeded', { output: 'x'.repeat(40_000) });
  const task = cluster.task('a');

  const countWrites = (...voters: number[]): number => {
    const position = { index: logIndex(0), term: term(0) };
    const configuration = plainConfiguration(voters.map(serverId));
    const writer = new StateWriter(
      new ManualClock(),
      seededRandom(1),
      FLUSH_INTERVAL_MS,
      LOG_RETENTION_BYTES,
      {
        ...position,
        configuration,
      },
    );

    const state = createState();
    let writes = 0;
    for (let seq = 1; seq <= 60; seq++) {
      addFinished(state.finished, { ...task, status: { ...task.status, finishedSeq: seq } }, 0);
      writer.applied({
        index: logIndex(seq),
        term: term(1),
        kind: 'command',
        data: new Uint8Array(),
      });
      if (writer.take(state, logIndex(seq), term(1)) !== null) writes++;
    }
    return writes;
  };

  // 60 tasks of 40 kB are 2.3 MiB, which reaches the lower limit twice and the higher one once.
  t.same([countWrites(1), countWrites(1, 2, 3)], [2, 1]);
});

t.test("a reader does not wait for a new leader's noop, which causes no write", async (t) => {
  const clock = new ManualClock();
  const writer = new StateWriter(clock, seededRandom(1), FLUSH_INTERVAL_MS, LOG_RETENTION_BYTES, {
    index: logIndex(0),
    term: term(0),
    configuration: plainConfiguration([serverId(1)]),
  });
  const waitsAfter = async (index: number, kind: EntryKind): Promise<boolean> => {
    writer.applied({ index: logIndex(index), term: term(1), kind, data: new Uint8Array() });
    return (await Promise.race([writer.wait(), 'waiting'])) === 'waiting';
  };

  t.equal(await waitsAfter(1, 'noop'), false);
  t.equal(await waitsAfter(2, 'command'), true);
});

t.test('many tasks with long arguments are written before the interval has passed', async (t) => {
  const configuration = plainConfiguration([serverId(1), serverId(2), serverId(3)]);
  const applied = { index: logIndex(0), term: term(0), configuration };
  const writer = new StateWriter(new ManualClock(), seededRandom(1), FLUSH_INTERVAL_MS, 0, applied);
  const replica = new Replica();
  const run = { type: 'exec', argv: ['x'.repeat(100_000)] } as const;

  const isDueAfter = (id: string, length: number): boolean => {
    replica.applyUnchecked({ at: 1, commands: [add(array(id, length, { run }))] });
    while (replica.state.graph.dueAt <= 1) replica.applyUnchecked({ at: 1, commands: [] });
    writer.applied({ index: logIndex(1), term: term(1), kind: 'command', data: new Uint8Array() });
    return writer.take(replica.state, logIndex(1), term(1)) !== null;
  };
  t.same(
    [isDueAfter('few', 20), isDueAfter('many', 160), isDueAfter('more', 20)],
    [false, true, false],
  );
});
