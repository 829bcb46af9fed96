/*
 * Opens the header of an age file (https://age-encryption.org/v1), which has these lines:
 *
 *   age-encryption.org/v1
 *   -> X25519 SHARE     the public half of a key pair that the writer made for this one file
 *   BODY                the file's key, encrypted with the secret that both key pairs share
 *   --- MAC             authenticates the header with the file's key
 *
 * The client needs this step to restore a volume. The library for age can do it too, but would more
 * than double the bundle of every application (docs/decisions/operations.md#backups). So do not
 * import age.ts.
 */
import {
  createHmac,
  createPublicKey,
  diffieHellman,
  hkdfSync,
  type KeyObject,
  timingSafeEqual,
} from 'node:crypto';
// Bun's node:crypto lacks this cipher.
import { chacha20poly1305 } from '@noble/ciphers/chacha.js';
import type { StoredBackup } from '../model/backups/store.ts';
import { backupDamaged } from './errors.ts';
import { findKey, parsePrivateKey } from './keys.ts';

const HEADER = /^(age-encryption\.org\/v1\n.*\n---) ([A-Za-z0-9+/]{43})\n$/s;
const X25519_STANZA = /^-> X25519 ([A-Za-z0-9+/]{43})\n([A-Za-z0-9+/]{43})$/gm;
const KEY_BYTES = 32;
const ZERO_NONCE = new Uint8Array(12);

/** Returns the key of this one backup in hex. Throws recoveryKeyWrong or backupDamaged. */
export function openBackupKey(
  backup: StoredBackup,
  header: Uint8Array,
  keys: readonly string[],
): string {
  const trimmed = keys.map((key) => key.trim());
  const fileKey = openFileKey(header, findKey(backup, trimmed));
  if (fileKey === null) throw backupDamaged(backup, 'its header cannot be decrypted');
  return fileKey;
}

/** Returns the key of one file in hex, or null if the header is damaged or is for another key. */
export function openFileKey(header: Uint8Array, recoveryKey: string): string | null {
  const identity = parsePrivateKey(recoveryKey);
  const [, signed = '', mac = ''] = HEADER.exec(Buffer.from(header).toString('latin1')) ?? [];

  for (const [, share = '', body = ''] of signed.matchAll(X25519_STANZA)) {
    const fileKey = unwrap(identity, Buffer.from(share, 'base64'), Buffer.from(body, 'base64'));
    if (fileKey === null) continue;

    const macKey = deriveKey(fileKey, Buffer.alloc(0), 'header');
    const expected = createHmac('sha256', macKey).update(signed, 'latin1').digest();
    return timingSafeEqual(expected, Buffer.from(mac, 'base64')) ? fileKey.toString('hex') : null;
  }
  return null;
}

function unwrap(identity: KeyObject, share: Buffer, body: Buffer): Buffer | null {
  // In DER, every X25519 public key has the same prefix before its raw bytes.
  const ownDer = createPublicKey(identity).export({ type: 'spki', format: 'der' });
  const shareDer = Buffer.concat([ownDer.subarray(0, -KEY_BYTES), share]);
  const publicKey = createPublicKey({ key: shareDer, type: 'spki', format: 'der' });
  const salt = Buffer.concat([share, ownDer.subarray(-KEY_BYTES)]);

  try {
    const secret = diffieHellman({ privateKey: identity, publicKey });
    const wrappingKey = deriveKey(secret, salt, 'age-encryption.org/v1/X25519');
    return Buffer.from(chacha20poly1305(wrappingKey, ZERO_NONCE).decrypt(body));
  } catch {
    // The share is invalid, or the body was changed, or the stanza is for another recipient.
    return null;
  }
}

const deriveKey = (secret: Buffer, salt: Buffer, label: string): Buffer =>
  Buffer.from(hkdfSync('sha256', secret, salt, label, KEY_BYTES));
