import {
  type Configuration,
  createEffects,
  type HardState,
  type LogIndex,
  MESSAGE_TYPES,
  type Message,
  type RaftOptions,
  type RaftStatus,
  type RepairMark,
  type RoleName,
  type ServerId,
  type SnapshotMeta,
  type TargetMembership,
  type Term,
} from '../../../raft/index.ts';
import { Hasher, PERMUTATIONS } from './canonical.ts';
import type { Core } from './core.ts';
import { Draft } from './draft.ts';
import { encodeMessageTo } from './encode.ts';
import { localFault } from './local-rules.ts';
import { Numbers } from './numbers.ts';
import {
  correctShell,
  type Disk,
  type Grant,
  getConfiguration,
  getKey,
  getTerm,
  OPTIONS,
  type Packet,
  type Server,
  type Shell,
} from './server.ts';
import { Column, PairMap } from './tables.ts';

/** The parameters of one model. */
export interface Setting {
  readonly shell?: Shell;
  readonly servers: number;
  readonly bootstrap: Configuration;
  /** Merge worlds that differ only in server ids. */
  readonly symmetric: boolean;
  /** Writes complete immediately. For models that do not explore disk timing. */
  readonly promptDisk: boolean;
  readonly reads: boolean;
  readonly options?: Partial<RaftOptions>;
  readonly targets?: readonly TargetMembership[];
}

const UNKNOWN: Configuration = {
  voters: [],
  outgoing: null,
  learners: [],
  next: null,
  book: '',
};
const members = ({ voters, outgoing, learners }: Configuration): readonly number[] => [
  ...voters,
  ...(outgoing ?? []),
  ...learners,
];

/**
 * Transition codes: choices come first (16 of each kind), then crashes by the number of orders
 * kept, then parcels by number.
 */
export const CRASH_CODE = 256;
export const PARCEL_CODE = 512;

/** Flags for the effects of a transition. */
export const IDLE = 1; // it changed nothing and sent nothing
export const LOG = 2;
export const COMMIT = 4;
export const MACHINE = 8;
export const DISK = 16;
export const LEADS = 32;
export const TOOK_LEAD = 64;
export const FAULT = 128;
export const GRANTS = 256;
export const REMOVED = 512; // it learned that it was removed

export const ROLES: readonly RoleName[] = ['follower', 'preCandidate', 'candidate', 'leader'];
export const KINDS: readonly Packet['kind'][] = ['message', 'state', 'sent'];
const columns = <Name extends string>(...names: Name[]): Record<Name, Column> =>
  Object.fromEntries(names.map((name) => [name, new Column()])) as Record<Name, Column>;

/**
 * Interns servers, parcels and transitions, so that equal ones share a number. The production core
 * computes each transition once, and the result is cached. The columns hold the fields that an
 * exploration reads most often.
 */
export class TransitionCache {
  readonly shell: Shell;
  /** The notable events that have occurred, which show that an exploration reaches what it should. */
  readonly marks = new Set<string>();
  readonly permutations: readonly Uint8Array[];
  readonly promptDisk: boolean;
  readonly bootstrap: Configuration;
  readonly servers: Server[] = [];
  readonly parcels: Packet[] = [];
  /** Lists of keys. */
  readonly lists: (readonly number[])[] = [];
  readonly grants: (readonly Grant[])[] = [];
  readonly faults: string[] = [];
  /**
   * `log`, `machine`, `disk` and `prefix` (the committed part of the log) are list numbers. `room`
   * is 1 if the log can be compacted.
   */
  readonly server = columns(
    'term',
    'role',
    'follows',
    'lapsed',
    'orders',
    'log',
    'machine',
    'disk',
    'prefix',
    'commit',
    'durableTerm',
    'room',
    'repairing',
    'hash',
  );
  readonly parcel = columns('kind', 'type', 'from', 'to', 'term', 'hash');
  readonly transition = columns('to', 'flags', 'sentAt', 'sentCount', 'grants', 'fault');
  readonly sent = new Column();
  #transitions = new PairMap();
  readonly #serverNumbers = new Map<string, number>();
  readonly #parcelNumbers = new Map<string, number>();
  readonly #listNumbers = new Map<string, number>();
  readonly #hasher: Hasher;
  readonly #options: RaftOptions;
  readonly #effects = createEffects();
  readonly #numbers = new Numbers();

  constructor(setting: Setting) {
    this.shell = setting.shell ?? correctShell;
    this.permutations = setting.symmetric ? PERMUTATIONS : PERMUTATIONS.slice(0, 1);
    this.promptDisk = setting.promptDisk;
    this.bootstrap = setting.bootstrap;
    this.#options = { ...OPTIONS, ...setting.options };
    this.#hasher = new Hasher(OPTIONS.electionTicks, setting.reads);
  }

  /**
   * Also clears the cached transitions, because marks are set only when a transition is computed.
   */
  forgetMarks(): void {
    this.marks.clear();
    this.#transitions = new PairMap();
  }

  get transitionCount(): number {
    return this.#transitions.size;
  }

  emptyServer(id: number): number {
    const none = { term: 0, vote: 0, commit: 0 } as HardState;
    // A server that has not joined yet has no configuration.
    const configuration = members(this.bootstrap).includes(id) ? this.bootstrap : UNKNOWN;
    const base: SnapshotMeta = { index: 0 as LogIndex, term: 0 as Term, configuration };
    return this.#intern(this.#boot(id, { hardState: none, base, keys: [], entries: [] }, 0));
  }

  /**
   * Returns the number of the server's cached transition for `code`, or -1 if it has not been
   * computed.
   */
  known(server: number, code: number): number {
    return this.#transitions.get(server, code);
  }

  /** Crashes and restarts a server. The first `kept` orders in flight reach the disk. */
  crash(number: number, kept: number): number {
    const server = this.servers[number] as Server;
    let { disk } = server;
    for (const order of server.orders.slice(0, kept))
      disk = this.shell.write(disk, order, server.id);

    const lost = server.orders.slice(kept);
    if (lost.some(({ order }) => order.hardState !== null && order.hardState.vote !== 0))
      this.marks.add('a crash lost a vote that was not synced');
    if (lost.some(({ order }) => order.entries.length > 0))
      this.marks.add('a crash lost an entry that was not synced');
    if (kept > 0) this.marks.add('a crash kept an unacknowledged write');

    return this.#finish(
      number,
      CRASH_CODE + kept,
      this.#boot(server.id, disk, server.restarts + 1),
      null,
      true,
    );
  }

  /**
   * Crashes a server and drops all entries after `kept`, synced or not. The server detects the
   * loss, because storage keeps a second copy of the term, the vote and the end of the log.
   */
  damage(number: number, code: number, kept: number): number {
    const server = this.servers[number] as Server;
    const { hardState, base, keys, entries } = server.disk;
    const repair: RepairMark = {
      index: Math.max(keys.length, hardState.repair?.index ?? 0) as LogIndex,
      term: Math.max(getTerm(keys[keys.length - 1] as number), hardState.repair?.term ?? 0) as Term,
    };
    const left: Disk = {
      hardState: { ...hardState, commit: Math.min(hardState.commit, kept) as LogIndex, repair },
      base,
      keys: keys.slice(0, kept),
      entries: entries.slice(0, kept - base.index),
    };
    return this.#finish(number, code, this.#boot(server.id, left, server.restarts + 1), null, true);
  }

  /** Computes the transition that `act` causes on a server, and caches it under `code`. */
  make(number: number, code: number, act: (draft: Draft) => void): number {
    const draft = new Draft(this, this.servers[number] as Server, this.#effects);
    let thrown: string | null = null;
    try {
      act(draft);
    } catch (error) {
      // Compare by name, because a planted bug loads its own copy of the class.
      if (!(error instanceof Error) || error.name !== 'InvariantError') throw error;
      thrown = `the core stops: ${error.message}`;
    }
    return this.#finish(number, code, draft, thrown, false);
  }

  #boot(id: number, disk: Disk, restarts: number): Draft {
    const last = disk.keys.length;
    const core = this.shell.make(
      {
        id: id as ServerId,
        hardState: disk.hardState,
        snapshot: disk.base,
        lastIndex: last as LogIndex,
        lastTerm: (disk.entries[disk.entries.length - 1]?.term ?? disk.base.term) as Term,
        tail: disk.entries,
        applied: disk.base.index,
        seed: 1 + restarts,
      },
      this.#options,
    );

    const draft = new Draft(this, null, this.#effects);
    draft.core = core;
    draft.disk = disk;
    draft.log = disk.keys;
    draft.machine = disk.keys.slice(0, disk.base.index);
    draft.restarts = restarts;
    draft.turn();
    return draft;
  }

  #finish(
    number: number,
    code: number,
    draft: Draft,
    thrown: string | null,
    crashed: boolean,
  ): number {
    const from = this.servers[number] as Server;
    const to = thrown === null ? this.#intern(draft) : number;
    const after = this.servers[to] as Server;
    const fault =
      thrown ??
      draft.fault ??
      localFault(crashed ? null : from, after, this.#options.applyBeforeDurable);
    if (fault === null) this.#note(crashed ? null : from, after);

    const { server } = this;
    const changed = (column: Column): boolean => column.words[number] !== column.words[to];
    let flags = 0;
    if (to === number && draft.sent.length === 0 && draft.grants.length === 0) flags |= IDLE;
    if (changed(server.log)) flags |= LOG;
    if (changed(server.prefix)) flags |= COMMIT;
    if (changed(server.machine)) flags |= MACHINE;
    if (changed(server.disk) || changed(server.repairing)) flags |= DISK;
    if (after.leads) flags |= LEADS;
    if (after.leads && !(from.leads && from.term === after.term)) flags |= TOOK_LEAD;
    if (fault !== null) flags |= FAULT;
    if (draft.grants.length > 0) flags |= GRANTS;
    if (after.core.status().removedAt > from.core.status().removedAt) flags |= REMOVED;

    if (
      draft.grants.some(({ granted }) => granted) &&
      from.leads &&
      from.core.status().configuration.outgoing !== null
    ) {
      this.marks.add('a read was granted in a joint configuration');
    }

    const { transition } = this;
    const created = transition.to.push(to);
    transition.flags.push(flags);
    transition.sentAt.push(this.sent.length);
    transition.sentCount.push(draft.sent.length);
    for (const packet of draft.sent) this.sent.push(packet.number);
    transition.grants.push(draft.grants.length === 0 ? -1 : this.grants.push(draft.grants) - 1);
    transition.fault.push(fault === null ? -1 : this.faults.push(fault) - 1);
    this.#transitions.set(number, code, created);
    return created;
  }

  /** Adds the marks for this transition. `from` is null after a crash. */
  #note(from: Server | null, to: Server): void {
    if (to.role === 'candidate' && to.orders.length > 0)
      this.marks.add('a candidate waits for its own vote to be durable');
    if (from === null) return;

    const status = to.core.status();
    if (to.leads && !from.leads) this.marks.add('a leader was elected');
    if (to.leads && !from.leads && status.configuration.outgoing !== null)
      this.marks.add('a leader was elected by two majorities');
    if (from.leads && !to.leads) this.marks.add('a leader stepped down');
    if (from.leads && !to.leads && !status.configuration.voters.includes(to.id as ServerId))
      this.marks.add('a leader that leaves handed over');

    if (status.removedAt > 0 && from.core.status().removedAt === 0) {
      this.marks.add('a removed server learned that it is out');
      if (members(status.configuration).includes(to.id))
        this.marks.add('a removed server was told so by another member');
    }

    if (to.leads && to.commit > from.commit && getTerm(to.log[from.commit] as number) < to.term)
      this.marks.add('an entry of an older term was committed by a newer one');
    if (
      (from.disk.hardState.repair ?? null) !== null &&
      (to.disk.hardState.repair ?? null) === null
    )
      this.marks.add('a damaged disk was repaired');

    let same = 0;
    while (same < to.log.length && same < from.log.length && from.log[same] === to.log[same])
      same += 1;
    if (same < to.log.length && same < from.log.length)
      this.marks.add('a log was truncated and rewritten');
    if (from.log.slice(same).some((key) => getConfiguration(key) !== null))
      this.marks.add('a configuration was truncated from a log');

    const before = from.core.status().configuration;
    if (status.configuration === before) return;
    const { voters, outgoing } = status.configuration;
    if (same === from.log.length && before.outgoing !== null && outgoing === null)
      this.marks.add('a joint configuration was left');
    if (voters.some((server) => before.learners.includes(server)))
      this.marks.add('a learner became a voter');
  }

  /** Interns a list of keys and returns its number. */
  list(keys: readonly number[]): number {
    const name = keys.join(' ');
    const known = this.#listNumbers.get(name);
    if (known !== undefined) return known;
    const number = this.lists.push(keys) - 1;
    this.#listNumbers.set(name, number);
    return number;
  }

  #intern(draft: Draft): number {
    const core = draft.core as Core;
    const numbers = this.#numbers;
    numbers.clear();
    core.encodeTo(numbers);
    const status = core.status();
    const hashes = this.hashes(1, (hasher) => {
      hasher.core(numbers);
      disk(hasher, draft.disk as Disk);
      hasher.put(draft.orders.length);
      for (const { order, state } of draft.orders) {
        hasher.put(order.truncateFrom ?? -1);
        hardState(hasher, order.hardState);
        list(hasher, order.entries.map(getKey));
        hasher.put(order.snapshot?.index ?? -1);
        if (state !== null) list(hasher, state);
      }
      list(hasher, draft.log);
      list(hasher, draft.machine);
      hasher.put(draft.lapsed ? 1 : 0);
    });

    const name = `${hashes[0]}:${hashes[1]}`;
    const known = this.#serverNumbers.get(name);
    if (known !== undefined) {
      const one = summarizeStatus(status);
      const other = summarizeStatus((this.servers[known] as Server).core.status());
      if (one !== other)
        draft.fault ??= `equal encodings mean equal states: server ${status.id} is both ${one} and ${other}`;
      return known;
    }

    const created: Server = {
      number: this.servers.length,
      id: status.id,
      core,
      disk: draft.disk as Disk,
      orders: draft.orders,
      log: draft.log,
      machine: draft.machine,
      restarts: draft.restarts,
      lapsed: draft.lapsed,
      term: status.term,
      vote: status.vote,
      role: status.role,
      leads: core.isLeader,
      follows: status.role === 'follower' ? status.leader : 0,
      commit: status.commit,
    };
    if (created.orders.length > 15)
      throw new Error('model: too many orders in flight to encode in a transition');
    this.servers.push(created);
    this.#serverNumbers.set(name, created.number);

    const { server } = this;
    server.term.push(created.term);
    server.role.push(ROLES.indexOf(created.role));
    server.follows.push(created.follows);
    server.lapsed.push(created.lapsed ? 1 : 0);
    server.orders.push(created.orders.length);
    server.log.push(this.list(created.log));
    server.machine.push(this.list(created.machine));
    server.disk.push(this.list(created.disk.keys));
    server.prefix.push(this.list(created.log.slice(0, created.commit)));
    server.commit.push(created.commit);
    server.durableTerm.push(created.disk.hardState.term);
    server.repairing.push((created.disk.hardState.repair ?? null) === null ? 0 : 1);
    server.room.push(created.machine.length > created.disk.base.index ? 1 : 0);
    for (const word of hashes) server.hash.push(word);
    return created.number;
  }

  wrap(
    kind: Packet['kind'],
    message: Message,
    state: readonly number[] | null,
    ok: boolean,
  ): Packet {
    const numbers = this.#numbers;
    numbers.clear();
    encodeMessageTo(message, numbers);
    const hashes = this.hashes(2, (hasher) => {
      hasher.put(KINDS.indexOf(kind));
      hasher.put(ok ? 1 : 0);
      hasher.message(numbers);
      list(hasher, state ?? []);
    });

    const name = `${hashes[0]}:${hashes[1]}`;
    const known = this.#parcelNumbers.get(name);
    if (known !== undefined) return this.parcels[known] as Packet;

    const created: Packet = { number: this.parcels.length, kind, message, state, ok };
    this.parcels.push(created);
    this.#parcelNumbers.set(name, created.number);

    const { parcel: packet } = this;
    packet.kind.push(KINDS.indexOf(kind));
    packet.type.push(MESSAGE_TYPES.indexOf(message.type));
    packet.from.push(message.from);
    packet.to.push(message.to);
    packet.term.push(message.term);
    for (const word of hashes) packet.hash.push(word);
    return created;
  }

  /** Returns two hash words per permutation, mixed so that they can be summed. */
  hashes(salt: number, put: (hasher: Hasher) => void): Int32Array {
    const words = new Int32Array(2 * this.permutations.length);
    this.permutations.forEach((permutation, at) => {
      this.#hasher.begin(salt, permutation);
      put(this.#hasher);
      words[2 * at] = mix(this.#hasher.a);
      words[2 * at + 1] = mix(this.#hasher.b);
    });
    return words;
  }
}

function mix(word: number): number {
  let mixed = Math.imul(word ^ (word >>> 15), 0x2c1b3c6d);
  mixed = Math.imul(mixed ^ (mixed >>> 12), 0x297a2d39);
  return mixed ^ (mixed >>> 15);
}

/** The core's status, without the details that a model omits (see canonical.ts). */
function summarizeStatus({
  id,
  role,
  term,
  vote,
  leader,
  commit,
  applied,
  lastIndex,
  durableIndex,
  configuration,
  removedAt,
  halted,
}: RaftStatus): string {
  return JSON.stringify({
    id,
    role,
    term,
    vote,
    leader,
    commit,
    applied,
    lastIndex,
    durableIndex,
    configuration,
    removedAt,
    halted,
  });
}

function list(hasher: Hasher, values: readonly number[]): void {
  hasher.put(values.length);
  for (const value of values) hasher.put(value);
}

function hardState(hasher: Hasher, value: HardState | null): void {
  hasher.put(value === null ? -1 : value.term);
  hasher.id(value === null ? 0 : value.vote);
  hasher.put(value === null ? 0 : value.commit);
  hasher.put(value?.repair?.index ?? -1);
  hasher.put(value?.repair?.term ?? -1);
}

function disk(hasher: Hasher, value: Disk): void {
  hardState(hasher, value.hardState);
  hasher.put(value.base.index);
  list(hasher, value.keys);
}
