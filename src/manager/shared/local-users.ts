/*
 * A port without tokens or certificates trusts whoever connects to it. On loopback, that would be
 * every user of the machine, and each of them could run programs as the user of a worker. So such
 * a port serves only the manager's own user and root, who can read the manager's files anyway.
 */
import type { Socket } from 'node:net';
import { isLinux } from '../../../system/platform.ts';
import { SocketOwners } from '../../../system/socket-owner.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { ManagerSettings } from './config.ts';

const ROOT = 0;
const RETRY_AFTER_MS = 1000;

export class LocalUsers {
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

  /** Rejects with a QuorateError unless the connection is from this process's user or from root. */
  async admit(socket: Socket): Promise<void> {
    const user = await this.#owners.findCaller(socket).catch((error: Error) => {
      // The usual cause is a lack of file descriptors, which passes.
      throw new QuorateError(
        'overloaded',
        `this manager cannot tell which user is calling (${error.message}). If that lasts, ${this.#advice}`,
        RETRY_AFTER_MS,
      );
    });

    if (user !== ROOT && user !== this.#ownUser) {
      const caller = user === null ? 'no known user of its machine' : `the user ${user}`;
      throw new QuorateError(
        'permissionDenied',
        `this manager serves only root and its own user (${this.#ownUser}), and the call is from ${caller}. To admit other users, ${this.#advice}`,
      );
    }
    this.#admitted.add(socket);
  }
}

type Access = Pick<ManagerSettings, 'insecure' | 'tokens' | 'tls'>;

/** Other systems have no table of sockets that Node.js can read. */
const checksUsers = ({ insecure }: Access): boolean => isLinux && insecure !== true;

/** Null if the API does not check the users of its callers. */
export const createApiUsers = (access: Access): LocalUsers | null =>
  checksUsers(access) && access.tokens !== true
    ? new LocalUsers('start the managers with --tokens, or with --insecure to trust every user')
    : null;

/** Null if the peer port does not check the users of its callers. Tokens do not protect that port. */
export const createPeerUsers = (access: Access): LocalUsers | null =>
  checksUsers(access) && access.tls !== true
    ? new LocalUsers('start the managers with --tls, or with --insecure to trust every user')
    : null;
