/** Backups are encrypted as streams in the age format, with the cluster's recovery key. */

import { buffer } from 'node:stream/consumers';
import { decrypt, encrypt } from '../../../src/backups/age.ts';
import {
  parseRecoveryKeys,
  toAgeIdentity,
  toPublicKey,
  toRecipient,
} from '../../../src/backups/keys.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import t from '../../support/exact-tap.ts';

const { text, publicKey } = createRecoveryKey();
const RECIPIENT = toRecipient(publicKey);
const IDENTITY = toAgeIdentity(text);
const CHUNK = Buffer.alloc(64 << 10, 'x');
/** age appends an authentication tag to each chunk of 64 KiB. */
const TAG_BYTES = 16;

async function* streamOf(...chunks: Uint8Array[]): AsyncIterable<Uint8Array> {
  yield* chunks;
}

t.test('an age identity serves as the recovery key from which it was exported', async (t) => {
  const keyFile = `# public key: ${RECIPIENT}\r\n${IDENTITY}\r\n\n${text}\n`;
  t.same(parseRecoveryKeys(keyFile), [text, text]);
  t.equal(toPublicKey(IDENTITY), publicKey);

  for (const wrong of ['', RECIPIENT, text.slice(0, -2), IDENTITY.slice(0, -1)])
    t.throws(() => parseRecoveryKeys(wrong), { code: 'recoveryKeyWrong' });
});

t.test('a ciphertext that is cut off between two chunks is rejected', async (t) => {
  const encrypted = await buffer(encrypt(streamOf(CHUNK, CHUNK, CHUNK), RECIPIENT));
  const cut = encrypted.subarray(0, -(CHUNK.length + TAG_BYTES));

  await t.rejects(buffer(decrypt(streamOf(cut), IDENTITY)), { name: 'AgeError' });
});

t.test(
  'a slow reader holds the source back, and a reader that stops ends the source',
  async (t) => {
    let [producedBytes, consumedBytes, maxAheadBytes] = [0, 0, 0];
    let onEnd = (): void => {};
    const ended = new Promise<void>((resolve) => {
      onEnd = resolve;
    });

    async function* endless(): AsyncIterable<Uint8Array> {
      try {
        for (; ; producedBytes += CHUNK.length) yield CHUNK;
      } finally {
        onEnd();
      }
    }

    for await (const chunk of encrypt(endless(), RECIPIENT)) {
      consumedBytes += chunk.byteLength;
      maxAheadBytes = Math.max(maxAheadBytes, producedBytes - consumedBytes);
      if (consumedBytes > 4 << 20) break;
      // Stall at the start. A whole second encryption takes long enough for the first to run ahead.
      if (consumedBytes < 1000) await buffer(encrypt(streamOf(CHUNK), RECIPIENT));
    }
    await ended;

    t.ok(maxAheadBytes < 2 << 20, `the source was at most ${maxAheadBytes} bytes ahead`);
  },
);
