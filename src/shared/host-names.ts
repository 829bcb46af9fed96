/*
 * Looks up the host names of managers.
 *
 * Suppose that one manager is dead, and that each lookup of its name takes 5 s to fail. A lookup
 * cannot be cancelled, and by default Node.js runs only two lookups at a time. If every attempt to
 * connect started a lookup of its own, the names of the living managers would wait in an ever longer
 * queue. So each name has at most one running lookup, which all attempts share.
 *
 * An answer is reused for as long as its lookup took, so that a lookup which is slower than every
 * timeout still serves the next attempt.
 */

import type { LookupAddress, LookupOptions } from 'node:dns';
import type { LookupFunction } from 'node:net';
import { type Clock, systemClock, waitAtMost } from './clock.ts';

/** Resolves with at least one address, or rejects with an error of `dns.lookup`. */
type Resolve = (host: string, options: LookupOptions) => Promise<LookupAddress[]>;

/**
 * If a name has several addresses, Node.js abandons each address but the last after this time. Its
 * own default of 250 ms is too short for a manager on another continent.
 */
const ADDRESS_TIMEOUT_MS = 500;
/** How long a lookup may take before the name's last answer is used, where that is allowed. */
const SLOW_LOOKUP_MS = 500;

interface Answer {
  readonly addresses: LookupAddress[];
  /**
   * An answer stays fresh for as long as its lookup took. Otherwise a slow answer could arrive
   * between two attempts every time, and no attempt would ever get to use it.
   */
  readonly freshUntil: number;
}

export class HostNames {
  readonly #resolve: Resolve;
  readonly #clock: Clock;
  readonly #running = new Map<string, Promise<LookupAddress[]>>();
  readonly #answers = new Map<string, Answer>();

  constructor(resolve: Resolve, clock: Clock) {
    this.#resolve = resolve;
    this.#clock = clock;
  }

  /** Whether a lookup of this name is waiting for its answer. */
  isLookingUp(host: string): boolean {
    return this.#running.has(host);
  }

  /**
   * Returns options for `net.connect` and `tls.connect`. With `usesLastAnswer`, a name keeps working
   * while its name server is slow or down. The address may belong to somebody else by then, so set
   * this only if the server must prove who it is.
   */
  getConnectOptions({ usesLastAnswer = false } = {}) {
    const lookup: LookupFunction = (host, options, callback) => {
      const found = usesLastAnswer
        ? this.#lookUpOrRecall(host, options)
        : this.#lookUp(host, options);
      found.then(
        (addresses) => {
          const [first] = addresses;
          if (options.all === true || first === undefined) callback(null, addresses);
          else callback(null, first.address, first.family);
        },
        (error) => callback(error, []),
      );
    };
    return { lookup, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS };
  }

  #lookUp(host: string, options: LookupOptions): Promise<LookupAddress[]> {
    const answer = this.#answers.get(host);
    const isFresh = answer !== undefined && this.#clock.nowMs() < answer.freshUntil;
    if (isFresh) return Promise.resolve(answer.addresses);

    const running =
      this.#running.get(host) ?? this.#ask(host, options).finally(() => this.#running.delete(host));
    this.#running.set(host, running);
    return running;
  }

  async #ask(host: string, options: LookupOptions): Promise<LookupAddress[]> {
    const startedAt = this.#clock.nowMs();
    try {
      const addresses = await this.#resolve(host, options);
      const nowMs = this.#clock.nowMs();
      this.#answers.set(host, { addresses, freshUntil: nowMs + (nowMs - startedAt) });
      return addresses;
    } catch (error) {
      const isUnknownName = (error as NodeJS.ErrnoException).code === 'ENOTFOUND';
      if (isUnknownName) this.#answers.delete(host);
      throw error;
    }
  }

  async #lookUpOrRecall(host: string, options: LookupOptions): Promise<LookupAddress[]> {
    const lookup = this.#lookUp(host, options);
    // A lookup that ends in time updates or erases the last answer, unless it fails temporarily.
    await waitAtMost(this.#clock, SLOW_LOOKUP_MS, Promise.allSettled([lookup]));
    return this.#answers.get(host)?.addresses ?? lookup;
  }
}

/** `dns.Resolver` could be cancelled, but it ignores the hosts file and the search domains. */
const resolveWithSystem: Resolve = (host, options) =>
  new Promise((resolve, reject) => {
    // Loaded on demand, so that a command with an IP address starts sooner.
    const dns = process.getBuiltinModule('node:dns');
    dns.lookup(host, { ...options, all: true }, (error, addresses) =>
      error ? reject(error) : resolve(addresses),
    );
  });

/** The lookups of this thread. */
export const hostNames = new HostNames(resolveWithSystem, systemClock);
