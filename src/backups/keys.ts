/*
 * A recovery key is an X25519 key, and so are the keys of age (https://age-encryption.org/v1). Only
 * the encoding differs: ours is DER in base64, and that of age is the 32 raw bytes in Bech32.
 */
import { createPrivateKey, createPublicKey, type KeyObject } from 'node:crypto';
import { bech32 } from '@scure/base';
import type { StoredBackup } from '../model/backups/store.ts';
import { QuorateError } from '../protocol/errors.ts';
import { backupDamaged } from './errors.ts';

export const RECOVERY_KEY_PREFIX = 'quorate-recovery-';
const IDENTITY_PREFIX = 'age-secret-key-';
/** What precedes the raw bytes of an X25519 key in PKCS #8 (RFC 8410, section 7). */
const PKCS8_HEADER = Buffer.from('302e020100300506032b656e04220420', 'hex');
const RAW_BYTES = 32;

/**
 * Accepts a recovery key or an age identity. The error never quotes the text, which may be a
 * secret.
 */
export function parsePrivateKey(text: string): KeyObject {
  try {
    const der = text.startsWith(RECOVERY_KEY_PREFIX)
      ? Buffer.from(text.slice(RECOVERY_KEY_PREFIX.length), 'base64url')
      : Buffer.concat([PKCS8_HEADER, decodeIdentity(text)]);
    const key = createPrivateKey({ key: der, type: 'pkcs8', format: 'der' });
    if (key.asymmetricKeyType === 'x25519') return key;
  } catch {
    // The error below says more than that of the parser.
  }
  throw notARecoveryKey();
}

function notARecoveryKey(): QuorateError {
  return new QuorateError(
    'recoveryKeyWrong',
    `this is not a recovery key. A recovery key is one line that begins with ${RECOVERY_KEY_PREFIX} or AGE-SECRET-KEY-1`,
  );
}

function decodeIdentity(text: string): Uint8Array {
  const { prefix, bytes } = bech32.decodeToBytes(text);
  return prefix === IDENTITY_PREFIX ? bytes : new Uint8Array();
}

const exportPrivateKey = (key: string): Buffer =>
  parsePrivateKey(key).export({ type: 'pkcs8', format: 'der' });

/**
 * Returns the keys in the text of a file, in the form `quorate-recovery-...`. Each key has its own
 * line, and lines that begin with # are comments. Throws recoveryKeyWrong for any other text.
 */
export function parseRecoveryKeys(text: string): string[] {
  const lines = text
    .split(/[\r\n]/)
    .map((line) => line.trim())
    .filter((line) => line !== '' && !line.startsWith('#'));
  if (lines.length === 0) throw notARecoveryKey();

  return lines.map(
    (line) => `${RECOVERY_KEY_PREFIX}${exportPrivateKey(line).toString('base64url')}`,
  );
}

/** The public half of a recovery key as the cluster stores it: SPKI in base64. */
export const toPublicKey = (key: string): string =>
  createPublicKey(parsePrivateKey(key)).export({ type: 'spki', format: 'der' }).toString('base64');

/** The public half in the form of age: `age1...`. */
export const toRecipient = (publicKey: string): string =>
  bech32.encodeFromBytes('age', Buffer.from(publicKey, 'base64').subarray(-RAW_BYTES));

/** The recovery key in the form of age: `AGE-SECRET-KEY-1...`. */
export const toAgeIdentity = (key: string): string =>
  bech32.encodeFromBytes(IDENTITY_PREFIX, exportPrivateKey(key).subarray(-RAW_BYTES)).toUpperCase();

/**
 * Returns the key that opens the backup. Throws a QuorateError: backupDamaged or recoveryKeyWrong.
 */
export function findKey(backup: StoredBackup, keys: readonly string[]): string {
  if (backup.damage !== null) throw backupDamaged(backup, backup.damage);
  const recipients = keys.map((key) => toRecipient(toPublicKey(key)));
  const key = keys.find((_, index) => recipients[index] === backup.recipient);
  if (key !== undefined) return key;
  throw new QuorateError(
    'recoveryKeyWrong',
    `the backup ${backup.id} needs the recovery key whose public half is ${backup.recipient}, but you gave ${recipients.join(' and ') || 'no key'}. If the key was replaced, give the earlier key too. Nothing was changed`,
  );
}
