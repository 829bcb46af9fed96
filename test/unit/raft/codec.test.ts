/** The codec for disk and network: values round-trip, and any other input gives a DecodeError. */

import * as fc from 'fast-check';
import {
  type Configuration,
  DecodeError,
  decodeConfiguration,
  decodeEntry,
  decodeMessage,
  type Entry,
  encodeConfiguration,
  encodeEntry,
  encodeMessage,
  type Message,
} from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import { entry, ix, sid, tm } from '../../support/raft/network.ts';

// Generators of random values. Numbers are small, large, or at the edges of 32 and 53 bits.
const number = fc.oneof(
  fc.nat(300),
  fc.maxSafeNat(),
  fc.constantFrom(0, 1, 0xffffffff, 0x1_0000_0000, Number.MAX_SAFE_INTEGER),
);
const server = fc.integer({ min: 1, max: 0x7fffffff });
const data = fc.oneof(
  fc.uint8Array({ maxLength: 40 }),
  fc.integer({ min: 1000, max: 3000 }).map((length) => new Uint8Array(length).fill(length & 255)),
);
const kind = fc.constantFrom('noop', 'command', 'configuration');
const positive = number.map((value) => Math.max(1, value));
const list = fc.array(server, { maxLength: 8 });
const configuration = fc.record({
  voters: list,
  outgoing: fc.option(list, { nil: null }),
  learners: list,
  next: fc.option(fc.record({ voters: list, learners: list }), { nil: null }),
  book: fc.oneof(fc.constant(''), fc.string({ maxLength: 40, unit: 'grapheme' })),
}) as unknown as fc.Arbitrary<Configuration>;
const anyEntry = fc.record({
  index: positive,
  term: positive,
  kind,
  data,
}) as unknown as fc.Arbitrary<Entry>;

const header = { from: server, to: server, term: number };
const bool = fc.boolean();
const append = fc
  .tuple(
    fc.record({
      ...header,
      prevIndex: fc.oneof(fc.nat(1000), fc.constant(2 ** 40)),
      prevTerm: number,
      commit: number,
    }),
    fc.array(fc.record({ term: positive, kind, data }), { maxLength: 12 }),
  )
  .map(([fields, entries]) => ({
    type: 'appendRequest',
    ...fields,
    entries: entries.map((rest, i) => ({ index: fields.prevIndex + 1 + i, ...rest })),
  }));
const message = fc.oneof(
  fc.record({
    type: fc.constant('preVoteRequest'),
    ...header,
    lastIndex: number,
    lastTerm: number,
  }),
  fc.record({ type: fc.constantFrom('preVoteResponse', 'voteResponse'), ...header, granted: bool }),
  fc.record({
    type: fc.constant('voteRequest'),
    ...header,
    lastIndex: number,
    lastTerm: number,
    transfer: bool,
  }),
  append,
  fc.record({
    type: fc.constant('appendResponse'),
    ...header,
    accepted: bool,
    matchIndex: number,
    rejectedIndex: number,
    hintIndex: number,
    hintTerm: number,
  }),
  fc.record({
    type: fc.constant('heartbeat'),
    ...header,
    commit: number,
    commitTerm: number,
    round: number,
  }),
  fc.record({ type: fc.constant('repairRequest'), ...header, context: number }),
  fc.record({ type: fc.constant('repairResponse'), ...header, context: number, lastIndex: number }),
  fc.record({ type: fc.constant('heartbeatResponse'), ...header, round: number }),
  fc.record({
    type: fc.constant('installSnapshot'),
    ...header,
    snapshot: fc.record({ index: number, term: number, configuration }),
  }),
  fc.record({ type: fc.constant('timeoutNow'), ...header }),
  fc.record({ type: fc.constant('readIndexRequest'), ...header, context: number }),
  fc.record({
    type: fc.constant('readIndexResponse'),
    ...header,
    context: number,
    granted: bool,
    index: number,
  }),
  fc.record({ type: fc.constant('tailLost'), ...header, lastIndex: number }),
) as unknown as fc.Arbitrary<Message>;

const concat = (chunks: Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(chunks));
const RUNS = { numRuns: 1500, seed: 7 };
const isSame = (a: unknown, b: unknown): boolean =>
  JSON.stringify(toComparable(a)) === JSON.stringify(toComparable(b));

const appendOf = (entries: Entry[]): Message => ({
  type: 'appendRequest',
  from: sid(1),
  to: sid(2),
  term: tm(1),
  prevIndex: ix(0),
  prevTerm: tm(0),
  commit: ix(0),
  entries,
});

t.test('messages round-trip', async (t) => {
  await fc.assert(
    fc.property(message, (value) => {
      const bytes = concat(encodeMessage(value));
      return isSame(decodeMessage(bytes), value);
    }),
    RUNS,
  );
  t.pass('1500 messages');
});

t.test('entries and configurations round-trip', async (t) => {
  await fc.assert(
    fc.property(anyEntry, (value) => isSame(decodeEntry(encodeEntry(value)), value)),
    RUNS,
  );
  await fc.assert(
    fc.property(configuration, (value) =>
      isSame(decodeConfiguration(encodeConfiguration(value)), value),
    ),
    RUNS,
  );
  t.pass('3000 values');
});

t.test(
  'random, truncated, extended or bit-flipped input gives a DecodeError with a code, or a message that encodes to the same bytes',
  async (t) => {
    const codes = new Set<string>();
    const isRejectedOrCanonical = (bytes: Uint8Array): boolean => {
      try {
        return Buffer.compare(concat(encodeMessage(decodeMessage(bytes))), bytes) === 0;
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error;
        codes.add(error.code);
        return true;
      }
    };

    await fc.assert(fc.property(fc.uint8Array({ maxLength: 200 }), isRejectedOrCanonical), RUNS);

    // A valid message with one flipped bit.
    await fc.assert(
      fc.property(message, fc.nat(), fc.integer({ min: 0, max: 7 }), (value, place, bit) => {
        const bytes = concat(encodeMessage(value));
        bytes[place % bytes.length] = (bytes[place % bytes.length] as number) ^ (1 << bit);
        return isRejectedOrCanonical(bytes);
      }),
      RUNS,
    );

    // A valid message that is cut short, or has one byte too many.
    await fc.assert(
      fc.property(message, fc.nat(), (value, cut) => {
        const bytes = concat(encodeMessage(value));
        return (
          isRejectedOrCanonical(bytes.slice(0, cut % bytes.length)) &&
          isRejectedOrCanonical(new Uint8Array([...bytes, 0]))
        );
      }),
      RUNS,
    );

    t.same(
      [...codes].sort(),
      ['order', 'range', 'trailing', 'truncated', 'type', 'version'],
      'every code occurs',
    );

    // The other two decoders also throw nothing but DecodeError.
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
        for (const decode of [decodeEntry, decodeConfiguration]) {
          try {
            decode(bytes);
          } catch (error) {
            if (!(error instanceof DecodeError)) return false;
          }
        }
        return true;
      }),
      RUNS,
    );
  },
);

t.test('a count or length that exceeds the input allocates nothing', (t) => {
  // An empty append ends with its number of entries.
  const bytes = concat(encodeMessage(appendOf([])));
  new DataView(bytes.buffer).setUint32(bytes.length - 4, 0xffffffff);
  t.throws(() => decodeMessage(bytes), { code: 'truncated', message: /4294967295 entries/ });

  // The length of an entry's data is at offset 18.
  const entryBytes = encodeEntry(entry(1, 1));
  new DataView(entryBytes.buffer).setUint32(18, 0xfffffff0);
  t.throws(() => decodeEntry(entryBytes), { code: 'truncated' });
  t.end();
});

t.test(
  'large data is encoded without copying, small data is joined, and decoded data is a view of the input buffer',
  (t) => {
    const large = { ...entry(2, 1), data: new Uint8Array(5000) };
    const chunks = encodeMessage(appendOf([entry(1, 1), large, entry(3, 1), entry(4, 1)]));
    // The chunks are everything before the large data, that data itself, and everything after it.
    t.equal(chunks.length, 3);
    t.equal(chunks[1], large.data);

    const bytes = concat(chunks);
    const decoded = decodeMessage(bytes);
    t.equal(decoded.type === 'appendRequest' && decoded.entries[1]?.data.buffer, bytes.buffer);

    const smallEntries = Array.from({ length: 3000 }, (_, index) => ({
      ...entry(index + 1, 1),
      data: new Uint8Array(900),
    }));
    const manyChunks = encodeMessage(appendOf(smallEntries));
    t.ok(
      manyChunks.length > 5 && manyChunks.every((chunk) => chunk.length < 300_000),
      'no single giant buffer',
    );
    t.equal(
      (decodeMessage(concat(manyChunks)) as unknown as { entries: unknown[] }).entries.length,
      3000,
    );
    t.end();
  },
);

t.test('a list of voters that overflows its 16-bit count cannot be encoded', (t) => {
  t.throws(
    () =>
      encodeConfiguration({
        voters: Array.from({ length: 70_000 }, (_, i) => (i + 1) as never),
        outgoing: null,
        learners: [],
        next: null,
        book: '',
      }),
    RangeError,
  );
  t.end();
});

/** Sorts keys and turns bytes into hex, so that equal values have equal JSON. */
function toComparable(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex');
  if (Array.isArray(value)) return value.map(toComparable);
  if (typeof value === 'object' && value !== null)
    return Object.fromEntries(
      Object.entries(value)
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .map(([key, inner]) => [key, toComparable(inner)]),
    );
  return value;
}
