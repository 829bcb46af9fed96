/** Creates and checks API tokens. The cluster stores only the hash of their secrets. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { clusterDigest } from '../../client/access/fetch-ca.ts';
import type { Token } from '../../model/access/credentials.ts';
import { formatToken, type ParsedToken, SECRET_LENGTH } from '../../protocol/token.ts';
import { type Random, randomString } from '../../shared/random.ts';

const ID_LENGTH = 8;

export interface NewToken {
  /** For the holder of the token. The cluster does not keep it. */
  readonly text: string;
  /** For the cluster's state. */
  readonly token: Token;
}

export function newToken(
  random: Random,
  {
    clusterId,
    caFingerprint: ca,
  }: { readonly clusterId: string; readonly caFingerprint: string | null },
  token: Omit<Token, 'id' | 'hash'>,
  secret = randomString(random, SECRET_LENGTH),
): NewToken {
  const limits = [...(token.queues ?? []), ...(token.hosts ?? []).map((host) => `host=${host}`)];
  if (token.controlsQueues) limits.push('grant=controlsQueues');
  // A repeated request gets the same id, and so finds its token.
  const digest = createHash('sha256')
    .update([token.name, token.role, secret, ...limits].join(' '))
    .digest();
  // Five bytes are 40 bits, which make ID_LENGTH digits in base 32.
  const id = digest.readUIntBE(0, 5).toString(32).padStart(ID_LENGTH, '0');
  return {
    text: formatToken({
      role: token.role,
      cluster: clusterDigest(clusterId),
      id,
      secret,
      caFingerprint: ca,
    }),
    token: { ...token, id, hash: hashSecret(secret) },
  };
}

/** A plain hash is enough, because the secret is random and too long to guess. */
export const hashSecret = (secret: string): string =>
  createHash('sha256').update(secret).digest('base64url');

/**
 * Turns the secret with which a new manager joins into the key that identifies its disk in the
 * managers' address book. The secret is hashed, because any manager token can read that book.
 */
export const deriveJoinKey = (secret: string): string =>
  createHash('sha256').update(secret).digest('hex').slice(0, 32);

/** Compares in constant time. */
export function hasSecret({ hash }: Token, { secret }: ParsedToken): boolean {
  const expected = Buffer.from(hash, 'base64url');
  const actual = createHash('sha256').update(secret).digest();
  return expected.length === actual.length && timingSafeEqual(expected, actual);
}
