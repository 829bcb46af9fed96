import { decodeConfiguration } from '../../../raft/codec.ts';
import type { Configuration } from '../../../raft/entry.ts';
import type { ServerId } from '../../../raft/ids.ts';
import { isQuorum, plainConfiguration } from '../../../raft/membership.ts';
import type { Message } from '../../../raft/message.ts';
import type { StorageBatch } from '../../../storage/storage.ts';
import { fail } from '../../support/simulated/failure.ts';
import { type DiskRecord, getMark, type Mark } from '../world/write-recorder.ts';

/** The part of a manager's status that the checker needs. */
export interface Observed {
  readonly role: string;
  readonly term: number;
  readonly commit: number;
  readonly lastIndex: number;
  /** The applied index as reported to the Raft core. */
  readonly applied: number;
  /** The revision of the state machine. */
  readonly revision: number;
}

interface Member {
  readonly id: number;
  readonly disk: DiskRecord;
  boot: number;
  /** The values last observed since this boot. */
  term: number;
  commit: number;
  applied: number;
  revision: number;
  ledTerm: number;
}

/**
 * Checks the properties in Figure 3 of the Raft paper from outside, by observing disks, messages
 * and manager status.
 */
export class RaftChecker {
  /** Entry n is at committed[n - 1], and never changes. */
  readonly committed: Mark[] = [];
  /**
   * The term of the first manager seen to commit each entry. The entry was committed in that term
   * or earlier.
   */
  readonly #committedIn: number[] = [];
  /** Called once for every newly committed entry, in order. */
  onCommit: (mark: Mark) => void = () => {};
  readonly stats = { elections: 0, leaderChanges: 0, truncations: 0, commits: 0 };
  readonly #members = new Map<number, Member>();
  readonly #leaders = new Map<number, { id: number; boot: number }>();
  /**
   * Maps index:term to the entry's hash and the preceding term. Used to check Log Matching across
   * all logs that ever existed.
   */
  readonly #entries = new Map<string, { hash: number; before: number }>();
  /**
   * The latest committed configuration, and any later ones on any disk. A manager that commits uses
   * one of them.
   */
  #configuration: Configuration;
  readonly #appended = new Map<
    string,
    { readonly index: number; readonly configuration: Configuration }
  >();
  #lastLeader = 0;

  constructor(size: number) {
    this.#configuration = plainConfiguration(
      Array.from({ length: size }, (_, at) => (at + 1) as ServerId),
    );
  }

  /** The number of voters in the committed configuration. */
  get voters(): number {
    return this.#configuration.voters.length;
  }

  member(id: number, disk: DiskRecord): void {
    this.#members.set(id, {
      id,
      disk,
      boot: 0,
      term: 0,
      commit: 0,
      applied: 0,
      revision: 0,
      ledTerm: 0,
    });
  }

  booted(id: number, boot: number): void {
    const member = this.#member(id);
    member.boot = boot;
    member.term = 0;
    member.commit = 0;
    member.applied = 0;
    member.revision = 0;
    member.ledTerm = 0;
  }

  /** Checks a batch of write orders before it reaches the disk. */
  issued(id: number, batch: StorageBatch): void {
    const member = this.#member(id);
    const disk = member.disk;
    // Apply the orders one by one to a copy: a later order in the batch may truncate entries that
    // an earlier one appended.
    const view = disk.issued?.clone();
    if (view === undefined) fail('storage port', `manager ${id} writes before its disk is open`);

    for (const order of batch.writes) {
      const next = order.hardState;
      const { term, vote } = view.hardState;
      if (next !== null) {
        if (next.term < term) fail('term', `manager ${id} writes term ${next.term} after ${term}`);
        if (next.term === term && vote !== 0 && next.vote !== vote)
          fail(
            'vote',
            `manager ${id} changes its vote in term ${term} from ${vote} to ${next.vote}`,
          );
      }

      if (order.snapshot !== null) {
        const known = this.committed[order.snapshot.index - 1];
        if (known === undefined)
          fail(
            'snapshot',
            `manager ${id} installs a snapshot at ${order.snapshot.index}, which is not committed`,
          );
        else if (known.term !== order.snapshot.term)
          fail(
            'snapshot',
            `manager ${id} installs a snapshot of term ${order.snapshot.term} at ${order.snapshot.index}, where term ${known.term} was committed`,
          );
      }

      if (order.truncateFrom !== null && order.truncateFrom <= view.lastIndex) {
        this.stats.truncations++;
        // The manager's commit index may be ahead of this order, so check that no committed entry
        // is truncated.
        if (order.truncateFrom <= member.applied)
          fail(
            'state machine safety',
            `manager ${id} truncates its log from ${order.truncateFrom}, but has applied up to ${member.applied}`,
          );
        const decided = this.committed[order.truncateFrom - 1];
        if (decided !== undefined && view.holds(decided))
          fail(
            'leader completeness',
            `manager ${id} truncates its log from ${order.truncateFrom}, which removes a committed entry`,
          );
      }

      view.put({ writes: [{ ...order, entries: [] }], state: [], applied: null, compact: null });
      for (const entry of order.entries) {
        const mark = getMark(entry);
        if (mark.term > view.hardState.term)
          fail(
            'term',
            `manager ${id} writes entry ${mark.index} of term ${mark.term} while its durable term is ${view.hardState.term}`,
          );

        const before = view.lastTerm;
        const key = `${mark.index}:${mark.term}`;
        const seen = this.#entries.get(key);
        if (seen === undefined) {
          this.#entries.set(key, { hash: mark.hash, before });
          if (entry.kind === 'configuration')
            this.#appended.set(key, {
              index: entry.index,
              configuration: decodeConfiguration(entry.data),
            });
        } else if (mark.hash !== seen.hash)
          fail(
            'log matching',
            `two different entries at index ${mark.index} of term ${mark.term}; the second on manager ${id}`,
          );
        else if (seen.before !== before)
          fail(
            'log matching',
            `entry ${mark.index} of term ${mark.term} follows term ${before} on manager ${id}, and term ${seen.before} elsewhere`,
          );

        view.put({
          writes: [
            {
              seq: order.seq,
              hardState: null,
              truncateFrom: null,
              entries: [entry],
              snapshot: null,
            },
          ],
          state: [],
          applied: null,
          compact: null,
        });
      }
    }
  }

  /** Checks that a message claims only state that is durable (R2 and R3 in raft/README.md). */
  sent(message: Message): void {
    const member = this.#member(message.from);
    const disk = member.disk.durable;
    if (disk === null)
      fail('durability', `manager ${message.from} sends a message before its disk is open`);

    const { term, vote, repair } = disk.hardState;
    const isVoting =
      message.type === 'voteRequest' || (message.type === 'voteResponse' && message.granted);
    if (repair != null && isVoting)
      fail(
        'repair',
        `manager ${message.from} takes part in the election of term ${message.term}, but its disk may have lost acknowledged entries up to ${repair.index}`,
      );

    switch (message.type) {
      case 'voteResponse':
        if (message.granted && (term !== message.term || vote !== message.to))
          fail(
            'durability',
            `manager ${message.from} gives ${message.to} its vote in term ${message.term}; its disk holds term ${term}, vote ${vote}`,
          );
        break;
      case 'appendResponse':
        if (!message.accepted) break;
        if (message.matchIndex > disk.lastIndex)
          fail(
            'durability',
            `manager ${message.from} acknowledges entry ${message.matchIndex}; its disk ends at ${disk.lastIndex}`,
          );
        if (term !== message.term)
          fail(
            'durability',
            `manager ${message.from} acknowledges entries in term ${message.term}; its disk holds term ${term}`,
          );
        break;
      case 'appendRequest':
      case 'heartbeat':
      case 'installSnapshot':
        if (term !== message.term || vote !== message.from)
          fail(
            'durability',
            `manager ${message.from} leads term ${message.term}; its disk holds term ${term}, vote ${vote}`,
          );
        break;
      default:
    }
  }

  /** Called after every event of a manager. */
  observe(id: number, observed: Observed): void {
    const member = this.#member(id);
    if (observed.term < member.term)
      fail('term', `manager ${id} goes back from term ${member.term} to ${observed.term}`);
    member.term = observed.term;

    if (observed.role === 'leader' && member.ledTerm !== observed.term)
      this.#checkNewLeader(member, observed);
    if (observed.commit < member.commit)
      fail(
        'commit',
        `manager ${id} lowers its commit index from ${member.commit} to ${observed.commit}`,
      );
    if (observed.commit > member.commit) this.#checkCommit(member, observed.commit);
    if (observed.applied > member.applied) this.#checkApplied(member, observed);

    if (observed.revision < member.revision)
      fail(
        'apply',
        `manager ${id} goes back from revision ${member.revision} to ${observed.revision}`,
      );
    if (observed.revision > observed.commit)
      fail(
        'apply',
        `manager ${id} has reached revision ${observed.revision}, but its commit index is only ${observed.commit}`,
      );
    member.revision = observed.revision;
  }

  #checkNewLeader(member: Member, observed: Observed): void {
    const before = this.#leaders.get(observed.term);
    if (before !== undefined)
      fail(
        'election safety',
        `managers ${before.id} (boot ${before.boot}) and ${member.id} (boot ${member.boot}) both lead term ${observed.term}`,
      );

    this.#leaders.set(observed.term, { id: member.id, boot: member.boot });
    member.ledTerm = observed.term;
    this.stats.elections++;
    if (this.#lastLeader !== member.id) this.stats.leaderChanges++;
    this.#lastLeader = member.id;

    const disk = member.disk.durable;
    // Applies only to entries committed in earlier terms: a paused candidate may win an old term
    // long after a newer one began.
    let promised = this.committed.length;
    while (promised > 0 && (this.#committedIn[promised - 1] as number) >= observed.term) promised--;
    if (observed.lastIndex < promised)
      fail(
        'leader completeness',
        `manager ${member.id} leads term ${observed.term} with a log that ends at ${observed.lastIndex}; up to ${promised} was committed in earlier terms`,
      );
    if (disk !== null)
      this.#checkAgreement(
        member,
        disk.base.index + 1,
        Math.min(promised, disk.lastIndex),
        'leader completeness',
      );
  }

  #checkCommit(member: Member, commit: number): void {
    for (let index = this.committed.length + 1; index <= commit; index++) {
      const mark = this.#findOnQuorum(index);
      if (mark === null)
        fail(
          'commit',
          `manager ${member.id} commits ${index}, which no quorum of disks holds: ${this.#describe(index)}`,
        );

      this.committed.push(mark as Mark);
      this.#configure(mark as Mark);
      this.#committedIn.push(member.term);
      this.stats.commits++;
      this.onCommit(mark as Mark);
    }
    member.commit = commit;
  }

  /**
   * Compares only applied entries with the disk: a commit may be known before the write that
   * truncates an old tail is issued.
   */
  #checkApplied(member: Member, observed: Observed): void {
    const disk = member.disk.durable;
    if (observed.applied > observed.commit)
      fail(
        'apply',
        `manager ${member.id} has applied entry ${observed.applied}, but its commit index is only ${observed.commit}`,
      );
    if (disk !== null) {
      // A leader does not wait for its own disk.
      if (observed.applied > disk.lastIndex && member.ledTerm !== observed.term)
        fail(
          'apply',
          `manager ${member.id} applied ${observed.applied}; its disk ends at ${disk.lastIndex}`,
        );
      this.#checkAgreement(
        member,
        Math.max(member.applied, disk.base.index) + 1,
        observed.applied,
        'state machine safety',
      );
    }
    member.applied = observed.applied;
  }

  #checkAgreement(member: Member, from: number, to: number, checker: string): void {
    for (let index = from; index <= to; index++) {
      const own = member.disk.durable?.at(index);
      const decided = this.committed[index - 1];
      if (own === undefined || decided === undefined) continue;
      if (own.term !== decided.term || own.hash !== decided.hash)
        fail(
          checker,
          `manager ${member.id} has term ${own.term} at index ${index}, where term ${decided.term} was committed${own.term === decided.term ? ' with other content' : ''}`,
        );
    }
  }

  #configure({ index, term }: Mark): void {
    const configuration = this.#appended.get(`${index}:${term}`)?.configuration;
    if (configuration === undefined) return;
    this.#configuration = configuration;
    for (const [key, appended] of this.#appended)
      if (appended.index <= index) this.#appended.delete(key);
  }

  /** The entry at `index` that a quorum of disks holds, or null. */
  #findOnQuorum(index: number): Mark | null {
    for (const candidate of this.#members.values()) {
      const mark = candidate.disk.durable?.at(index);
      if (mark === undefined) continue;

      const holders: ServerId[] = [];
      for (const { id, disk } of this.#members.values())
        if (disk.durable?.holds(mark) === true || disk.lost.some((view) => view.holds(mark)))
          holders.push(id as ServerId);

      const inForce = [
        // Once a joint configuration is committed, its new voters suffice (Raft paper, section 6).
        // The entry that says so is in effect on the leader before any disk has it.
        { ...this.#configuration, outgoing: null },
        ...[...this.#appended.values()].map(({ configuration }) => configuration),
      ];
      if (inForce.some((configuration) => isQuorum(configuration, holders))) return mark;
    }
    return null;
  }

  #describe(index: number): string {
    return [...this.#members.values()]
      .map((member) => {
        const disk = member.disk.durable;
        if (disk === null) return `${member.id}: no disk`;
        const own = disk.at(index);
        return `${member.id}: base ${disk.base.index}, last ${disk.lastIndex}, ${own === undefined ? 'not there' : `term ${own.term}`}`;
      })
      .join('; ');
  }

  #member(id: number): Member {
    const member = this.#members.get(id);
    if (member === undefined) throw new Error(`no manager ${id}`);
    return member;
  }
}
