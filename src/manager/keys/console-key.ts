import type { Token } from '../../model/access/credentials.ts';
import { formatToken, type ParsedToken, parseToken } from '../../protocol/token.ts';
import type { Random } from '../../shared/random.ts';
import { readSecret, writeSecret } from './secrets.ts';
import { newToken } from './token.ts';

/** An admin token valid only on this manager, for anyone who can read its files. */
export interface ConsoleKey {
  /** Base URL of the API. */
  readonly address: string;
  readonly token: string;
}
const CONSOLE = 'console';

/**
 * Creates a key per start. Call `write` once the address is known, and when the CA changes. Its
 * argument `ca` is the CA's fingerprint, or null without TLS.
 */
export function newConsoleKey(
  random: Random,
  clusterId: string,
): {
  readonly token: Token;
  write(directory: string, address: string, ca: string | null): void;
} {
  const { text, token } = newToken(
    random,
    { clusterId, caFingerprint: null },
    { role: 'admin', name: 'console', createdAt: 0, expiresAt: null },
  );
  const parts = parseToken(text) as ParsedToken;
  return {
    token,
    write: (directory, address, ca) =>
      writeSecret(directory, CONSOLE, {
        address,
        token: formatToken({ ...parts, caFingerprint: ca }),
      } satisfies ConsoleKey),
  };
}

/** Returns null if no manager with authentication has run here, or its files are unreadable. */
export const readConsoleKey = (directory: string): ConsoleKey | null =>
  readSecret<ConsoleKey>(directory, CONSOLE);
