/*
 * A port without tokens or certificates trusts whoever connects to it. On loopback, that would be
 * every user of the machine, and each of them could run programs as the user of a worker. So such
 * a port serves only the manager's own user and root, who can read the manager's files anyway.
 * On Linux the kernel names the user. Elsewhere the caller must show a token (local-token.ts).
 */
import type { IncomingHttpHeaders } from 'node:http';
import type { Socket } from 'node:net';
import { SocketOwners } from '../../../system/socket-owner.ts';
import { hasRule, isVersionUnset, type Versioned } from '../../model/versions.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Clock } from '../../shared/clock.ts';
import { usesLocalTokens } from '../../shared/local-tokens.ts';
import type { ManagerSettings } from './config.ts';
import { LocalToken } from './local-token.ts';

const ROOT = 0;
const RETRY_AFTER_MS = 1000;

/** Keeps other users away from the API. */
export interface UserCheck {
  /** Whether the requests of this connection need no further check. */
  knows(socket: Socket): boolean;
  /** Rejects with a QuorateError if the request may be from another user. */
  admit(socket: Socket, headers: IncomingHttpHeaders): Promise<void>;
}

export class LocalUsers implements UserCheck {
  readonly #owners: Pick<SocketOwners, 'findCaller'>;
  readonly #ownUser = process.geteuid?.();
  readonly #advice: string;
  readonly #admitted = new WeakSet<Socket>();

  /** `advice` tells a refused user how the manager can be opened to other users. */
  constructor(advice: string, owners: Pick<SocketOwners, 'findCaller'> = new SocketOwners()) {
    this.#advice = advice;
    this.#owners = owners;
  }

  /** Whether `admit` has succeeded for this connection. */
  knows(socket: Socket): boolean {
    return this.#admitted.has(socket);
  }

  /**
   * Rejects with a QuorateError unless the connection is from this process's user or from root. If
   * the caller has hung up, this also destroys the socket.
   */
  async admit(socket: Socket): Promise<void> {
    const user = await this.#owners.findCaller(socket).catch((error: Error) => {
      // The usual cause is a lack of file descriptors, which passes.
      throw new QuorateError(
        'overloaded',
        `this manager cannot tell which user is calling (${error.message}). If that lasts, ${this.#advice}`,
        RETRY_AFTER_MS,
      );
    });

    if (user === 'hungUp') {
      socket.destroy();
      throw new QuorateError('permissionDenied', 'the caller hung up before its user was known');
    }
    if (user !== ROOT && user !== this.#ownUser) {
      const caller = user === 'unknown' ? 'no known user of its machine' : `the user ${user}`;
      throw new QuorateError(
        'permissionDenied',
        `this manager serves only root and its own user (${this.#ownUser}), and the call is from ${caller}. To admit other users, ${this.#advice}`,
      );
    }
    this.#admitted.add(socket);
  }
}

type Access = Pick<ManagerSettings, 'insecure' | 'tokens' | 'tls'>;

/** Null if the API does not check the users of its callers. */
export function createApiUsers(
  { insecure, tokens }: Access,
  getState: () => Versioned,
  clock: Clock,
  needsToken = usesLocalTokens,
): LocalUsers | LocalToken | null {
  if (insecure === true || tokens === true) return null;
  if (!needsToken)
    return new LocalUsers(
      'start the managers with --tokens, or with --insecure to trust every user',
    );

  // A request to a new cluster can wait for the first leader, so it needs the token too.
  const isRequired = (): boolean =>
    isVersionUnset(getState().version) || hasRule(getState(), 'localTokens');
  return new LocalToken(isRequired, clock);
}

/** Null if the peer port does not check the users of its callers. Tokens do not protect that port. */
export function createPeerUsers(
  { insecure, tls }: Access,
  getState: () => Versioned,
  clock: Clock,
  needsToken = usesLocalTokens,
): LocalUsers | LocalToken | null {
  if (insecure === true || tls === true) return null;
  if (!needsToken)
    return new LocalUsers('start the managers with --tls, or with --insecure to trust every user');

  // An empty manager must admit a leader of the previous release, from which it gets its version.
  return new LocalToken(() => hasRule(getState(), 'localTokens'), clock);
}
