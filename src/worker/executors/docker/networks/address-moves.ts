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
 * Rule 2 breaks open connections. So it is not applied during a surge, when rule 1 is about to give
 * each new instance the addresses of an old instance anyway. An instance never loses the address
 * with which it started.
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
  /** The addresses of each instance at the last call of `next`. */
  #lastHeld: (readonly string[])[] = [];
  /**
   * When an instance ends, its addresses move on as a group. This maps each address to the group in
   * which it last moved. The most recently moved addresses come last.
   */
  readonly #companions = new Map<string, readonly string[]>();

  /**
   * Returns the next move, or null if all is in place. `all` and `holders` are oldest first, and no
   * container has the `unused` addresses.
   */
  next<Holder extends AddressHolder>(
    all: readonly string[],
    unused: readonly string[],
    holders: readonly Holder[],
  ): AddressMove<Holder> | null {
    const waiting = this.#lastHeld.map((held) => held.filter((each) => unused.includes(each)));
    this.#lastHeld = [...waiting, ...holders.map(({ held }) => held)].filter(([first]) => first);
    return this.#inherit(unused, holders) ?? this.#share(all, holders);
  }

  #inherit<Holder extends AddressHolder>([first]: readonly string[], holders: readonly Holder[]) {
    const [to] = holders
      .filter(({ isHealthy }) => isHealthy)
      .reverse()
      .sort((a, b) => a.held.length - b.held.length);
    if (first === undefined || to === undefined) return null;

    const addresses = this.#lastHeld.find((held) => held.includes(first)) ?? [first];
    for (const each of addresses) {
      this.#companions.delete(each);
      this.#companions.set(each, addresses);
    }
    return { addresses, to };
  }

  #share<Holder extends AddressHolder>(all: readonly string[], holders: readonly Holder[]) {
    const newest = holders.at(-1);
    const isSurge = !newest?.stopsFirst && holders.some((each) => each.version !== newest?.version);
    if (isSurge) return null;

    const oldest = all.slice(0, holders.length);
    const listOldest = ({ held }: Holder) => oldest.filter((each) => held.includes(each));
    const to = holders.findLast((each) => each.isHealthy && listOldest(each).length === 0);
    const from = holders.find((each) => listOldest(each).length > 1);
    if (to === undefined || from === undefined) return null;

    const isMovable = (each: string) => each !== from.address && from.held.includes(each);
    const taken = [...oldest, ...this.#companions.keys()].findLast(
      (each) => oldest.includes(each) && isMovable(each),
    ) as string;
    const companions = this.#companions.get(taken) ?? [];
    const others = companions.filter((each) => isMovable(each) && !oldest.includes(each));
    return { addresses: [taken, ...others], to };
  }
}
