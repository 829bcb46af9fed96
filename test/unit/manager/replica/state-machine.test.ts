/** While a snapshot replaces the state, nothing of the old state may reach the disk. */
import type { Configuration, Entry, SnapshotMeta } from '../../../../raft/entry.ts';
import type { LogIndex, Term } from '../../../../raft/ids.ts';
import { raiseVersion } from '../../../../src/cluster/commands/cluster-version.ts';
import { encodeBatch } from '../../../../src/cluster/commands/command-batch.ts';
import { StateMachine } from '../../../../src/manager/replica/state-machine.ts';
import { OLDEST_DATA_VERSION, VERSIONS } from '../../../../src/model/versions.ts';
import type { Storage } from '../../../../storage/storage.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { deferred } from '../../../support/simulated/deferred.ts';

const FLUSH_MS = 1000;
const LOG_RETENTION_BYTES = 1;
/** Tells the compaction that no snapshot is being sent. */
const NOT_STREAMING = false;

const meta = (index: number, term: number): SnapshotMeta => ({
  index: index as LogIndex,
  term: term as Term,
  configuration: {} as Configuration,
});
/** A log must begin with this command, which has no effect when it is repeated. */
const SET_VERSION = raiseVersion(OLDEST_DATA_VERSION.number, VERSIONS);
const toEntry = (index: number): Entry => ({
  index: index as LogIndex,
  term: 1 as Term,
  kind: 'command',
  data: encodeBatch({
    at: 1000 + index,
    commands: [SET_VERSION],
  }),
});

t.test('the old state is not written during or after the installation of a snapshot', async (t) => {
  const clock = new ManualClock();
  const barrier = deferred<void>();
  const storage = {
    recovered: { applied: meta(0, 0), base: meta(0, 0), logSizes: [] },
    getState: () => undefined,
    scanState: async function* () {
      // Make loading the new state slow.
      await barrier.promise;
      yield* [];
    },
  } as unknown as Storage;
  const machine = new StateMachine(
    storage,
    clock,
    { uint32: () => 0xffff_ffff },
    FLUSH_MS,
    LOG_RETENTION_BYTES,
  );
  // With null in place of a decoded batch, the machine decodes the entry itself.
  for (let index = 1; index <= 3; index += 1) machine.apply(toEntry(index), null);
  await clock.advance(2 * FLUSH_MS);

  // The switch to the snapshot is pending, and the old state has overdue changes. Writing them in
  // that batch or later would corrupt the new state.
  machine.replacing = meta(9, 2);
  t.equal(machine.takeWrite(), null, 'while the switch is being written');
  t.equal(machine.takeCompaction(NOT_STREAMING), null);

  for (const index of [4, 10]) machine.queued.push(toEntry(index));
  const replaced = machine.replace(meta(9, 2));
  await clock.advance(2 * FLUSH_MS);
  t.equal(machine.takeWrite(), null, 'while the new state is read');
  t.equal(machine.takeCompaction(NOT_STREAMING), null);

  barrier.resolve();
  await replaced;
  t.same(
    machine.queued.toArray().map((entry) => entry.index),
    [10],
    'entries that arrived meanwhile follow the snapshot',
  );

  await clock.advance(2 * FLUSH_MS);
  t.equal(machine.takeWrite(), null, 'changes of the old state are discarded');
  t.equal(machine.index, 9);

  machine.apply(toEntry(10), null);
  await clock.advance(2 * FLUSH_MS);
  t.match(machine.takeWrite(), { applied: { index: 10 } }, 'the new state is written as usual');
});

t.test('a write that has begun reads no texts from the records of a snapshot', async (t) => {
  // Tasks are stored in records called packs, which a write encodes in slices of limited time. To
  // encode a pack, it may read the tasks' texts (input, labels, headers) back from the disk. This
  // clock jumps at every reading, so that each slice ends after its first packs.
  let nowMs = 0;
  const clock = Object.assign(new ManualClock(), { nowMs: () => (nowMs += FLUSH_MS) });
  const storage = {
    recovered: { applied: meta(0, 0), base: meta(0, 0), logSizes: [] },
    getState: () => undefined,
  } as unknown as Storage;
  const machine = new StateMachine(
    storage,
    clock,
    { uint32: () => 0 },
    FLUSH_MS,
    LOG_RETENTION_BYTES,
  );

  const commands = Array.from({ length: 200 }, (_, n) => submit(`t${n}`));
  // The write becomes due, but is not ready: it still has slices to encode.
  machine.apply(toEntry(1), { at: 1, commands: [SET_VERSION, ...commands] });
  t.equal(machine.takeWrite(), null);
  t.equal(machine.encodeSlice(), true);

  // Once a snapshot is replacing the state, no further pack is encoded.
  const { dirtyPacks } = machine.state.tasks;
  machine.replacing = meta(9, 2);
  t.same([machine.encodeSlice(), machine.state.tasks.dirtyPacks], [false, dirtyPacks]);
});
