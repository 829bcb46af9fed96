/**
 * The part of the storage contract that reads, stages and installs snapshots.
 *
 * The builders are `hard(term, vote, commit)` for a hard state, `run(first, last, term)` for
 * entries, and `meta(index, term)` for a position in the log.
 */

import { serverId } from '../../../raft/ids.ts';
import type { Storage } from '../../../storage/storage.ts';
import {
  batch,
  chunksOf,
  hard,
  meta,
  put,
  readAll,
  run,
  show,
  state,
  text,
  writeRequest,
} from '../../support/storage/builders.ts';
import type { Check, Home } from './contract-types.ts';

export function snapshots(check: Check): void {
  /** Writes 50 entries of term 4, and a state at index 40 with `recordCount` + 2 records. */
  const fill = async (storage: Storage, recordCount = 900): Promise<void> => {
    const records = Array.from({ length: recordCount }, (_, i) =>
      put(`t/${String(i).padStart(4, '0')}`, `${i} `.repeat(200)),
    );
    await storage.write(
      batch({
        hardState: hard(4, 0, 0),
        entries: run(1, 50, 4),
        state: [...records, put('big', 'x'.repeat(400_000)), put('empty', '')],
        applied: meta(40, 4),
      }),
    );
  };

  check(
    'a snapshot is consistent, and its copy on another server is the same state',
    async (t, home) => {
      const sender = await home.open();
      await fill(sender);
      const before = await state(sender);
      const reader = await sender.openSnapshot();
      t.same(reader.meta, meta(40, 4));

      await sender.write(
        batch({
          state: [put('t/0001', 'later'), { key: 't/0002', value: null }],
          applied: meta(45, 4),
          compact: meta(45, 4),
        }),
      );
      const chunks = await chunksOf(reader);
      t.same((await chunksOf(reader)).length, chunks.length, 'it may be read again');
      await reader.close();
      t.ok(
        chunks.length > 3 && chunks.every((chunk) => chunk.byteLength < 512 * 1024),
        `${chunks.length} chunks`,
      );
      await sender.close();

      // The receiver's log does not contain entry 40, so the whole log is discarded.
      const other = home.another();
      let receiver = await other.open({ serverId: serverId(2) });
      await receiver.write(
        batch({
          hardState: hard(2, 0, 0),
          entries: run(1, 10, 2),
          state: [put('old', 'old'), put('t/0003', 'old')],
          applied: meta(7, 2),
        }),
      );

      const stage = await receiver.stageSnapshot(reader.meta);
      for (const chunk of chunks) await stage.add(chunk);
      await stage.finish();
      t.same(
        await state(receiver),
        { old: 'old', 't/0003': 'old' },
        'the staged state is not visible before the switch',
      );

      await receiver.write(
        batch({
          writes: [
            writeRequest({ hardState: hard(4, 0, 40), snapshot: reader.meta }),
            writeRequest({ entries: run(41, 42, 4) }),
          ],
        }),
      );
      t.same(await state(receiver), before);
      t.same(await readAll(receiver, 1), []);
      t.same(show(await readAll(receiver, 41)), ['41:4:command:4.41', '42:4:command:4.42']);
      await receiver.close();

      receiver = await other.open({ serverId: serverId(2) });
      t.same(await state(receiver), before);
      t.same(
        [
          receiver.recovered.base,
          receiver.recovered.applied,
          receiver.recovered.lastIndex,
          receiver.recovered.hardState,
        ],
        [meta(40, 4), meta(40, 4), 42, hard(4, 0, 40)],
      );

      await receiver.write(batch({ state: [put('more', 'more')], applied: meta(41, 4) }));
      t.equal(text(receiver.getState('more')), 'more');
      await receiver.close();
    },
  );

  check('a snapshot with an overlay equals the state once it is written', async (t, home) => {
    const sender = await home.open();
    await fill(sender);
    const changes = [
      put('z', 'after the last'),
      put('t/0800', 'replaced, then deleted'),
      put('t/0500', 'replaced'),
      put('t/0500a', 'between two'),
      put('a', 'before the first'),
      { key: 't/0800', value: null },
      { key: 'never there', value: null },
    ];
    const applied = meta(45, 4);
    const before = await state(sender);

    const reader = await sender.openSnapshot({ overlay: { changes, applied } });
    t.strictSame(
      ['t/0500', 't/0800', 'empty'].map((key) => text(reader.get(key))),
      ['replaced', undefined, ''],
    );

    const receiver = await home.another().open({ serverId: serverId(2) });
    const stage = await receiver.stageSnapshot(applied);
    for (const chunk of await chunksOf(reader)) await stage.add(chunk);
    await stage.finish();
    await receiver.write(batch({ hardState: hard(4, 0, 45), snapshot: applied }));
    await reader.close();

    t.strictSame(await state(sender), before, 'nothing was written');
    await sender.write(batch({ state: changes, applied }));
    t.strictSame(await state(receiver), await state(sender));
    await Promise.all([sender.close(), receiver.close()]);
  });

  check(
    'the chunks of a snapshot are the same from any starting chunk, and a stage accepts them from another reader of that snapshot',
    async (t, home) => {
      const sender = await home.open();
      await fill(sender);
      const reader = await sender.openSnapshot();
      const late = await sender.openSnapshot();
      const whole = await chunksOf(reader);

      await sender.write(batch({ state: [put('t/0001', 'later')], applied: meta(45, 4) }));
      const other = await sender.openSnapshot();
      const scan = async (snapshot: typeof other): Promise<string[]> => {
        const records: string[] = [];
        for await (const [key, value] of snapshot.scan({ gte: 't/0001', lt: 't/0002' }))
          records.push(`${key} ${Buffer.from(value).toString() === 'later'}`);
        return records;
      };
      t.same([await scan(reader), await scan(other)], [['t/0001 false'], ['t/0001 true']]);

      for (let at = whole.length; at >= 0; at -= 1) {
        for (const snapshot of [reader, late]) {
          const rest: Uint8Array[] = [];
          for await (const chunk of snapshot.chunks(at)) rest.push(chunk);
          t.same(rest.map(text), whole.slice(at).map(text), `from ${at}`);
        }
      }

      const receiver = await home.another().open({ serverId: serverId(2) });
      const stage = await receiver.stageSnapshot(reader.meta);
      for (const chunk of whole.slice(0, 2)) await stage.add(chunk);
      t.equal(stage.next, 2);

      for await (const chunk of other.chunks(2)) {
        await t.rejects(stage.add(chunk), { code: 'snapshotDamaged', message: /another snapshot/ });
        break;
      }

      for await (const chunk of late.chunks(stage.next)) await stage.add(chunk);
      await stage.finish();
      for (const snapshot of [reader, late, other]) await snapshot.close();
      await sender.close();

      await receiver.write(batch({ hardState: hard(4, 0, 40), snapshot: reader.meta }));
      t.equal(Object.keys(await state(receiver)).length, 902);
      await receiver.close();
    },
  );

  check('a snapshot within the log keeps the entries after it', async (t, home) => {
    const { chunks } = await createSource(home);
    for (const [existing, keptCount] of [
      [run(1, 60, 4), 20],
      [[...run(1, 39, 3), ...run(40, 45, 4)], 5],
      [run(1, 40, 4), 0],
    ] as const) {
      const other = home.another();
      let receiver = await other.open();
      await receiver.write(batch({ hardState: hard(4, 0, 0), entries: existing }));

      const stage = await receiver.stageSnapshot(meta(40, 4));
      for (const chunk of chunks) await stage.add(chunk);
      await stage.finish();
      await receiver.write(batch({ snapshot: meta(40, 4) }));
      t.equal((await readAll(receiver, 41)).length, keptCount);
      await receiver.close();

      receiver = await other.open();
      t.equal(receiver.recovered.lastIndex, 40 + keptCount);
      t.same(receiver.recovered.base, meta(40, 4));
      await receiver.close();
    }
  });

  check(
    'a snapshot can replace entries of its own batch, or a conflicting log',
    async (t, home) => {
      const { chunks } = await createSource(home);
      let receiver = await home.another().open();
      const stageAll = async (storage: Storage): Promise<void> => {
        const stage = await storage.stageSnapshot(meta(40, 4));
        for (const chunk of chunks) await stage.add(chunk);
        await stage.finish();
      };

      await stageAll(receiver);
      await receiver.write(
        batch({
          writes: [
            writeRequest({ hardState: hard(4, 0, 0), entries: run(1, 44, 4) }),
            writeRequest({ snapshot: meta(40, 4) }),
            writeRequest({ entries: run(45, 46, 4) }),
          ],
        }),
      );
      t.same(
        (await readAll(receiver, 41)).map(({ index }) => index),
        [41, 42, 43, 44, 45, 46],
      );
      await receiver.close();

      const conflicting = home.another();
      receiver = await conflicting.open();
      await receiver.write(batch({ hardState: hard(3, 0, 0), entries: run(1, 80, 3) }));
      await stageAll(receiver);
      await receiver.write(batch({ hardState: hard(4, 0, 0), snapshot: meta(40, 4) }));
      t.same(await readAll(receiver, 41), [], 'entries after a mismatch are gone');
      await receiver.close();

      receiver = await conflicting.open();
      t.same([receiver.recovered.lastIndex, receiver.recovered.lastTerm], [40, 4]);
      await receiver.close();
    },
  );

  check('aborted, unfinished and abandoned stages leave nothing', async (t, home) => {
    const { chunks } = await createSource(home);
    const other = home.another();
    let receiver = await other.open();
    await receiver.write(
      batch({
        hardState: hard(4, 0, 0),
        entries: run(1, 3, 4),
        state: [put('mine', 'mine')],
        applied: meta(3, 4),
      }),
    );

    const aborted = await receiver.stageSnapshot(meta(40, 4));
    for (const chunk of chunks) await aborted.add(chunk);
    await aborted.finish();
    await aborted.abort();
    await aborted.abort();
    await t.rejects(
      receiver.write(batch({ snapshot: meta(40, 4) })),
      /no finished snapshot is staged/,
    );

    const unfinished = await receiver.stageSnapshot(meta(40, 4));
    for (const chunk of chunks.slice(0, -1)) await unfinished.add(chunk);
    await t.rejects(unfinished.finish(), { code: 'snapshotDamaged', message: /incomplete/ });
    await t.rejects(
      receiver.write(batch({ snapshot: meta(40, 4) })),
      /no finished snapshot is staged/,
    );
    t.same(await state(receiver), { mine: 'mine' });
    await receiver.close();

    receiver = await other.open();
    t.same(await state(receiver), { mine: 'mine' });

    const good = await receiver.stageSnapshot(meta(40, 4));
    for (const chunk of chunks) await good.add(chunk);
    await good.finish();
    await receiver.write(batch({ snapshot: meta(40, 4) }));
    t.same(
      Object.keys(await state(receiver)).length,
      902,
      'nothing remains of the abandoned stage or the old state',
    );
    await receiver.close();
  });

  check('damaged, missing, repeated, foreign and surplus chunks are refused', async (t, home) => {
    const { chunks } = await createSource(home);
    const receiver = await home.another().open();
    const expectRefused = async (
      what: string,
      stream: readonly Uint8Array[],
      message: RegExp,
      snapshotMeta = meta(40, 4),
    ): Promise<void> => {
      const stage = await receiver.stageSnapshot(snapshotMeta);
      await t.rejects(
        async () => {
          for (const chunk of stream) await stage.add(chunk);
          await stage.finish();
        },
        { code: 'snapshotDamaged', message },
        what,
      );
      await stage.abort();
    };

    const flipped = (at: number, byte: number) =>
      chunks.map((chunk, number) => {
        if (number !== at) return chunk;
        const copy = Uint8Array.from(chunk);
        copy[byte] = (copy[byte] as number) ^ 16;
        return copy;
      });

    for (const byte of [0, 5, 9, 12, 14, 20, 5000])
      await expectRefused(
        `a bit of byte ${byte}`,
        flipped(1, byte),
        /checksum|not a snapshot chunk/,
      );
    await expectRefused(
      'the first one is missing',
      chunks.slice(1),
      /expected, but number 1 was received/,
    );
    await expectRefused(
      'one is missing',
      chunks.filter((_, i) => i !== 2),
      /chunk 2 was expected, but number 3 was received/,
    );
    await expectRefused(
      'the same one twice',
      [chunks[0], chunks[1], chunks[1]] as Uint8Array[],
      /chunk 2 was expected, but number 1 was received/,
    );
    await expectRefused(
      'one after the last',
      [...chunks, chunks.at(-1) as Uint8Array],
      /follows the last one/,
    );
    await expectRefused(
      'cut short',
      [(chunks[0] as Uint8Array).subarray(0, 10)],
      /not a snapshot chunk/,
    );
    await expectRefused(
      'another index',
      chunks,
      /is of index 40 and term 4, but index 41/,
      meta(41, 4),
    );

    const similar = await home.another().open();
    await fill(similar, 899);
    const others = await chunksOf(await similar.openSnapshot());
    await similar.close();
    await expectRefused(
      'the end of another state at the same place',
      [...chunks.slice(0, -1), others.at(-1) as Uint8Array],
      /should have 901 records, but 902 were received/,
    );

    const foreign = home.another();
    const elsewhere = await foreign.open({ clusterId: 'elsewhere' });
    await fill(elsewhere);
    const theirs = await chunksOf(await elsewhere.openSnapshot());
    await elsewhere.close();
    await expectRefused(
      'another cluster',
      theirs,
      /belongs to cluster elsewhere, this manager to test-cluster/,
    );
    await expectRefused(
      'a chunk of another cluster',
      [chunks[0], theirs[1]] as Uint8Array[],
      /belongs to another snapshot/,
    );

    t.same(await state(receiver), {});
    await receiver.close();
  });

  check('an empty state can be transferred as a snapshot', async (t, home) => {
    const sender = await home.open();
    await sender.write(
      batch({ hardState: hard(1, 0, 0), entries: run(1, 1, 1), applied: meta(1, 1) }),
    );
    const reader = await sender.openSnapshot();
    const chunks = await chunksOf(reader);
    await reader.close();
    await sender.close();

    const receiver = await home.another().open();
    const stage = await receiver.stageSnapshot(meta(1, 1));
    for (const chunk of chunks) await stage.add(chunk);
    await stage.finish();
    await receiver.write(batch({ snapshot: meta(1, 1) }));
    t.same([receiver.recovered.lastIndex, await state(receiver)], [0, {}]);
    await receiver.close();
  });

  /** Chunks of a state at (40, 4). */
  async function createSource(home: Home): Promise<{ readonly chunks: Uint8Array[] }> {
    const sender = await home.open();
    await fill(sender);
    const reader = await sender.openSnapshot();
    const chunks = await chunksOf(reader);
    await reader.close();
    await sender.close();
    return { chunks };
  }
}
