/*
 * Finds the leader, and chooses the manager for the client's next call.
 *
 * Calls go to the *target*, which is usually the leader. Suppose that the target is killed:
 *
 *   1. A call fails there, and reports that (`failed`, `markUnreachable`). There is now no target.
 *   2. `find` sends rounds of *probes*, which are `getLeader` requests, to all managers.
 *   3. For a moment, the other managers still name the dead leader. The client distrusts them.
 *   4. A manager names the leader of a newer term, which becomes the target (`#onLeaderNamed`).
 *
 * A frozen leader fails no call. So a call that has to wait uses `check`, which is a single round
 * of probes, to learn of a newer leader.
 *
 * - An address is either *given* by the user, or *learned* from a manager. A learned address gets
 *   calls only after it has answered a probe. Until then, a follower forwards the calls.
 * - Each manager has at most one open probe.
 * - While the cluster is *busy*, which means overloaded, the client sends far fewer probes.
 */

import { type ClusterRef, compareClusters } from '../../protocol/cluster-timeline.ts';
import type { Problem } from '../../protocol/errors.ts';
import { UNKNOWN_TERM } from '../../protocol/late-write-headers.ts';
import { DEFAULT_RETRY_WINDOW_MS } from '../../protocol/routes.ts';
import type { LeaderResponse } from '../../protocol/schemas/cluster.ts';
import type { RequestResult, UnaryTransport, Unreachable } from '../../protocol/transport.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { jitter, type Random } from '../../shared/random.ts';
import { isLeaderResponse } from '../transport/response.ts';
import { parseAddresses } from './check-addresses.ts';
import { type AddressPolicy, createAddressPolicy } from './learned-address.ts';
import { ManagerState, NEVER } from './state.ts';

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

/** A probe that has timed out keeps its connection until this long after its start. */
const LATE_PROBE_MS = 8000;
/**
 * A manager responds to a probe before all other work, so a slower response suggests an overload.
 */
const SLOW_PROBE_MS = 750;
/** How long managers that still name a failed leader are ignored, unless the term is newer. */
const DISTRUST_OTHERS_MS = 1000;
/** How long a failed manager's own claim to lead is ignored: a new leader needs one round trip. */
const DISTRUST_SELF_MS = 25;
/** After this long without a leader an older term is accepted: a new cluster starts at term 1. */
const TERM_RESET_MS = 5000;
/** How long `check` waits for its probes. */
const CHECK_MS = 300;
const CONNECT_BACKOFF_MS = 250;
const MAX_ADDRESSES = 32;
/** The cluster counts as overloaded for this long after the latest sign of an overload. */
const BUSY_MS = 15_000;

/** A caller of `find`. */
interface Waiter {
  readonly startedAt: number;
  readonly resolve: (address: string | null) => void;
  timer: Timer | null;
}

export class Managers {
  /** The leader, or a follower that has forwarded a call. null while no leader is known. */
  target: string | null = null;
  /** The highest known term. */
  term = 0;
  /**
   * The term that writes name. Unlike `term`, it also follows the refusal of a write, which does
   * not say who leads.
   */
  writeTerm = UNKNOWN_TERM;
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
  /** When the search for a leader began. It is reset to null when a call succeeds. */
  #leaderLostAt: number | null = null;
  #isSearchRunning = false;
  /** The progress of `discoverOnce`. */
  #discovery: 'needed' | 'running' | 'done' = 'needed';
  /**
   * The position of `next`. It starts at random, so that clients spread over the managers. PERF: the
   * start is chosen at the first use, because a random number makes Node.js load its cryptography.
   */
  #nextIndex: number | null = null;
  #busyUntil = NEVER;
  /** The round of `check` that is under way, which concurrent callers share. */
  #checking: Promise<void> | null = null;
  /** The only request of `learnWriteTerm`. */
  #learningTerm: Promise<void> | null = null;

  constructor(options: {
    readonly addresses: string | readonly string[];
    readonly transport: UnaryTransport;
    readonly clock: Clock;
    readonly random: Random;
  }) {
    this.#transport = options.transport;
    this.#clock = options.clock;
    this.#random = options.random;

    const addresses = parseAddresses(options.addresses, options.transport.usesTls === true);
    this.#policy = createAddressPolicy(addresses, options.transport.usesSystemCas === true);
    for (const address of addresses) this.#findOrAdd(address, 'given');
  }

  get addresses(): string[] {
    return [...this.#managers.keys()];
  }

  /** The addresses that get calls. A learned address gets only probes until it has answered. */
  get usable(): string[] {
    return this.#listUsable().map(({ address }) => address);
  }

  /** Whether there is one address, and no other can be learned, as behind a proxy that ends TLS. */
  get hasNoChoice(): boolean {
    return this.#policy.isFixed && this.#managers.size === 1;
  }

  /**
   * Whether calls may go through a load balancer, which passes each call to a different manager.
   */
  get mayBeBalanced(): boolean {
    const target = this.target === null ? undefined : this.#managers.get(this.target);
    if (target !== undefined) return target.mayBeProxy;
    return this.#listUsable().every(({ mayBeProxy }) => mayBeProxy);
  }

  /** Whether every address now leads to a manager of another cluster. */
  get areAllForeign(): boolean {
    return this.#listUsable().every(({ isForeign }) => isForeign);
  }

  /**
   * The client's only address, or null if there are several or that address has failed. Any manager
   * forwards calls to the leader, so the first call can go there without waiting for a probe.
   */
  get soleAddress(): string | null {
    if (this.#managers.size !== 1) return null;
    const [manager] = this.#managers.values();
    return manager?.failedAt === NEVER ? manager.address : null;
  }

  /**
   * Whether the last probe of this manager, or the last call that failed there, had no response.
   */
  isSilent(address: string): boolean {
    return this.#managers.get(address)?.isSilent === true;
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
    const request = this.#transport.call(address, 'getCluster', input, { timeoutMs });
    // A probe tells the client which cluster it is talking to.
    const probes = this.cluster === null ? this.check() : null;
    const [result] = await Promise.all([request, probes]);

    // A wrong address may belong to any HTTP server.
    if (result.kind === 'ok' && Array.isArray(result.response?.managers))
      this.learn(result.response.managers.map((manager) => manager.address));
    if (result.kind === 'rejected') return result.problem.code !== 'overloaded';
    return result.kind === 'ok';
  }

  /**
   * Asks once for the other managers if the client has only one address, and so cannot fail over.
   */
  async discoverOnce(address: string, timeoutMs: number): Promise<void> {
    if (this.#discovery !== 'needed' || this.#managers.size > 1) return;
    this.#discovery = 'running';
    const isDone = await this.discover(address, timeoutMs);
    this.#discovery = isDone ? 'done' : 'needed';
  }

  /**
   * Asks a manager for the term before the first write. If that fails, the write names
   * UNKNOWN_TERM, and learns the term from its refusal.
   */
  learnWriteTerm(address: string, timeoutMs: number): Promise<void> {
    const input = { params: {}, query: {}, body: null };
    this.#learningTerm ??= this.#transport
      .call(address, 'getLeader', input, { timeoutMs })
      .then((result) => {
        if (result.kind === 'ok' && isLeaderResponse(result.response))
          this.writeTerm = Math.max(this.writeTerm, result.response.term);
      });
    return this.#learningTerm;
  }

  /** The shortest time for which a manager has said that it remembers a submit. */
  get retryWindowMs(): number {
    const known = [...this.#managers.values()].flatMap((manager) => manager.retryWindowMs ?? []);
    return known.length === 0 ? DEFAULT_RETRY_WINDOW_MS : Math.min(...known);
  }

  /** Whether the cluster was overloaded a moment ago. The client then asks less often who leads. */
  get isBusy(): boolean {
    return this.#clock.nowMs() < this.#busyUntil;
  }

  /**
   * Whether the client is probing several managers, and none of them has ever answered. That
   * happens when a crowd of clients connects at once.
   */
  get awaitsFirstAnswer(): boolean {
    const usable = this.#listUsable();
    return (
      usable.length > 1 && usable.every((manager) => manager.isProbing && !manager.hasAnswered)
    );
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
    const manager = this.#findOrAdd(address);
    if (manager !== null) {
      manager.status = status;
      manager.unreachableAt = NEVER;
      this.#distrust(manager);
    }
    this.#dropTargetAt(address);
  }

  /** Keeps the manager from becoming the target again at once: see `#targetUnlessDistrusted`. */
  #distrust(manager: ManagerState): void {
    manager.failedAt = this.#clock.nowMs();
    manager.failedTerm = this.term;
  }

  #dropTargetAt(address: string): void {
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
    const isProxyError = retryAfterMs !== undefined;
    if (isProxyError && this.usable.length === 1) {
      this.#probeLearned();
      return;
    }

    this.#distrust(manager);
    this.#dropTargetAt(address);
    manager.unreachableAt = this.#clock.nowMs();
    manager.permanentError = permanent ?? null;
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
      if (manager.isUsable) rejection ??= manager.permanentError;
    }
    return rejection;
  }

  /**
   * Asks all managers until one names a leader, and resolves with it. Resolves with null after
   * `timeoutMs` (null for no limit), after close(), and when permanentErrorSince() has a reason to
   * stop.
   */
  find(timeoutMs: number | null): Promise<string | null> {
    if (this.closed) return Promise.resolve(null);
    if (this.target !== null) return Promise.resolve(this.target);

    return new Promise((resolve) => {
      const waiter: Waiter = { startedAt: this.#clock.nowMs(), resolve, timer: null };
      if (timeoutMs !== null) {
        waiter.timer = this.#clock.after(timeoutMs, () => {
          this.#waiters.delete(waiter);
          resolve(null);
        });
      }
      this.#waiters.add(waiter);
      if (this.#isSearchRunning) return;

      this.#isSearchRunning = true;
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
      const probes = this.#chooseToCheck(waitingAt).map((manager) => this.#probe(manager));
      void Promise.all(probes).then(() => {
        timer.cancel();
        resolve();
      });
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
    const usable = this.#listUsable();
    const others = usable.filter(({ address }) => address !== waitingAt);
    const canAskOthers = others.some(({ isProbing, isResponsive }) => isProbing || isResponsive);
    return waitingAt === this.target && canAskOthers ? others : usable;
  }

  /** Returns each usable manager in turn. Followers forward the calls that need a leader. */
  next(): string {
    this.#probeLearned();
    const addresses = this.usable;
    this.#nextIndex ??= this.#random.uint32() % addresses.length;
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
    this.#resolveWaiters(null);
  }

  #listUsable(): ManagerState[] {
    return [...this.#managers.values()].filter(({ isUsable }) => isUsable);
  }

  /** Sends a round of probes, and plans the next round, for as long as somebody waits in `find`. */
  #search(): void {
    if (this.#waiters.size === 0 || this.closed) {
      this.#isSearchRunning = false;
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

  /** Probes the learned addresses that have never answered, so that they can become usable. */
  #probeLearned(): void {
    for (const manager of this.#managers.values()) {
      if (!manager.isUsable) void this.#probe(manager);
    }
  }

  /** Each manager has one probe at a time with its own timeout, so none can delay the others. */
  async #probe(manager: ManagerState): Promise<void> {
    if (manager.isProbing || this.closed || this.#clock.nowMs() < manager.nextProbeAt) return;
    manager.isProbing = true;
    const startedAt = this.#clock.nowMs();
    const result = await this.#askForLeader(manager);
    const tookMs = this.#clock.nowMs() - startedAt;
    manager.isProbing = false;

    manager.adaptProbeTimeout(tookMs);
    this.#onProbeResult(manager, result);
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
   * After the probe's timeout, the manager counts as silent, but the probe stays open. If a crowd
   * of clients hung up and connected again, the manager would do nothing but accept dead
   * connections. A client with only one address does hang up, because a proxy may then pick another
   * manager.
   */
  async #askForLeader(manager: ManagerState): Promise<RequestResult<'getLeader'>> {
    const { address, probeTimeoutMs } = manager;
    const query = this.cluster === null ? {} : { cluster: this.cluster.id };
    const input = { params: {}, query, body: null };
    // A script must be able to end while a manager is silent. Whoever waits for a probe has a
    // timer of its own, which keeps the process running.
    const ask = (timeoutMs: number) =>
      this.#transport.call(address, 'getLeader', input, { timeoutMs, isBackground: true });
    if (this.usable.length === 1) return ask(probeTimeoutMs);

    const reason = `no response within ${Math.round(probeTimeoutMs)} ms`;
    const timer = this.#clock.after(probeTimeoutMs, () =>
      this.#onProbeResult(manager, { kind: 'unreachable', sent: true, reason }),
    );
    timer.unref?.();
    const result = await ask(LATE_PROBE_MS);
    timer.cancel();
    return result;
  }

  #onProbeResult(manager: ManagerState, result: RequestResult<'getLeader'>): void {
    manager.isForeign = false;
    manager.unreachableAt = result.kind === 'unreachable' ? this.#clock.nowMs() : NEVER;

    if (result.kind === 'ok') this.#onProbeAnswered(manager, result.response);
    else if (result.kind === 'unreachable') this.#onProbeUnanswered(manager, result);
    else manager.status = `${result.problem.code} (${result.problem.detail})`;
  }

  #onProbeUnanswered(manager: ManagerState, result: Unreachable): void {
    manager.status = `not reached (${result.reason})`;
    manager.permanentError = result.permanent ?? null;
    // Stop the calls of `find` for which no retry can help any more.
    this.#resolveWaiters(null, ({ startedAt }) => this.permanentErrorSince(startedAt) !== null);

    // If no manager is listening there, pause the probes. A manager needs time to start, and failed
    // connects are expensive.
    const isProxyError = result.retryAfterMs !== undefined;
    if (!result.sent || isProxyError)
      manager.nextProbeAt = this.#clock.nowMs() + jitter(this.#random, CONNECT_BACKOFF_MS);
  }

  #onProbeAnswered(manager: ManagerState, response: LeaderResponse): void {
    if (!isLeaderResponse(response)) {
      manager.status = 'is not a Quorate manager (unexpected response to GET /v1/leader)';
      return;
    }

    const { cluster, leader, term, retryWindowMs } = response;
    const isOurCluster = this.#acceptCluster(cluster);
    if (!isOurCluster) {
      manager.isForeign = cluster.id !== this.cluster?.id;
      manager.status = `belongs to cluster ${cluster.id} in timeline ${cluster.timeline}, not to ${this.cluster?.id} in timeline ${this.cluster?.timeline}`;
      return;
    }

    manager.retryWindowMs = retryWindowMs;
    if (leader === null) {
      manager.status = `knows no leader in term ${term}`;
    } else {
      manager.status = `says ${leader.address} leads term ${term}`;
      this.#onLeaderNamed(leader.address, term, manager);
    }
    // This comes last, because `#forwardThrough` must see whether this is the manager's first
    // answer.
    manager.hasAnswered = true;
  }

  /**
   * The client stays with the first cluster that responds, and follows that cluster to a newer
   * timeline, which a recovery begins. Returns false for another cluster or an older timeline.
   */
  #acceptCluster(cluster: ClusterRef): boolean {
    const order = this.cluster === null ? 'newer' : compareClusters(this.cluster, cluster);
    if (order === 'newer') {
      this.cluster = cluster;
      // Terms continue in a new timeline, but leaders of the old one must not count.
      this.term = 0;
    }
    return order === 'newer' || order === 'same';
  }

  /** Chooses the target, after `reporter` has said that the manager at `address` leads `term`. */
  #onLeaderNamed(address: string, term: number, reporter: ManagerState): void {
    const nowMs = this.#clock.nowMs();
    const leaderlessMs = this.#leaderLostAt === null ? 0 : nowMs - this.#leaderLostAt;
    if (term < this.term && leaderlessMs < TERM_RESET_MS) return;

    const leader = this.#learnNamed(address);
    // In a busy cluster, wait for the leader's own answer, which frees the probe's connection.
    // Otherwise the next call would open a second connection, and so would every other client.
    const isBusySearch = this.isBusy && this.target === null;
    if (isBusySearch && leader?.isProbing) return;

    if (leader === reporter) this.#targetUnlessDistrusted(leader, term, nowMs, DISTRUST_SELF_MS);
    else if (leader?.hasAnswered)
      this.#targetUnlessDistrusted(leader, term, nowMs, DISTRUST_OTHERS_MS);
    else this.#forwardThrough(reporter, leader, term, nowMs);
  }

  /**
   * Until the leader has answered a probe, calls go to the reporter, which forwards them. `leader`
   * is null if the client may not use the leader's address.
   */
  #forwardThrough(
    reporter: ManagerState,
    leader: ManagerState | null,
    term: number,
    nowMs: number,
  ): void {
    if (leader !== null) {
      // The first round probes all given addresses together, so the leader may be about to answer.
      const isReportersFirstAnswer = !reporter.hasAnswered;
      const isFirstRound = leader.isGiven && isReportersFirstAnswer;
      if (isFirstRound && leader.isProbing) return;
      void this.#probe(leader);
    }
    const hasCurrentTarget = this.target !== null && term === this.term;
    if (hasCurrentTarget) return;

    // The longer forwarding has failed, the longer the pause before the next try.
    const failingMs = reporter.failedAt - (this.#leaderLostAt ?? nowMs);
    const distrustMs = Math.min(DISTRUST_OTHERS_MS, Math.max(DISTRUST_SELF_MS, failingMs));
    this.#targetUnlessDistrusted(reporter, term, nowMs, distrustMs);
  }

  /**
   * A manager is distrusted for `distrustMs` after a call has failed there, or until a new term.
   */
  #targetUnlessDistrusted(
    manager: ManagerState,
    term: number,
    nowMs: number,
    distrustMs: number,
  ): void {
    const isDistrusted = term <= manager.failedTerm && nowMs - manager.failedAt < distrustMs;
    if (isDistrusted) return;

    this.term = term;
    this.writeTerm = term;
    if (this.target !== manager.address) this.#setTarget(manager.address);
  }

  #setTarget(address: string): void {
    this.target = address;
    this.#resolveWaiters(address);
  }

  /** Ends the waiting calls of `find` that match, with the new target or with null for none. */
  #resolveWaiters(address: string | null, matches = (_waiter: Waiter): boolean => true): void {
    for (const waiter of [...this.#waiters].filter(matches)) {
      this.#waiters.delete(waiter);
      waiter.timer?.cancel();
      waiter.resolve(address);
    }
  }

  /** Records an address that a manager has named as that of a member of the cluster. */
  #learnNamed(address: string): ManagerState | null {
    const manager = this.#findOrAdd(address);
    if (manager !== null) manager.isNamed = true;
    return manager;
  }

  /** Returns null if the policy forbids a new address, or if there are too many addresses. */
  #findOrAdd(url: string, origin: 'given' | 'learned' = 'learned'): ManagerState | null {
    const address = url.replace(/\/+$/, '');
    const known = this.#managers.get(address);
    if (known !== undefined) return known;

    if (this.#managers.size >= MAX_ADDRESSES) return null;
    if (origin === 'learned' && !this.#policy.allows(address)) return null;

    const manager = new ManagerState(address, origin === 'given');
    this.#managers.set(address, manager);
    return manager;
  }
}

/** The pause between two rounds of probes. After SEARCH_FAST_MS, it doubles every second. */
function searchPauseMs(leaderlessMs: number): number {
  if (leaderlessMs < SEARCH_FAST_MS) return SEARCH_MS;
  const doublings = 1 + (leaderlessMs - SEARCH_FAST_MS) / 1000;
  return Math.min(MAX_SEARCH_MS, SEARCH_MS * 2 ** doublings);
}
