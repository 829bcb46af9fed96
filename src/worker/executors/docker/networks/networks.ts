/**
 * Gives the containers of each application a private network, in which they reach each other by the
 * names of their services (docs/guides/networks.md). An attempt is a *member* of that network:
 *
 * 1. `join` registers the attempt. `prepare` then creates the network if necessary, chooses an
 *    instance's address, and writes the container's /etc/hosts (hosts-files.ts).
 * 2. When an instance becomes healthy or leaves, the addresses of ended instances are handed over
 *    to healthy instances (service-addresses.ts), and the hosts files are updated.
 * 3. `sweep` removes the networks and files that have no members left.
 *
 * Workers that share an engine also share its networks, so another worker may create or remove a
 * network at any time.
 */
import { createHash } from 'node:crypto';
import { HOST_GATEWAY, splitEntry } from '../../../../model/options/engine.ts';
import type { InstanceOptions } from '../../../../model/service.ts';
import type { ApplicationHosts } from '../../../../model/services/addresses.ts';
import type { ContainerRun } from '../../../../model/task.ts';
import type { Logger } from '../../../../shared/logger.ts';
import { createSerialQueue } from '../../../../shared/serial-queue.ts';
import type { ContainerSummary } from '../api-types.ts';
import type { DockerClient } from '../client.ts';
import { DockerApiError } from '../engine/errors.ts';
import { PolicyError } from '../policy.ts';
import { HostsFiles, type HostsFilesOptions } from './hosts-files.ts';
import { amendFirewall, BRIDGE_PREFIX, listBridges } from './podman-firewall.ts';
import { type NetworkUse, ServiceAddresses } from './service-addresses.ts';
import { getFirstHost, getLowerHalf, getMiddle } from './subnets.ts';

/** On a network, the name of its application. */
const APPLICATION_LABEL = 'quorate.application';
/** On a container, the name of its application's network, or nothing. */
export const NETWORK_LABEL = 'quorate.network';
/**
 * The name of an application's network consists of the application and a hash of the cluster's id.
 */
const NAME = /^quorate-(.+)-[0-9a-f]{8}$/;
/** How Docker, in two generations, and Podman say that no subnet is left. */
const POOLS_EXHAUSTED = /non-overlapping IPv|fully subnetted|could not find free subnet/i;
const MAX_CREATE_TRIES = 8;
/** The limit for tries at which the engine reports no error, but no usable network appears. */
const MAX_TRIES_WITHOUT_SUBNET = 2 * MAX_CREATE_TRIES;
const WARNINGS = {
  addressNotKept:
    'the IP address of an instance that has ended could not be given to its successor, so clients must look its name up again: run the worker as root on the machine itself, with nsenter and ip, or set update.maxSurge to 0',
  firewallMissing:
    'the container engine seems to run without its firewall, so containers can reach the private ports of other applications: start dockerd with its defaults for iptables, ip-masq and bridge, or give Podman the firewall_driver nftables or iptables',
  firewallUnknown:
    "this worker cannot reach Podman's firewall, so it can neither check it, nor open listed ports between the applications of this node: run both as root, on the machine itself",
};

/** The use of an application's network by one attempt. */
export interface NetworkMembership {
  readonly name: string;
  /** The host names under which the other containers find this one. */
  readonly aliases: readonly string[];
  /** The IP address of an instance, after `prepare`. With null, the engine chooses one. */
  address: string | null;
  /** Creates the network unless it exists. Resolves with the file to mount as /etc/hosts. */
  prepare(): Promise<string>;
  /** Called when the container of an instance runs, or is adopted. Never rejects. */
  onStarted(address: string): Promise<void>;
  /** The address at which the instance is healthy, or null if it is not, or is about to stop. */
  setHealthy(address: string | null): void;
  leave(): void;
}

/** One name of an instance on this node. Both addresses are null unless the instance is healthy. */
interface LocalHost {
  readonly name: string;
  readonly service: string;
  /** The address that the engine's DNS server returns. */
  readonly startAddress: string | null;
  /** The address that clients should use. */
  readonly host: string | null;
}

/** What this file knows about an attempt. The attempt itself sees only its NetworkMembership. */
interface Member {
  readonly application: string;
  readonly network: string;
  /** null unless the member is an instance. */
  readonly service: string | null;
  /** The host names under which the other containers find it. */
  readonly aliases: readonly string[];
  readonly addresses: ServiceAddresses;
  readonly extraHosts: readonly string[];
  /** The version of the instance's service. */
  readonly version: number;
  /** Whether an update may stop an instance before its replacement is healthy. */
  readonly stopsFirst: boolean;
  /** The address that `host-gateway` stands for. It is looked up when it is first needed. */
  gateway?: string;
  /** The address with which the instance has started, while it is healthy. Otherwise null. */
  healthyAddress: string | null;
}

export class ApplicationNetworks {
  readonly #docker: DockerClient;
  readonly #logger: Logger;
  readonly #files: HostsFiles;
  readonly #worker: HostsFilesOptions;
  readonly #members = new Map<NetworkMembership, Member>();
  /** By the name of the network. */
  readonly #addresses = new Map<string, ServiceAddresses>();
  /** The networks in which an address may have to be handed over. */
  readonly #unsettled = new Set<string>();
  /** The changes of this worker are made one at a time. */
  readonly #enqueue = createSerialQueue();
  /** The hosts files have their own queue, because a change may wait long for a silent engine. */
  readonly #enqueueFileChange = createSerialQueue();
  /** Whether the engine has stopped answering the worker's requests. */
  #isEngineSilent = false;
  #isPodman = false;
  #hasFirewall = true;
  /** Podman's bridges that had no rules at the last inspection. */
  #unprotectedBridges: readonly string[] = [];
  /** The warnings that have been logged, and are not repeated. */
  readonly #warnings = new Set<keyof typeof WARNINGS>();

  constructor(docker: DockerClient, worker: HostsFilesOptions, logger: Logger) {
    this.#docker = docker;
    this.#logger = logger;
    this.#worker = worker;
    this.#files = new HostsFiles(worker);
  }

  /** Whether the engine keeps its networks apart, as of the last `inspectEngine`. */
  get hasFirewall(): boolean {
    return this.#hasFirewall;
  }

  /**
   * Updates `hasFirewall`. Docker's API does not show `--iptables=false`, but that flag also turns
   * off masquerading on the default network, which the API does show. Never rejects.
   */
  async inspectEngine(): Promise<void> {
    if (this.#isPodman) return this.#enqueue(() => this.#inspectPodman());
    try {
      const bridge = await this.#docker.networks.inspect('bridge');
      const masquerades = bridge?.Options?.['com.docker.network.bridge.enable_ip_masquerade'];
      this.#isPodman = masquerades === undefined && (await this.#docker.isPodman());
      this.#hasFirewall = this.#isPodman || masquerades === 'true';
    } catch {
      // The last verdict stands until the engine responds again.
    }
  }

  /**
   * A bridge briefly has no firewall rules while it is created or removed. So the firewall counts
   * as missing only if the same bridge lacks its rules in two inspections in a row.
   */
  async #inspectPodman(): Promise<void> {
    const bridges = listBridges();
    const isolated = bridges.length === 0 ? [] : await amendFirewall();
    if (isolated === null) return;

    const unprotected = bridges.filter((bridge) => !isolated.includes(bridge));
    this.#hasFirewall = !unprotected.some((bridge) => this.#unprotectedBridges.includes(bridge));
    this.#unprotectedBridges = unprotected;
    if (!this.#hasFirewall) this.#warnOnce('firewallMissing');
  }

  #warnOnce(code: keyof typeof WARNINGS, fields = {}): void {
    if (!this.#warnings.has(code)) this.#logger.log('warn', WARNINGS[code], { code, ...fields });
    this.#warnings.add(code);
  }

  /**
   * Adds an attempt to its application's network. An instance can be reached under the name
   * `service`, and also under its `hostname` if it has one.
   */
  join(
    clusterId: string,
    application: string,
    service: string | null,
    { hostname = null, extraHosts = [] }: Pick<ContainerRun, 'hostname' | 'extraHosts'> = {},
    { version = 0, stopsFirst = false }: Partial<InstanceOptions> = {},
  ): NetworkMembership {
    const name = `quorate-${application}-${hash(clusterId).slice(0, 8)}`;
    const addresses = this.#addresses.get(name) ?? new ServiceAddresses(this.#worker);
    this.#addresses.set(name, addresses);

    const member: Member = {
      application,
      service,
      aliases: [...new Set([service, hostname])].filter((alias) => alias !== null),
      addresses,
      extraHosts,
      version,
      stopsFirst,
      healthyAddress: null,
      network: name,
    };

    const membership: NetworkMembership = {
      name,
      aliases: member.aliases,
      address: null,
      prepare: () => this.#enqueue(() => this.#prepare(membership, member)),
      onStarted: (address) => this.#onStarted(membership, address),
      setHealthy: (address) => this.#setHealthy(member, address),
      leave: () => this.#leave(membership, member),
    };
    this.#members.set(membership, member);

    // Forget the warning while the firewall works, so that a later loss is reported again.
    if (this.#hasFirewall) this.#warnings.delete('firewallMissing');
    else this.#warnOnce('firewallMissing');
    return membership;
  }

  async #prepare(membership: NetworkMembership, member: Member): Promise<string> {
    const { network, application, service, addresses } = member;
    const subnet = await this.#ensureNetwork(network, application);
    // An address from an earlier `prepare` must not count as taken.
    membership.address = null;
    if (service !== null) {
      const use = await this.#findUse(network, subnet);
      membership.address = await addresses.take(service, use);
      // Update the hosts files before the engine's DNS announces the new instance, so that other
      // containers avoid the instance until it is healthy.
      await this.#writeFilesOf(application);
    }
    return this.#writeFile(member);
  }

  async #onStarted(membership: NetworkMembership, address: string): Promise<void> {
    membership.address = address;
    if (!this.#isPodman) return;
    // Podman's bridge and its rules exist only now that a container runs on the network.
    const isolated = listBridges().length === 0 ? null : await this.#enqueue(amendFirewall);
    if (isolated === null) this.#warnOnce('firewallUnknown');
  }

  #setHealthy(member: Member, address: string | null): void {
    if (address === member.healthyAddress) return;
    member.healthyAddress = address;

    const isHealthy = address !== null;
    if (isHealthy) this.#requestHandover(member);
    // A healthy instance is listed after the handover, which may give it another address. But a
    // silent engine holds up the handover, so the files are then written at once.
    if (!isHealthy || this.#isEngineSilent)
      void this.#logFailure(this.#writeFilesOf(member.application));
  }

  #leave(membership: NetworkMembership, member: Member): void {
    this.#members.delete(membership);
    if (member.service === null) return;
    void this.#logFailure(this.#writeFilesOf(member.application));
    this.#requestHandover(member);
  }

  #requestHandover({ network, application }: Member): void {
    this.#unsettled.add(network);
    void this.#enqueueAndLogFailure(() =>
      this.#settle().finally(() => this.#writeFilesOf(application)),
    );
  }

  /**
   * Makes these host names known to running and future containers. `isComplete` means that `hosts`
   * covers all applications on this node.
   */
  setHosts(hosts: ApplicationHosts, isComplete: boolean): void {
    this.#files.set(hosts, isComplete);
    void this.#logFailure(this.#writeFiles((application) => Object.hasOwn(hosts, application)));
  }

  /** Docker's DNS server stops with its daemon, so the hosts files stand in during an outage. */
  setEngineSilent(isSilent: boolean): void {
    if (isSilent === this.#isEngineSilent) return;
    this.#isEngineSilent = isSilent;
    void this.#logFailure(this.#writeFiles(() => true));
  }

  /**
   * Removes unused networks and files, and resolves the names of nodes again. `containers` lists
   * this worker's containers, because a container that is being adopted is not a member yet, but
   * still needs its hosts file. Never rejects.
   */
  sweep(containers: readonly ContainerSummary[]): Promise<void> {
    const applicationsWithContainers = containers.map(
      ({ Labels }) => NAME.exec(Labels[NETWORK_LABEL] ?? '')?.[1],
    );
    return this.#enqueueAndLogFailure(async () => {
      await this.#removeUnused();
      const isUsed = (application: string): boolean =>
        applicationsWithContainers.includes(application) ||
        [...this.#members.values()].some((member) => member.application === application);
      await this.#enqueueFileChange(() => this.#files.prune(isUsed));
      await this.#writeFiles(() => true);
      await this.#settle();
    });
  }

  #writeFilesOf(application: string): Promise<void> {
    return this.#writeFiles((other) => other === application);
  }

  async #writeFiles(isWanted: (application: string) => boolean): Promise<void> {
    // Members with the same key read the same file, which is written only once.
    const readers = new Map<string, Member>();
    for (const member of this.#members.values()) {
      if (isWanted(member.application))
        readers.set(`${member.application} ${member.service} ${member.extraHosts}`, member);
    }
    await Promise.all(Array.from(readers.values(), (reader) => this.#writeFile(reader)));
  }

  async #writeFile(reader: Member): Promise<string> {
    const extra = await this.#resolveExtraHosts(reader);
    return this.#enqueueFileChange(() =>
      this.#files.write(reader.application, reader.service, this.#listLocalHosts(reader), extra),
    );
  }

  /** Returns the healthy instances that the reader's file lists. */
  #listLocalHosts(reader: Member): { name: string; host: string }[] {
    const entries: LocalHost[] = [...this.#members.values()].flatMap(
      ({ application, service, aliases, healthyAddress: startAddress, addresses }) => {
        if (application !== reader.application || service === null) return [];
        const host = startAddress && addresses.toListed(service, startAddress);
        return aliases.map((name) => ({ name, service, startAddress, host }));
      },
    );

    return [...Map.groupBy(entries, ({ name }) => name)].flatMap(([name, instances]) => {
      if (!this.#shouldOverrideDns(reader, instances)) return [];
      return instances.flatMap(({ host }) => (host === null ? [] : { name, host }));
    });
  }

  /**
   * Whether the reader's file lists the name that these instances share. Otherwise the engine's DNS
   * server answers with every running instance, in an order that spreads the clients.
   */
  #shouldOverrideDns(reader: Member, instances: readonly LocalHost[]): boolean {
    // The DNS server may be gone.
    if (this.#isEngineSilent) return true;
    // An instance that starts may listen on its own name, or check itself by that name.
    if (instances.some(({ service }) => service === reader.service)) return false;
    // There is nothing to spread, and a listed name works without any gap when Docker stops.
    if (instances.length === 1) return true;

    const isAnyUnhealthy = instances.some(({ host }) => host === null);
    return isAnyUnhealthy || instances.some(({ host, startAddress }) => host !== startAddress);
  }

  async #resolveExtraHosts(member: Member) {
    const entries = member.extraHosts.map(splitEntry);
    if (entries.some(([, host]) => host === HOST_GATEWAY))
      member.gateway ??= await this.#findHostGateway(member.network);
    return entries.map(([name, host]) => ({
      name,
      host: host === HOST_GATEWAY ? (member.gateway as string) : host,
    }));
  }

  /**
   * Finds the address for `host-gateway`. Docker uses the gateway of its default network. Podman's
   * default gateway exists only while that network is in use, so Podman uses that of `network`.
   */
  async #findHostGateway(network: string): Promise<string> {
    const usual = this.#isPodman ? undefined : await this.#findRange('bridge');
    const range = usual ?? (await this.#findRange(network));
    if (range?.Subnet === undefined) throw new Error(`network ${network} has no gateway`);
    return range.Gateway || getFirstHost(range.Subnet);
  }

  #enqueueAndLogFailure(change: () => Promise<void>): Promise<void> {
    return this.#logFailure(this.#enqueue(change));
  }

  #logFailure(change: Promise<void>): Promise<void> {
    return change.catch(({ message }: Error) => {
      const text = 'the networks of applications could not be updated: the worker will try again';
      this.#logger.log('warn', text, { error: message });
    });
  }

  async #findUse(name: string, subnet: string): Promise<NetworkUse> {
    const containers = await this.#docker.containers.list(`${NETWORK_LABEL}=${name}`);
    const members = [...this.#members]
      .filter(([membership]) => membership.name === name)
      .map(([{ address }, { service, version, stopsFirst, healthyAddress }]) => {
        return { service, version, stopsFirst, address, isHealthy: healthyAddress !== null };
      });
    return { subnet, containers, members };
  }

  /** Hands over addresses in the unsettled networks. If that fails, the next sweep tries again. */
  async #settle(): Promise<void> {
    for (const name of [...this.#unsettled]) {
      this.#unsettled.delete(name);
      await this.#handOver(name).catch((error) => {
        this.#unsettled.add(name);
        throw error;
      });
    }
  }

  async #handOver(name: string): Promise<void> {
    const hasHealthyMember = [...this.#members.values()].some(
      ({ network, healthyAddress }) => network === name && healthyAddress,
    );
    if (!hasHealthyMember) return;

    const subnet = await this.#findSubnet(name);
    if (subnet === undefined) return;
    await this.#addresses
      .get(name)
      ?.handOver(await this.#findUse(name, subnet))
      .catch(({ message }: Error) => this.#warnOnce('addressNotKept', { error: message }));
  }

  /** The IPv4 subnet of a network, if that exists. */
  async #findSubnet(name: string): Promise<string | undefined> {
    return (await this.#findRange(name))?.Subnet;
  }

  async #findRange(name: string) {
    const network = await this.#docker.networks.inspect(name);
    return network?.IPAM?.Config?.find(({ Subnet }) => Subnet?.includes('.'));
  }

  /** Creates the network unless it exists, and returns its subnet. */
  async #ensureNetwork(name: string, application: string): Promise<string> {
    for (let tries = 1; ; tries++) {
      const subnet = await this.#findSubnet(name);
      if (subnet !== undefined) return subnet;
      if (tries > MAX_TRIES_WITHOUT_SUBNET)
        throw toCreateError(application, new Error('it has no IPv4 subnet'));

      try {
        await this.#create(name, application);
      } catch (error) {
        if (!(error instanceof DockerApiError)) throw error;
        // Another worker may be creating the same network, or unused networks may be holding the
        // last subnets.
        if (tries >= MAX_CREATE_TRIES) throw toCreateError(application, error);
        await this.#removeUnused();
      }
    }
  }

  /**
   * Creates an application's network. Docker lets a container choose its address only if the
   * network was created with an explicit subnet. To find a free subnet, this first creates a
   * temporary network. If another worker removes the temporary network too early, nothing is
   * created.
   */
  async #create(name: string, application: string): Promise<void> {
    const docker = this.#docker;
    const common = {
      Driver: 'bridge',
      CheckDuplicate: true,
      Labels: { [APPLICATION_LABEL]: application },
    };

    const probe = `${name}-${hash(this.#worker.nodeId).slice(0, 8)}`;
    // PERF: an internal network needs fewer firewall rules, which halves Docker's work for it.
    await docker.networks.create({ ...common, Name: probe, Internal: !this.#isPodman });
    const Subnet = await this.#findSubnet(probe);
    await docker.networks.remove(probe);
    if (Subnet === undefined) return;

    if (this.#isPodman) return this.#createOnPodman(name, Subnet, common.Labels);
    await docker.networks.create({
      ...common,
      Name: name,
      IPAM: { Driver: 'default', Config: [{ Subnet, IPRange: getLowerHalf(Subnet) }] },
      // Before version 25, two simultaneous calls can create two Docker networks with the same
      // name. A fixed name for the interface makes one of the calls fail.
      Options: { 'com.docker.network.bridge.name': `br-${hash(name).slice(0, 12)}` },
    });
  }

  /**
   * Uses Podman's own API, because its Docker API does not pass on `isolate: strict`. Only that
   * setting keeps out the containers of Podman's default network.
   */
  async #createOnPodman(name: string, subnet: string, labels: object): Promise<void> {
    // As with Docker, the engine gives out only the lower half. The upper half is the worker's.
    const subnets = [{ subnet, lease_range: { end_ip: getMiddle(subnet, -1) } }];
    const create = (isolate: string): Promise<void> =>
      this.#docker.networks.createOnPodman({
        name,
        labels,
        subnets,
        network_interface: `${BRIDGE_PREFIX}${hash(name).slice(0, 8)}`,
        dns_enabled: true,
        options: { isolate },
      });

    await create('strict').catch((error: Error) => {
      if (!error.message.includes('"strict"')) throw error;
      const text =
        'this Podman has no strict isolation, so plain tasks reach the private ports of applications: upgrade it';
      this.#logger.log('warn', text, { code: 'firewallMissing' });
      return create('true');
    });
  }

  async #removeUnused(): Promise<void> {
    const own = new Set(Array.from(this.#members.keys(), ({ name }) => name));
    for (const name of this.#addresses.keys()) {
      if (!own.has(name)) this.#addresses.delete(name);
    }

    const others = (await this.#docker.networks.list(APPLICATION_LABEL)).filter(
      ({ Name }) => !own.has(Name),
    );
    if (others.length === 0) return;

    // Docker itself protects only the networks of containers that have started.
    const containers = await this.#docker.containers.list(NETWORK_LABEL);
    const used = new Set(containers.map(({ Labels }) => Labels[NETWORK_LABEL]));
    for (const { Id, Name } of others) {
      if (!used.has(Name)) await this.#docker.networks.remove(Id);
    }
  }
}

const hash = (text: string): string => createHash('sha256').update(text).digest('hex');

function toCreateError(application: string, { message }: Error): PolicyError {
  const reason = POOLS_EXHAUSTED.test(message)
    ? 'it has no subnet left. Give it more or smaller ones, with default-address-pools for Docker or default_subnet_pools for Podman'
    : message;
  return new PolicyError(
    'networkMissing',
    `the container engine of this node cannot create the network of application ${application}: ${reason}`,
  );
}

/** Rejects with PolicyError if a task's `network` is that of an application, by name or by id. */
export async function refuseApplicationNetwork(
  docker: DockerClient,
  network: string | null = null,
): Promise<void> {
  if (network === null || ['none', 'host', 'bridge'].includes(network)) return;
  // Refuse a reserved name even if the network does not exist yet, because the network could be
  // created before the container starts.
  const isReserved = NAME.test(network);
  if (isReserved || (await docker.networks.inspect(network))?.Labels?.[APPLICATION_LABEL])
    throw new PolicyError(
      'networkNotAllowed',
      `network ${network} belongs to an application: to join it, add a service or schedule without a network to that application's file`,
    );
}
