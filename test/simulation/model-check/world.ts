import { MESSAGE_TYPES, type ServerId, type TargetMembership } from '../../../raft/index.ts';
import type { Draft } from './draft.ts';
import { CHOICES, type Choice, keys, type Ledger, Ledgers, Violation } from './ledger.ts';
import { newestConfiguration, OPTIONS, type Packet, type Server } from './server.ts';
import {
  COMMIT,
  CRASH_CODE,
  DISK,
  FAULT,
  GRANTS,
  IDLE,
  LEADS,
  LOG,
  MACHINE,
  PARCEL_CODE,
  REMOVED,
  ROLES,
  type Setting,
  TOOK_LEAD,
  TransitionCache,
} from './workshop.ts';

/**
 * A world is three servers, the parcels in transit between them, and a ledger. `open` loads a world
 * and `count` returns the number of possible actions. `take` performs one, and produces the next
 * world or throws a Violation.
 *
 * Spontaneous actions have a budget (ledger.ts). Reactions to them do not. A lost message is one
 * that is never delivered.
 *
 * A world is stored as a row of numbers: its servers, its ledger, and its parcels in ascending
 * order.
 */

/** Kinds of action. Those with a budget come last, each with the choice that it spends. */
const PERSIST = 0;
const DELIVER = 1;
const DELIVER_KEEP = 2;
const BREAK = 3;
const CRASH = 4;
const CHOOSE = 5;

export type Action =
  | { readonly type: 'persist'; readonly server: number; readonly count: number }
  | { readonly type: 'crash'; readonly server: number; readonly kept: number }
  | {
      readonly type: 'deliver';
      readonly server: number;
      readonly parcel: Packet;
      readonly keep: boolean;
    }
  /** The stream of a snapshot breaks: its sender learns of it. */
  | { readonly type: 'break'; readonly server: number; readonly parcel: Packet }
  /**
   * `argument` is the next leader, the index of the membership target, or the number of entries
   * that the disk keeps.
   */
  | { readonly type: Choice; readonly server: number; readonly argument: number };

/** A decoded world, for inspection. */
export interface World {
  readonly servers: readonly Server[];
  readonly wire: readonly Packet[];
  readonly ledger: Ledger;
}

const MAX_IN_FLIGHT = 256;
const choice = (name: Choice): number => CHOICES.indexOf(name);
const ELECTIONS = choice('elections');
const SILENCES = choice('silences');
const PROPOSALS = choice('proposals');
const READS = choice('reads');
const HEARTBEATS = choice('heartbeats');
const COMPACTIONS = choice('compactions');
const CRASHES = choice('crashes');
const DUPLICATES = choice('duplicates');
const TRANSFERS = choice('transfers');
const CHANGES = choice('changes');
const DAMAGES = choice('damages');
const TICKS = choice('ticks');
const SUSPICIONS = choice('suspicions');
const LEADER = ROLES.indexOf('leader');
const CANDIDATE = ROLES.indexOf('candidate');
const PRE_CANDIDATE = ROLES.indexOf('preCandidate');
const PRE_VOTE_REQUEST = MESSAGE_TYPES.indexOf('preVoteRequest');
const PRE_VOTE_RESPONSE = MESSAGE_TYPES.indexOf('preVoteResponse');
const VOTE_RESPONSE = MESSAGE_TYPES.indexOf('voteResponse');
const APPEND_RESPONSE = MESSAGE_TYPES.indexOf('appendResponse');
const HEARTBEAT_RESPONSE = MESSAGE_TYPES.indexOf('heartbeatResponse');
const READ_INDEX_RESPONSE = MESSAGE_TYPES.indexOf('readIndexResponse');
const TIMEOUT_NOW = MESSAGE_TYPES.indexOf('timeoutNow');

export class Model {
  readonly workshop: TransitionCache;
  readonly ledgers: Ledgers;
  /** The possible targets of a membership change. */
  readonly targets: readonly TargetMembership[];
  readonly #count: number;
  // PERF: the current and the next world live in reused arrays, so a step allocates nothing.
  readonly #servers: Int32Array;
  #ledger = 0;
  readonly #wire = new Int32Array(MAX_IN_FLIGHT);
  #wireCount = 0;
  readonly #sums: Int32Array;
  // The possible actions, in parallel arrays: the kind, the argument and the server's index of each.
  #waysCount = 0;
  readonly #ways = new Int32Array(4096);
  readonly #arguments = new Int32Array(4096);
  readonly #ats = new Int32Array(4096);
  /**
   * The result of `take`: the row, its length and its two hash words. Worlds that differ only in
   * server ids have the same hash.
   */
  nextLength = 0;
  readonly next: Int32Array;
  a = 0;
  b = 0;
  readonly #hash: Int32Array;
  readonly #breakNotices: number[] = [];
  #twoLeadersSeen = false;

  constructor(setting: Setting) {
    this.workshop = new TransitionCache(setting);
    this.ledgers = new Ledgers(this.workshop);
    this.targets = setting.targets ?? [];
    this.#count = setting.servers;
    this.#servers = new Int32Array(setting.servers);
    this.#sums = new Int32Array(2 * this.workshop.permutations.length);
    this.#hash = new Int32Array(2 * this.workshop.permutations.length);
    this.next = new Int32Array(setting.servers + 1 + MAX_IN_FLIGHT);
  }

  /** Clears the marks, so that events in a family's opening do not count for its exploration. */
  forgetMarks(): void {
    this.workshop.forgetMarks();
    this.#twoLeadersSeen = false;
  }

  /** The length of a row without anything on the wire. */
  get bare(): number {
    return this.#count + 1;
  }

  /** The world in which every server starts for the first time. */
  first(budget: Ledger['budget']): Int32Array {
    const servers = Array.from({ length: this.#count }, (_, at) =>
      this.workshop.emptyServer(at + 1),
    );
    const ledger = this.ledgers.add({
      budget,
      proposals: 0,
      readCount: 0,
      reads: [],
      leaders: [0],
      committed: [],
      committedIn: [],
      clocks: servers.map(() => 0),
    });
    return Int32Array.from([...servers, ledger]);
  }

  /** The same world with a different budget. */
  withBudget(world: Int32Array, budget: Ledger['budget']): Int32Array {
    const copy = world.slice();
    copy[this.#count] = this.ledgers.add({
      ...this.ledgers.at(copy[this.#count] as number),
      budget,
    });
    return copy;
  }

  look(world: Int32Array): World {
    const { workshop: cache } = this;
    return {
      servers: Array.from(
        world.subarray(0, this.#count),
        (number) => cache.servers[number] as Server,
      ),
      wire: Array.from(
        world.subarray(this.#count + 1),
        (number) => cache.parcels[number] as Packet,
      ),
      ledger: this.ledgers.at(world[this.#count] as number),
    };
  }

  /** Loads the world that begins at offset `at`. */
  open(row: Int32Array, at: number, length: number): void {
    const { workshop: cache } = this;
    const words = this.#sums.length;
    const sums = this.#sums.fill(0);
    for (let one = 0; one < this.#count; one += 1) {
      const number = row[at + one] as number;
      this.#servers[one] = number;
      add(sums, cache.server.hash.words, number * words);
    }

    this.#ledger = row[at + this.#count] as number;
    this.#wireCount = length - this.#count - 1;
    for (let one = 0; one < this.#wireCount; one += 1) {
      const number = row[at + this.#count + 1 + one] as number;
      this.#wire[one] = number;
      add(sums, cache.parcel.hash.words, number * words);
    }

    const hash = this.#hash;
    hash.set(sums);
    add(hash, this.ledgers.hash.words, this.#ledger * words);
    this.#least();
  }

  /** The number of possible actions. */
  count(): number {
    const { server: column, parcel: packet } = this.workshop;
    const servers = this.#servers;
    this.#waysCount = 0;
    const left = this.ledgers.left.words;
    const base = this.#ledger * CHOICES.length;

    for (let at = 0; at < this.#count; at += 1) {
      const orders = column.orders.words[servers[at] as number] as number;
      if (orders > 0) this.#way(PERSIST, at, orders);
      if (orders > 1) this.#way(PERSIST, at, 1);
    }

    const duplicates = (left[base + DUPLICATES] as number) > 0;
    let before = -1;
    for (let at = 0; at < this.#wireCount; at += 1) {
      const number = this.#wire[at] as number;
      if (number === before) continue;
      before = number;
      const kind = packet.kind.words[number];
      const to = (packet.to.words[number] as number) - 1;
      this.#way(DELIVER, to, at);
      if (duplicates && kind === 0) this.#way(DELIVER_KEEP, to, at);
      if (kind === 1) this.#way(BREAK, (packet.from.words[number] as number) - 1, at);
    }

    for (let at = 0; at < this.#count; at += 1) {
      const number = servers[at] as number;
      const leads = column.role.words[number] === LEADER;
      const follows = column.follows.words[number] !== 0;
      if (!leads && (left[base + ELECTIONS] as number) > 0) this.#way(CHOOSE + ELECTIONS, at, 0);
      if (
        (leads || (follows && column.lapsed.words[number] === 0)) &&
        (left[base + SILENCES] as number) > 0
      )
        this.#way(CHOOSE + SILENCES, at, 0);
      if (!leads && follows && (left[base + SUSPICIONS] as number) > 0)
        this.#way(CHOOSE + SUSPICIONS, at, 0);
      if (leads && (left[base + PROPOSALS] as number) > 0) this.#way(CHOOSE + PROPOSALS, at, 0);
      if ((leads || follows) && (left[base + READS] as number) > 0)
        this.#way(CHOOSE + READS, at, 0);
      if (leads && (left[base + HEARTBEATS] as number) > 0) this.#way(CHOOSE + HEARTBEATS, at, 0);
      if (
        (left[base + TICKS] as number) > 0 &&
        ((this.ledgers.mayTick.words[this.#ledger] as number) & (1 << at)) !== 0
      )
        this.#way(CHOOSE + TICKS, at, 0);
      if (leads && (left[base + TRANSFERS] as number) > 0) {
        for (let to = 1; to <= this.#count; to += 1)
          if (to !== at + 1) this.#way(CHOOSE + TRANSFERS, at, to);
      }
      if (leads && (left[base + CHANGES] as number) > 0)
        for (let target = 0; target < this.targets.length; target += 1)
          this.#way(CHOOSE + CHANGES, at, target);
      if (column.room.words[number] === 1 && (left[base + COMPACTIONS] as number) > 0)
        this.#way(CHOOSE + COMPACTIONS, at, 0);
      if ((left[base + DAMAGES] as number) > 0) {
        const { disk } = this.workshop.servers[number] as Server;
        for (let kept: number = disk.base.index; kept < disk.keys.length; kept += 1)
          this.#way(CHOOSE + DAMAGES, at, kept);
      }
      if ((left[base + CRASHES] as number) > 0)
        for (let kept = 0; kept <= (column.orders.words[number] as number); kept += 1)
          this.#way(CRASH, at, kept);
    }
    return this.#waysCount;
  }

  #way(way: number, at: number, argument: number): void {
    this.#ways[this.#waysCount] = way;
    this.#ats[this.#waysCount] = at;
    this.#arguments[this.#waysCount] = argument;
    this.#waysCount += 1;
  }

  /** Decodes an action. */
  action(ordinal: number): Action {
    const way = this.#ways[ordinal] as number;
    const server = (this.#ats[ordinal] as number) + 1;
    const argument = this.#arguments[ordinal] as number;
    if (way === PERSIST) return { type: 'persist', server, count: argument };
    if (way === CRASH) return { type: 'crash', server, kept: argument };
    if (way >= CHOOSE) return { type: CHOICES[way - CHOOSE] as Choice, server, argument };
    const packet = this.workshop.parcels[this.#wire[argument] as number] as Packet;
    return way === BREAK
      ? { type: 'break', server, parcel: packet }
      : { type: 'deliver', server, parcel: packet, keep: way === DELIVER_KEEP };
  }

  /**
   * Returns false if the action has no effect. Skipping it loses no behaviour, because the message
   * or the budget stays available.
   */
  take(ordinal: number): boolean {
    const { workshop: cache, ledgers } = this;
    const way = this.#ways[ordinal] as number;
    const at = this.#ats[ordinal] as number;
    const argument = this.#arguments[ordinal] as number;
    const from = this.#servers[at] as number;

    const transition = this.#transition(way, from, argument);
    const flags = cache.transition.flags.words[transition] as number;
    const to = cache.transition.to.words[transition] as number;
    if ((flags & FAULT) !== 0)
      throw new Violation(
        cache.faults[cache.transition.fault.words[transition] as number] as string,
      );
    if ((flags & IDLE) !== 0 && (way !== CRASH || ledgers.readCount.words[this.#ledger] === 0))
      return false;

    let ledger = this.#ledger;
    let gone = -1;
    if (way === DELIVER || way === BREAK) gone = argument;
    else if (way === DELIVER_KEEP) {
      ledger = ledgers.spend(ledger, DUPLICATES);
      cache.marks.add('a message was delivered twice');
    } else if (way === CRASH) {
      ledger = ledgers.spend(ledger, CRASHES);
      if ((ledgers.readCount.words[ledger] as number) > 0) ledger = ledgers.forget(ledger, at + 1);
    } else if (way >= CHOOSE) {
      ledger = ledgers.spend(ledger, way - CHOOSE);
      if (way === CHOOSE + DAMAGES && (ledgers.readCount.words[ledger] as number) > 0)
        ledger = ledgers.forget(ledger, at + 1);
      if (way === CHOOSE + READS) ledger = ledgers.ask(ledger, at + 1);
      if (way === CHOOSE + TICKS) ledger = ledgers.tick(ledger, at + 1);
    }

    if ((flags & GRANTS) !== 0) {
      ledger = ledgers.settle(
        ledger,
        cache.transition.grants.words[transition] as number,
        at + 1,
        cache.server.role.words[from] === LEADER,
      );
    }

    this.#servers[at] = to;
    try {
      if ((flags & (LOG | COMMIT | MACHINE | DISK | LEADS | REMOVED)) !== 0)
        ledger = this.#check(ledger, at, to, flags);
      this.#build(ledger, transition, gone, from, to);
    } finally {
      this.#servers[at] = from;
    }
    return true;
  }

  #transition(way: number, from: number, argument: number): number {
    const { workshop: cache } = this;
    let code: number;
    if (way === DELIVER || way === DELIVER_KEEP)
      code = PARCEL_CODE + (this.#wire[argument] as number);
    else if (way === PERSIST) code = 240 + Math.min(argument, 15);
    else if (way === CRASH) code = CRASH_CODE + argument;
    else if (way === BREAK)
      code = PARCEL_CODE + this.#breakNoticeOf(this.#wire[argument] as number);
    else {
      code = (way - CHOOSE) * 16 + argument;
      if (way === CHOOSE + PROPOSALS) code += Math.min(this.#proposal(), 15);
      else if (way === CHOOSE + READS)
        code += Math.min((this.ledgers.readCount.words[this.#ledger] as number) + 1, 15);
    }

    const known = cache.known(from, code);
    if (known >= 0) return known;
    if (way === CHOOSE + DAMAGES) return cache.damage(from, code, argument);
    return way === CRASH
      ? cache.crash(from, argument)
      : cache.make(from, code, (draft) => this.#act(draft, way, argument));
  }

  #proposal = (): number => (this.ledgers.proposals.words[this.#ledger] as number) + 1;

  /** Applies an action to the server. */
  #act(draft: Draft, way: number, argument: number): void {
    const { parcels } = this.workshop;
    if (way === PERSIST) draft.persist(argument);
    else if (way === DELIVER || way === DELIVER_KEEP)
      draft.deliver(parcels[this.#wire[argument] as number] as Packet);
    else if (way === BREAK)
      draft.deliver(parcels[this.#breakNoticeOf(this.#wire[argument] as number)] as Packet);
    else {
      const chosen = way - CHOOSE;
      if (chosen === ELECTIONS) draft.event({ type: 'campaign' });
      else if (chosen === SILENCES) passElectionTimeout(draft);
      else if (chosen === SUSPICIONS)
        draft.event({ type: 'down', server: draft.core?.leader as ServerId });
      else if (chosen === PROPOSALS)
        draft.event({ type: 'propose', commands: [Uint8Array.of(this.#proposal())] });
      else if (chosen === READS)
        draft.event({
          type: 'read',
          context: (this.ledgers.readCount.words[this.#ledger] as number) + 1,
        });
      else if (chosen === HEARTBEATS) draft.ticks(OPTIONS.heartbeatTicks);
      else if (chosen === TICKS) draft.ticks(1);
      else if (chosen === COMPACTIONS) draft.compact();
      else if (chosen === TRANSFERS)
        draft.event({ type: 'transferLeadership', to: argument as ServerId });
      else if (chosen === CHANGES)
        draft.event({
          type: 'changeMembership',
          target: this.targets[argument] as TargetMembership,
        });
    }
  }

  /** The parcel that reports a broken snapshot stream to its sender. */
  #breakNoticeOf(number: number): number {
    const known = this.#breakNotices[number];
    if (known !== undefined) return known;
    const { message } = this.workshop.parcels[number] as Packet;
    const reported = this.workshop.wrap(
      'sent',
      { ...message, from: message.to, to: message.from } as Packet['message'],
      null,
      false,
    ).number;
    this.#breakNotices[number] = reported;
    return reported;
  }

  /**
   * Checks the rules that span several servers, after the server at `at` has become `to`. Returns
   * the updated ledger.
   */
  #check(old: number, at: number, to: number, flags: number): number {
    const { workshop: cache, ledgers } = this;
    const { server: column } = cache;
    const servers = this.#servers;
    let ledger = old;

    const term = column.term.words[to] as number;
    if ((flags & TOOK_LEAD) !== 0) ledger = ledgers.lead(ledger, at + 1, term);
    if (!this.#twoLeadersSeen && (flags & LEADS) !== 0) this.#noteLeaders(at, term);

    if ((flags & LOG) !== 0) {
      const log = column.log.words[to] as number;
      for (let other = 0; other < this.#count; other += 1) {
        if (
          other !== at &&
          !ledgers.match(log, column.log.words[servers[other] as number] as number)
        )
          throw this.#mismatch(at, other);
      }
    }

    let commitAdvanced = false;
    if ((flags & COMMIT) !== 0) {
      const prefix = column.prefix.words[to] as number;
      const committed = ledgers.committed.words[ledger] as number;
      if ((column.commit.words[to] as number) > (ledgers.committedCount.words[ledger] as number)) {
        if (!ledgers.begins(committed, prefix))
          throw this.#contradiction('state machine safety', ledger, to);
        ledger = ledgers.commit(ledger, prefix, term);
        commitAdvanced = true;
      } else if (!ledgers.begins(prefix, committed))
        throw this.#contradiction('state machine safety', ledger, to);
    }

    const committed = ledgers.committed.words[ledger] as number;
    if ((flags & MACHINE) !== 0 && !ledgers.begins(column.machine.words[to] as number, committed)) {
      const { machine } = cache.servers[to] as Server;
      throw this.#contradiction('state machine safety', ledger, to, machine);
    }

    if ((flags & REMOVED) !== 0) this.#removed(ledger, to);
    if (commitAdvanced || (flags & DISK) !== 0) this.#quorum(ledger);
    if (commitAdvanced || (flags & TOOK_LEAD) !== 0) {
      for (let one = 0; one < this.#count; one += 1) {
        const number = servers[one] as number;
        if (column.role.words[number] !== LEADER) continue;
        const complete = ledgers.complete(
          ledger,
          column.log.words[number] as number,
          column.term.words[number] as number,
        );
        if (!complete) throw this.#contradiction('leader completeness', ledger, number);
      }
    }
    return ledger;
  }

  #noteLeaders(at: number, term: number): void {
    const { server: column } = this.workshop;
    for (let other = 0; other < this.#count; other += 1) {
      const number = this.#servers[other] as number;
      if (
        other === at ||
        column.role.words[number] !== LEADER ||
        column.term.words[number] === term
      )
        continue;
      this.#twoLeadersSeen = true;
      this.workshop.marks.add('two leaders of different terms at once');
    }
  }

  /**
   * A server may consider itself removed only if a committed configuration excludes it (trap A58).
   */
  #removed(ledger: number, number: number): void {
    const { id, core } = this.workshop.servers[number] as Server;
    const { removedAt } = core.status();
    const { committed } = this.ledgers.at(ledger);
    const { voters, outgoing, learners } = newestConfiguration(
      committed.slice(0, removedAt),
      this.workshop.bootstrap,
    );
    if (
      removedAt <= committed.length &&
      ![...voters, ...(outgoing ?? []), ...learners].includes(id as ServerId)
    )
      return;
    throw new Violation(
      `only a removed server believes that it is out: server ${id} does at ${removedAt}, committed is ${keys(committed)}`,
    );
  }

  readonly #disks: number[] = [];
  #quorum(ledger: number): void {
    const { disk, repairing } = this.workshop.server;
    for (let at = 0; at < this.#count; at += 1) {
      const number = this.#servers[at] as number;
      this.#disks[at] = repairing.words[number] === 1 ? -1 : (disk.words[number] as number);
    }
    if (this.ledgers.onQuorum(ledger, this.#disks)) return;

    const { committed } = this.ledgers.at(ledger);
    const on = this.#disks.map(
      (disk, at) =>
        `disk ${at + 1} ${disk < 0 ? 'is being repaired' : `holds ${keys(this.workshop.lists[disk] as readonly number[])}`}`,
    );
    throw new Violation(
      `commit is durable on a quorum: committed is ${keys(committed)}; ${on.join(', ')}`,
    );
  }

  #mismatch(one: number, other: number): Violation {
    const [first, second] = [one, other].map(
      (at) => this.workshop.servers[this.#servers[at] as number] as Server,
    ) as [Server, Server];
    return new Violation(
      `log matching: server ${first.id} holds ${keys(first.log)}, server ${second.id} holds ${keys(second.log)}`,
    );
  }

  #contradiction(
    rule: string,
    ledger: number,
    number: number,
    held?: readonly number[],
  ): Violation {
    const server = this.workshop.servers[number] as Server;
    const { committed } = this.ledgers.at(ledger);
    return new Violation(
      `${rule}: committed is ${keys(committed)}, server ${server.id} (term ${server.term}) has ${keys(held ?? server.log)}`,
    );
  }

  /** Builds the next world's row and hash. The changed server is already in place. */
  #build(ledger: number, transition: number, gone: number, from: number, to: number): void {
    const { workshop: cache, ledgers } = this;
    const { next } = this;
    const hash = this.#hash;
    const words = hash.length;
    const ofServers = cache.server.hash.words;
    const ofParcels = cache.parcel.hash.words;
    hash.set(this.#sums);
    if (from !== to) {
      subtract(hash, ofServers, from * words);
      add(hash, ofServers, to * words);
    }
    add(hash, ledgers.hash.words, ledger * words);

    const wireFrom = this.#count + 1;
    for (let at = 0; at < this.#count; at += 1) next[at] = this.#servers[at] as number;
    next[this.#count] = ledger;
    let length = wireFrom;
    const left = ledger * CHOICES.length;
    const campaigns =
      (ledgers.left.words[left + ELECTIONS] as number) > 0 ||
      (ledgers.left.words[left + TICKS] as number) > 0;
    for (let at = 0; at < this.#wireCount; at += 1) {
      const number = this.#wire[at] as number;
      if (at === gone || this.#isSpent(number, campaigns))
        subtract(hash, ofParcels, number * words);
      else {
        next[length] = number;
        length += 1;
      }
    }

    const sentAt = cache.transition.sentAt.words[transition] as number;
    const sentEnd = sentAt + (cache.transition.sentCount.words[transition] as number);
    for (let at = sentAt; at < sentEnd; at += 1) {
      const number = cache.sent.words[at] as number;
      if (this.#isSpent(number, campaigns)) continue;
      add(hash, ofParcels, number * words);
      let hole = length;
      while (hole > wireFrom && (next[hole - 1] as number) > number) {
        next[hole] = next[hole - 1] as number;
        hole -= 1;
      }
      next[hole] = number;
      length += 1;
    }

    if (length > next.length - 8) throw new Error('model: too many parcels in transit');
    this.nextLength = length;
    this.#least();
  }

  /** The minimum of the hashes under all permutations. */
  #least(): void {
    const hash = this.#hash;
    let a = hash[0] as number;
    let b = hash[1] as number;
    for (let at = 2; at < hash.length; at += 2) {
      const other = hash[at] as number;
      if (other > a || (other === a && (hash[at + 1] as number) >= b)) continue;
      a = other;
      b = hash[at + 1] as number;
    }
    this.a = a;
    this.b = b;
  }

  /**
   * Whether a parcel can never have an effect again. Such parcels are dropped, so that more worlds
   * are equal. Only durable state is considered, since a crash could undo the rest. A receiver
   * ignores responses from older terms. A response to a candidate or leader expires with that role,
   * because no server campaigns twice in a durable term. A pre-vote has no effect once no server
   * can campaign.
   */
  #isSpent(number: number, campaigns: boolean): boolean {
    const { parcel: packet, server: column } = this.workshop;
    if (packet.kind.words[number] !== 0) return false;
    const type = packet.type.words[number] as number;
    if (type === PRE_VOTE_REQUEST) {
      return (
        !campaigns &&
        column.role.words[this.#servers[(packet.from.words[number] as number) - 1] as number] !==
          PRE_CANDIDATE
      );
    }

    const server = this.#servers[(packet.to.words[number] as number) - 1] as number;
    const role = column.role.words[server] as number;
    const mayWin = role === CANDIDATE || role === PRE_CANDIDATE;
    const late =
      (packet.term.words[number] as number) - (column.durableTerm.words[server] as number);
    switch (type) {
      case PRE_VOTE_RESPONSE:
        return !campaigns && role !== PRE_CANDIDATE && late <= 0;
      case VOTE_RESPONSE:
        return late < 0 || (late === 0 && !mayWin);
      case APPEND_RESPONSE:
      case HEARTBEAT_RESPONSE:
        return late < 0 || (late === 0 && !mayWin && role !== LEADER);
      case READ_INDEX_RESPONSE:
      case TIMEOUT_NOW:
        return late < 0;
      default:
        return false;
    }
  }
}

function add(sums: Int32Array, words: Int32Array, from: number): void {
  for (let at = 0; at < sums.length; at += 1)
    sums[at] = ((sums[at] as number) + (words[from + at] as number)) | 0;
}

function subtract(sums: Int32Array, words: Int32Array, from: number): void {
  for (let at = 0; at < sums.length; at += 1)
    sums[at] = ((sums[at] as number) - (words[from + at] as number)) | 0;
}

/**
 * A follower forgets its leader, and a leader without responses steps down. Messages that a leader
 * sends meanwhile are lost.
 */
function passElectionTimeout(draft: Draft): void {
  draft.muted = draft.core?.isLeader === true;
  draft.lapsed = true;
  draft.ticks(OPTIONS.electionTicks);
  draft.muted = false;
}
