/**
 * Gets an *identity* for an empty data directory, which is the id of a cluster and a server id in
 * that cluster. The manager either bootstraps (creates) the cluster, or joins it. decide.ts chooses
 * between the two, and this file makes the calls. Each choice is first saved in the *intent*, so
 * that a manager which crashes halfway continues with the same choice.
 */

import type { Configuration } from '../../../raft/entry.ts';
import { type ServerId, serverId } from '../../../raft/ids.ts';
import { plainConfiguration, UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { getNewestVersion, VERSIONS } from '../../model/versions.ts';
import { type Problem, problem } from '../../protocol/errors.ts';
import type { ManagerIdentity } from '../../protocol/schemas/managers.ts';
import type { Transport } from '../../protocol/transport.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { jitter, type Random, randomString } from '../../shared/random.ts';
import { deriveJoinKey } from '../keys/token.ts';
import { encodeAddressBook } from '../membership/address-book.ts';
import type { KnownBook } from '../membership/known-managers.ts';
import { createAddressBook, type JoinRequest } from '../membership/requests.ts';
import { NO_INPUT } from '../shared/calls.ts';
import { ConfigError, type ManagerSettings } from '../shared/config.ts';
import { LimitedLog } from '../shared/log-limit.ts';
import { decideBootstrap, findFoundingProblem, type LocalState, type PeerState } from './decide.ts';

/** The cluster that a new data directory will bootstrap or join. Stored in `joining`. */
export interface BootstrapIntent {
  /** A secret that obtains the server's certificate. Its hash makes join requests idempotent. */
  readonly key: string;
  /** The id of the cluster that this manager bootstraps alone (`quorate init`). */
  readonly newClusterId: string | null;
  /** The cluster to join, and the API addresses of its managers (`quorate join`). */
  readonly joinTarget: { readonly clusterId: string; readonly addresses: readonly string[] } | null;
  /**
   * The name of the manager in --initial-cluster that will create the cluster (the *seed*). Once
   * this is set, this manager never creates a cluster itself.
   */
  readonly bootstrapper: string | null;
  /**
   * Set if this disk was about to bootstrap a cluster, but found a manager that already had a
   * cluster. This disk will then never bootstrap.
   */
  readonly existing?: ExistingMember;
}

export interface ExistingMember {
  readonly name: string;
  readonly api: string;
  readonly clusterId: string;
}

export interface ClusterIdentity {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /** The Raft configuration for the first start. */
  readonly bootstrap: Configuration;
  /** The address book of the managers, with the log index at which it was committed. */
  readonly known: KnownBook;
}

export interface BootstrapperOptions {
  readonly settings: ManagerSettings;
  /** The managers in --initial-cluster, including this one. May be empty. */
  readonly expected: readonly { readonly name: string; readonly api: string }[];
  /** Null for an empty directory. */
  readonly intent: BootstrapIntent | null;
  /** The intent must be durable when this function returns. */
  readonly save: (intent: BootstrapIntent) => void;
  readonly transport: Transport;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly version: string;
}

const JOIN_KEY_LENGTH = 24;
export const CLUSTER_ID_LENGTH = 20;
const RETRY_MS = 300;
const CLIENT_RETRY_AFTER_MS = 1000;
const REQUEST_TIMEOUT_MS = 1000;
const JOIN_TIMEOUT_MS = 12_000;

/** The intent of a disk that has not chosen a cluster yet. */
export const createEmptyIntent = (random: Random): BootstrapIntent => ({
  key: randomString(random, JOIN_KEY_LENGTH),
  newClusterId: null,
  joinTarget: null,
  bootstrapper: null,
});

/** Bootstraps or joins a cluster for an empty disk. Waits for the other managers to start. */
export class Bootstrapper {
  readonly #options: BootstrapperOptions;
  readonly #log: LimitedLog;
  #intent: BootstrapIntent;
  #requestedCluster: string | null = null;
  #waitsFor = 'the other managers';
  #closed = false;

  constructor(options: BootstrapperOptions) {
    const { intent, random, save } = options;
    this.#options = options;
    this.#log = new LimitedLog(options.logger, options.clock);
    this.#intent = intent ?? createEmptyIntent(random);
    if (intent === null) save(this.#intent);
  }

  /** The response to `getManager` while this manager belongs to no cluster. */
  get identity(): ManagerIdentity {
    const { settings, expected, version } = this.#options;
    return {
      name: settings.name,
      clusterId: null,
      serverId: null,
      timeline: null,
      ...settings.at,
      bootstrapper: this.#intent.bootstrapper,
      initialCluster: expected.map(({ name }) => name),
      waitsFor: this.#waitsFor,
      version,
    };
  }

  /** The response to every other request while this manager belongs to no cluster. */
  get rejection(): Problem {
    return problem(
      'notBootstrapped',
      `this manager belongs to no cluster yet: ${this.#waitsFor}. The request had no effect`,
      CLIENT_RETRY_AFTER_MS,
    );
  }

  /** A worker or client asked for this cluster. So it exists, and we must not bootstrap another. */
  clusterRequested(clusterId: string): void {
    this.#requestedCluster = clusterId;
  }

  close(): void {
    this.#closed = true;
  }

  /**
   * Resolves with null if `close` was called before the disk got an identity. Rejects with
   * ConfigError if no cluster exists, and --initial-cluster is unfit to found one.
   */
  async acquireIdentity(): Promise<ClusterIdentity | null> {
    const { clock, random } = this.#options;
    while (!this.#closed) {
      const identity = await this.#attempt();
      if (identity !== null) return identity;
      await sleep(clock, jitter(random, 2 * RETRY_MS));
    }
    return null;
  }

  /** Returns null if the disk has no identity yet, and the caller must try again. */
  async #attempt(): Promise<ClusterIdentity | null> {
    const { newClusterId, joinTarget } = this.#intent;
    const { settings, expected, random } = this.#options;
    if (joinTarget !== null) return this.#joinCluster(joinTarget.addresses, joinTarget.clusterId);
    // With TLS there are no certificates to talk with yet, so `quorate init` bootstraps alone.
    // enter-cluster.ts has already checked that no listed manager has a cluster.
    const bootstrapsAlone = expected.length === 0 || settings.tls === true;
    if (newClusterId !== null && bootstrapsAlone) return this.#createCluster(newClusterId, []);

    const others = expected.filter(({ name }) => name !== settings.name);
    const identities = await Promise.all(others.map(({ api }) => this.#fetchIdentity(api)));
    const responses = new Map(
      others.map(({ name }, index) => [name, toPeerState(name, identities[index] ?? null)]),
    );

    const decision = decideBootstrap(this.#localState, responses);
    const foundingProblem = decision.action === 'join' ? null : findFoundingProblem(expected);
    if (foundingProblem !== null) {
      const mayClusterExist = identities.some((identity) => identity?.clusterId !== null);
      if (!mayClusterExist) throw new ConfigError(foundingProblem);
      const text = `${foundingProblem}. With this list, the manager can only wait to join an existing cluster`;
      this.#reportWait(text, 'invalidConfig');
      return null;
    }

    switch (decision.action) {
      case 'join': {
        // Ask the known member first. `#joinCluster` skips the repetition of its address.
        const via = others.findIndex(({ name }) => name === decision.via);
        return this.#joinCluster(
          [others[via]?.api as string, ...others.map(({ api }) => api)],
          identities[via]?.clusterId as string,
        );
      }
      case 'follow':
        this.#save({ ...this.#intent, bootstrapper: decision.seed });
        return null;
      case 'bootstrap':
        // After a crash during bootstrapping, continue with the same cluster id.
        return this.#createCluster(
          newClusterId ?? randomString(random, CLUSTER_ID_LENGTH),
          // This decision means that every manager has responded.
          identities as ManagerIdentity[],
        );
      case 'wait':
        this.#reportWait(decision.text);
        return null;
    }
  }

  get #localState(): LocalState {
    const { settings, expected } = this.#options;
    return {
      name: settings.name,
      initialCluster: expected.map(({ name }) => name),
      bootstrapper: this.#intent.bootstrapper,
      requestedCluster: this.#requestedCluster,
    };
  }

  #createCluster(clusterId: string, others: readonly ManagerIdentity[]): ClusterIdentity {
    const { settings, random, logger } = this.#options;
    this.#save({ ...this.#intent, newClusterId: clusterId });

    const initialManagers =
      others.length === 0 ? [] : [{ name: settings.name, ...settings.at }, ...others];
    initialManagers.sort((a, b) => (a.name < b.name ? -1 : 1));
    const book = createAddressBook(
      { number: 1, nonce: randomString(random, 8) },
      this.#createJoinRequest(),
      initialManagers,
    );
    logger.log('info', 'this manager bootstraps a cluster', {
      cluster: clusterId,
      expected: initialManagers.map(({ name }) => name),
    });

    const text = encodeAddressBook(book);
    const self = serverId(1);
    return {
      clusterId,
      serverId: self,
      bootstrap: { ...plainConfiguration([self]), book: text },
      known: { index: 0 as KnownBook['index'], text },
    };
  }

  async #joinCluster(
    addresses: readonly string[],
    clusterId: string,
  ): Promise<ClusterIdentity | null> {
    const { transport } = this.#options;
    // A member's rejection matters more than managers that are waiting or unreachable.
    let rejection: Problem | null = null;
    const obstacles: string[] = [];
    for (const address of new Set(addresses)) {
      const body = {
        ...this.#createJoinRequest(),
        clusterId,
        maxVersion: getNewestVersion(VERSIONS),
      };
      const result = await transport.call(
        address,
        'joinCluster',
        { params: {}, query: {}, body },
        { timeoutMs: JOIN_TIMEOUT_MS },
      );
      if (result.kind === 'ok') {
        const { serverId: id, book } = result.response;
        return {
          clusterId,
          serverId: serverId(id),
          bootstrap: UNKNOWN_CLUSTER,
          known: book as KnownBook,
        };
      }

      if (result.kind === 'unreachable')
        obstacles.push(`${address} does not respond (${result.reason})`);
      else if (result.problem.code === 'notBootstrapped')
        obstacles.push(`${address} has not joined it yet either`);
      else rejection = result.problem;
    }

    this.#reportFailedJoin(clusterId, rejection, obstacles);
    return null;
  }

  #reportFailedJoin(
    clusterId: string,
    rejection: Problem | null,
    obstacles: readonly string[],
  ): void {
    if (rejection?.code === 'noLeader') {
      this.#reportWait(
        `cluster ${clusterId} has no leader, so no manager can join. If that lasts, too few of its managers are running: start the others on their old disks, or recover from one that is left (quorate recover)`,
      );
      return;
    }

    const isPermanent = rejection !== null && rejection.retryAfterMs === undefined;
    const reason = rejection?.detail ?? obstacles.join('; ');
    this.#reportWait(
      `cluster ${clusterId} has not accepted it: ${reason}`,
      isPermanent ? rejection.code : null,
    );
  }

  #createJoinRequest(): JoinRequest {
    const { name, at, labels } = this.#options.settings;
    return { name, ...at, labels, key: deriveJoinKey(this.#intent.key) };
  }

  async #fetchIdentity(address: string): Promise<ManagerIdentity | null> {
    const result = await this.#options.transport.call(address, 'getManager', NO_INPUT, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    return result.kind === 'ok' ? result.response : null;
  }

  /** `errorCode` is given if waiting does not help, and a person must act. */
  #reportWait(text: string, errorCode: string | null = null): void {
    this.#waitsFor = text;
    const level = errorCode === null ? 'info' : 'warn';
    const fields = errorCode === null ? {} : { code: errorCode };
    this.#log.log(
      `bootstrap:${errorCode}`,
      level,
      `this manager belongs to no cluster yet: ${text}`,
      fields,
    );
  }

  #save(intent: BootstrapIntent): void {
    this.#intent = intent;
    this.#options.save(intent);
  }
}

function toPeerState(name: string, identity: ManagerIdentity | null): PeerState {
  if (identity === null) return { state: 'unreachable' };
  if (identity.name !== name) return { state: 'unreachable', respondsAs: identity.name };
  if (identity.clusterId !== null) return { state: 'member', clusterId: identity.clusterId };
  return {
    state: 'empty',
    bootstrapper: identity.bootstrapper,
    initialCluster: identity.initialCluster,
  };
}
