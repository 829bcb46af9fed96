import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  generateKeyPairSync,
  hkdfSync,
  type KeyObject,
} from 'node:crypto';

/**
 * Backups contain the CA encrypted for the cluster's recovery key. People keep the private key; the
 * cluster knows only the public key. Each encryption uses an ephemeral X25519 key (RFC 7748), HKDF
 * with SHA-256 (RFC 5869), and AES-256-GCM.
 */
export interface EncryptedBox {
  /** The public ephemeral key: SPKI, base64. */
  readonly ephemeral: string;
  /** The ciphertext and its tag of 16 bytes, base64. */
  readonly box: string;
}

const PREFIX = 'quorate-recovery-';
const INFO = 'quorate recovery 1';
const CIPHER = 'aes-256-gcm';
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

/** `text` is the private key, for people to keep. `publicKey` is SPKI, base64. */
export function createRecoveryKey(): { readonly text: string; readonly publicKey: string } {
  const { privateKey, publicKey } = generateKeyPairSync('x25519');
  return {
    text: `${PREFIX}${privateKey.export({ type: 'pkcs8', format: 'der' }).toString('base64url')}`,
    publicKey: encodePublicKey(publicKey),
  };
}

export function encryptFor(publicKey: string, plain: string): EncryptedBox {
  const recipient = decodePublicKey(publicKey);
  const { privateKey, publicKey: ephemeral } = generateKeyPairSync('x25519');
  const { key, nonce } = deriveSecrets(
    diffieHellman({ privateKey, publicKey: recipient }),
    ephemeral,
    recipient,
  );
  const cipher = createCipheriv(CIPHER, key, nonce);
  const box = Buffer.concat([cipher.update(plain, 'utf8'), cipher.final(), cipher.getAuthTag()]);
  return { ephemeral: encodePublicKey(ephemeral), box: box.toString('base64') };
}

/** Returns null if `text` is not the recovery key for which this was encrypted. */
export function decrypt(text: string, { ephemeral, box }: EncryptedBox): string | null {
  if (!text.startsWith(PREFIX)) return null;
  try {
    const privateKey = createPrivateKey({
      key: Buffer.from(text.slice(PREFIX.length), 'base64url'),
      type: 'pkcs8',
      format: 'der',
    });
    const sender = decodePublicKey(ephemeral);
    const { key, nonce } = deriveSecrets(
      diffieHellman({ privateKey, publicKey: sender }),
      sender,
      createPublicKey(privateKey),
    );

    const bytes = Buffer.from(box, 'base64');
    const decipher = createDecipheriv(CIPHER, key, nonce, { authTagLength: TAG_BYTES });
    decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
    return Buffer.concat([
      decipher.update(bytes.subarray(0, -TAG_BYTES)),
      decipher.final(),
    ]).toString();
  } catch {
    return null;
  }
}

export function isPublicKey(text: string): boolean {
  try {
    return decodePublicKey(text).asymmetricKeyType === 'x25519';
  } catch {
    return false;
  }
}

const encodePublicKey = (key: KeyObject): string =>
  key.export({ type: 'spki', format: 'der' }).toString('base64');
const decodePublicKey = (text: string): KeyObject =>
  createPublicKey({ key: Buffer.from(text, 'base64'), type: 'spki', format: 'der' });

/** Derives the AES key and nonce, bound to both public keys. */
function deriveSecrets(
  shared: Buffer,
  ephemeral: KeyObject,
  recipient: KeyObject,
): { readonly key: Buffer; readonly nonce: Buffer } {
  const bytes = Buffer.from(
    hkdfSync(
      'sha256',
      shared,
      `${encodePublicKey(ephemeral)} ${encodePublicKey(recipient)}`,
      INFO,
      KEY_BYTES + NONCE_BYTES,
    ),
  );
  return { key: bytes.subarray(0, KEY_BYTES), nonce: bytes.subarray(KEY_BYTES) };
}
