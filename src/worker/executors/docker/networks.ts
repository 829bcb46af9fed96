import { createHash } from 'node:crypto';
import type { ApplicationHosts } from '../../../model/addresses.js';
import type { Logger } from '../../../shared/logger.js';
import { type ContainerSummary, DockerApiError, type DockerClient } from './client.js';
import { HostsFiles, type HostsFilesOptions } from './hosts-files.js';
import { PolicyError } from './policy.js';

/** On a network, the name of its application. */
const APPLICATION_LABEL = 'quorate.application';
/** On a container, the name of its application's network, or nothing. */
export const NETWORK_LABEL = 'quorate.network';
/** The name of such a network has its application, and a hash of the cluster's id. */
const NAME = /^quorate-(.+)-[0-9a-f]{8}$/;
/** How Docker, in two generations, and Podman say that no subnet is left. */
const POOLS_EXHAUSTED = /non-overlapping|fully subnetted|could not find free subnet/i;

/** The use of an application's network by one attempt. */
export interface NetworkMembership {
  readonly name: string;
  /** The host names under which the other containers find this one. */
  readonly aliases: readonly string[];
  /** Creates the network unless it exists. Resolves with the file to mount as /etc/hosts. */
  prepare(): Promise<string>;
  leave(): void;
}

/**
 * The networks of applications in one engine (docs/guides/networks.md). Workers that share an engine
 * share these too, so any of them may create or remove one at any time.
 */
export class ApplicationNetworks {
  readonly #docker: DockerClient;
  readonly #logger: Logger;
  readonly #files: HostsFiles;
  /** The application of each membership. */
  readonly #members = new Map<NetworkMembership, string>();
  /** The changes of this worker are made one at a time. */
  #changes: Promise<unknown> = Promise.resolve();
  #isPodman = false;
  #hasFirewall = true;
  #hasWarned = false;

  constructor(docker: DockerClient, worker: HostsFilesOptions, logger: Logger) {
    this.#docker = docker;
    this.#logger = logger;
    this.#files = new HostsFiles(worker);
  }

  /** Whether the engine keeps its networks apart, as of the last `inspectEngine`. */
  get hasFirewall(): boolean {
    return this.#hasFirewall;
  }

  /**
   * Docker's API does not show `--iptables=false`, but that also turns off masquerading on its
   * default network. Podman shows nothing of its firewall. Never rejects.
   */
  async inspectEngine(): Promise<void> {
    if (this.#isPodman) return;
    try {
      const bridge = await this.#docker.inspectNetwork('bridge');
      const masquerades = bridge?.Options?.['com.docker.network.bridge.enable_ip_masquerade'];
      this.#isPodman = masquerades === undefined && (await this.#docker.isPodman());
      this.#hasFirewall = this.#isPodman || masquerades === 'true';
    } catch {
      // The last verdict stands until the engine responds again.
    }
  }

  join(clusterId: string, application: string, aliases: readonly string[]): NetworkMembership {
    const name = `quorate-${application}-${hash(clusterId).slice(0, 8)}`;
    const membership: NetworkMembership = {
      name,
      aliases,
      prepare: () =>
        this.#enqueue(async () => {
          await this.#ensure(name, application);
          return this.#files.write(application);
        }),
      leave: () => void this.#members.delete(membership),
    };
    this.#members.set(membership, application);
    if (!this.#hasFirewall && !this.#hasWarned)
      this.#logger.log(
        'warn',
        'the container engine seems to run without its firewall, so containers can reach the private ports of other applications: start dockerd with its defaults for iptables, ip-masq and bridge',
        { code: 'firewallMissing' },
      );
    this.#hasWarned = !this.#hasFirewall;
    return membership;
  }

  /** Gives running and later containers these names. `isComplete`: no other application is here. */
  setHosts(hosts: ApplicationHosts, isComplete: boolean): void {
    this.#files.set(hosts, isComplete);
    void this.#tryChange(() => this.#writeFiles((each) => Object.hasOwn(hosts, each)));
  }

  /**
   * Removes unused networks and files, and resolves the names of nodes again. `containers` are those
   * of this worker: one that is being adopted is no member yet. Never rejects.
   */
  sweep(containers: readonly ContainerSummary[]): Promise<void> {
    const kept = containers.map(({ Labels }) => NAME.exec(Labels[NETWORK_LABEL] ?? '')?.[1]);
    return this.#tryChange(async () => {
      await this.#removeUnused();
      await this.#files.prune((application) =>
        [...kept, ...this.#members.values()].includes(application),
      );
      await this.#writeFiles(() => true);
    });
  }

  async #writeFiles(isWanted: (application: string) => boolean): Promise<void> {
    for (const application of new Set(this.#members.values()))
      if (isWanted(application)) await this.#files.write(application);
  }

  #enqueue<Result>(change: () => Promise<Result>): Promise<Result> {
    const result = this.#changes.then(change);
    this.#changes = result.catch(() => {});
    return result;
  }

  #tryChange(change: () => Promise<void>): Promise<void> {
    return this.#enqueue(change).catch(({ message }: Error) => {
      const text = 'the networks of applications could not be updated: the worker will try again';
      this.#logger.log('warn', text, { error: message });
    });
  }

  async #ensure(name: string, application: string): Promise<void> {
    const docker = this.#docker;
    for (let tries = 0; (await docker.inspectNetwork(name)) === null; tries++)
      try {
        return await docker.createNetwork({
          Name: name,
          Driver: 'bridge',
          CheckDuplicate: true,
          Labels: { [APPLICATION_LABEL]: application },
          // Docker before 25 lets two simultaneous calls take one name, but not one interface.
          Options: this.#isPodman
            ? { isolate: 'true' }
            : { 'com.docker.network.bridge.name': `br-${hash(name).slice(0, 12)}` },
        });
      } catch (error) {
        if (!(error instanceof DockerApiError)) throw error;
        // Another worker may be creating it, or unused networks may have the last subnets.
        if (tries < 3) await this.#removeUnused();
        else throw toCreateError(application, error);
      }
  }

  async #removeUnused(): Promise<void> {
    const own = new Set(Array.from(this.#members.keys(), ({ name }) => name));
    const others = (await this.#docker.listNetworks(APPLICATION_LABEL)).filter(
      ({ Name }) => !own.has(Name),
    );
    if (others.length === 0) return;
    // Docker itself protects only the networks of containers that have started.
    const containers = await this.#docker.list(NETWORK_LABEL);
    const used = new Set(containers.map(({ Labels }) => Labels[NETWORK_LABEL]));
    for (const { Id, Name } of others) if (!used.has(Name)) await this.#docker.removeNetwork(Id);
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
  // The name is refused even before the network exists, because it could by the time of the start.
  const isReserved = NAME.test(network);
  if (isReserved || (await docker.inspectNetwork(network))?.Labels?.[APPLICATION_LABEL])
    throw new PolicyError(
      'networkNotAllowed',
      `network ${network} belongs to an application: to join it, add a service or schedule without a network to that application's file`,
    );
}
