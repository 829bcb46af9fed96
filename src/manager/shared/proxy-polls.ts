import type { MonotonicTime } from '../../model/time.ts';

/**
 * A proxy that has not fetched its routes for this long has stopped updating. The limit is well
 * above the pause that Traefik makes after errors, so that a failover raises no alert.
 */
export const MAX_PROXY_SILENCE_MS = 60_000;
/** A person who looks at the list of routes once or twice is not a proxy. */
const MIN_POLLS = 3;

/** Remembers when a proxy last fetched its routes from this manager. */
export class ProxyPolls {
  #requestedAt = Number.NEGATIVE_INFINITY;
  /** How many requests have followed each other without a long silence. */
  #count = 0;
  #polledAt: MonotonicTime | null = null;

  /** `hasProxyRole`: the token has the role that proxies get, so even its first request counts. */
  record(nowMs: MonotonicTime, hasProxyRole: boolean): void {
    this.#count = nowMs - this.#requestedAt < MAX_PROXY_SILENCE_MS ? this.#count + 1 : 1;
    this.#requestedAt = nowMs;
    if (hasProxyRole || this.#count >= MIN_POLLS) this.#polledAt = nowMs;
  }

  /** Returns null if no proxy has polled this manager since it started. */
  getSilentMs(nowMs: MonotonicTime): number | null {
    return this.#polledAt === null ? null : Math.round(nowMs - this.#polledAt);
  }
}
