/**
 * The path from a batch to bytes: validation, the head record, the encoder's buffer, and device
 * failures.
 *
 * The *head* is the record that describes the whole database. The builders are `hard(term, vote,
 * commit)` for a hard state, `run(first, last, term)` for entries, and `meta(index, term)` for a
 * position in the log.
 */

import type { HardState } from '../../../raft/entry.ts';
import { logIndex, term } from '../../../raft/ids.ts';
import { decodeHead, encodeHead, type Head, serializeHead } from '../../../storage/head.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { planWrite } from '../../../storage/plan-write.ts';
import { PositionFile } from '../../../storage/position-file.ts';
import {
  decodeLogRecord,
  decodeRecord,
  encodeRecord,
  RecordEncoder,
} from '../../../storage/record.ts';
import t from '../../support/exact-tap.ts';
import { batch, entry, hard, meta, OPTIONS, run } from '../../support/storage/builders.ts';

const noRecord = (): never => {
  throw new Error('no old record is needed');
};

/**
 * A head with a vote for server 2, whose log is compacted up to `base`. Its hashes are arbitrary.
 */
function headOf(lastIndex: number, lastTerm: number, base: number, more: Partial<Head> = {}): Head {
  return {
    sequence: 9,
    previousHash: 1,
    hardState: hard(lastTerm, 2, base),
    base: meta(base, base === 0 ? 0 : 1),
    baseHash: 77,
    lastIndex: logIndex(lastIndex),
    lastTerm: term(lastTerm),
    lastHash: 88,
    applied: meta(base, base === 0 ? 0 : 1),
    generation: 1,
    damage: null,
    ...more,
  };
}

t.test(
  'a batch that breaks a rule of the port is refused before anything is written',
  async (t) => {
    const head = headOf(3, 2, 0);
    const broken = {
      'without a gap': batch({ entries: run(5, 6, 2) }),
      'terms in the log never decrease': batch({ entries: [entry(4, 1)] }),
      'the term never decreases': batch({ entries: run(4, 4, 2), hardState: hard(1, 2, 0) }),
      'a vote never changes within its term': batch({
        entries: run(4, 4, 2),
        hardState: hard(2, 3, 0),
      }),
    };

    for (const [rule, brokenBatch] of Object.entries(broken)) {
      t.throws(() => planWrite(head, brokenBatch, noRecord), { message: new RegExp(rule) }, rule);
    }
  },
);

t.test('a head is read as it was written', async (t) => {
  const repair = { index: logIndex(7), term: term(3) };
  const hardStates: HardState[] = [
    hard(3, 2, 1),
    { ...hard(3, 2, 1), repair },
    { ...hard(3, 2, 1), repair: null },
  ];

  for (const hardState of hardStates)
    for (const damage of [null, undefined, 'a "text"\n with ümläuts']) {
      const head = headOf(3, 2, 1, { hardState, ...(damage === undefined ? {} : { damage }) });
      t.strictSame(decodeHead(encodeHead(head)), { ...head, damage: damage ?? null });
    }
});

t.test('a head has each of its configurations once', async (t) => {
  // A configuration's address book is a text, which the test can count in the serialized head.
  const metaWithBook = (index: number, book: string) => ({
    index: logIndex(index),
    term: term(index + 1),
    configuration: { ...headOf(3, 2, 1).base.configuration, book },
  });

  for (const book of ['first book', 'second book']) {
    const numbers = { sequence: 11, previousHash: 12, baseHash: 13, lastHash: 14, generation: 15 };
    const metas = { base: metaWithBook(4, 'first book'), applied: metaWithBook(6, book) };
    const head = headOf(9, 8, 6, { ...numbers, ...metas, damage: null });
    t.strictSame(decodeHead(encodeHead(head)), head);
    t.equal(serializeHead(head).split(book).length, 2);
  }
});

t.test(
  "an encoder's output matches the record, and stays valid until the encoder is used again",
  async (t) => {
    const encoder = new RecordEncoder(16);
    const key = Buffer.from('s0000key');
    // A record adds a checksum of 4 bytes, so 12 bytes just fill the initial buffer. The larger
    // sizes make the buffer grow and shrink.
    for (const bytes of [0, 1, 11, 12, 13, 5000, 3, 3 << 20, 7, 2 << 20]) {
      const body = Buffer.alloc(bytes, bytes & 0xff);
      const value = encoder.encode(key, body);
      t.ok(
        decodeRecord(key, value).every((byte) => byte === (bytes & 0xff)) &&
          value.length === bytes + 4,
        `${bytes} bytes`,
      );
      t.equal(value.readUInt32BE(0), encoder.checksum);
      t.same(value, encodeRecord(key, body));
      t.ok(value.buffer.byteLength <= Math.max(1 << 20, bytes + 4), 'unused buffer space is freed');
    }

    const text = 'äöü 漢字 🚀 "\n';
    t.equal(Buffer.from(decodeRecord(key, encoder.encodeText(key, text))).toString(), text);

    const record = decodeLogRecord(key, encoder.encodeEntry(key, entry(5, 2), 99));
    t.match(record, { index: 5, term: 2, previousHash: 99, hash: encoder.checksum });
  },
);

t.test('the advice after a failed write follows the reason, and not the path', async (t) => {
  for (const [reason, advice] of [
    ["EMFILE: too many open files, open '/data/position'", /ulimit -n/],
    ['IO error: /data/db/000005.log: Too many open files', /ulimit -n/],
    ['IO error: /too many open files/db/000005.log: No space left on device', /free space/],
  ] as const) {
    const storage = await openLevelStorage({ ...OPTIONS, directory: t.testdir() });
    await storage.write(batch({ hardState: hard(1, 1, 0), entries: run(1, 1, 1) }));
    const { restore } = t.capture(PositionFile.prototype, 'writeNote', () => {
      throw new Error(reason);
    });
    await t.rejects(storage.write(batch({ entries: run(2, 2, 1) })), { message: advice });
    restore();
    await storage.close();
  }
});

t.test(
  'a device that throws instead of rejecting counts as failed, and nothing more is written',
  async (t) => {
    const storage = await openLevelStorage({ ...OPTIONS, directory: t.testdir() });
    await storage.write(batch({ hardState: hard(1, 1, 0), entries: run(1, 1, 1) }));

    const { writeNote } = PositionFile.prototype;
    PositionFile.prototype.writeNote = () => {
      throw new Error('thrown at once');
    };
    try {
      await t.rejects(storage.write(batch({ entries: run(2, 2, 1) })), {
        code: 'storageWriteFailed',
        message: /thrown at once/,
      });
    } finally {
      PositionFile.prototype.writeNote = writeNote;
    }

    await t.rejects(storage.write(batch({ entries: run(3, 3, 1) })), {
      code: 'storageWriteFailed',
    });
    await storage.close();
  },
);
