import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  allocateManagers,
  asChild,
  Child,
  type ChildExit,
  formatExit,
  type LocalManager,
  managerArgs,
} from '../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../src/client/index.ts';
import type { ClusterView } from '../../src/protocol/schemas/cluster.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { CLI } from './command.ts';

export interface LocalClusterOptions {
  readonly managers: number;
  /** The node ids of the workers. */
  readonly workers: readonly string[];
  /** An existing directory without the data of a cluster. */
  readonly directory: string;
  /** Why this cluster has no TLS and no tokens. By default it has both, as in production. */
  readonly plainText?: string;
  /** More flags for each manager. */
  readonly managerArgs?: readonly string[];
  /** More flags for one manager. */
  readonly argsOf?: (serverId: number) => readonly string[];
  readonly workerArgs?: readonly string[];
  /** Flags of Node.js for each process. */
  readonly nodeArgs?: readonly string[];
  /** The CLI script of the build that runs `manager 1` or `worker NODE`. Default: this build. */
  readonly mainOf?: (name: string) => string;
  /** Wraps the start of each process, for example to put it into a control group. */
  readonly aroundStart?: (name: string, start: () => Child) => Child;
  readonly env?: Record<string, string>;
  /**
   * Called before the managers start, to put proxies between them. Resolves with a function that
   * returns the port at which `from` reaches `to`.
   */
  readonly wire?: (
    members: readonly LocalManager[],
  ) => Promise<(from: number, to: number) => number>;
  /** Gets the lines that the processes write to stderr. */
  readonly onLog?: (name: string, line: string) => void;
}

/** The longest start of a cluster. It is long, because the machine can be busy. */
const READY_MS = 60_000;

/**
 * A cluster of real processes on this machine, for the demo, tests and benchmarks. A program can
 * kill and start each process. All of them end with that program.
 */
export class LocalCluster {
  readonly places: readonly LocalManager[];
  readonly managers = new Map<number, Child>();
  readonly workers = new Map<string, Child>();
  /** The first admin token, as options for a client. Empty without TLS. */
  readonly credentials: { readonly token?: string };
  readonly #options: LocalClusterOptions;
  readonly #portOf: ((from: number, to: number) => number) | null;
  /** For reading the state of the cluster. Clients with work should use their own. */
  readonly client: QuorateClient;
  /** Every process that was started, and those of them that were killed or stopped on purpose. */
  readonly #all: Child[] = [];
  readonly #killed = new Set<Child>();
  readonly #stopped = new Set<Child>();
  /** Restarts any process that exits by itself, as Kubernetes does. The exit is still reported. */
  restartOnExit = false;
  /** The last response of each manager, for error messages. */
  #lastResponses: string[] = [];

  private constructor(
    options: LocalClusterOptions,
    members: readonly LocalManager[],
    portOf: ((from: number, to: number) => number) | null,
  ) {
    this.#options = options;
    this.#portOf = portOf;
    this.places = members;
    this.credentials =
      options.plainText === undefined
        ? { token: readFileSync(this.tokenFile('admin'), 'utf8').trim() }
        : {};
    this.client = new QuorateClient({ managers: this.addresses, ...this.credentials });
  }

  static async start(options: LocalClusterOptions): Promise<LocalCluster> {
    const { directory, mainOf } = options;
    const tls = options.plainText === undefined;
    let members = await allocateManagers(options.managers, directory, null);
    if (tls) {
      members = members.map((member) => ({
        ...member,
        address: member.address.replace('http:', 'https:'),
      }));
      const files = [
        '--out',
        join(directory, 'admin-token'),
        '--recovery-key-file',
        join(directory, 'recovery-key'),
      ];
      await promisify(execFile)(process.execPath, [
        mainOf?.('manager 1') ?? CLI,
        'init',
        '--data-dir',
        (members[0] as LocalManager).directory,
        ...files,
      ]);
    }

    const cluster = new LocalCluster(options, members, (await options.wire?.(members)) ?? null);
    try {
      if (tls) await cluster.#bootstrapWithTls();
      else await Promise.all(members.map(({ serverId }) => cluster.startManager(serverId).ready));
      await cluster.#waitUntilOpen();
      for (const node of options.workers) cluster.startWorker(node);
      await Promise.all([...cluster.workers.values()].map((child) => child.ready));
      return cluster;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  async #bootstrapWithTls(): Promise<void> {
    await this.startManager(1).ready;
    await this.leader();
    for (const role of ['manager', 'worker'] as const) {
      const { token } = await this.client.tokens.create({ name: `${role}s`, role });
      writeFileSync(this.tokenFile(role), token, { mode: 0o600 });
    }
    // One at a time, because server ids are assigned in the order of joining.
    for (const { serverId } of this.places.slice(1)) await this.startManager(serverId).ready;
  }

  /** The path of the file with the token of this role. It exists only with TLS. */
  tokenFile(role: 'admin' | 'manager' | 'worker'): string {
    return join(this.#options.directory, `${role}-token`);
  }

  /** The path of the file with the recovery key. It exists only with TLS. */
  get recoveryKeyFile(): string {
    return join(this.#options.directory, 'recovery-key');
  }

  /** The flags that a manager or worker needs for this cluster's TLS. */
  tlsArgs(role: 'manager' | 'worker'): string[] {
    if (this.#options.plainText !== undefined) return [];
    return [...(role === 'manager' ? ['--tls'] : []), '--token-file', this.tokenFile(role)];
  }

  get addresses(): string[] {
    return this.places.map((member) => member.address);
  }

  addressOf(serverId: number): string {
    const member = this.places.find((each) => each.serverId === serverId);
    if (member === undefined) throw new Error(`the cluster has no manager ${serverId}`);
    return member.address;
  }

  /** Starts a manager. `main` is the CLI script of another build, for this start only. */
  startManager(serverId: number, main?: string): Child {
    const { managerArgs: more = [] } = this.#options;
    const portOf = this.#portOf;
    const peers = this.places.filter((member) => member.serverId !== serverId);
    const reach = peers.flatMap(({ name, serverId: to }) =>
      portOf === null ? [] : ['--reach', `${name}=127.0.0.1:${portOf(serverId, to)}`],
    );
    const args = [
      ...managerArgs(this.places, serverId),
      ...reach,
      ...this.tlsArgs('manager'),
      ...more,
      ...(this.#options.argsOf?.(serverId) ?? []),
    ];
    const child = this.#start(`manager ${serverId}`, args, main);
    this.managers.set(serverId, child);
    return this.#supervise(child, () => this.startManager(serverId, main));
  }

  startWorker(node: string, args: readonly string[] = []): Child {
    const child = this.#start(`worker ${node}`, [
      'worker',
      '--node',
      node,
      '--managers',
      this.addresses.join(','),
      '--data-dir',
      this.#options.directory,
      ...this.tlsArgs('worker'),
      ...(this.#options.workerArgs ?? []),
      ...args,
    ]);
    this.workers.set(node, child);
    return this.#supervise(child, () => this.startWorker(node, args));
  }

  #supervise(child: Child, restart: () => void): Child {
    void child.exited.then(() => {
      if (this.restartOnExit && !this.#killed.has(child) && !this.#stopped.has(child)) restart();
    });
    return child;
  }

  #start(name: string, [command = '', ...args]: readonly string[], main?: string): Child {
    const { env, onLog, mainOf, nodeArgs = [] } = this.#options;
    const start = (): Child =>
      new Child(name, asChild([command, '--log-level', 'warn', ...args]), {
        nodeArgs,
        main: main ?? mainOf?.(name) ?? CLI,
        ...(env === undefined ? {} : { env }),
        ...(onLog === undefined ? {} : { onLog: (line: string) => onLog(name, line) }),
      });
    const child = this.#options.aroundStart?.(name, start) ?? start();
    this.#all.push(child);
    return child;
  }

  /** Kills a process with SIGKILL, like a power cut. */
  async kill(child: Child): Promise<void> {
    this.#killed.add(child);
    await child.kill();
  }

  /** The cluster as its leader sees it, or null while no manager leads. */
  async view(): Promise<ClusterView | null> {
    const alive = this.places.filter(({ serverId }) => this.managers.get(serverId)?.alive === true);
    this.#lastResponses = [];
    const views = await Promise.all(
      alive.map(({ serverId, address }) =>
        this.client.cluster.getAt(address).then(
          (view) => {
            this.#lastResponses.push(`manager ${serverId} is ${view.role} in term ${view.term}`);
            return view;
          },
          (error: Error) => {
            this.#lastResponses.push(`manager ${serverId}: ${error.message}`);
            return null;
          },
        ),
      ),
    );

    const leaders = views.filter((view) => view?.role === 'leader') as ClusterView[];
    // A deposed leader may not know it yet, so the higher term counts.
    return leaders.sort((a, b) => b.term - a.term)[0] ?? null;
  }

  /** Waits for a leader, and returns the server id that it was first started with. */
  async leader(withinMs = READY_MS): Promise<number> {
    const until = systemClock.nowMs() + withinMs;
    for (;;) {
      const view = await this.view();
      // Match by name, because a manager whose disk was replaced has a new server id.
      const name = view?.managers.find((manager) => manager.serverId === view.serverId)?.name;
      const member = this.places.find((each) => each.name === name);
      if (member !== undefined) return member.serverId;

      this.assertNobodyDied();
      if (systemClock.nowMs() > until)
        throw new Error(
          `no manager leads after ${withinMs} ms: ${this.#lastResponses.join('; ') || 'none of them runs'}${this.lastLines()}`,
        );
      await sleep(systemClock, 20);
    }
  }

  /** Resolves when the cluster accepts tasks, and all managers vote. */
  async #waitUntilOpen(): Promise<void> {
    const until = systemClock.nowMs() + READY_MS;
    for (;;) {
      await this.leader();
      const { open, managers } = await this.client.managers.getMembership();
      if (open && managers.every(({ role }) => /leader|follower/.test(role))) return;

      this.assertNobodyDied();
      if (systemClock.nowMs() > until)
        throw new Error(
          `the cluster is not bootstrapped after ${READY_MS} ms: ${managers.map(({ name, role }) => `${name} is ${role}`).join(', ')}${this.lastLines()}`,
        );
      await sleep(systemClock, 20);
    }
  }

  /** Throws if a process ended by itself. */
  assertNobodyDied(): void {
    const dead = this.#all.find(
      (child) => !child.alive && !this.#killed.has(child) && !this.#stopped.has(child),
    );
    if (dead?.exit)
      throw new Error(
        `${dead.name} (pid ${dead.pid}) died: ${formatExit(dead.exit)}${dead.lastLines()}`,
      );
  }

  lastLines(): string {
    return this.#all
      .filter((child) => child.alive)
      .map((child) => child.lastLines(2))
      .join('');
  }

  /** Stops one process, by default with SIGTERM. */
  async stopOne(
    child: Child,
    graceMs?: number,
    signal?: NodeJS.Signals,
  ): Promise<{ readonly exit: ChildExit; readonly clean: boolean }> {
    this.#stopped.add(child);
    return child.stop(graceMs, signal);
  }

  /** Resolves when the child has ended by itself. */
  async stopsItself(child: Child): Promise<ChildExit> {
    this.#killed.add(child);
    return child.exited;
  }

  /** Stops all processes, workers first. Returns the unclean exits, except deliberate kills. */
  async stop(): Promise<{ readonly name: string; readonly exit: ChildExit }[]> {
    this.restartOnExit = false;
    const unclean: { readonly name: string; readonly exit: ChildExit }[] = [];
    const managers = new Set(this.managers.values());
    for (const group of [this.#all.filter((child) => !managers.has(child)), [...managers]]) {
      await Promise.all(
        group.map(async (child) => {
          // After SIGTERM, the containers of services would keep running.
          const { exit, clean } = await this.stopOne(child, undefined, 'SIGINT');
          if (!clean && !this.#killed.has(child)) unclean.push({ name: child.name, exit });
        }),
      );
    }
    return unclean;
  }

  /** Stops all processes, and closes the client. */
  async close(): Promise<{ readonly name: string; readonly exit: ChildExit }[]> {
    const unclean = await this.stop();
    await this.client.close();
    return unclean;
  }

  get pids(): number[] {
    return this.#all.map((child) => child.pid);
  }
}
