/*
 * An agent needs an admin token for its own worker and client. It may create that token itself,
 * because its manager is a member of the cluster.
 */

import { readConsoleKey } from '../manager/keys/console-key.ts';
import { hasSecret } from '../manager/keys/token.ts';
import type { RunningManager } from '../manager/manager.ts';
import { isPermanent, type QuorateError } from '../protocol/errors.ts';
import { formatToken, parseToken, SECRET_LENGTH } from '../protocol/token.ts';
import { atNextPeriod, systemClock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import { randomString, systemRandom } from '../shared/random.ts';
import { readAccess } from './files.ts';

const CHECK_MS = 1000;
const RETRY_MS = 100;
const TRANSIENT_CODES = ['noLeader', 'overloaded', 'outcomeUnknown', 'shuttingDown'];

/**
 * Yields a valid token, and a new token whenever the current one is revoked or the CA changes.
 * Creating a token waits for a leader. The generator ends when the manager stops. `joinToken` is
 * needed only without TLS.
 */
export async function* watchOwnToken(
  manager: RunningManager,
  joinToken: string | undefined,
  logger: Logger,
): AsyncGenerator<string> {
  const { replica, config } = manager;
  let token = parseToken(readAccess(config.directory)?.token ?? '');
  const isValid = (): boolean => {
    const stored = replica.state.access.tokens.get(token?.id ?? '');
    return token !== null && stored !== undefined && hasSecret(stored, token);
  };

  // A token includes the fingerprint of the cluster's CA. The manager keeps the current fingerprint
  // in its console key, the file with which commands on its machine authenticate.
  const readFingerprint = () =>
    parseToken(readConsoleKey(config.directory)?.token ?? '')?.caFingerprint ?? null;
  let caFingerprint = readFingerprint();
  manager.keyring?.onChange(() => {
    caFingerprint = readFingerprint();
  });

  // A repeated request has the same secret, and so creates no second token.
  let secret: string | null = null;
  let yielded: string | null = null;
  let loggedCode: string | null = null;
  while (!replica.isStopping) {
    let waitMs = CHECK_MS;
    try {
      // This manager's state may be older than the token, so catch up before giving the token up.
      if (!isValid()) await replica.read();
      if (!isValid()) {
        secret ??= randomString(systemRandom, SECRET_LENGTH);
        const created = await manager.createAgentToken(secret, joinToken);
        if (token !== null)
          logger.log(
            'warn',
            `token ${token.id} of this agent was revoked, so it has created another`,
          );
        token = parseToken(created);
        secret = null;
        loggedCode = null;
      }

      const text = token === null ? null : formatToken({ ...token, caFingerprint });
      if (text !== null && text !== yielded) yield text;
      yielded = text;
    } catch (error) {
      const { code } = error as QuorateError;
      if (TRANSIENT_CODES.includes(code)) {
        waitMs = RETRY_MS;
      } else if (code !== loggedCode) {
        loggedCode = code;
        logger.log('error', describeMissingToken(error as QuorateError, manager));
      }
    }

    await new Promise<void>((resolve) => atNextPeriod(systemClock, waitMs, resolve));
  }
}

function describeMissingToken({ code, message }: QuorateError, manager: RunningManager): string {
  const text = `this agent has no token, so only its manager works: ${message}.`;
  const usesTls = manager.keyring !== null;
  if (usesTls || !isPermanent(code)) return text;
  return `${text} Without TLS, start it once with an admin token (--token-file).`;
}
