import type { Configuration } from '../../../raft/entry.js';
import { serverId, type ServerId } from '../../../raft/ids.js';
import { plainConfiguration, UNKNOWN_CLUSTER } from '../../../raft/membership.js';
import { type Clock, sleep } from '../../clock.js';
import type { Logger } from '../../logger.js';
import type { CallPort } from '../../protocol/transport.js';
import { type Problem, problem } from '../../protocol/errors.js';
import type { ManagerIdentity } from '../../protocol/manager-schemas.js';
import { jitter, type Random, wordOf } from '../../random.js';
import { joinKeyOf } from '../keys/token.js';
import { bookText } from '../members/address-book.js';
import type { KnownBook } from '../members/members.js';
import { initialBook, type JoinRequest } from '../members/requests.js';
import type { ManagerSettings } from '../shared/config.js';
import { LimitedLog } from '../shared/log-limit.js';
import { type Answer, decide } from './decide.js';

/**
 * Which cluster a data directory is meant for, until it has its place there. Stored in the file
 * `joining`.
 */
export interface Intent {
  /**
   * A secret. Its hash identifies this disk in requests to join, so that a repeated request gets
   * the same server id. The secret obtains that server's certificate.
   */
  readonly key: string;
  /** The id of the cluster that this manager founds alone (`quorate init`). */
  readonly founds: string | null;
  /** The cluster to join, and the API addresses of its managers (`quorate join`). */
  readonly joins: { readonly clusterId: string; readonly addresses: readonly string[] } | null;
  /**
   * The name of the manager that founds the cluster. Once this is set, this manager never founds
   * one itself.
   */
  readonly follows: string | null;
  /** A witness votes and acknowledges, but holds no tasks. */
  readonly witness: boolean;
}

/** A disk's place in a cluster. */
export interface Place {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /** The Raft configuration for the first start. */
  readonly bootstrap: Configuration;
  readonly known: KnownBook;
}

export interface BootstrapperOptions {
  readonly settings: ManagerSettings;
  /**
   * The managers in --expect, which found the cluster together. This one is among them. May be
   * empty.
   */
  readonly expected: readonly { readonly name: string; readonly api: string }[];
  /** Null for an empty directory. */
  readonly intent: Intent | null;
  /** Must be durable when it returns. */
  readonly save: (intent: Intent) => void;
  readonly call: CallPort;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly version: string;
}

const ASK_MS = 300;
const ASK_TIMEOUT_MS = 1000;
const JOIN_TIMEOUT_MS = 12_000;

/**
 * Finds, founds or joins the cluster of a blank disk. This can take as long as the other managers
 * need to start.
 */
export class Bootstrapper {
  readonly #options: BootstrapperOptions;
  readonly #log: LimitedLog;
  #intent: Intent;
  #requestedCluster: string | null = null;
  #waitsFor = 'the other managers';
  #closed = false;

  constructor(options: BootstrapperOptions) {
    const { intent, random, save } = options;
    this.#options = options;
    this.#log = new LimitedLog(options.logger, options.clock);
    this.#intent = intent ?? {
      key: wordOf(random, 24),
      founds: null,
      joins: null,
      follows: null,
      witness: options.settings.witness,
    };
    if (intent === null) save(this.#intent);
  }

  /** The answer to getManager meanwhile. */
  get identity(): ManagerIdentity {
    const { settings, expected, version } = this.#options;
    return {
      name: settings.name,
      clusterId: null,
      serverId: null,
      era: null,
      ...settings.at,
      follows: this.#intent.follows,
      expects: expected.map(({ name }) => name),
      waitsFor: this.#waitsFor,
      version,
    };
  }

  /** The answer to every other request meanwhile. */
  get refusal(): Problem {
    return problem(
      'notFounded',
      `this manager belongs to no cluster yet: ${this.#waitsFor}. The request had no effect`,
      1000,
    );
  }

  /**
   * Notes that a worker or client asked this manager for its cluster: the cluster exists, so none
   * may be founded here.
   */
  clusterRequested(clusterId: string): void {
    this.#requestedCluster = clusterId;
  }

  close(): void {
    this.#closed = true;
  }

  /** Resolves with null if it was closed before the disk had a place. */
  async findPlace(): Promise<Place | null> {
    const { clock, random } = this.#options;
    while (!this.#closed) {
      const place = await this.#attempt();
      if (place !== null) return place;
      await sleep(clock, jitter(random, 2 * ASK_MS));
    }
    return null;
  }

  async #attempt(): Promise<Place | null> {
    const { founds, joins } = this.#intent;
    const { settings, expected, random } = this.#options;
    if (joins !== null) return this.#joinCluster(joins.addresses, joins.clusterId);
    // With TLS, managers have no certificates before the cluster exists, so they cannot ask each
    // other: `quorate init` founds it alone.
    if (founds !== null && (expected.length === 0 || settings.tls === true))
      return this.#foundCluster(founds, []);
    const others = expected.filter(({ name }) => name !== settings.name);
    const identities = await Promise.all(others.map(({ api }) => this.#identityAt(api)));
    const answers = new Map(
      others.map(({ name }, at) => [name, answerOf(name, identities[at] ?? null)]),
    );
    const expects = expected.map(({ name }) => name);
    const decision = decide(
      {
        name: settings.name,
        expects,
        follows: this.#intent.follows,
        requestedCluster: this.#requestedCluster,
      },
      answers,
    );
    switch (decision.do) {
      case 'join': {
        const through = others.findIndex(({ name }) => name === decision.through);
        return this.#joinCluster(
          [others[through]?.api as string, ...others.map(({ api }) => api)],
          identities[through]?.clusterId as string,
        );
      }
      case 'follow':
        this.#save({ ...this.#intent, follows: decision.founder });
        return null;
      case 'found':
        // After a crash during founding, continue with the same cluster id.
        return this.#foundCluster(founds ?? wordOf(random, 20), identities as ManagerIdentity[]);
      case 'wait':
        this.#reportWait(decision.text);
        return null;
    }
  }

  #foundCluster(clusterId: string, others: readonly ManagerIdentity[]): Place {
    const { settings, random, logger } = this.#options;
    this.#save({ ...this.#intent, founds: clusterId });
    const everybody =
      others.length === 0
        ? []
        : [{ name: settings.name, ...settings.at }, ...others].sort((a, b) =>
            a.name < b.name ? -1 : 1,
          );
    const book = initialBook({ number: 1, word: wordOf(random, 8) }, this.#request(), everybody);
    logger.log('info', 'this manager founds a cluster', {
      cluster: clusterId,
      expected: everybody.map(({ name }) => name),
    });
    const text = bookText(book);
    const self = serverId(1);
    return {
      clusterId,
      serverId: self,
      bootstrap: { ...plainConfiguration([self]), book: text },
      known: { index: 0 as KnownBook['index'], text },
    };
  }

  async #joinCluster(addresses: readonly string[], clusterId: string): Promise<Place | null> {
    const { call } = this.#options;
    // An answer from a member of the cluster matters more than managers that wait too, or are
    // unreachable.
    let refusal: Problem | null = null;
    const others: string[] = [];
    for (const address of new Set(addresses)) {
      const body = { ...this.#request(), clusterId };
      const result = await call.call(
        address,
        'joinCluster',
        { params: {}, query: {}, body },
        { timeoutMs: JOIN_TIMEOUT_MS },
      );
      if (result.kind === 'ok') {
        const { serverId: id, book } = result.answer;
        return {
          clusterId,
          serverId: serverId(id),
          bootstrap: UNKNOWN_CLUSTER,
          known: book as KnownBook,
        };
      }
      if (result.kind === 'unreachable')
        others.push(`${address} does not answer (${result.reason})`);
      else if (result.problem.code === 'notFounded')
        others.push(`${address} has not joined it yet either`);
      else refusal = result.problem;
    }
    if (refusal?.code === 'noLeader') {
      this.#reportWait(
        `cluster ${clusterId} has no leader, so no manager can join. If that lasts, too few of its managers are running: start the others on their old disks, or recover from one that is left (quorate recover)`,
      );
      return null;
    }
    const permanent = refusal !== null && refusal.retryAfterMs === undefined ? refusal.code : null;
    this.#reportWait(
      `cluster ${clusterId} has not accepted it: ${refusal?.detail ?? others.join('; ')}`,
      permanent,
    );
    return null;
  }

  #request(): JoinRequest {
    const { name, at, labels } = this.#options.settings;
    const { key, witness } = this.#intent;
    return { name, ...at, labels, witness, key: joinKeyOf(key) };
  }

  async #identityAt(address: string): Promise<ManagerIdentity | null> {
    const result = await this.#options.call.call(
      address,
      'getManager',
      { params: {}, query: {}, body: null },
      { timeoutMs: ASK_TIMEOUT_MS },
    );
    return result.kind === 'ok' ? result.answer : null;
  }

  /** `refusal` is the error code if waiting does not help and a person must act, else null. */
  #reportWait(text: string, refusal: string | null = null): void {
    this.#waitsFor = text;
    const [level, fields] =
      refusal === null ? (['info', {}] as const) : (['warn', { code: refusal }] as const);
    this.#log.log(
      `founding:${refusal}`,
      level,
      `this manager belongs to no cluster yet: ${text}`,
      fields,
    );
  }

  #save(intent: Intent): void {
    this.#intent = intent;
    this.#options.save(intent);
  }
}

function answerOf(name: string, identity: ManagerIdentity | null): Answer {
  if (identity === null) return { state: 'silent', why: 'no answer' };
  if (identity.name !== name)
    return { state: 'silent', why: `${identity.name} answers at its address` };
  if (identity.clusterId !== null) return { state: 'member', clusterId: identity.clusterId };
  return { state: 'blank', follows: identity.follows, expects: identity.expects };
}
