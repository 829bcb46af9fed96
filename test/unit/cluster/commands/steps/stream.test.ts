/**
 * How the managers store a stream, compared with a plain list of chunks for each step.
 *
 * A handler's steps emit chunks of output. A *segment* has some chunks of one step. A segment
 * without chunks is a *reset*: the step has begun a new try, which replaces its earlier chunks.
 * Segments are stored in records called *parts*. A *salvage* rebuilds the state from the records of
 * a damaged disk, and must accept a history only if its records fit together.
 */
import { createHash } from 'node:crypto';
import { encodeRecord } from '../../../../../src/cluster/codec/records.ts';
import { readPart, readSegments } from '../../../../../src/cluster/queries/steps/stream.ts';
import { Records } from '../../../../../src/cluster/salvage/records.ts';
import { readHistory } from '../../../../../src/cluster/salvage/steps.ts';
import { headerOf, rowKey } from '../../../../../src/cluster/state/steps/records.ts';
import { PayloadStore } from '../../../../../src/cluster/state/tasks/payloads.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { isReset, type Segment } from '../../../../../src/model/steps/stream.ts';
import { measureSegments } from '../../../../../src/model/steps/stream-size.ts';
import { Cluster, submit, VERSION_10 } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { seededRandom } from '../../../../support/seeded-random.ts';
import { isQuick } from '../../../../support/slow.ts';

type ChunksByStep = Record<string, string[]>;

function addSegments(steps: ChunksByStep, segments: readonly Segment[]): void {
  for (const segment of segments) {
    if (isReset(segment)) delete steps[segment.name];
    else steps[segment.name] = [...(steps[segment.name] ?? []), ...segment.chunks];
  }
}

/** Puts the task `a` on a node, and returns functions that write and read its stream. */
function start() {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.apply(submit('a'));
  cluster.place();

  const getSource = () => ({ state: cluster.state, lookup: cluster.leader.finished });
  const getHeader = () => headerOf(cluster.task('a'));
  const write = (...segments: Segment[]) => cluster.write('a', [], { segments });
  const measureStored = (): number => {
    const length = getHeader().counts.streamPart ?? 0;
    const parts = Array.from({ length }, (_, index) => readPart(getSource(), getHeader(), index));
    return measureSegments(parts.flat());
  };

  /** A reader whose pages have a single part. */
  function createReader() {
    const steps: ChunksByStep = {};
    let offset = { part: 0, position: 0 };
    const readPage = (): boolean => {
      const { segments, next, hasMore } = readSegments(getSource(), getHeader(), offset, 1);
      addSegments(steps, segments);
      offset = next;
      return hasMore;
    };
    const readAll = (): ChunksByStep => (readPage() ? readAll() : steps);
    return { readPage, readAll };
  }

  function copyRecords(): Records {
    const records = new Records();
    for (const [key, value] of cluster.restarted.records) records.set(key, value);
    return records;
  }

  const canSalvage = (records = copyRecords(), task = cluster.task('a')): boolean =>
    readHistory(records, task) !== null;

  return { cluster, getHeader, write, measureStored, createReader, copyRecords, canSalvage };
}

t.test('live, slow and late readers all end with the latest try of each step', async (t) => {
  for (let seed = 1; seed <= (isQuick ? 1 : 6); seed++) {
    const random = seededRandom(seed);
    const pick = (count: number): number => random.uint32() % count;
    const { getHeader, write, measureStored, createReader, canSalvage } = start();
    const [live, slow] = [createReader(), createReader()];
    const expected: ChunksByStep = {};
    let emitted = 0;
    const createChunk = () => `"${emitted++}${'.'.repeat(pick(5) === 0 ? 2000 : 0)}"`;
    const createSegment = (): Segment => ({
      name: `step ${pick(3)}`,
      chunks: pick(15) === 0 ? [] : Array.from({ length: 1 + pick(4) }, createChunk),
    });

    for (let round = 0; round < 60; round++) {
      const segments = Array.from({ length: 1 + pick(3) }, createSegment);
      write(...segments);
      addSegments(expected, segments);

      t.same(live.readAll(), expected, `seed ${seed}, round ${round}`);
      if (pick(2) === 0) slow.readPage();
    }

    t.same([slow.readAll(), createReader().readAll()], [expected, expected]);
    t.equal(measureStored(), getHeader().bytes + (getHeader().stream?.obsoleteBytes ?? 0));
    t.ok(canSalvage());
  }
});

t.test('a reset leaves exactly the chunks that its step has kept', async (t) => {
  for (let seed = 1; seed <= (isQuick ? 2 : 8); seed++) {
    const random = seededRandom(seed);
    const pick = (count: number): number => random.uint32() % count;
    const { cluster, getHeader, write, measureStored, createReader, canSalvage } = start();
    const expected: ChunksByStep = {};
    const kept: ChunksByStep = {};
    // One write does not delete a try with several of these chunks, so kept ranges have gaps.
    const padding = '.'.repeat(40_000);

    for (let round = 0; round < 60; round++) {
      const name = `step ${pick(2)}`;
      const action = pick(7);
      if (action === 0) {
        cluster.write('a', [], { keptSteps: [name] });
        if (name in expected) kept[name] = expected[name] as string[];
      } else if (action === 1) {
        write({ name, chunks: [] });
        if (name in kept) expected[name] = kept[name] as string[];
        else delete expected[name];
      } else {
        const segment = { name, chunks: [`"${round}${pick(2) === 0 ? padding : ''}"`] };
        write(segment);
        addSegments(expected, [segment]);
      }

      t.same(createReader().readAll(), expected, `seed ${seed}, round ${round}`);
      t.equal(measureStored(), getHeader().bytes + (getHeader().stream?.obsoleteBytes ?? 0));
      t.ok(canSalvage());
    }
  }
});

t.test('chunks that are withdrawn between two kept ranges stay hidden', async (t) => {
  const { cluster, getHeader, write, createReader } = start();
  const large = { name: 'step', chunks: [`"${'.'.repeat(40_000)}"`] };
  const emitAndKeep = (chunk: string): void => {
    write({ name: 'step', chunks: [chunk] });
    cluster.write('a', [], { keptSteps: ['step'] });
  };

  emitAndKeep('1');
  write(...Array.from({ length: 8 }, () => large));
  write({ name: 'step', chunks: [] });
  emitAndKeep('2');

  t.ok(getHeader().stream?.obsoleteBytes, 'they are not deleted yet');
  t.same(createReader().readAll(), { step: ['1', '2'] });
});

t.test('under version 10, no chunks are kept', async (t) => {
  const { cluster, write, createReader } = start();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = VERSION_10;

  write({ name: 'step', chunks: ['1'] });
  cluster.write('a', [], { keptSteps: ['step'] });
  write({ name: 'step', chunks: [] });
  t.same(createReader().readAll(), {});
});

t.test('a long try is hidden at once, and deleted by the following writes', async (t) => {
  const { cluster, write, measureStored, createReader, canSalvage } = start();
  const large = { name: 'retried', chunks: [`"${'.'.repeat(10_000)}"`] };
  write(...Array.from({ length: 10 }, () => large), { name: 'other', chunks: ['0'] });

  write({ name: 'retried', chunks: [] });
  t.ok(measureStored() > 50_000, 'the work of one write is limited');
  t.ok(canSalvage());
  t.same(createReader().readAll(), { other: ['0'] });

  for (const chunk of ['1', '2']) write({ name: 'retried', chunks: [chunk] });
  t.ok(measureStored() < 200);
  t.same(createReader().readAll(), { other: ['0'], retried: ['1', '2'] });

  cluster.apply({ type: 'cancel', taskId: taskId('a'), reason: '', force: true });
  cluster.apply({ type: 'retry', taskId: taskId('a'), fresh: true });
  const records = [...cluster.restarted.records.keys()].filter((key) => key.startsWith('i/'));
  t.same(records, [], 'the stream is deleted with its history');
});

t.test('a write that is repeated after a failover adds its chunks once', async (t) => {
  const { cluster, createReader } = start();

  // `seq` numbers the writes of an attempt, so the second and fourth are repeats.
  for (const seq of [1, 1, 2, 1])
    cluster.write('a', [], { seq, segments: [{ name: 'step', chunks: [String(seq)] }] });

  t.same(createReader().readAll(), { step: ['1', '2'] });
});

t.test('a salvage notices if it has only an older version of a record of the stream', async (t) => {
  const { cluster, getHeader, write, copyRecords, canSalvage } = start();
  write({ name: 'step', chunks: ['1'] });
  const oldRecords = copyRecords();

  write({ name: 'step', chunks: [`"${'.'.repeat(3000)}"`] }, { name: 'step', chunks: ['3'] });
  const oldTask = { ...cluster.task('a'), status: structuredClone(cluster.task('a').status) };
  write({ name: 'step', chunks: ['4'] });
  t.ok(canSalvage());

  const keys = [rowKey(getHeader(), 'streamPart', '0'), rowKey(getHeader(), 'streamedTry', 'step')];
  for (const key of keys) {
    const records = copyRecords();
    records.set(key, oldRecords.get(key) ?? null);
    t.equal(canSalvage(records), false, key);
  }
  t.equal(canSalvage(copyRecords(), oldTask), false, 'positions would be given out twice');
});

t.test('a stream has the same records, whenever the state is written', async (t) => {
  const random = seededRandom(7);
  const pick = (count: number): number => random.uint32() % count;
  const createChunk = () => JSON.stringify('é"\n😀\ud800'.repeat(pick(40)));
  const createSegment = (): Segment => ({
    name: `stép ${pick(2)}`,
    chunks: pick(15) === 0 ? [] : Array.from({ length: 1 + pick(3) }, createChunk),
  });

  const { cluster, getHeader, write } = start();
  const hash = createHash('sha256');
  for (let round = 0; round < 40; round++) {
    write(...Array.from({ length: 1 + pick(3) }, createSegment));

    const { counts, bytes, stream } = getHeader();
    hash.update(JSON.stringify([counts, bytes, stream]));
    const keys = [...cluster.restarted.records.keys()].filter((key) => key.startsWith('i/'));
    for (const key of keys.sort()) {
      // One replica is written and restarted after every command, while the leader keeps running.
      hash.update(key).update(cluster.restarted.records.get(key) ?? '');
      hash.update(cluster.state.payloads.get(key, cluster.leader.finished) ?? '');
    }
  }

  // This hash changes only if the stored format of streams changes.
  t.equal(hash.digest('base64'), 'SL6a/7o8tnQkWO28sf3IehDP3Dwc8AUYZD/1bVAoO+k=');
});

t.test('a decoded part never outlives its record, and leaves memory when it rests', async (t) => {
  const swept = encodeRecord([]);

  for (const isWrittenFirst of [false, true]) {
    const store = new PayloadStore();
    for (const key of ['swept', 'deleted', 'resting'])
      store.putDecoded(key, { value: ['old'], bytes: 100 });
    if (isWrittenFirst) store.takeDirty(1);

    store.put('swept', swept);
    store.delete('deleted');
    t.equal(store.getDecoded('swept'), undefined);
    t.equal(store.getDecoded('deleted'), undefined);
    t.same(store.takeDirty(2).slice(0, 2), [
      { key: 'swept', value: swept },
      { key: 'deleted', value: null },
    ]);

    t.same(store.takeDirty(3), []);
    store.markDurable(3);
    t.equal(store.getDecoded('resting'), undefined);
    t.equal(store.unflushedBytes, 0);
  }
});
