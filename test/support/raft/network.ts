/**
 * Raft cores on an in-memory network. The test controls every message, write, tick and crash, and a
 * seed determines the run. After every call the Checker inspects all servers.
 */

import {
  type Configuration,
  createEffects,
  DEFAULT_OPTIONS,
  decodeConfiguration,
  type Effects,
  type Entry,
  type HardState,
  type IndexedConfiguration,
  type LogIndex,
  type Message,
  members,
  NO_TERM,
  Raft,
  type RaftEvent,
  type RaftOptions,
  type ServerId,
  type SnapshotMeta,
  type StepResult,
  type Term,
  UNKNOWN_CLUSTER,
  type WriteRequest,
  type WriteSeq,
} from '../../../raft/index.ts';
import { Checker } from './checker.ts';

export const OPTIONS: RaftOptions = { ...DEFAULT_OPTIONS, electionTicks: 10, heartbeatTicks: 2 };
export const text = (value: string): Uint8Array => new Uint8Array(Buffer.from(value));
export const getText = (data: Uint8Array): string => Buffer.from(data).toString();

// These cast plain numbers to the branded types.
export const sid = (value: number): ServerId => value as ServerId;
export const ix = (value: number): LogIndex => value as LogIndex;
export const tm = (value: number): Term => value as Term;

/** A configuration whose voters are the servers 1 to `count`. */
export const voters = (count: number): Configuration => ({
  voters: Array.from({ length: count }, (_, i) => sid(i + 1)),
  outgoing: null,
  learners: [],
  next: null,
  book: '',
});

export const entry = (index: number, term: number, data = `${term}.${index}`): Entry => ({
  index: ix(index),
  term: tm(term),
  kind: 'command',
  data: text(data),
});

/** A seeded xorshift32 generator. */
export class Prng {
  #word: number;

  constructor(seed: number) {
    this.#word = (Math.imul(seed, 0x9e3779b1) ^ 0x5bd1e995) | 1;
  }

  next(): number {
    this.#word ^= this.#word << 13;
    this.#word ^= this.#word >>> 17;
    this.#word ^= this.#word << 5;
    return this.#word >>> 0;
  }

  below(bound: number): number {
    return this.next() % bound;
  }

  chance(percent: number): boolean {
    return this.below(100) < percent;
  }
}

/** The entries that a state machine has applied, starting at index 1. */
type Machine = string[];

/** What a server keeps across a crash: its hard state, a snapshot (`base`) and the log after it. */
export class Disk {
  hardState: HardState = { term: NO_TERM, vote: sid(0), commit: ix(0) };
  base: SnapshotMeta;
  machine: Machine = [];
  entries: Entry[] = [];

  /** Snapshots that have been received but not yet installed, by index. */
  staged = new Map<number, Machine>();

  constructor(configuration: Configuration) {
    this.base = { index: ix(0), term: NO_TERM, configuration };
  }

  copy(): Disk {
    const copy = new Disk(this.base.configuration);
    return Object.assign(copy, {
      hardState: this.hardState,
      base: this.base,
      machine: [...this.machine],
      entries: [...this.entries],
    });
  }

  get last(): LogIndex {
    return ix(this.base.index + this.entries.length);
  }

  /** The configurations in the log entries. */
  get configurations(): IndexedConfiguration[] {
    return this.entries
      .filter((logEntry) => logEntry.kind === 'configuration')
      .map((logEntry) => ({
        index: logEntry.index,
        configuration: decodeConfiguration(logEntry.data),
      }));
  }

  at(index: number): Entry | undefined {
    return this.entries[index - this.base.index - 1];
  }

  write(write: WriteRequest): void {
    if (write.hardState !== null) this.hardState = write.hardState;

    if (write.snapshot !== null) {
      const { index } = write.snapshot;
      this.entries = this.entries.filter((logEntry) => logEntry.index > index);
      if (this.entries[0]?.index !== index + 1) this.entries = [];
      this.base = write.snapshot;
      const staged = this.staged.get(index);
      if (staged === undefined) throw new Error(`snapshot ${index} was never staged`);
      this.machine = staged;
      this.staged.clear();
    }

    if (write.truncateFrom !== null)
      this.entries.length = Math.max(
        0,
        Math.min(this.entries.length, write.truncateFrom - this.base.index - 1),
      );

    for (const logEntry of write.entries) {
      if (logEntry.index !== this.last + 1)
        throw new Error(`disk: entry ${logEntry.index} written after ${this.last}`);
      this.entries.push(logEntry);
    }
  }
}

export class Server {
  readonly id: ServerId;
  disk: Disk;
  /** The disk as it will be when all issued writes complete. This is the core's view of its log. */
  expectedDisk: Disk;
  /**
   * Copies of the disk from before each damage. Its earlier acknowledgements still count while it
   * does not vote.
   */
  lost: Disk[] = [];
  raft: Raft;
  up = true;

  /** The writes that the core has issued, and the disk has not completed. */
  pendingWrites: WriteRequest[] = [];
  machine: Machine = [];
  readonly effects: Effects = createEffects();

  constructor(id: ServerId, disk: Disk, raft: Raft) {
    this.id = id;
    this.disk = disk;
    this.expectedDisk = new Disk(disk.base.configuration);
    this.raft = raft;
  }
}

/** A snapshot on its way to a follower. */
export interface Transfer {
  readonly type: 'state';
  readonly from: ServerId;
  readonly to: ServerId;
  readonly term: Term;
  readonly meta: SnapshotMeta;
  readonly machine: Machine;
}

export interface ReadResult {
  readonly context: number;
  readonly granted: boolean;
  readonly index: LogIndex;
}

export interface NetworkSettings {
  count: number;
  seed?: number;
  options?: Partial<RaftOptions>;
  /**
   * The initial configuration. Servers that it omits start with an empty disk and wait to be added.
   */
  configuration?: Configuration;
  /** Writes wait for `persist` instead of completing at once. */
  lazyDisk?: boolean;
  /** `false` turns off the checks of durability. */
  checked?: boolean;
}

export class Network {
  readonly servers: Server[] = [];
  readonly options: RaftOptions;
  readonly checker: Checker;
  /** The initial configuration. */
  readonly configuration: Configuration;
  readonly random: Prng;
  /** Sent, not yet delivered. */
  wire: (Message | Transfer)[] = [];
  /** Links that drop every message, as "from>to". */
  readonly cut = new Set<string>();
  readonly reads = new Map<number, ReadResult>();

  /** Why each rejected proposal failed, by "server/index/term". */
  readonly ended = new Map<string, string>();
  /** Writes wait for persist() instead of being done at once. */
  lazyDisk: boolean;
  #seed: number;

  constructor(settings: NetworkSettings) {
    this.#seed = settings.seed ?? 1;
    this.random = new Prng(this.#seed);
    this.options = { ...OPTIONS, ...settings.options };
    this.lazyDisk = settings.lazyDisk ?? false;
    const configuration = settings.configuration ?? voters(settings.count);
    this.configuration = configuration;
    this.checker = new Checker(this, settings.checked ?? true);

    for (let id = 1; id <= settings.count; id += 1) {
      const disk = new Disk(
        members(configuration).includes(sid(id)) ? configuration : UNKNOWN_CLUSTER,
      );
      this.servers.push(new Server(sid(id), disk, this.#boot(sid(id), disk)));
    }
  }

  /** `tailCount`: how many of the newest entries the restart finds in memory. */
  #boot(id: ServerId, disk: Disk, tailCount = Number.MAX_SAFE_INTEGER): Raft {
    this.#seed += 1;
    const last = disk.entries[disk.entries.length - 1];
    return new Raft(
      {
        id,
        hardState: disk.hardState,
        snapshot: disk.base,
        lastIndex: disk.last,
        lastTerm: last?.term ?? disk.base.term,
        configurations: disk.configurations,
        tail: disk.entries.slice(-Math.min(Math.max(1, tailCount), disk.entries.length || 1)),
        applied: disk.base.index,
        seed: this.#seed * 7919,
      },
      this.options,
    );
  }

  at(id: number): Server {
    return this.servers[id - 1] as Server;
  }

  step(id: number, event: RaftEvent): StepResult {
    const server = this.at(id);
    if (!server.up) return { code: 'halted' };
    const outcome = server.raft.step(event);
    this.turn(server);
    return outcome;
  }

  /** Carries out the core's effects. */
  turn(server: Server): void {
    const { raft, effects } = server;
    while (raft.drain(effects)) {
      for (const write of effects.writes) {
        server.pendingWrites.push(write);
        for (const [index, machine] of server.disk.staged)
          server.expectedDisk.staged.set(index, machine);
        server.expectedDisk.write(write);
        this.checker.written(server, write);
      }

      for (const message of effects.send) {
        this.checker.sent(server, message);
        if (!this.cut.has(`${message.from}>${message.to}`)) this.wire.push(message);
      }

      for (const logEntry of effects.apply) this.checker.applied(server, logEntry);
      const last = effects.apply[effects.apply.length - 1];

      for (const read of effects.reads) {
        this.checker.readEnded(read);
        this.reads.set(read.context, {
          context: read.context,
          granted: read.granted,
          index: read.index,
        });
      }

      const fetches = [...effects.fetch];
      for (const lost of effects.rejected) {
        const key = `${server.id}/${lost.index}/${lost.term}`;
        if (this.ended.has(key)) throw new Error(`proposal ${key} ended twice`);
        this.ended.set(key, lost.reason);
      }

      for (const peer of effects.snapshots) {
        const { base, machine } = server.disk;
        this.wire.push({
          type: 'state',
          from: server.id,
          to: peer.to,
          term: peer.term,
          meta: base,
          machine,
        });
      }

      if (last !== undefined) raft.step({ type: 'applied', index: last.index });
      for (const fetch of fetches)
        raft.step({
          type: 'fetched',
          id: fetch.id,
          entries: this.#read(server, fetch.from, fetch.to, fetch.maxBytes),
        });
      this.checker.checkServer(server);
    }

    if (!this.lazyDisk && server.pendingWrites.length > 0) this.persist(server.id);
    this.checker.checkServer(server);
  }

  #read(server: Server, from: number, to: number, maxBytes: number): Entry[] {
    const found: Entry[] = [];
    let bytes = 0;
    for (let index = from; index < to; index += 1) {
      const logEntry = server.disk.at(index);
      if (logEntry === undefined) break;
      bytes += logEntry.data.length;
      if (found.length > 0 && bytes > maxBytes) break;
      found.push(logEntry);
    }
    return found;
  }

  /** Completes the first `count` writes, and reports them to the core. */
  persist(id: number, count = Number.MAX_SAFE_INTEGER): void {
    const server = this.at(id);
    const done = server.pendingWrites.splice(0, count);
    const newest = done[done.length - 1];
    if (newest === undefined) return;

    for (const write of done) {
      server.disk.write(write);
      if (server.disk.hardState.repair == null) server.lost = [];
      if (write.snapshot !== null) server.machine = [...server.disk.machine];
    }
    this.step(id, { type: 'persisted', seq: newest.seq });
  }

  /**
   * Kills the server. The first `survive` writes in flight still reach the disk, unacknowledged.
   */
  crash(id: number, survivingWrites = 0): void {
    const server = this.at(id);
    for (const write of server.pendingWrites.splice(0, survivingWrites)) server.disk.write(write);
    server.pendingWrites = [];
    server.up = false;
  }

  restart(id: number, tailCount?: number): void {
    const server = this.at(id);
    const { disk } = server;
    disk.staged.clear();

    server.expectedDisk = new Disk(disk.base.configuration);
    server.expectedDisk.hardState = disk.hardState;
    server.expectedDisk.base = disk.base;
    server.expectedDisk.machine = disk.machine;
    server.expectedDisk.entries = [...disk.entries];

    server.machine = [...disk.machine];
    server.raft = this.#boot(server.id, disk, tailCount);
    server.up = true;
    this.checker.restarted(server);
    this.turn(server);
  }

  /**
   * Damages the disk of a stopped server: it loses its log from index `from`, or everything if
   * `from` is 0. As with real storage, the latest term, vote and log end are still known at the
   * restart.
   */
  damage(id: number, from: number): void {
    const server = this.at(id);
    const { disk } = server;
    server.lost.push(disk.copy());

    const { term, vote, commit, repair } = disk.hardState;
    const mark = {
      index: Math.max(disk.last, repair?.index ?? 0),
      term: Math.max(
        disk.entries[disk.entries.length - 1]?.term ?? disk.base.term,
        repair?.term ?? 0,
      ),
    };

    if (from === 0) {
      disk.base = { ...disk.base, index: ix(0), term: tm(0) };
      disk.entries = [];
      disk.machine = [];
    } else disk.entries = disk.entries.filter((logEntry) => logEntry.index < from);

    disk.hardState = {
      term,
      vote,
      commit: ix(Math.min(commit, disk.last)),
      repair: { index: ix(mark.index), term: tm(mark.term) },
    };
  }

  /** Compacts the log of a server up to `index`, which it has applied. */
  compact(id: number, index: number): void {
    const server = this.at(id);
    const term = server.disk.at(index)?.term;
    if (term === undefined || server.machine.length < index)
      throw new Error(`server ${id} cannot compact to ${index}`);

    const meta: SnapshotMeta = {
      index: ix(index),
      term,
      configuration: server.raft.configurationAt(ix(index)) as Configuration,
    };
    this.checker.checkSnapshot(meta);

    for (const disk of [server.disk, server.expectedDisk]) {
      disk.entries = disk.entries.filter((logEntry) => logEntry.index > index);
      disk.base = meta;
      disk.machine = server.machine.slice(0, index);
    }
    this.step(id, { type: 'compacted', meta });
  }

  /** Delivers the message at `position` on the wire. With `duplicate`, a copy stays there. */
  deliver(position = 0, duplicate = false): void {
    const message = this.wire[position];
    if (message === undefined) return;
    if (!duplicate) this.wire.splice(position, 1);

    const to = this.at(message.to);
    if (this.cut.has(`${message.from}>${message.to}`) || !to.up) {
      if (message.type === 'state')
        this.step(message.from, { type: 'snapshotSent', to: message.to, ok: false });
      return;
    }

    if (message.type !== 'state') {
      this.step(message.to, { type: 'message', message });
      return;
    }

    this.checker.checkSnapshot(message.meta);
    to.disk.staged.set(message.meta.index, message.machine);
    const { from, term, meta } = message;
    this.step(message.to, {
      type: 'message',
      message: { type: 'installSnapshot', from, to: to.id, term, snapshot: meta },
    });
    this.step(message.from, { type: 'snapshotSent', to: message.to, ok: true });
  }

  /** Delivers and writes until nothing is left to do. */
  settle(): void {
    for (let steps = 0; steps < 100_000; steps += 1) {
      if (this.wire.length > 0) this.deliver();
      else {
        const busy = this.servers.find((server) => server.up && server.pendingWrites.length > 0);
        if (busy === undefined) return;
        this.persist(busy.id);
      }
    }
    throw new Error('the network does not come to rest');
  }

  /** Ticks every running server `count` times, and settles after each tick. */
  tick(count = 1): void {
    for (let ticks = 0; ticks < count; ticks += 1) {
      for (const server of this.servers) if (server.up) this.step(server.id, { type: 'tick' });
      this.settle();
    }
  }

  /** Ticks until there is a leader whose first entry is committed. */
  elect(deadlineTicks = 200): Server {
    for (let ticks = 0; ticks <= deadlineTicks; ticks += 1) {
      const leader = this.leader();
      if (leader?.raft.hasCommitInTerm === true) return leader;
      if (ticks < deadlineTicks) this.tick();
    }

    const states = this.servers.map(({ id, up, raft }) =>
      up ? `${id} ${raft.status().role} term ${raft.term}` : `${id} down`,
    );
    throw new Error(`no leader after ${deadlineTicks} ticks: ${states.join(', ')}`);
  }

  /** The leader with the highest term, if any. */
  leader(): Server | null {
    let found: Server | null = null;
    for (const server of this.servers) {
      if (!server.up || !server.raft.isLeader) continue;
      if (found === null || server.raft.term > found.raft.term) found = server;
    }
    return found;
  }

  propose(id: number, ...commands: string[]): StepResult {
    return this.step(id, { type: 'propose', commands: commands.map(text) });
  }

  isolate(id: number): void {
    for (const server of this.servers) {
      if (server.id === id) continue;
      this.cut.add(`${id}>${server.id}`);
      this.cut.add(`${server.id}>${id}`);
    }
  }

  heal(): void {
    this.cut.clear();
  }

  change(id: number, voters: readonly number[], learners: readonly number[] = []): StepResult {
    return this.step(id, {
      type: 'changeMembership',
      target: {
        voters: voters.map(sid),
        learners: learners.map(sid),
      },
    });
  }

  /** Ticks until no membership change is in progress, and returns the leader. */
  finishChange(deadlineTicks = 100): Server {
    for (let ticks = 0; ticks <= deadlineTicks; ticks += 1) {
      const leader = this.leader();
      if (leader?.raft.hasCommitInTerm === true) {
        const { configuration, configurationIndex, commit } = leader.raft.status();
        const isFinal = configuration.outgoing === null && configuration.next === null;
        if (isFinal && configurationIndex <= commit) return leader;
      }
      this.tick();
    }

    const configurations = this.servers.map(({ raft }) => raft.status().configuration);
    throw new Error(
      `the change is not done after ${deadlineTicks} ticks: ${JSON.stringify(configurations)}`,
    );
  }
}

export const seq = (value: number): WriteSeq => value as WriteSeq;
