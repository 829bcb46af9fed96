/** Our reader of age headers must agree with the library that writes those headers. */
import { Decrypter, Encrypter, generateX25519Identity, identityToRecipient } from 'age-encryption';
import { openFileKey } from '../../../src/backups/file-key.ts';
import t from '../../support/exact-tap.ts';

async function writeHeader(...identities: string[]): Promise<Buffer> {
  const encrypter = new Encrypter();
  for (const identity of identities) encrypter.addRecipient(await identityToRecipient(identity));
  const file = Buffer.from(await encrypter.encrypt('data'));
  // The header ends with the line that begins with three dashes.
  return file.subarray(0, file.indexOf('\n', file.indexOf('--- ')) + 1);
}

t.test(
  'each recipient gets the key that the library finds, and a stranger gets none',
  async (t) => {
    const identities = [await generateX25519Identity(), await generateX25519Identity()];
    const header = await writeHeader(...identities);

    for (const identity of identities) {
      const decrypter = new Decrypter();
      decrypter.addIdentity(identity);
      const expected = Buffer.from(await decrypter.decryptHeader(header)).toString('hex');
      t.equal(openFileKey(header, identity), expected);
    }
    t.equal(openFileKey(header, await generateX25519Identity()), null);
  },
);

t.test('a header that is changed or cut off at any place gives no key', async (t) => {
  const identity = await generateX25519Identity();
  const header = await writeHeader(identity);

  const accepted = [...header.entries()].filter(([at, byte]) => {
    const changed = Buffer.from(header).fill(byte ^ 0x20, at, at + 1);
    return [changed, header.subarray(0, at)].some(
      (damaged) => openFileKey(damaged, identity) !== null,
    );
  });
  t.same(accepted, []);

  // 43 times "A" is base64 for an ephemeral key of 32 zero bytes.
  const withZeroShare = header.toString().replace(/(?<=X25519 ).*/, 'A'.repeat(43));
  t.equal(openFileKey(Buffer.from(withZeroShare), identity), null);
});
