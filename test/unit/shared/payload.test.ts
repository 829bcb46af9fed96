/** Both compressions give the same values, and have the same bounds against a lying sender. */
import { hash, randomBytes } from 'node:crypto';
import { zstdCompressSync } from 'node:zlib';
import type { EncodedPayload } from '../../../src/model/tasks/payload.ts';
import { decodeValue, encodeValue, expand, toBrotli } from '../../../src/shared/payload.ts';
import { identify, payloadContains } from '../../../src/shared/payload-queries.ts';
import t from '../../support/exact-tap.ts';

const LARGE = { id: 2n ** 64n, rows: Array.from({ length: 500 }, (_, n) => `row ${n} é`) };

const inZstd = (value: unknown) => encodeValue(value, { compression: 'zstd' }) as EncodedPayload;

/** A frame with the text `1`, which asks its reader for a window of 2 ** windowLog bytes. */
function withWindow(windowLog: number): EncodedPayload {
  const frame = Buffer.of(0x28, 0xb5, 0x2f, 0xfd, 0, (windowLog - 10) << 3, 9, 0, 0, 0x31);
  const sha256 = hash('sha256', '1', 'base64');
  return { type: 'json', encoding: 'zstd', length: 1, sha256, data: frame.toString('base64') };
}

t.test('a value is the same in zstd and in Brotli', async (t) => {
  for (const value of [LARGE, LARGE.rows, Buffer.alloc(5000, 'ab')]) {
    const payload = inZstd(value);
    t.equal(payload.encoding, 'zstd');
    t.same(decodeValue(payload), value);
    t.same(toBrotli(payload), encodeValue(value));
    t.equal(identify(payload), identify(toBrotli(payload)));
  }
  t.equal(inZstd(randomBytes(5000)).encoding, 'identity', 'data that does not shrink');
  t.equal(inZstd(Buffer.alloc(4000)).encoding, 'br', 'a small payload');
  t.ok(payloadContains(inZstd(LARGE), 'row 499 é'));
});

t.test('zstd expands to no more than its declared length, and is checked', async (t) => {
  const honest = inZstd(LARGE);
  const bomb = zstdCompressSync(Buffer.alloc(20 << 20)).toString('base64');
  const lies: readonly [EncodedPayload, RegExp][] = [
    [{ ...honest, length: 100, data: bomb }, /not zstd of 100 bytes/],
    [{ ...honest, length: 0, data: bomb }, /not zstd of 0 bytes/],
    [{ ...honest, length: 20 << 20, data: bomb }, /declares more than 16777216 bytes/],
    [{ ...honest, length: 100_000 }, /declares 100000/],
    // Node.js 26.1 returns what it has of a truncated frame, and later releases throw.
    [{ ...honest, data: honest.data.slice(0, 100) }, /not zstd|and declares/],
    [{ ...honest, data: toBrotli(honest).data }, /not zstd/],
    [{ ...honest, sha256: withWindow(24).sha256 }, /another SHA-256/],
    [withWindow(25), /not zstd/],
  ];

  t.equal(decodeValue(withWindow(24)), 1);
  for (const [payload, message] of lies) {
    t.throws(() => expand(payload), { code: 'invalidPayload', message });
    t.equal(toBrotli(payload).encoding, 'br');
    t.throws(() => expand(toBrotli(payload)), { code: 'invalidPayload' }, 'it stays invalid');
  }
});
