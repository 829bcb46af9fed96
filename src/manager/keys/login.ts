/** A login is the credential that a browser holds in place of the token with which it signed in. */
import { SECRET_LENGTH } from '../../protocol/token.ts';
import { type Random, randomString } from '../../shared/random.ts';
import { hashSecret } from './token.ts';

/** `credential` is `TOKEN_ID.SECRET`, for the browser. The cluster stores only `hash`. */
export function newLogin(
  random: Random,
  tokenId: string,
): { readonly credential: string; readonly hash: string } {
  const secret = randomString(random, SECRET_LENGTH);
  return { credential: `${tokenId}.${secret}`, hash: hashSecret(secret) };
}

/** Returns null if the `authorization` header does not carry a login. */
export function parseLogin(
  authorization: string,
): { readonly tokenId: string; readonly hash: string } | null {
  const [, tokenId, secret] = /^Login ([a-z0-9]+)\.([a-z0-9]+)$/.exec(authorization) ?? [];
  return tokenId === undefined || secret === undefined
    ? null
    : { tokenId, hash: hashSecret(secret) };
}
