import { shareAcrossCopies } from '../model/shared-class.js';
import type { Problem } from '../protocol/errors.js';
import { DEFAULT_RETRY_WINDOW_MS } from '../protocol/routes.js';
import type { LeaderResponse } from '../protocol/schemas/cluster.js';
import { type ClusterRef, compareClusters } from '../protocol/timeline.js';
import type { RequestResult, UnaryTransport, Unreachable } from '../protocol/transport.js';
import type { Clock, Timer } from '../shared/clock.js';
import { jitter, type Random } from '../shared/random.js';
import { type AddressPolicy, createAddressPolicy } from './learned-address.js';
import { getSocketPath } from './unix-socket.js';

/**
 * While no leader is known, all managers are asked every SEARCH_MS. After SEARCH_FAST_MS, the
 * interval grows up to MAX_SEARCH_MS. An election takes a few hundred milliseconds, and the short
 * interval lets a client find the winner within tens of milliseconds.
 */
const SEARCH_MS = 30;
const MAX_SEARCH_MS = 500;
const SEARCH_FAST_MS = 3000;
/**
 * An overloaded cluster may have thousands of clients, whose probes would hold up the election. So
 * those clients pause for up to this long before each round of probes, including the first round.
 */
const BUSY_SEARCH_MS = 1500;

/** A slow manager gets a longer timeout, because each timeout costs it a new TLS handshake. */
const PROBE_TIMEOUT_MS = 1000;
const MAX_PROBE_TIMEOUT_MS = 4000;
/** A probe that has timed out keeps its connection until this long after its start. */
const LATE_PROBE_MS = 8000;
/** A manager responds to a probe before all other work, so a slower response suggests an overload. */
const SLOW_PROBE_MS = 750;
/** How long managers that still name a failed leader are ignored, unless the term is newer. */
const DISTRUST_OTHERS_MS = 1000;
/** How long a failed manager's own claim to lead is ignored: a new leader needs one round trip. */
const DISTRUST_SELF_MS = 25;
/** After this long without a leader an older term is accepted: a new cluster starts at term 1. */
const TERM_RESET_MS = 5000;
const CONNECT_BACKOFF_MS = 250;
const MAX_ADDRESSES = 32;
/** The cluster counts as overloaded for this long after the latest sign of an overload. */
const BUSY_MS = 15_000;

/** What the client knows of one manager. */
interface ManagerState {
  readonly address: string;
  /** False for an address that a manager has named. */
  readonly isGiven: boolean;
  /** Whether this address has ever answered a probe as a manager of this cluster. */
  hasAnswered: boolean;
  /** Whether a manager has named this address, which therefore is not that of a proxy. */
  isNamed: boolean;
  /** Whether its last response to a probe came from another cluster. */
  isForeign: boolean;
  probing: boolean;
  /** When the manager last responded to a probe only after SLOW_PROBE_MS. */
  slowAt: number;
  probeTimeoutMs: number;
  /** The manager is not asked before this time. */
  nextProbeAt: number;
  /** Its last response or error, for error messages. */
  status: string;
  /** When the last attempt ended without a response. Otherwise -Infinity. */
  unreachableAt: number;
  /** Why the manager can never respond, or null. */
  permanent: Problem | null;
  failedAt: number;
  failedTerm: number;
  retryWindowMs?: number;
}

interface Waiter {
  readonly startedAt: number;
  readonly resolve: (address: string | null) => void;
  timer: Timer | null;
}

/** An address of a manager is not valid. */
export class AddressError extends TypeError {
  /** A stable code that programs can check, like the `code` of a QuorateError. */
  readonly code = 'invalidConfig';
}
shareAcrossCopies(AddressError, 'AddressError');

function checkAddress(address: string): void {
  const url = URL.canParse(address) ? new URL(address) : null;
  if (
    url === null ||
    !/^http(s|\+unix)?:$/.test(url.protocol) ||
    !/^\/*$/.test(url.pathname) ||
    url.search !== '' ||
    url.hash !== ''
  )
    throw new AddressError(
      `managers: ${JSON.stringify(address)} is not the base URL of a manager, such as http://127.0.0.1:7101`,
    );

  // The address is not in the message, because the password would end up in logs.
  if (url.username !== '' || url.password !== '')
    throw new AddressError(
      'managers: an address contains a user or password: remove it, and use a token instead',
    );
}

/** @throws AddressError */
export function checkAddresses(addresses: readonly string[]): void {
  // Callers without TypeScript can pass anything.
  if (!Array.isArray(addresses))
    throw new AddressError(
      'managers: expected an array of base URLs, such as http://127.0.0.1:7101',
    );
  for (const address of addresses) checkAddress(address);
  if (addresses.length === 0)
    throw new AddressError('managers: give at least one address, such as http://127.0.0.1:7101');
}

/**
 * Tracks the managers, finds the leader, and chooses the manager for the next call.
 *
 * Calls go to `target`. When the target fails, `find` sends *probes* (`getLeader` requests) to all
 * managers until one of them names a leader. Some managers will still name the leader that has just
 * failed, so that answer is distrusted for a moment unless its term is newer.
 *
 * An address is either *given* by the user, or *learned* from a manager. A learned address may be
 * unreachable from this network, so it gets calls only after it has answered a probe.
 */
export class Managers {
  /** The leader, or a follower that has forwarded a call. null while no leader is known. */
  target: string | null = null;
  /** The highest known term. */
  term = 0;
  /** The cluster of these managers, or null before the first response. */
  cluster: ClusterRef | null = null;
  /** Whether any call has ever had a response from a manager, even an error. */
  hasResponded = false;
  closed = false;
  readonly #policy: AddressPolicy;
  readonly #transport: UnaryTransport;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #managers = new Map<string, ManagerState>();
  readonly #waiters = new Set<Waiter>();
  #leaderLostAt: number | null = null;
  #polling = false;
  #hasDiscovered = false;
  #nextIndex = 0;
  #busyUntil = Number.NEGATIVE_INFINITY;
  #checking: Promise<void> | null = null;

  constructor(options: {
    readonly addresses: readonly string[];
    readonly transport: UnaryTransport;
    readonly clock: Clock;
    readonly random: Random;
  }) {
    this.#transport = options.transport;
    this.#clock = options.clock;
    this.#random = options.random;

    checkAddresses(options.addresses);
    this.#policy = createAddressPolicy(options.addresses, options.transport.usesSystemCas === true);
    for (const address of options.addresses) this.#getState(address, true);
    this.#nextIndex = options.random.uint32() % this.#managers.size;
  }

  get addresses(): string[] {
    return [...this.#managers.keys()];
  }

  /** The addresses that get calls. A learned address gets only probes until it has answered. */
  get usable(): string[] {
    return [...this.#managers.values()].filter(isUsable).map(({ address }) => address);
  }

  /** Whether there is one address, and no other can be learned, as behind a proxy that ends TLS. */
  get hasNoChoice(): boolean {
    return this.#policy.isFixed && this.#managers.size === 1;
  }

  /** Whether calls may go through a load balancer, which passes each call to a different manager. */
  get mayBeBalanced(): boolean {
    const isProxy = ({ address, isNamed }: ManagerState): boolean =>
      !isNamed && getSocketPath(address) === null;
    const target = this.target === null ? undefined : this.#managers.get(this.target);
    return target === undefined
      ? [...this.#managers.values()].filter(isUsable).every(isProxy)
      : isProxy(target);
  }

  /** Whether every address now leads to a manager of another cluster. */
  get areAllForeign(): boolean {
    return [...this.#managers.values()].filter(isUsable).every(({ isForeign }) => isForeign);
  }

  /**
   * The client's only address, or null if there are several or that address has failed. Any manager
   * forwards calls to the leader, so the first call can go there without waiting for a probe.
   */
  get entry(): string | null {
    const [only] = this.#managers.values();
    return this.#managers.size === 1 && only?.failedAt === Number.NEGATIVE_INFINITY
      ? only.address
      : null;
  }

  /** Whether the last probe of this manager, or the last call that failed there, had no response. */
  isSilent(address: string): boolean {
    return Number.isFinite(this.#managers.get(address)?.unreachableAt);
  }

  learn(addresses: readonly string[]): void {
    for (const address of addresses) this.#learnNamed(address);
  }

  /**
   * Asks one manager for the addresses of the others, so that the client can fail over. Returns
   * false if it is worth asking again.
   */
  async discover(address: string, timeoutMs: number): Promise<boolean> {
    if (this.#policy.isFixed) return true;
    const input = { params: {}, query: {}, body: null };
    const [result] = await Promise.all([
      this.#transport.call(address, 'getCluster', input, { timeoutMs }),
      this.cluster === null && this.check(),
    ]);

    // A wrong address may belong to any HTTP server.
    if (result.kind === 'ok' && Array.isArray(result.response?.managers))
      this.learn(result.response.managers.map((each) => each.address));
    return result.kind === 'rejected' ? result.problem.code !== 'overloaded' : result.kind === 'ok';
  }

  /**
   * Asks once for the other managers if the client has only one address, and so cannot fail over.
   */
  async discoverOnce(address: string, timeoutMs: number): Promise<void> {
    if (this.#hasDiscovered || this.#managers.size > 1) return;
    this.#hasDiscovered = true;
    this.#hasDiscovered = await this.discover(address, timeoutMs);
  }

  /** The shortest time for which a manager has said that it remembers a submit. */
  get retryWindowMs(): number {
    const known = [...this.#managers.values()].flatMap((each) => each.retryWindowMs ?? []);
    return known.length === 0 ? DEFAULT_RETRY_WINDOW_MS : Math.min(...known);
  }

  /** Whether the cluster was overloaded a moment ago. The client then asks less often who leads. */
  get isBusy(): boolean {
    return this.#clock.nowMs() < this.#busyUntil;
  }

  /** Reports that an overloaded manager has delayed or rejected a call. */
  markBusy(): void {
    this.#busyUntil = this.#clock.nowMs() + BUSY_MS;
  }

  /** Reports that `address` served a call. */
  succeeded(address: string): void {
    this.#leaderLostAt = null;
    if (this.target === null) this.#setTarget(address);
  }

  /** Reports that `address` could not serve a call, because it knows no leader or shuts down. */
  failed(address: string, status: string): void {
    const manager = this.#getState(address);
    if (manager !== null) {
      manager.status = status;
      manager.unreachableAt = Number.NEGATIVE_INFINITY;
      manager.failedAt = this.#clock.nowMs();
      manager.failedTerm = this.term;
    }

    if (this.target === address) {
      this.target = null;
      this.#leaderLostAt ??= this.#clock.nowMs();
    }
  }

  /** Reports that `address` did not respond. */
  markUnreachable(address: string, { reason, permanent, retryAfterMs }: Unreachable): void {
    const manager = this.#managers.get(address);
    if (manager === undefined) return;
    manager.status = `not reached (${reason})`;

    // A proxy at the only usable address has reported the error. Do not search for a leader: the
    // proxy chooses another manager by itself, and probes would use up its rate limit.
    if (retryAfterMs !== undefined && this.usable.length === 1) {
      this.#probeLearned();
      return;
    }

    this.failed(address, manager.status);
    manager.unreachableAt = this.#clock.nowMs();
    manager.permanent = permanent ?? null;
  }

  /**
   * Returns a permanent error if every manager has been found unreachable since `startedAt`, and at
   * least one of them for a reason that no retry can fix, such as an untrusted certificate.
   */
  permanentErrorSince(startedAt: number): Problem | null {
    let rejection: Problem | null = null;
    for (const manager of this.#managers.values()) {
      if (manager.unreachableAt <= startedAt) return null;
      // From this network, a learned address may lead to an unrelated server.
      if (isUsable(manager)) rejection ??= manager.permanent;
    }
    return rejection;
  }

  /**
   * Asks all managers until one names a leader, and resolves with it. Resolves with null after
   * `timeoutMs` (null for no limit), after close(), and when permanentErrorSince() has a reason to
   * stop.
   */
  find(timeoutMs: number | null): Promise<string | null> {
    if (this.target !== null || this.closed)
      return Promise.resolve(this.closed ? null : this.target);

    return new Promise((resolve) => {
      const waiter: Waiter = { startedAt: this.#clock.nowMs(), resolve, timer: null };
      if (timeoutMs !== null) {
        waiter.timer = this.#clock.after(timeoutMs, () => {
          this.#waiters.delete(waiter);
          resolve(null);
        });
      }
      this.#waiters.add(waiter);
      if (this.#polling) return;

      this.#polling = true;
      if (this.isBusy) this.#searchAfter(BUSY_SEARCH_MS);
      else this.#search();
    });
  }

  /**
   * Asks the managers once for a newer leader than `target`. Waits for at most 300 ms. `waitingAt`
   * is the address at which the caller is waiting for a response.
   */
  check(waitingAt?: string): Promise<void> {
    this.#checking ??= new Promise<void>((resolve) => {
      const timer = this.#clock.after(CHECK_MS, resolve);
      this.#probeLearned();
      void Promise.all(this.#chooseToCheck(waitingAt).map((manager) => this.#probe(manager))).then(
        () => {
          timer.cancel();
          resolve();
        },
      );
    }).then(() => {
      this.#checking = null;
    });
    return this.#checking;
  }

  /**
   * Leaves out a leader at which a call is waiting. The probe would cost that leader a second
   * connection, and if the leader has been replaced, the other managers will say so.
   */
  #chooseToCheck(waitingAt: string | undefined): ManagerState[] {
    const usable = [...this.#managers.values()].filter(isUsable);
    const others = usable.filter(({ address }) => address !== waitingAt);
    const canAskOthers = others.some(
      ({ address, hasAnswered, probing }) => probing || (hasAnswered && !this.isSilent(address)),
    );
    return waitingAt === this.target && canAskOthers ? others : usable;
  }

  /** Returns each usable manager in turn. Followers forward the calls that need a leader. */
  next(): string {
    this.#probeLearned();
    const addresses = this.usable;
    return addresses[this.#nextIndex++ % addresses.length] as string;
  }

  get searching(): boolean {
    return this.target === null && this.#leaderLostAt !== null;
  }

  /** The last response or error of each manager, for error messages. */
  summary(): string {
    return [...this.#managers.values()]
      .map((manager) => `${manager.address}: ${manager.status}`)
      .join('; ');
  }

  close(): void {
    this.closed = true;
    this.#wake(null);
  }

  #search(): void {
    if (this.#waiters.size === 0 || this.closed) {
      this.#polling = false;
      return;
    }

    const nowMs = this.#clock.nowMs();
    this.#leaderLostAt ??= nowMs;
    for (const manager of this.#managers.values()) void this.#probe(manager);
    this.#searchAfter(this.isBusy ? BUSY_SEARCH_MS : searchPauseMs(nowMs - this.#leaderLostAt));
  }

  #searchAfter(pauseMs: number): void {
    this.#clock.after(jitter(this.#random, pauseMs), () => this.#search());
  }

  #probeLearned(): void {
    for (const manager of this.#managers.values())
      if (!isUsable(manager)) void this.#probe(manager);
  }

  /** Each manager has one probe at a time with its own timeout, so none can delay the others. */
  async #probe(manager: ManagerState): Promise<void> {
    if (manager.probing || this.closed || this.#clock.nowMs() < manager.nextProbeAt) return;
    manager.probing = true;
    const startedAt = this.#clock.nowMs();
    const result = await this.#askForLeader(manager);
    const tookMs = this.#clock.nowMs() - startedAt;
    manager.probing = false;

    if (/^https:/.test(manager.address))
      manager.probeTimeoutMs = Math.min(MAX_PROBE_TIMEOUT_MS, PROBE_TIMEOUT_MS + 4 * tookMs);
    this.#onResponse(manager, result);
    if (result.kind === 'ok' && tookMs > SLOW_PROBE_MS) this.#onSlowProbe(manager);
  }

  /** A single slow follower is no sign of an overload. It may have been frozen, or be starting. */
  #onSlowProbe(manager: ManagerState): void {
    const nowMs = this.#clock.nowMs();
    manager.slowAt = nowMs;

    const slow = [...this.#managers.values()].filter(({ slowAt }) => nowMs - slowAt < BUSY_MS);
    if (manager.address === this.target || slow.length > 1) this.markBusy();
  }

  /**
   * After the probe's timeout, the manager counts as silent, but the probe stays open. If a crowd of
   * clients hung up and connected again, the manager would do nothing but accept dead connections.
   * A client with only one address does hang up, because a proxy may then pick another manager.
   */
  async #askForLeader(manager: ManagerState): Promise<RequestResult<'getLeader'>> {
    const { address, probeTimeoutMs } = manager;
    const query = this.cluster === null ? {} : { cluster: this.cluster.id };
    const ask = (timeoutMs: number) =>
      this.#transport.call(address, 'getLeader', { params: {}, query, body: null }, { timeoutMs });
    if (this.usable.length === 1) return ask(probeTimeoutMs);

    const reason = `no response within ${Math.round(probeTimeoutMs)} ms`;
    const timer = this.#clock.after(probeTimeoutMs, () =>
      this.#onResponse(manager, { kind: 'unreachable', sent: true, reason }),
    );
    const result = await ask(LATE_PROBE_MS);
    timer.cancel();
    return result;
  }

  #onResponse(manager: ManagerState, result: RequestResult<'getLeader'>): void {
    manager.isForeign = false;
    manager.unreachableAt =
      result.kind === 'unreachable' ? this.#clock.nowMs() : Number.NEGATIVE_INFINITY;

    if (result.kind === 'unreachable') {
      manager.status = `not reached (${result.reason})`;
      manager.permanent = result.permanent ?? null;
      this.#wake(null, ({ startedAt }) => this.permanentErrorSince(startedAt) !== null);
      // Pause the probes, because no manager is listening there. A manager needs time to start, and
      // failed connects are expensive.
      if (!result.sent || result.retryAfterMs !== undefined)
        manager.nextProbeAt = this.#clock.nowMs() + jitter(this.#random, CONNECT_BACKOFF_MS);
    } else if (result.kind === 'rejected')
      manager.status = `${result.problem.code} (${result.problem.detail})`;
    else if (!isLeaderResponse(result.response))
      manager.status = 'is not a Quorate manager (unexpected response to GET /v1/leader)';
    else if (!this.#isOurs(result.response.cluster)) {
      const { id, timeline } = result.response.cluster;
      manager.isForeign = id !== this.cluster?.id;
      manager.status = `belongs to cluster ${id} in timeline ${timeline}, not to ${this.cluster?.id} in timeline ${this.cluster?.timeline}`;
    } else {
      const { leader, term, retryWindowMs } = result.response;
      manager.retryWindowMs = retryWindowMs;
      manager.status =
        leader === null
          ? `knows no leader in term ${term}`
          : `says ${leader.address} leads term ${term}`;
      if (leader !== null) this.#onLeaderNamed(leader.address, term, manager);
      manager.hasAnswered = true;
    }
  }

  /** The client stays with the first cluster that responds, and follows it to newer timelines. */
  #isOurs(cluster: ClusterRef): boolean {
    const order = this.cluster === null ? 'newer' : compareClusters(this.cluster, cluster);
    if (order === 'newer') {
      this.cluster = cluster;
      // Terms continue in a new timeline, but leaders of the old one must not count.
      this.term = 0;
    }
    return order === 'newer' || order === 'same';
  }

  #onLeaderNamed(leader: string, term: number, reporter: ManagerState): void {
    const nowMs = this.#clock.nowMs();
    if (
      term < this.term &&
      (this.#leaderLostAt === null || nowMs - this.#leaderLostAt < TERM_RESET_MS)
    )
      return;

    const named = this.#learnNamed(leader);
    // The leader's own response will free the probe's connection. A call that did not wait for that
    // response would open a second connection, and so would every other client of the crowd.
    if (this.isBusy && this.target === null && named?.probing) return;

    const isDirect = named !== null && (named === reporter || named.hasAnswered);
    let distrustMs = named === reporter ? DISTRUST_SELF_MS : DISTRUST_OTHERS_MS;
    if (!isDirect) {
      // If the leader has a given address, it was probed together with the reporter. Give the
      // leader until the next round to answer for itself.
      if (named?.isGiven && named.probing && !reporter.hasAnswered) return;
      // Until the leader has answered a probe, calls go to the reporter, which forwards them.
      if (named !== null) void this.#probe(named);
      if (this.target !== null && term === this.term) return;
      // The longer forwarding has failed, the longer the pause before the next try.
      const failingMs = reporter.failedAt - (this.#leaderLostAt ?? nowMs);
      distrustMs = Math.min(DISTRUST_OTHERS_MS, Math.max(DISTRUST_SELF_MS, failingMs));
    }

    const manager = isDirect ? named : reporter;
    if (term <= manager.failedTerm && nowMs - manager.failedAt < distrustMs) return;
    this.term = term;
    if (this.target !== manager.address) this.#setTarget(manager.address);
  }

  #setTarget(address: string): void {
    this.target = address;
    this.#wake(address);
  }

  #wake(address: string | null, matches = (_waiter: Waiter): boolean => true): void {
    for (const waiter of [...this.#waiters].filter(matches)) {
      this.#waiters.delete(waiter);
      waiter.timer?.cancel();
      waiter.resolve(address);
    }
  }

  #learnNamed(address: string): ManagerState | null {
    const manager = this.#getState(address);
    if (manager !== null) manager.isNamed = true;
    return manager;
  }

  #getState(url: string, isGiven = false): ManagerState | null {
    const address = url.replace(/\/+$/, '');
    let manager = this.#managers.get(address);
    if (manager === undefined) {
      if (this.#managers.size >= MAX_ADDRESSES || !(isGiven || this.#policy.allows(address)))
        return null;
      manager = {
        address,
        isGiven,
        hasAnswered: false,
        isNamed: false,
        isForeign: false,
        probing: false,
        slowAt: Number.NEGATIVE_INFINITY,
        probeTimeoutMs: PROBE_TIMEOUT_MS,
        nextProbeAt: 0,
        status: 'not asked yet',
        unreachableAt: Number.NEGATIVE_INFINITY,
        permanent: null,
        failedAt: Number.NEGATIVE_INFINITY,
        failedTerm: 0,
      };
      this.#managers.set(address, manager);
    }
    return manager;
  }
}

const isUsable = (manager: ManagerState): boolean => manager.isGiven || manager.hasAnswered;

/** A wrong address may belong to any HTTP server. */
const isLeaderResponse = (response: Partial<LeaderResponse> | null): boolean =>
  typeof response?.term === 'number' &&
  typeof response.cluster?.id === 'string' &&
  typeof response.cluster.timeline === 'string' &&
  (response.leader === null || typeof response.leader?.address === 'string');

const CHECK_MS = 300;

const searchPauseMs = (lostMs: number): number =>
  lostMs < SEARCH_FAST_MS
    ? SEARCH_MS
    : Math.min(MAX_SEARCH_MS, SEARCH_MS * 2 ** (1 + (lostMs - SEARCH_FAST_MS) / 1000));
