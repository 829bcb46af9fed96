/**
 * Identifies the caller of each request, and checks that the caller has the role that the route
 * needs. A worker or manager identifies itself with a node token or a certificate. Everybody else
 * sends a token or a dashboard login in the authorization header.
 *
 * A worker first has only a join token. It trades that token for a certificate or a node token,
 * which is `boundTo` one node. A token can be limited to some `queues`, which are its scope.
 */

import type { Socket } from 'node:net';
import { NO_SERVER } from '../../../../raft/ids.ts';
import { clusterDigest } from '../../../client/access/fetch-ca.ts';
import type { Role, Token } from '../../../model/access/credentials.ts';
import type { RequiredRole } from '../../../model/access/permissions.ts';
import type { NodeId } from '../../../model/ids.ts';
import { shell } from '../../../model/text/shell.ts';
import { PROXY_HINT, QuorateError, TOKEN_HINT } from '../../../protocol/errors.ts';
import { hasRoleOrGrant, type Route } from '../../../protocol/routes/route.ts';
import { routes } from '../../../protocol/routes.ts';
import { parseToken } from '../../../protocol/token.ts';
import { atNextPeriod, type Clock, type Timer } from '../../../shared/clock.ts';
import type { Keyring } from '../../keys/keyring.ts';
import { parseLogin } from '../../keys/login.ts';
import { hasSecret } from '../../keys/token.ts';
import { hasJoined } from '../../membership/address-book.ts';
import type { Replica } from '../../replica/replica.ts';
import { ANONYMOUS, type Caller, outOfScope, permissionDenied } from '../../shared/roles.ts';
import { CertificateVerifier } from './client-certificate.ts';
import { authenticateNode } from './node-token.ts';

export interface AuthorizerOptions {
  readonly replica: Replica;
  readonly clock: Clock;
  /** The token in this manager's data directory (keys/console-key.ts). */
  readonly console: Token;
  /** Whether the token with this id is being written to the cluster's state. */
  readonly isPending: (id: string) => boolean;
  /** null if this manager does not use TLS, so that there are no certificates. */
  readonly ring: Keyring | null;
}

/**
 * Who may use a route. The role `anybody` needs no token, and `known` accepts every valid token.
 * `scoped` says whether a token with a scope is admitted.
 */
export type AccessRule = Pick<Route, 'role' | 'grant' | 'scoped' | 'path'> & {
  readonly method: string;
};

/** What a server needs of an authorizer. */
export type Admission = Pick<Authorizer, 'admit' | 'knows'>;

interface CacheEntry {
  readonly caller: Caller;
  readonly token: Token;
}

/** After this long without a leader, a manager may not know that a token was revoked. */
const LEADERLESS_MS = 10_000;
/** These routes work even then. Workers' connections must stay open for the next leader. */
const ROLES_WITHOUT_LEADER: readonly RequiredRole[] = ['metrics', 'read', 'known', 'worker'];
const CHECK_INTERVAL_MS = 1000;
const MAX_CACHED_TOKENS = 10_000;
const LEADERLESS_RETRY_AFTER_MS = 1000;
const FIRST_TOKEN_RETRY_AFTER_MS = 100;

/** Decides which caller may use a route. PERF: a token is hashed only at its first request. */
export class Authorizer {
  readonly #options: AuthorizerOptions;
  /** The cluster's digest, as it appears in tokens. */
  readonly cluster: string;
  /** Keyed by the whole authorization header. */
  readonly #cache = new Map<string, CacheEntry>();
  readonly #authorizedSockets = new WeakSet<Socket>();
  readonly #certificates: CertificateVerifier;
  #leaderSeenAt: number;
  #timer: Timer;

  constructor(options: AuthorizerOptions) {
    this.#options = options;
    this.#certificates = new CertificateVerifier(options);
    this.cluster = clusterDigest(options.replica.config.clusterId);
    this.#leaderSeenAt = options.clock.nowMs();
    this.#timer = atNextPeriod(options.clock, CHECK_INTERVAL_MS, () => this.#checkLeader());
  }

  close(): void {
    this.#timer.cancel();
  }

  /** Whether an earlier request on this connection has been authorized. */
  knows(socket: Socket): boolean {
    return this.#authorizedSockets.has(socket);
  }

  /**
   * Returns the caller, or throws a QuorateError. If the latest state must be read first, for
   * example because the token is unknown, the result is a promise, which may reject with that
   * error. `socket` is null for a call within the process.
   */
  admit(
    rule: AccessRule,
    authorization: string | undefined,
    socket: Socket | null,
  ): Caller | Promise<Caller> {
    if (rule.role === 'anybody') return ANONYMOUS;

    const caller = this.#authenticate(rule, authorization, socket);
    const accept = (known: Caller): Caller => {
      if (socket !== null) this.#authorizedSockets.add(socket);
      if (known.queues !== undefined && rule.scoped === 'deny')
        throw outOfScope(known, `${rule.method} ${rule.path}`);
      return known;
    };
    return caller instanceof Promise ? caller.then(accept) : accept(caller);
  }

  #authenticate(
    rule: AccessRule,
    authorization: string | undefined,
    socket: Socket | null,
  ): Caller | Promise<Caller> {
    const { replica } = this.#options;
    const isRenewal = rule.path === routes.issueCertificate.path;
    const machine =
      authenticateNode(replica, authorization) ??
      this.#certificates.authenticate(socket, authorization, isRenewal);
    if (machine instanceof Promise)
      return machine.then((caller) => this.#authorize(rule, this.#withScope(caller)));
    if (machine !== null) return this.#authorize(rule, this.#withScope(machine));
    return this.#authenticateByToken(rule, authorization);
  }

  #authenticateByToken(
    rule: AccessRule,
    authorization: string | undefined,
  ): Caller | Promise<Caller> {
    if (authorization === undefined) {
      const usesTls = this.#options.ring !== null;
      const mayBeFounder = !usesTls && rule.role === 'manager' && this.#isBootstrapping;
      if (mayBeFounder) return ANONYMOUS;
      throw new QuorateError(
        'tokenMissing',
        `this manager requires a token: ${TOKEN_HINT}; over HTTP the header authorization: Bearer TOKEN`,
      );
    }

    const known = this.#lookUp(authorization);
    return known !== null
      ? this.#authorize(rule, known)
      : this.#lookUpLatest(authorization).then((caller) => this.#authorize(rule, caller));
  }

  /** A worker's certificate has the scope of the token that obtained it. */
  #withScope(caller: Caller): Caller {
    const owner = this.#options.replica.state.access.nodeOwners.get(caller.boundTo as NodeId);
    const queues = caller.role === 'worker' ? owner?.token.queues : undefined;
    return queues === undefined ? caller : { ...caller, queues };
  }

  /**
   * Whether some expected managers have not joined yet. They have no tokens, so their requests are
   * admitted without one, and the handler accepts only the expected names.
   */
  get #isBootstrapping(): boolean {
    return !this.#options.replica.members.book.managers.every(hasJoined);
  }

  #checkLeader(): void {
    this.#timer = atNextPeriod(this.#options.clock, CHECK_INTERVAL_MS, () => this.#checkLeader());
    if (this.#options.replica.leaderId !== NO_SERVER)
      this.#leaderSeenAt = this.#options.clock.nowMs();
  }

  /**
   * Returns the caller. Throws if the caller lacks the role or a required certificate, or if this
   * manager has had no leader for too long to trust its list of tokens.
   */
  #authorize(rule: AccessRule, caller: Caller): Caller {
    const { role: requiredRole, grant } = rule;
    if (!hasRoleOrGrant(caller, rule)) throw permissionDenied(caller, requiredRole, grant);

    const { clock, replica, ring: keyring } = this.#options;
    const needsCertificate = requiredRole === 'worker' && keyring !== null;
    const hasOnlyJoinToken = caller.boundTo === null && caller.role !== 'admin';
    if (needsCertificate && hasOnlyJoinToken)
      throw new QuorateError(
        'permissionDenied',
        `join token ${caller.name} only obtains a certificate (POST /v1/certificates): connect with that certificate. ${PROXY_HINT}`,
      );

    const lacksLeader =
      replica.leaderId === NO_SERVER && !ROLES_WITHOUT_LEADER.includes(requiredRole);
    if (lacksLeader && clock.nowMs() - this.#leaderSeenAt > LEADERLESS_MS)
      throw new QuorateError(
        'noLeader',
        'this manager has known no leader for more than 10 s, and allows only reads until it does',
        LEADERLESS_RETRY_AFTER_MS,
      );
    return caller;
  }

  /**
   * Null if this manager knows no such valid token or login. Throws for a malformed or foreign
   * token.
   */
  #lookUp(authorization: string): Caller | null {
    const found = this.#cache.get(authorization);
    if (found !== undefined) {
      if (this.#isValid(found.token)) return found.caller;
      this.#cache.delete(authorization);
    }

    const login = parseLogin(authorization);
    if (login !== null) return this.#lookUpLogin(login.tokenId, login.hash, authorization);

    const parsed = this.#parse(authorization);
    const { console } = this.#options;
    const token =
      parsed.id === console.id ? console : this.#options.replica.state.access.tokens.get(parsed.id);
    if (token === undefined || !hasSecret(token, parsed)) return null;
    return this.#addToCache(authorization, token);
  }

  /** Returns null if the login or its token has ended. */
  #lookUpLogin(tokenId: string, hash: string, authorization: string): Caller | null {
    const { replica } = this.#options;
    const token = replica.state.access.tokens.get(tokenId);
    const login = token?.logins?.find((item) => item.hash === hash);
    if (token === undefined || login === undefined) return null;

    const expiresAt = Math.min(login.expiresAt, token.expiresAt ?? Number.POSITIVE_INFINITY);
    return expiresAt <= replica.dateMs() ? null : toCaller(token, authorization);
  }

  #isValid(token: Token): boolean {
    const { console, replica } = this.#options;
    if (token.expiresAt !== null && token.expiresAt <= replica.dateMs()) return false;
    // The token of a removed agent is invalid at once, although the leader revokes it only later.
    if (token.manager !== undefined && !replica.members.hasName(token.manager)) return false;
    return token === console || replica.state.access.tokens.get(token.id)?.hash === token.hash;
  }

  #addToCache(authorization: string, token: Token): Caller | null {
    if (!this.#isValid(token)) return null;
    const caller = toCaller(token, authorization);
    if (this.#cache.size >= MAX_CACHED_TOKENS) this.#cache.clear();
    this.#cache.set(authorization, { caller, token });
    return caller;
  }

  #parse(authorization: string): NonNullable<ReturnType<typeof parseToken>> {
    const parsed = parseToken(/^Bearer (\S+)$/i.exec(authorization)?.[1] ?? '');
    if (parsed === null)
      throw new QuorateError(
        'tokenInvalid',
        'the header authorization has no valid token: it must be Bearer, a space, and the whole token',
      );
    if (parsed.cluster !== this.cluster)
      throw new QuorateError(
        'tokenWrongCluster',
        `token ${parsed.id} belongs to another cluster, and this is cluster ${this.#options.replica.config.clusterId}`,
      );
    return parsed;
  }

  /** An unknown token may be new, so the manager first reads the latest state. */
  async #lookUpLatest(authorization: string): Promise<Caller> {
    const { replica } = this.#options;
    await replica.read();
    const caller = this.#lookUp(authorization);
    if (caller !== null) return caller;

    if (parseLogin(authorization) !== null)
      throw new QuorateError(
        'tokenInvalid',
        'this login has ended: log in again with a valid token',
      );

    const { id, role } = this.#parse(authorization);
    if (this.#options.isPending(id))
      throw new QuorateError(
        'noLeader',
        'this cluster has just been bootstrapped, and its first token will work in a moment',
        FIRST_TOKEN_RETRY_AFTER_MS,
      );
    throw invalidToken(id, role);
  }
}

function toCaller(token: Token, authorization: string): Caller {
  const { name, role, id, queues, controlsQueues } = token;
  return {
    name,
    role,
    boundTo: null,
    token: id,
    queues,
    authorization,
    ...(controlsQueues && { controlsQueues }),
  };
}

function invalidToken(id: string, role: Role): QuorateError {
  const hint =
    role === 'admin'
      ? 'Ask another admin for a new one (quorate tokens create). If there is none, run quorate tokens reset --data-dir DIR on the machine of the leader'
      : shell`Ask an admin for a new one: quorate tokens create NAME --role ${role}`;
  return new QuorateError(
    'tokenInvalid',
    `token ${id} is not valid: it was revoked, or has expired. ${hint}`,
  );
}
