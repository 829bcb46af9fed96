/*
 * Lets a restarted worker find its cluster, although the managers in its configuration are gone.
 *
 * Suppose that a worker is given one address, and learns of two more managers when it registers.
 * The worker stores those addresses, together with the id of their cluster. If the next process of
 * that worker cannot register right away, it asks the stored addresses which cluster they belong
 * to, and connects to those that still belong to the stored cluster.
 *
 * The operator's choice always wins. The stored addresses are not used if the worker is given an
 * address that it has never heard of, or a token of another cluster. Nor are they used while a
 * given address leads to another cluster.
 */

import { readFileSync } from 'node:fs';
import { replaceFileSync } from '../../storage/files.ts';
import { callUnverified, clusterDigest } from '../client/access/fetch-ca.ts';
import { createAddressPolicy } from '../client/managers/learned-address.ts';
import { isLeaderResponse } from '../client/transport/response.ts';
import { type ClusterRef, compareClusters } from '../protocol/cluster-timeline.ts';
import { hasSystemCa, parseToken } from '../protocol/token.ts';
import type { RequestResult } from '../protocol/transport.ts';
import { type Clock, pause } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';

/** The pause before the first round of probes. It doubles with each round. */
const FIRST_PAUSE_MS = 500;
const MAX_PAUSE_MS = 4000;
const PROBE_TIMEOUT_MS = 2000;

interface StoredManagers {
  readonly cluster: ClusterRef;
  /** The addresses that the worker was configured with. */
  readonly given: readonly string[];
  /** The addresses that the leader has named. */
  readonly discovered: readonly string[];
}

export interface KnownManagersOptions {
  readonly file: string;
  readonly given: readonly string[];
  readonly token: string | null;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Tests replace the request with which an address is asked for its cluster. */
  readonly probe?: typeof callUnverified<'getLeader'>;
}

export class KnownManagers {
  readonly #options: KnownManagersOptions;
  readonly #search = new AbortController();
  /** Null if the file is missing or damaged, or if the worker may be meant for another cluster. */
  #stored: StoredManagers | null;

  constructor(options: KnownManagersOptions) {
    this.#options = options;
    const stored = readStoredManagers(options.file);
    this.#stored = stored !== null && matchesConfiguration(stored, options) ? stored : null;
  }

  /** The stored addresses that the worker may use in addition to the given addresses. */
  get addresses(): string[] {
    const { given, token } = this.#options;
    const policy = createAddressPolicy(given, hasSystemCa(token));
    const discovered = this.#stored?.discovered ?? [];
    return discovered.filter((address) => !given.includes(address) && policy.allows(address));
  }

  /** Stores what a registration has revealed. A failure is only logged. */
  save({ id, timeline }: ClusterRef, discovered: readonly string[]): void {
    const { file, given, logger } = this.#options;
    const stored = { cluster: { id, timeline }, given, discovered };
    if (JSON.stringify(stored) === JSON.stringify(this.#stored)) return;

    try {
      replaceFileSync(file, `${JSON.stringify(stored)}\n`);
      this.#stored = stored;
    } catch (error) {
      logger.log(
        'warn',
        'the addresses of the managers could not be stored: after a restart, this worker may need one of the managers that it was given',
        { file, reason: (error as Error).message },
      );
    }
  }

  /** Stores the managers of the same cluster, after some have joined or left. */
  update(discovered: readonly string[]): void {
    if (this.#stored !== null) this.save(this.#stored.cluster, discovered);
  }

  /** Calls `onFound` with each stored address that is safe to use, until `stopSearch`. */
  async search(onFound: (address: string) => void): Promise<void> {
    if (this.#stored === null) return;
    const { cluster } = this.#stored;
    const { given, clock } = this.#options;
    const { signal } = this.#search;
    const remaining = new Set(this.addresses);

    const tryAddress = async (address: string): Promise<void> => {
      const order = await this.#compare(cluster, address);
      // A recovery begins a newer timeline, to which a running worker would follow its cluster too.
      const isOurCluster = order === 'same' || order === 'newer';
      if (!isOurCluster || signal.aborted) return;
      remaining.delete(address);
      onFound(address);
    };

    for (let round = 0; remaining.size > 0; round++) {
      await pause(clock, Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 2 ** round), signal);
      if (signal.aborted) return;

      const orders = await Promise.all(given.map((address) => this.#compare(cluster, address)));
      // If a given address has a newer timeline, the stored managers may have been left behind.
      const isGivenElsewhere = orders.some((order) => order === 'other' || order === 'newer');
      if (!isGivenElsewhere) await Promise.all([...remaining].map(tryAddress));
    }
  }

  stopSearch(): void {
    this.#search.abort();
  }

  /**
   * Asks an address for its cluster. The probe carries no credential, and need not verify the
   * server, because the worker's real connection will do that.
   */
  async #compare(cluster: ClusterRef, address: string) {
    const { probe = callUnverified } = this.#options;
    // Each probe gets its own signal, because Node.js warns about many listeners on one signal.
    const limits = { timeoutMs: PROBE_TIMEOUT_MS, signal: AbortSignal.any([this.#search.signal]) };
    const result: RequestResult<'getLeader'> = await probe(address, 'getLeader', limits);

    if (result.kind === 'ok' && isLeaderResponse(result.response))
      return compareClusters(cluster, result.response.cluster);
    const isBeingFounded = result.kind === 'rejected' && result.problem.code === 'notBootstrapped';
    return isBeingFounded ? 'other' : 'unknown';
  }
}

/** Returns null if the file is missing or damaged. */
export function readStoredManagers(file: string): StoredManagers | null {
  try {
    const stored = JSON.parse(readFileSync(file, 'utf8')) as StoredManagers;
    const { cluster, given, discovered } = stored;
    const hasAddresses = [given, discovered].every((list) =>
      list.every((url) => URL.canParse(url)),
    );
    return hasAddresses && typeof cluster.id === 'string' ? stored : null;
  } catch {
    return null;
  }
}

function matchesConfiguration(
  stored: StoredManagers,
  { given, token }: KnownManagersOptions,
): boolean {
  const tokenCluster = parseToken(token ?? '')?.cluster;
  if (tokenCluster !== undefined && tokenCluster !== clusterDigest(stored.cluster.id)) return false;

  const known = [...stored.given, ...stored.discovered];
  return given.every((address) => known.includes(address));
}
