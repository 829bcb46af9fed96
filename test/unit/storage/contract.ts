/**
 * The tests that every implementation of the storage port must pass.
 *
 * The builders are `hard(term, vote, commit)` for a hard state, `run(first, last, term)` for
 * entries, and `meta(index, term)` for a position in the log.
 */

import { encodeConfiguration } from '../../../raft/codec.ts';
import { logIndex, serverId } from '../../../raft/ids.ts';
import type { Test } from '../../support/exact-tap.ts';
import {
  batch,
  CONFIGURATION,
  entry,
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
import { snapshots } from './contract-snapshots.ts';
import type { Check, Home } from './contract-types.ts';

/**
 * Tests the contract of storage/storage.ts on any implementation. `home` creates an empty data
 * directory.
 */
export function storageContract(t: Test, name: string, home: (t: Test) => Home): void {
  const check = (what: string, body: (t: Test, home: Home) => Promise<void>): void => {
    void t.test(`${name}: ${what}`, (inner) => body(inner, home(inner)));
  };
  firstBootAndIdentity(check);
  writing(check);
  reading(check);
  snapshots(check);
}

function firstBootAndIdentity(check: Check): void {
  check('first boot starts with an empty log and the bootstrap configuration', async (t, home) => {
    let draws = 0;
    const randomIncarnation = () => `drawn ${++draws}`;
    const first = await home.open({ randomIncarnation });
    t.same(first.recovered, {
      identity: { clusterId: 'test-cluster', serverId: 1, incarnation: 'drawn 1' },
      hardState: hard(0, 0, 0),
      base: meta(0, 0),
      lastIndex: 0,
      logSizes: [],
      lastTerm: 0,
      tail: [],
      configurations: [],
      damage: null,
      applied: meta(0, 0),
    });
    t.same(await readAll(first), []);
    await first.close();

    const other = {
      voters: [serverId(7)],
      outgoing: null,
      learners: [],
      next: null,
      book: '',
    };
    const second = await home.open({ randomIncarnation, bootstrap: other });
    t.equal(draws, 1, 'the second start is no first boot');
    t.equal(second.recovered.identity.incarnation, 'drawn 1', 'the incarnation is generated once');
    t.same(
      second.recovered.base.configuration,
      CONFIGURATION,
      'the bootstrap counts at first boot only',
    );
    await second.close();
  });

  check(
    'another cluster or another server is refused, and the owner can still open the storage',
    async (t, home) => {
      const owner = await home.open();
      await owner.write(batch({ hardState: hard(3, 1, 0), entries: run(1, 2, 3) }));
      await owner.close();

      await t.rejects(home.open({ clusterId: 'other' }), {
        code: 'identityMismatch',
        message: /belongs to cluster "test-cluster".*"other"/,
      });
      await t.rejects(home.open({ serverId: serverId(2) }), {
        code: 'identityMismatch',
        message: /belongs to server 1.*as server 2/,
      });

      const again = await home.open();
      t.equal(again.recovered.lastIndex, 2);
      await again.close();
    },
  );
}

function writing(check: Check): void {
  check(
    'one batch: hard state, entries, state and applied index are all there after a reopen',
    async (t, home) => {
      const first = await home.open();
      await first.write(
        batch({
          hardState: hard(2, 3, 0),
          entries: [
            ...run(1, 3, 1),
            entry(4, 2),
            { ...entry(5, 2), kind: 'noop', data: new Uint8Array(0) },
            { ...entry(6, 2, encodeConfiguration(CONFIGURATION)), kind: 'configuration' },
          ],
        }),
      );

      await first.write(
        batch({
          hardState: hard(2, 3, 4),
          state: [put('t/a', 'A'), put('t/b', 'B'), put('t/c', '')],
          applied: meta(4, 2),
        }),
      );
      t.equal(text(first.getState('t/a')), 'A');

      await first.write(
        batch({
          entries: run(7, 7, 2),
          state: [put('t/a', 'A2'), { key: 't/b', value: null }],
          applied: meta(5, 2),
        }),
      );
      await first.close();

      const again = await home.open();
      const { recovered } = again;
      t.same(recovered.hardState, hard(2, 3, 4));
      t.same(recovered.applied, meta(5, 2));
      t.same(recovered.configurations, [{ index: 6, configuration: CONFIGURATION }]);
      t.same([recovered.lastIndex, recovered.lastTerm], [7, 2]);
      t.same(show(recovered.tail), [
        '1:1:command:1.1',
        '2:1:command:1.2',
        '3:1:command:1.3',
        '4:2:command:2.4',
        '5:2:noop:',
        `6:2:configuration:${text(encodeConfiguration(CONFIGURATION))}`,
        '7:2:command:2.7',
      ]);
      t.same(await state(again), { 't/a': 'A2', 't/c': '' });
      t.equal(again.getState('t/b'), undefined);
      t.equal(text(again.getState('t/c')), '');
      await again.close();
    },
  );

  check('an empty batch resolves and changes nothing', async (t, home) => {
    const first = await home.open();
    await first.write(batch({ hardState: hard(1, 1, 0), entries: run(1, 1, 1) }));

    await first.write(batch({}));
    await first.write(
      batch({ writes: [writeRequest({}), writeRequest({ hardState: hard(1, 1, 0) })] }),
    );
    await first.close();

    const again = await home.open();
    t.same(again.recovered.hardState, hard(1, 1, 0));
    await again.close();
  });

  check('truncated entries do not reappear after an append', async (t, home) => {
    let storage = await home.open();
    await storage.write(batch({ hardState: hard(1, 0, 0), entries: run(1, 20, 1) }));

    await storage.write(
      batch({ hardState: hard(2, 0, 0), truncateFrom: 6, entries: run(6, 8, 2) }),
    );
    t.same(show(await readAll(storage, 5)), [
      '5:1:command:1.5',
      '6:2:command:2.6',
      '7:2:command:2.7',
      '8:2:command:2.8',
    ]);
    await storage.close();

    storage = await home.open();
    t.same([storage.recovered.lastIndex, storage.recovered.lastTerm], [8, 2]);
    t.same(show(storage.recovered.tail.slice(4)), [
      '5:1:command:1.5',
      '6:2:command:2.6',
      '7:2:command:2.7',
      '8:2:command:2.8',
    ]);

    await storage.write(batch({ truncateFrom: 8 }));
    await storage.write(batch({ hardState: hard(3, 0, 0), entries: run(8, 9, 3) }));
    await storage.write(batch({ truncateFrom: 1, entries: run(1, 2, 3) }));
    await storage.close();

    storage = await home.open();
    t.same(show(await readAll(storage)), ['1:3:command:3.1', '2:3:command:3.2']);
    await storage.close();
  });

  check(
    'the writes of a batch apply in sequence, and entries that a later one truncates are never written',
    async (t, home) => {
      let storage = await home.open();
      await storage.write(
        batch({
          writes: [
            writeRequest({ hardState: hard(1, 2, 0), entries: run(1, 4, 1) }),
            writeRequest({ truncateFrom: 3, entries: run(3, 5, 2), hardState: hard(2, 0, 0) }),
            writeRequest({ truncateFrom: 5 }),
            writeRequest({ entries: run(5, 6, 3), hardState: hard(3, 1, 1) }),
          ],
        }),
      );

      await storage.write(
        batch({
          writes: [
            writeRequest({ truncateFrom: 2, entries: run(2, 6, 4), hardState: hard(4, 0, 1) }),
            writeRequest({ truncateFrom: 4 }),
          ],
        }),
      );
      await storage.close();

      storage = await home.open();
      t.same(show(await readAll(storage)), [
        '1:1:command:1.1',
        '2:4:command:4.2',
        '3:4:command:4.3',
      ]);
      t.same(storage.recovered.hardState, hard(4, 0, 1));
      await storage.close();
    },
  );

  check(
    'compaction moves the base, together with new entries and state, and keeps the rest',
    async (t, home) => {
      let storage = await home.open();
      await storage.write(batch({ hardState: hard(1, 0, 0), entries: run(1, 2000, 1) }));

      await storage.write(
        batch({
          entries: run(2001, 2002, 1),
          state: [put('k', 'v')],
          applied: meta(1500, 1),
          compact: meta(1500, 1),
        }),
      );
      t.same(
        await storage.readEntries(logIndex(1500), logIndex(1600), 1 << 20),
        [],
        'compacted entries are gone',
      );
      t.equal((await readAll(storage, 1501)).length, 502);

      await storage.write(batch({ compact: meta(1000, 1) }));
      await storage.close();

      storage = await home.open();
      t.same(storage.recovered.base, meta(1500, 1));
      t.same([storage.recovered.tail[0]?.index, storage.recovered.lastIndex], [1501, 2002]);

      // Everything in one batch, including entries that the same batch compacts.
      await storage.write(
        batch({
          entries: run(2003, 2010, 1),
          state: [put('k', 'w')],
          applied: meta(2005, 1),
          compact: meta(2005, 1),
        }),
      );
      await storage.close();

      storage = await home.open();
      t.same(storage.recovered.base, meta(2005, 1));
      t.equal((await readAll(storage, 2006)).length, 5);

      await storage.write(batch({ applied: meta(2010, 1), compact: meta(2010, 1) }));
      await storage.close();

      storage = await home.open();
      t.same(
        [storage.recovered.lastIndex, storage.recovered.lastTerm, storage.recovered.tail.length],
        [2010, 1, 0],
      );

      await storage.write(batch({ entries: run(2011, 2011, 1) }));
      t.same(show(await readAll(storage, 2011)), ['2011:1:command:1.2011']);
      await storage.close();
    },
  );

  check(
    "the port's rules are asserted before anything is written, and the storage stays usable",
    async (t, home) => {
      let storage = await home.open();
      await storage.write(
        batch({
          hardState: hard(2, 1, 0),
          entries: run(1, 5, 2),
          state: [put('a', '1')],
          applied: meta(3, 2),
        }),
      );

      await t.rejects(storage.write(batch({ entries: [entry(7, 2)] })), /without a gap/);
      await t.rejects(
        storage.write(batch({ entries: [entry(6, 1)] })),
        /terms in the log never decrease/,
      );
      await t.rejects(
        storage.write(batch({ hardState: hard(1, 0, 0) })),
        /the term never decreases/,
      );
      await t.rejects(
        storage.write(batch({ hardState: hard(2, 3, 0) })),
        /a vote never changes within its term/,
      );
      await t.rejects(
        storage.write(batch({ truncateFrom: 3 })),
        /an applied entry is never truncated/,
      );
      await t.rejects(
        storage.write(batch({ truncateFrom: 7 })),
        /a truncation lies within the log/,
      );
      await t.rejects(
        storage.write(batch({ applied: meta(6, 2) })),
        /what is applied is in the log/,
      );
      await t.rejects(
        storage.write(batch({ applied: meta(2, 2) })),
        /the applied index never decreases/,
      );
      await t.rejects(storage.write(batch({ state: [put('a', '2')] })), /with their applied index/);
      await t.rejects(
        storage.write(batch({ compact: meta(4, 2) })),
        /only applied entries are compacted/,
      );
      await t.rejects(storage.write(batch({ compact: meta(3, 1) })), /the base names the entry/);
      await t.rejects(storage.write(batch({ snapshot: meta(9, 2) })), /no finished snapshot/);

      const inFlight = storage.write(batch({ entries: run(6, 6, 2) }));
      await t.rejects(storage.write(batch({ entries: run(7, 7, 2) })), /one write at a time/);
      await inFlight;
      await storage.close();

      storage = await home.open();
      t.same(
        [storage.recovered.lastIndex, storage.recovered.applied.index, storage.recovered.hardState],
        [6, 3, hard(2, 1, 0)],
      );
      await storage.close();
    },
  );

  check(
    'a caller may reuse its buffers after a write, and owns the buffers that it reads',
    async (t, home) => {
      const storage = await home.open();
      const pooled = Buffer.from('pooled bytes');
      await storage.write(
        batch({
          hardState: hard(1, 0, 0),
          entries: [entry(1, 1, pooled.subarray(0, 6))],
          state: [{ key: 'k', value: pooled.subarray(7) }],
          applied: meta(1, 1),
        }),
      );

      pooled.fill(0);
      const [read] = await readAll(storage);
      t.equal(text(read?.data), 'pooled');
      t.equal(text(storage.getState('k')), 'bytes');

      read?.data.fill(1);
      storage.getState('k')?.fill(1);
      t.equal(text((await readAll(storage))[0]?.data), 'pooled');
      t.equal(text(storage.getState('k')), 'bytes');
      await storage.close();
    },
  );

  check('close completes the write in flight, and later calls are refused', async (t, home) => {
    const storage = await home.open();
    const inFlight = storage.write(batch({ hardState: hard(1, 0, 0), entries: run(1, 3, 1) }));
    const closing = storage.close();
    await inFlight;
    await closing;
    t.equal(storage.close(), closing, 'close is idempotent');

    await t.rejects(storage.write(batch({ entries: run(4, 4, 1) })), { code: 'storageClosed' });
    await t.rejects(readAll(storage), { code: 'storageClosed' });
    t.throws(() => storage.getState('a'), { code: 'storageClosed' });
    t.throws(() => storage.scanState({ gte: '', lt: 'z', limit: 1, reverse: false }), {
      code: 'storageClosed',
    });
    await t.rejects(storage.openSnapshot(), { code: 'storageClosed' });
    await t.rejects(storage.stageSnapshot(meta(9, 9)), { code: 'storageClosed' });

    const again = await home.open();
    t.equal(again.recovered.lastIndex, 3, 'the write in flight was completed');
    await again.close();
  });
}

function reading(check: Check): void {
  check('the recovered tail is bounded by bytes, but holds at least one entry', async (t, home) => {
    let storage = await home.open();
    await storage.write(
      batch({
        hardState: hard(1, 0, 0),
        entries: Array.from({ length: 50 }, (_, i) => entry(i + 1, 1, new Uint8Array(100).fill(i))),
      }),
    );
    await storage.close();

    for (const [maxTailBytes, first] of [
      [1000, 41],
      [999, 42],
      [0, 50],
      [1, 50],
      [1 << 20, 1],
    ] as const) {
      storage = await home.open({ maxTailBytes });
      t.equal(storage.recovered.tail[0]?.index, first, `${maxTailBytes} bytes`);
      t.equal(storage.recovered.tail.at(-1)?.index, 50);
      t.equal(storage.recovered.tail.length, 51 - first);
      await storage.close();
    }
  });

  check(
    'readEntries reads a half-open range up to a byte limit: at least one entry, and none beyond the end',
    async (t, home) => {
      const storage = await home.open();
      await storage.write(
        batch({
          hardState: hard(1, 0, 0),
          entries: Array.from({ length: 30 }, (_, i) => entry(i + 1, 1, new Uint8Array(10))),
        }),
      );

      const indexes = async (from: number, to: number, maxBytes: number) =>
        (await storage.readEntries(logIndex(from), logIndex(to), maxBytes)).map(
          ({ index }) => index,
        );

      t.same(await indexes(3, 6, 1000), [3, 4, 5]);
      t.same(await indexes(3, 6, 20), [3, 4]);
      t.same(await indexes(3, 6, 29), [3, 4]);
      t.same(await indexes(3, 6, 0), [3]);
      t.same(await indexes(29, 100, 1000), [29, 30]);
      t.same(await indexes(31, 100, 1000), []);
      t.same(await indexes(5, 5, 1000), []);
      t.same(await indexes(0, 3, 1000), [], 'index 0 is the base');
      await storage.close();
    },
  );

  check(
    'scanState sorts by UTF-8 bytes, and supports bounds, a limit and reverse order',
    async (t, home) => {
      const storage = await home.open();
      const keys = ['a', 'b', 'b/1', 'b/2', 'c', 'é', '中', '\u{1f600}'];
      await storage.write(
        batch({
          hardState: hard(1, 0, 0),
          entries: run(1, 1, 1),
          state: keys.map((key) => put(key, key)),
          applied: meta(1, 1),
        }),
      );

      const scan = async (gte: string, lt: string, limit: number, { reverse = false } = {}) => {
        const found: string[] = [];
        for await (const [key, value] of storage.scanState({ gte, lt, limit, reverse })) {
          t.equal(text(value), key);
          found.push(key);
        }
        return found;
      };

      t.same(await scan('', '\u{10ffff}', 100), keys);
      t.same(await scan('', '\u{10ffff}', 100, { reverse: true }), keys.toReversed());
      t.same(await scan('b', 'c', 100), ['b', 'b/1', 'b/2']);
      t.same(await scan('b', 'c', 2), ['b', 'b/1']);
      t.same(await scan('b', 'c', 2, { reverse: true }), ['b/2', 'b/1']);
      t.same(await scan('x', 'y', 2), []);
      await storage.close();
    },
  );

  check(
    'scanState sees the state at the time of the call, despite later writes',
    async (t, home) => {
      const storage = await home.open();
      const records = Array.from({ length: 3000 }, (_, i) =>
        put(`k/${String(i).padStart(5, '0')}`, 'old '.repeat(60)),
      );
      await storage.write(
        batch({
          hardState: hard(1, 0, 0),
          entries: run(1, 2, 1),
          state: records,
          applied: meta(1, 1),
        }),
      );

      const scan = storage.scanState({ gte: 'k/', lt: 'k0', limit: 10_000, reverse: false });
      await storage.write(
        batch({
          state: [...records.map(({ key }) => ({ key, value: null })), put('k/new', 'new')],
          applied: meta(2, 1),
        }),
      );

      let count = 0;
      for await (const [, value] of scan) {
        if (value.byteLength === 'old '.length * 60) count += 1;
      }
      t.equal(count, 3000);
      t.same(await state(storage), { 'k/new': 'new' });
      await storage.close();
    },
  );
}
