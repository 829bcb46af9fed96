import type { Socket } from 'node:net';
import type { Role, Token } from '../../../model/access.js';
import type { Clock, Timer } from '../../../clock.js';
import type { Transport } from '../../../protocol/transport.js';
import { TOKEN_HINT, QuorateError } from '../../../protocol/errors.js';
import type { RequiredRole } from '../../../protocol/routes.js';
import { parseToken } from '../../../protocol/token.js';
import type { Keyring } from '../../keys/keyring.js';
import { hasJoined } from '../../members/address-book.js';
import { parseLogin } from '../../keys/login.js';
import { clusterDigest, hasSecret } from '../../keys/token.js';
import type { Replica } from '../../replica/replica.js';
import { CertificateVerifier, passedOn } from './client-certificate.js';
import { allows, ANYBODY, type Caller, permissionDenied } from './roles.js';

export interface GateOptions {
  readonly replica: Replica;
  /** For a witness, which has no tokens and must ask the leader. */
  readonly call: Transport;
  readonly clock: Clock;
  /**
   * The token in the files of this manager (keys/console.ts), for an operator who can read them.
   */
  readonly console: Token;
  /** Whether the token with this id is being written to the cluster's state. */
  readonly isComing: (id: string) => boolean;
  /** null if this manager does not use TLS, so that there are no certificates. */
  readonly ring: Keyring | null;
}

interface Seen {
  readonly caller: Caller;
  readonly token: Token;
  /** How long a witness can use the answer of the leader. null for a token from the state. */
  readonly untilMs: number | null;
}

/** After this long without a leader, a manager may not know that a token was revoked. */
const LEADERLESS_MS = 10_000;
const CHECK_MS = 1000;
const SEEN_MAX = 10_000;
/** How long a witness uses an answer of the leader. */
const CACHED_MS = 3000;
const ASK_MS = 2000;

/**
 * Decides which caller may use a route. A manager without a gate allows everything. PERF: a token
 * is hashed only at its first request. After that a request costs two look-ups.
 */
export class Gate {
  readonly #options: GateOptions;
  /** The cluster in the format of tokens. */
  readonly cluster: string;
  /** By the complete header. */
  readonly #seen = new Map<string, Seen>();
  readonly #known = new WeakSet<Socket>();
  readonly #certificates: CertificateVerifier;
  #leaderSeenMs: number;
  #timer: Timer;

  constructor(options: GateOptions) {
    this.#options = options;
    this.#certificates = new CertificateVerifier(options);
    this.cluster = clusterDigest(options.replica.config.clusterId);
    this.#leaderSeenMs = options.clock.nowMs();
    this.#timer = options.clock.after(CHECK_MS, () => this.#checkLeader());
  }

  close(): void {
    this.#timer.cancel();
  }

  /** Whether a request on this connection was allowed. */
  knows(socket: Socket): boolean {
    return this.#known.has(socket);
  }

  /**
   * Returns the caller. Throws a QuorateError, or rejects with it if another manager had to be
   * asked.
   */
  admit(need: RequiredRole, authorization: string | undefined, socket: Socket): Caller | Promise<Caller> {
    if (need === 'anybody') return ANYBODY;
    const caller = this.#callerOf(need, authorization, socket);
    if (!(caller instanceof Promise)) this.#known.add(socket);
    else caller.then(() => this.#known.add(socket)).catch(() => {});
    return caller;
  }

  #callerOf(
    need: RequiredRole,
    authorization: string | undefined,
    socket: Socket,
  ): Caller | Promise<Caller> {
    const { ring } = this.#options;
    const certified = this.#certificates.authenticate(
      socket,
      authorization,
      need === 'certificate',
    );
    if (certified instanceof Promise)
      return certified.then((caller) => this.#allowed(need, caller));
    if (certified !== null) return this.#allowed(need, certified);
    if (ring === null && need === 'manager' && authorization === undefined && this.#expects)
      return ANYBODY;
    if (authorization === undefined)
      throw new QuorateError(
        'tokenMissing',
        `this manager requires a token: ${TOKEN_HINT}; over HTTP the header authorization: Bearer TOKEN`,
      );
    const known = this.#remembered(authorization);
    return known !== null
      ? this.#allowed(need, known)
      : this.#ask(authorization).then((caller) => this.#allowed(need, caller));
  }

  /**
   * Managers that found a cluster together have no tokens yet. The handler accepts only the
   * expected names.
   */
  get #expects(): boolean {
    return !this.#options.replica.members.book.managers.every(hasJoined);
  }

  #checkLeader(): void {
    this.#timer = this.#options.clock.after(CHECK_MS, () => this.#checkLeader());
    if (this.#options.replica.leaderId !== 0) this.#leaderSeenMs = this.#options.clock.nowMs();
  }

  #allowed(need: RequiredRole, caller: Caller): Caller {
    if (!allows(caller.role, need)) throw permissionDenied(caller, need);
    const { clock, replica, ring } = this.#options;
    if (need === 'worker' && ring !== null && caller.boundTo === null && caller.role !== 'admin')
      throw new QuorateError(
        'permissionDenied',
        `join token ${caller.name} only obtains a certificate (POST /v1/certificates): connect with that certificate`,
      );
    // Workers can do nothing without a leader, but their lines must stay open for the next one.
    if (
      need !== 'metrics' &&
      need !== 'read' &&
      need !== 'worker' &&
      replica.leaderId === 0 &&
      clock.nowMs() - this.#leaderSeenMs > LEADERLESS_MS
    )
      throw new QuorateError(
        'noLeader',
        'this manager has known no leader for more than 10 s, and allows only reads until it does',
        1000,
      );
    return caller;
  }

  #remembered(authorization: string): Caller | null {
    const found = this.#seen.get(authorization);
    if (found !== undefined) {
      if (this.#counts(found)) return found.caller;
      this.#seen.delete(authorization);
    }
    const login = parseLogin(authorization);
    if (login !== null) return this.#loggedIn(login.tokenId, login.hash, authorization);
    const given = this.#parse(authorization);
    const { console } = this.#options;
    const token =
      given.id === console.id ? console : this.#options.replica.state.access.tokens.get(given.id);
    if (token === undefined || !hasSecret(token, given)) return null;
    return this.#remember(authorization, token, null);
  }

  /** Returns null if the login or its token has ended. */
  #loggedIn(tokenId: string, hash: string, authorization: string): Caller | null {
    const { replica } = this.#options;
    const token = replica.state.access.tokens.get(tokenId);
    const login = token?.logins?.find((each) => each.hash === hash);
    if (
      token === undefined ||
      login === undefined ||
      Math.min(login.expiresAt, token.expiresAt ?? login.expiresAt) <= replica.dateMs()
    )
      return null;
    return { ...ANYBODY, name: token.name, role: token.role, token: token.id, authorization };
  }

  #counts({ token, untilMs }: Seen): boolean {
    const { clock, console, replica } = this.#options;
    if (token.expiresAt !== null && token.expiresAt <= replica.dateMs()) return false;
    if (untilMs !== null) return clock.nowMs() < untilMs;
    return token === console || replica.state.access.tokens.get(token.id)?.hash === token.hash;
  }

  #remember(authorization: string, token: Token, untilMs: number | null): Caller | null {
    const caller: Caller = {
      name: token.name,
      role: token.role,
      boundTo: null,
      token: token.id,
      authorization,
    };
    // The leader does not know the console token of this manager, but trusts its certificate.
    const local = token === this.#options.console && this.#options.ring !== null;
    const seen: Seen = {
      caller: local ? { ...caller, authorization: passedOn(caller) } : caller,
      token,
      untilMs,
    };
    if (!this.#counts(seen)) return null;
    if (this.#seen.size >= SEEN_MAX) this.#seen.clear();
    this.#seen.set(authorization, seen);
    return seen.caller;
  }

  #parse(authorization: string): NonNullable<ReturnType<typeof parseToken>> {
    const given = parseToken(/^Bearer (\S+)$/i.exec(authorization)?.[1] ?? '');
    if (given === null)
      throw new QuorateError(
        'tokenInvalid',
        'the header authorization has no valid token: it must be Bearer, a space, and the whole token',
      );
    if (given.cluster !== this.cluster)
      throw new QuorateError(
        'tokenWrongCluster',
        `token ${given.id} belongs to another cluster, and this is cluster ${this.#options.replica.config.clusterId}`,
      );
    return given;
  }

  /** An unknown token may be new, so the manager first reads the latest state. */
  async #ask(authorization: string): Promise<Caller> {
    const { replica } = this.#options;
    if (replica.isWitness) return this.#askLeader(authorization);
    await replica.read();
    const caller = this.#remembered(authorization);
    if (caller !== null) return caller;
    if (parseLogin(authorization) !== null)
      throw new QuorateError(
        'tokenInvalid',
        'this login has ended: log in again with a valid token',
      );
    const { id, role } = this.#parse(authorization);
    if (this.#options.isComing(id))
      throw new QuorateError(
        'noLeader',
        'this cluster has just been founded, and its first token will work in a moment',
        100,
      );
    throw unknown(id, role);
  }

  async #askLeader(authorization: string): Promise<Caller> {
    const { replica, call, clock } = this.#options;
    const { leader } = replica;
    if (leader === null) throw replica.noLeader();
    const result = await call.call(
      leader.api,
      'whoAmI',
      { params: {}, query: {}, body: null },
      { timeoutMs: ASK_MS, forwarded: true, authorization },
    );
    if (result.kind === 'unreachable')
      throw new QuorateError(
        'noLeader',
        `manager ${leader.name} leads, but did not answer whether this token is valid (${result.reason})`,
        200,
      );
    if (result.kind === 'rejected')
      throw new QuorateError(
        result.problem.code,
        result.problem.detail,
        result.problem.retryAfterMs ?? null,
      );
    const { name, role } = result.response;
    const id = parseLogin(authorization)?.tokenId ?? this.#parse(authorization).id;
    if (role === null)
      throw new QuorateError(
        'tokenInvalid',
        `manager ${leader.name} leads, but does not check tokens: start all managers with --tokens`,
      );
    const token: Token = { id, name, role, hash: '', createdAt: 0, expiresAt: null };
    return this.#remember(authorization, token, clock.nowMs() + CACHED_MS) ?? ANYBODY;
  }
}

function unknown(id: string, role: Role): QuorateError {
  const remedy =
    role === 'admin'
      ? 'Ask another admin for a new one (quorate tokens create). If there is none, run quorate tokens reset --data-dir DIR on the machine of the leader'
      : `Ask an admin for a new one: quorate tokens create NAME --role ${role}`;
  return new QuorateError(
    'tokenInvalid',
    `token ${id} is not valid: it was revoked, or has expired. ${remedy}`,
  );
}
