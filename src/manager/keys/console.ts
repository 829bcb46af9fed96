import type { Token } from '../../model/access.js';
import { parseToken, type ParsedToken, formatToken } from '../../protocol/token.js';
import type { Random } from '../../random.js';
import { readSecret, writeSecret } from './secrets.js';
import { newToken } from './token.js';

/**
 * An admin token that only this manager accepts. Any user who can read the manager's files can use
 * it.
 */
export interface ConsoleKey {
  /** Base URL of the API. */
  readonly address: string;
  readonly token: string;
}
const CONSOLE = 'console';

/**
 * Makes a new key, once per start. `write` stores it when the API address is known, and again when
 * the authority changes, because the token contains it.
 */
export function newConsoleKey(
  random: Random,
  clusterId: string,
): {
  readonly token: Token;
  write(directory: string, address: string, authority: string | null): void;
} {
  const { text, token } = newToken(
    random,
    { clusterId, authority: null },
    { role: 'admin', name: 'console', createdAt: 0, expiresAt: null },
  );
  const parts = parseToken(text) as ParsedToken;
  return {
    token,
    write: (directory, address, authority) =>
      writeSecret(directory, CONSOLE, {
        address,
        token: formatToken({ ...parts, caFingerprint: authority }),
      } satisfies ConsoleKey),
  };
}

/**
 * Returns null if no manager that requires tokens has run on this directory, or if its files cannot
 * be read.
 */
export const readConsoleKey = (directory: string): ConsoleKey | null =>
  (readSecret(directory, CONSOLE) as ConsoleKey | null | undefined) ?? null;
