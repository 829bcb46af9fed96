/**
 * Decides which instance of a service gets which of the service's IP addresses.
 *
 * Suppose that nginx has looked up two replicas, at the addresses A and B. An update stops the
 * replica at A, and the other replica gets A in addition to B. The replacement starts at address C,
 * which nginx does not know. Unless the replacement takes A back, nginx reaches only one replica,
 * and reaches none while that replica is being replaced. So a service with n instances follows two
 * rules:
 *
 * 1. When an instance has ended, its addresses go to the healthy instance that has the fewest
 *    addresses.
 * 2. If a healthy instance has none of the n oldest addresses, it takes one of them from an
 *    instance that has several. It also takes the addresses that arrived together with that
 *    address, because clients that started later may have cached those.
 *
 * Rule 2 breaks open connections. So it is not applied during a surge, in which an update starts
 * new instances before it stops old ones. Rule 1 is then about to give each new instance the
 * addresses of an old instance anyway. An instance never loses the address with which it started.
 */

export interface AddressHolder {
  /** The address with which the instance's container has started. */
  readonly address: string;
  /** Those of the service's addresses that the instance has now. */
  readonly held: readonly string[];
  readonly isHealthy: boolean;
  readonly version: number;
  /** Whether an update may stop an instance before its replacement is healthy. */
  readonly stopsFirst: boolean;
}

export interface AddressMove<Holder> {
  readonly addresses: readonly string[];
  readonly to: Holder;
}

/** What is remembered about one service. PERF: a few addresses for each instance. */
export class AddressMoves {
  /**
   * The addresses of each instance at the last call of `next`. An instance that has ended stays in
   * this list until its addresses have moved on.
   */
  #lastHeld: (readonly string[])[] = [];
  /**
   * When an instance ends, its addresses move on as a group. This maps each address to the group in
   * which it last moved. The most recently moved addresses come last.
   */
  readonly #companions = new Map<string, readonly string[]>();

  /**
   * Returns the next move, or null if none is needed. The move is recorded, so the caller must
   * carry it out. `all` are the service's addresses and `holders` its instances, both oldest first.
   * No container has the `unused` addresses.
   */
  next<Holder extends AddressHolder>(
    all: readonly string[],
    unused: readonly string[],
    holders: readonly Holder[],
  ): AddressMove<Holder> | null {
    const ofEnded = this.#lastHeld.map((held) =>
      held.filter((address) => unused.includes(address)),
    );
    const ofRunning = holders.map(({ held }) => held);
    this.#lastHeld = [...ofEnded, ...ofRunning].filter((held) => held.length > 0);

    return this.#inherit(unused, holders) ?? this.#share(all, holders);
  }

  /** Rule 1. If several instances have equally few addresses, the newest instance inherits. */
  #inherit<Holder extends AddressHolder>(unused: readonly string[], holders: readonly Holder[]) {
    const [firstUnused] = unused;
    const newestFirst = holders.filter(({ isHealthy }) => isHealthy).reverse();
    const [heir] = newestFirst.sort((a, b) => a.held.length - b.held.length);
    if (firstUnused === undefined || heir === undefined) return null;

    const addresses = this.#lastHeld.find((held) => held.includes(firstUnused)) ?? [firstUnused];
    for (const address of addresses) {
      // Deleting the key first moves it to the end of the map.
      this.#companions.delete(address);
      this.#companions.set(address, addresses);
    }
    return { addresses, to: heir };
  }

  /** Rule 2. */
  #share<Holder extends AddressHolder>(all: readonly string[], holders: readonly Holder[]) {
    const newest = holders.at(-1);
    const isUpdating = holders.some(({ version }) => version !== newest?.version);
    const isSurge = isUpdating && !newest?.stopsFirst;
    if (isSurge) return null;

    const oldest = all.slice(0, holders.length);
    const countOldest = ({ held }: Holder) =>
      oldest.filter((address) => held.includes(address)).length;
    const taker = holders.findLast((holder) => holder.isHealthy && countOldest(holder) === 0);
    const giver = holders.find((holder) => countOldest(holder) > 1);
    if (taker === undefined || giver === undefined) return null;

    // Take the address that has moved most recently. If none has ever moved, take the youngest.
    const isMovable = (address: string) =>
      address !== giver.address && giver.held.includes(address);
    const candidates = oldest.filter(isMovable);
    const lastMoved = [...this.#companions.keys()].findLast((address) =>
      candidates.includes(address),
    );
    const taken = lastMoved ?? (candidates.at(-1) as string);

    const companions = this.#companions.get(taken) ?? [];
    const others = companions.filter((address) => isMovable(address) && !oldest.includes(address));
    return { addresses: [taken, ...others], to: taker };
  }
}
