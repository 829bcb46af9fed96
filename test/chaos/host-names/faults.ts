/**
 * Causes the faults of a seed, and derives from them which manager can reach which. That verdict
 * never asks the managers. In case of doubt it says no, for example if a name is wrong but an old
 * connection may still be open.
 */
import type { Random } from '../../../src/shared/random.ts';
import { API_PORT, type Cluster, PEER_PORT } from './cluster.ts';
import type { NameRecord } from './name-server.ts';
import type { Machine, Verdict } from './network.ts';

interface NameFault {
  readonly kind: 'slow' | 'silent' | 'wrong' | 'absent';
  readonly record: Partial<NameRecord>;
}

interface Block {
  readonly from: Machine;
  readonly to: Machine;
  readonly port: number;
  readonly verdict: Verdict;
}

const SILENT: NameFault = { kind: 'silent', record: { delayMs: Number.POSITIVE_INFINITY } };

export class Faults {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #note: (text: string) => void;
  readonly #names = new Map<Machine, NameFault>();
  #blocks: Block[] = [];
  /** The managers that are meant to be down. */
  readonly #stopped = new Set<Machine>();
  /** A stopped manager whose address another manager has taken. */
  #displaced: Machine | null = null;
  /** The pairs in which the first manager must have the true address of the second in its memory. */
  readonly #remembered = new Set<string>();

  constructor(cluster: Cluster, random: Random, note: (text: string) => void) {
    this.#cluster = cluster;
    this.#random = random;
    this.#note = note;
    cluster.findRecord = (manager) => this.#names.get(manager)?.record ?? {};
    for (const from of cluster.managers)
      for (const to of cluster.managers) this.#remembered.add(toPair(from, to));
  }

  canReach(from: Machine, to: Machine, port: number): boolean {
    if (!this.#cluster.isRunning(from) || !this.#cluster.isRunning(to)) return false;
    if (from === to) return true;
    const isBlocked = this.#blocks.some(
      (block) => block.from === from && block.to === to && block.port === port,
    );
    return !isBlocked && this.#canResolve(from, to);
  }

  #canResolve(from: Machine, to: Machine): boolean {
    const kind = this.#names.get(to)?.kind;
    if (kind !== 'silent') return kind === undefined || kind === 'slow';
    return this.#cluster.shape.usesTls && this.#remembered.has(toPair(from, to));
  }

  /** Changes the world once. Resolves when the managers that can run have started. */
  async strike(): Promise<void> {
    const { style } = this.#cluster.shape;
    const isIntact = this.#stopped.size === 0;
    // A manager that has moved must tell the others, so no port is blocked in that round.
    if (this.#displaced !== null) this.repair();
    else if (style === 'addresses' && isIntact && this.#pick([true, true, false]))
      await this.#moveAndRestart();
    else await this.#causeSeveralFaults();

    await this.apply();
  }

  async #causeSeveralFaults(): Promise<void> {
    if (this.#pick([true, false])) this.repair();

    const general = [
      () => this.#block(),
      () => this.#separateFollowers(),
      () => this.#restart(),
      () => this.#stop(),
    ];
    const ofNames = [
      () => this.#spoilName(),
      () => this.#spoilName(),
      () => this.#spoilNameServer(),
      () => this.#moveWhileRunning(),
    ];
    const faults = this.#cluster.shape.style === 'names' ? [...general, ...ofNames] : general;
    for (let left = this.#pick([1, 2, 3]); left > 0; left--) await this.#pick(faults)();
  }

  /** Ends all faults at the next `apply`. */
  repair(): void {
    this.#note('everything is repaired');
    this.#names.clear();
    this.#blocks = [];
    this.#stopped.clear();
    this.#displaced = null;
  }

  /** Sets the firewalls, and starts the managers that are meant to run. */
  async apply(): Promise<void> {
    const { managers } = this.#cluster;
    for (const manager of managers)
      manager.setFirewall(this.#blocks.filter(({ to }) => to === manager));

    const toStart = managers.filter(
      (manager) => !this.#stopped.has(manager) && !this.#cluster.isRunning(manager),
    );
    await Promise.all(toStart.map((manager) => this.#start(manager)));
  }

  async #start(manager: Machine): Promise<void> {
    for (const other of this.#cluster.managers) this.#remembered.delete(toPair(manager, other));
    try {
      await this.#cluster.start(manager);
    } catch (error) {
      // A manager does not start while another manager responds under its name.
      const isNameTaken =
        this.#names.get(manager)?.kind === 'wrong' && /another manager of cluster/.test(`${error}`);
      if (!isNameTaken) throw error;
      this.#note(`${manager.name} does not start under its wrong name`);
    }
  }

  #block(): void {
    const [to, other] = this.#pickTwo();
    const sources = this.#pick([[other], this.#cluster.managers.filter((from) => from !== to)]);
    const ports = this.#pick([[PEER_PORT], [PEER_PORT], [API_PORT], [API_PORT, PEER_PORT]]);
    const verdict = this.#pick<Verdict>(['drop', 'reject']);
    for (const from of sources)
      for (const port of ports) this.#blocks.push({ from, to, port, verdict });
    this.#note(`${to.name} ${verdict}s ${ports} from ${sources.map(({ name }) => name)}`);
  }

  /** The leader still reaches every manager, so its own connections show nothing of this fault. */
  async #separateFollowers(): Promise<void> {
    const leader = await this.#cluster.findLeader();
    const [a, b] = this.#pickTwo(this.#cluster.managers.filter((manager) => manager !== leader));
    const verdict = this.#pick<Verdict>(['drop', 'reject']);
    this.#blocks.push({ from: a, to: b, port: PEER_PORT, verdict });
    this.#blocks.push({ from: b, to: a, port: PEER_PORT, verdict });
    this.#note(`${a.name} and ${b.name} ${verdict} each other's connections`);
  }

  /** Chooses which manager an operator wants to stop, and how. That is usually the leader. */
  chooseStop(leader: Machine | null): { manager: Machine; signal: NodeJS.Signals } {
    const anyManager = this.#pick(this.#cluster.managers);
    const manager = this.#pick([leader, leader, anyManager]) ?? anyManager;
    return { manager, signal: this.#pick<NodeJS.Signals>(['SIGKILL', 'SIGTERM']) };
  }

  async #restart(): Promise<void> {
    const anyManager = this.#pick(this.#cluster.managers);
    const manager = this.#pick([true, false])
      ? ((await this.#cluster.findLeader()) ?? anyManager)
      : anyManager;
    const signal = this.#pick<NodeJS.Signals>(['SIGKILL', 'SIGTERM']);
    this.#note(`${manager.name} restarts after ${signal}`);
    await this.#cluster.stop(manager, signal);
  }

  /** The name of a dead machine often hangs, because its name server is gone too. */
  async #stop(): Promise<void> {
    const manager = this.#pick(this.#cluster.managers);
    const takesNameAlong = this.#cluster.shape.style === 'names' && this.#pick([true, false]);
    this.#note(`${manager.name} dies${takesNameAlong ? ', and its name is silent' : ''}`);
    this.#stopped.add(manager);
    if (takesNameAlong) this.#setName(manager, SILENT);
    await this.#cluster.stop(manager);
  }

  #spoilName(): void {
    const [manager, other] = this.#pickTwo();
    const fault = this.#pick<NameFault>([
      { kind: 'slow', record: { delayMs: this.#pick([700, 2200, 3300, 4500]) } },
      SILENT,
      { kind: 'wrong', record: { addresses: [other.address] } },
      { kind: 'wrong', record: { addresses: [this.#cluster.network.takeAddress()] } },
      { kind: 'absent', record: { addresses: [], delayMs: this.#pick([0, 4500]) } },
    ]);
    this.#note(`the name of ${manager.name} is ${fault.kind}: ${JSON.stringify(fault.record)}`);
    this.#setName(manager, fault);
  }

  #spoilNameServer(): void {
    const fault = this.#pick<NameFault>([SILENT, { kind: 'slow', record: { delayMs: 3300 } }]);
    this.#note(`all names are ${fault.kind}`);
    for (const manager of this.#cluster.managers) this.#setName(manager, fault);
  }

  #setName(manager: Machine, fault: NameFault): void {
    this.#names.set(manager, fault);
    if (fault.kind === 'wrong' || fault.kind === 'absent') this.#forget(manager);
  }

  #forget(manager: Machine): void {
    for (const other of this.#cluster.managers) this.#remembered.delete(toPair(other, manager));
  }

  /** The names follow the machines. */
  #moveWhileRunning(): void {
    const [manager, other] = this.#pickTwo();
    const swaps = this.#pick([true, false]);
    this.#setAddresses(
      swaps ? swap(manager, other) : new Map([[manager, this.#cluster.network.takeAddress()]]),
    );
  }

  async #moveAndRestart(): Promise<void> {
    this.repair();
    const [manager, other] = this.#pickTwo();
    const unused = this.#cluster.network.takeAddress();
    const kind = this.#pick(['swap', 'swap', 'move', 'displace'] as const);
    const addresses = kind === 'move' ? new Map([[manager, unused]]) : swap(manager, other);
    if (kind === 'displace') {
      this.#note(`${other.name} dies`);
      addresses.set(other, unused);
      this.#stopped.add(other);
      this.#displaced = other;
    }

    await Promise.all([...addresses.keys()].map((machine) => this.#cluster.stop(machine)));
    this.#setAddresses(addresses);
  }

  #setAddresses(addresses: ReadonlyMap<Machine, string>): void {
    for (const [manager, address] of addresses) {
      this.#note(`${manager.name} moves from ${manager.address} to ${address}`);
      this.#forget(manager);
    }
    this.#cluster.network.setAddresses(addresses);
    this.#cluster.reconnect();
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[Math.floor((this.#random.uint32() / 2 ** 32) * items.length)] as Item;
  }

  #pickTwo(managers = this.#cluster.managers): [Machine, Machine] {
    const first = this.#pick(managers);
    return [first, this.#pick(managers.filter((manager) => manager !== first))];
  }
}

const toPair = (from: Machine, to: Machine): string => `${from.name} ${to.name}`;

const swap = (a: Machine, b: Machine): Map<Machine, string> =>
  new Map([
    [a, b.address],
    [b, a.address],
  ]);
