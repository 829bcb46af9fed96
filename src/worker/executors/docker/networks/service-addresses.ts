/**
 * Keeps an IP address with its service after an instance has ended, because clients such as nginx
 * may have cached the address (docs/decisions/services.md#a-service-keeps-its-addresses).
 *
 * `take` chooses the address with which a new instance starts. When an instance has ended,
 * `handOver` adds its addresses to the network namespace of a healthy instance of the same service.
 * So one container can hold several addresses.
 */
import type { ContainerSummary } from '../api-types.ts';
import { AddressMoves } from './address-moves.ts';
import {
  changeAddress,
  findNamespaces,
  flushArpCaches,
  type NetworkNamespace,
} from './namespaces.ts';
import { chooseAddress, isInUpperHalf, sortAddresses } from './subnets.ts';

/** On a container, the IP address that its worker has chosen, or nothing. */
export const ADDRESS_LABEL = 'quorate.address';
/** How many addresses a service may have beyond one for each of its instances. */
export const MAX_SPARE_ADDRESSES = 8;

/** Who is in a network at one moment. */
export interface NetworkUse {
  readonly subnet: string;
  /** The containers of all workers in this network. */
  readonly containers: readonly ContainerSummary[];
  /** The attempts of this worker, which may have no container yet. */
  readonly members: readonly {
    readonly service: string | null;
    readonly address: string | null;
    readonly isHealthy: boolean;
    readonly version: number;
    readonly stopsFirst: boolean;
  }[];
}

/** Moves addresses to a container. They must all come from the same container, or all be unused. */
type Mover = (addresses: readonly string[], to: NetworkNamespace) => Promise<void>;

/** A container in one of these states has given up its address. */
const ENDED = /exited|stopped|removing/;
/** A container that could not start stays `created` until it is removed. */
const ENDED_OR_UNSTARTED = /created|exited|stopped|removing/;

/** The IP addresses of the services in one network. Calls must not overlap. */
export class ServiceAddresses {
  /** Maps each address to the service that owns it, because one of its instances has or had it. */
  readonly #owners = new Map<string, string>();
  /**
   * The address that clients should use for each healthy instance. The key is `SERVICE ADDRESS`,
   * with the address at which the instance has started.
   */
  readonly #listed = new Map<string, string>();
  /** By service. */
  readonly #moves = new Map<string, AddressMoves>();
  readonly #worker: { readonly nodeId: string };

  constructor(worker: { readonly nodeId: string }) {
    this.#worker = worker;
  }

  /**
   * Returns an unused address for a new instance. Returns null if the service or the subnet is at
   * its limit. The engine then chooses an address, which the service does not keep.
   */
  async take(service: string, use: NetworkUse): Promise<string | null> {
    const namespaces = await this.#inspectAndRecordOwners(use);
    const taken = listTaken(use, namespaces, ENDED);
    for (const [address, owner] of this.#owners) {
      if (owner !== service) taken.add(address);
    }
    const address = chooseAddress(use.subnet, this.#toKey(service), taken);
    if (address === null) return null;

    const instances = use.members.filter((member) => member.service === service).length;
    const isReused = this.#owners.has(address);
    const maxAddresses = instances + MAX_SPARE_ADDRESSES;
    if (!isReused && this.#listOwn(service, use.subnet).length >= maxAddresses) return null;

    // The other containers may still remember the hardware address of the previous holder.
    if (isReused) await flushArpCaches(namespaces);
    this.#owners.set(address, service);
    return address;
  }

  /**
   * The address that clients should use for a healthy instance which has started with `address`.
   */
  toListed(service: string, address: string): string {
    return this.#listed.get(`${service} ${address}`) ?? address;
  }

  /**
   * Moves addresses by the rules of address-moves.ts, and then gives a spare one to each healthy
   * instance that has none of the service's addresses. Rejects if that fails.
   */
  async handOver(use: NetworkUse): Promise<void> {
    const namespaces = await this.#inspectAndRecordOwners(use);
    let hasChanged = false;
    const move: Mover = async (addresses, to) => {
      const from = findHolder(namespaces, addresses[0] ?? null);
      const change = (action: 'add' | 'delete', namespace: NetworkNamespace) =>
        Promise.all(addresses.map((address) => changeAddress(action, address, namespace)));
      hasChanged = true;
      await change('add', to);
      to.addresses.push(...addresses);
      if (from === undefined) return;
      await change('delete', from);
      from.addresses = from.addresses.filter((address) => !addresses.includes(address));
    };

    try {
      for (const service of new Set(this.#owners.values()))
        await this.#spread(service, use, namespaces, move);
      await this.#chooseListedAddresses(use, namespaces, move);
    } finally {
      if (hasChanged) await flushArpCaches(namespaces);
    }
  }

  /** Carries out the moves that address-moves.ts asks for, until none is left. */
  async #spread(
    service: string,
    use: NetworkUse,
    namespaces: readonly NetworkNamespace[],
    move: Mover,
  ): Promise<void> {
    const moves = this.#moves.get(service) ?? new AddressMoves();
    this.#moves.set(service, moves);
    const all = this.#listOwn(service, use.subnet);
    const members = use.members.filter((member) => member.service === service);

    for (;;) {
      const taken = listTaken(use, namespaces, ENDED_OR_UNSTARTED);
      const unused = all.filter((address) => !taken.has(address));
      const holders = members.flatMap(({ address, ...member }) => {
        const namespace = findHolder(namespaces, address);
        if (address === null || namespace === undefined) return [];
        const held = all.filter((owned) => namespace.addresses.includes(owned));
        return { ...member, address, namespace, held };
      });

      const next = moves.next(all, unused, holders);
      if (next === null) {
        // A healthy instance would have taken the unused addresses, had its namespace been found.
        const hasMissedInstance = unused.length > 0 && members.some(({ isHealthy }) => isHealthy);
        if (hasMissedInstance) throw new Error(`it sees no process of service ${service}`);
        return;
      }
      await move(next.addresses, next.to.namespace);
    }
  }

  /**
   * Decides at which address each healthy instance is listed in the hosts files. An instance that
   * has only an address from the engine takes a spare address from another instance for that.
   */
  async #chooseListedAddresses(
    { members, subnet }: NetworkUse,
    namespaces: readonly NetworkNamespace[],
    move: Mover,
  ): Promise<void> {
    // Finds an address of the member that its service keeps, preferably the one it started with.
    const findListed = ({ address }: NetworkUse['members'][number]) => {
      const held = findHolder(namespaces, address)?.addresses ?? [];
      return [address ?? '', ...held].find((candidate) => this.#owners.has(candidate));
    };

    this.#listed.clear();
    for (const member of members) {
      const { service, address, isHealthy } = member;
      const namespace = findHolder(namespaces, address);
      if (service === null || !isHealthy || namespace === undefined) continue;

      if (findListed(member) === undefined) {
        // Long-lived clients have the oldest addresses, and a move breaks their open connections.
        const held = members
          .filter((peer) => peer.service === service)
          .flatMap((peer) => findHolder(namespaces, peer.address)?.addresses ?? []);
        const listed = members.map(findListed);
        const newest = this.#listOwn(service, subnet).findLast(
          (owned) => held.includes(owned) && !listed.includes(owned),
        );
        if (newest !== undefined) await move([newest], namespace);
      }

      this.#listed.set(`${service} ${address}`, findListed(member) ?? (address as string));
    }
  }

  /** The key decides the order in which the service gets the subnet's addresses (subnets.ts). */
  #toKey(service: string): string {
    return `${this.#worker.nodeId} ${service}`;
  }

  /** Lists a service's addresses, oldest first. The order survives a restart of the worker. */
  #listOwn(service: string, subnet: string): string[] {
    const own = [...this.#owners].flatMap(([address, owner]) => (owner === service ? address : []));
    return sortAddresses(subnet, this.#toKey(service), own);
  }

  /**
   * Finds the network namespaces of the containers. It also records the owners of their addresses,
   * which an earlier process of the worker may have given out.
   */
  async #inspectAndRecordOwners({
    subnet,
    containers,
    members,
  }: NetworkUse): Promise<NetworkNamespace[]> {
    const namespaces = await findNamespaces(containers.map(({ Id }) => Id));
    for (const { service, address } of members) {
      for (const held of findHolder(namespaces, address)?.addresses ?? []) {
        // The worker gives out the upper half. Services do not keep the engine's addresses.
        if (service !== null && isInUpperHalf(subnet, held)) this.#owners.set(held, service);
      }
    }
    return namespaces;
  }
}

const findHolder = (namespaces: readonly NetworkNamespace[], address: string | null) =>
  namespaces.find(({ addresses }) => address !== null && addresses.includes(address));

/** The addresses that a container's label or a member reserves, or that a namespace really has. */
const listTaken = (
  { containers, members }: NetworkUse,
  namespaces: readonly NetworkNamespace[],
  ignoredStates: RegExp,
) =>
  new Set([
    ...containers.map(({ State, Labels }) =>
      ignoredStates.test(State) ? null : Labels[ADDRESS_LABEL],
    ),
    ...members.map(({ address }) => address),
    ...namespaces.flatMap(({ addresses }) => addresses),
  ]);
