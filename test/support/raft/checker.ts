import {
  type Configuration,
  decodeConfiguration,
  type Entry,
  type IndexedConfiguration,
  isVoter,
  type LogIndex,
  type Message,
  type ServerId,
  type SnapshotMeta,
  sameConfiguration,
  type WriteRequest,
} from '../../../raft/index.ts';
import type { Disk, Network, Server } from './network.ts';

/** An entry as text, such as `2:command:a`. Equal entries have equal signatures. */
const signatureOf = (entry: Entry): string =>
  `${entry.term}:${entry.kind}:${Buffer.from(entry.data).toString()}`;

/** Whether `next` keeps the voters of `previous`, or enters or leaves a joint state properly. */
function mayFollow(previous: Configuration, next: Configuration): boolean {
  const previousVoters = previous.voters.join();
  if (next.outgoing === null) return next.voters.join() === previousVoters;
  return previous.outgoing === null && next.outgoing.join() === previousVoters;
}

/**
 * Checks the properties of figure 3, and this package's own guarantees, over the whole history of a
 * network.
 */
export class Checker {
  readonly #network: Network;
  readonly #checksDurability: boolean;

  /** The leader of each term. */
  readonly #leaders = new Map<number, ServerId>();
  /** For each "index/term": the term of the previous entry, and the content. */
  readonly #entries = new Map<string, readonly [number | undefined, string]>();
  /** The committed entries, starting at index 1. */
  readonly committed: string[] = [];

  /** The latest term in which each server was checked for leader completeness. */
  readonly #checkedLeaderTerms = new Map<ServerId, number>();

  /** For each open read: the commit index when the read began. */
  readonly #readFloor = new Map<number, number>();

  /** For each "server/term": the candidate that got the vote. */
  readonly #voted = new Map<string, ServerId>();
  /** The configuration that each server used before the current step. */
  readonly #previousConfigurations = new Map<ServerId, Configuration>();
  /** Committed configurations by index. */
  readonly configurations: IndexedConfiguration[] = [];

  constructor(network: Network, checksDurability: boolean) {
    this.#network = network;
    this.#checksDurability = checksDurability;
  }

  #fail(rule: string): never {
    const statuses = this.#network.servers.map(({ raft, up }) =>
      JSON.stringify({ ...raft.status(), progress: undefined, configuration: undefined, up }),
    );
    throw new Error(`checker: ${rule}\n${statuses.join('\n')}`);
  }

  /**
   * Entries with the same index and term must have the same command and predecessor (log matching,
   * by induction).
   */
  written(server: Server, write: WriteRequest): void {
    for (const entry of write.entries) {
      const prevTerm =
        entry.index - 1 === server.expectedDisk.base.index
          ? server.expectedDisk.base.term
          : server.expectedDisk.at(entry.index - 1)?.term;

      const key = `${entry.index}/${entry.term}`;
      const known = this.#entries.get(key);
      const [knownPrevTerm = prevTerm, knownSignature = signatureOf(entry)] =
        known === undefined ? [] : (known as [typeof prevTerm, string]);
      if (knownPrevTerm !== prevTerm || knownSignature !== signatureOf(entry))
        this.#fail(
          `log matching: ${key} is "${knownSignature}" after ${knownPrevTerm} and "${signatureOf(entry)}" after ${prevTerm}`,
        );
      this.#entries.set(key, [prevTerm, signatureOf(entry)]);
    }
  }

  /** Whatever a message promises must already be durable. */
  sent(server: Server, message: Message): void {
    if (!this.#checksDurability) return;
    const { disk } = server;

    const isVoting =
      (message.type === 'voteResponse' && message.granted) || message.type === 'voteRequest';
    if (disk.hardState.repair != null && isVoting)
      this.#fail(`server ${server.id} takes part in an election while it is being repaired`);

    if (message.type === 'voteResponse' && message.granted) {
      if (disk.hardState.term !== message.term || disk.hardState.vote !== message.to)
        this.#fail(
          `vote of server ${server.id} in term ${message.term} left before it was durable`,
        );
      const key = `${server.id}/${message.term}`;
      const before = this.#voted.get(key);
      if (before !== undefined && before !== message.to)
        this.#fail(`server ${key} voted for ${before} and ${message.to}`);
      this.#voted.set(key, message.to);
    }

    if (message.type === 'appendResponse' && message.accepted) {
      if (disk.last < message.matchIndex)
        this.#fail(
          `server ${server.id} acknowledged ${message.matchIndex}, durable is ${disk.last}`,
        );
      if (disk.hardState.term !== message.term)
        this.#fail(
          `server ${server.id} acknowledged in term ${message.term}, durable is ${disk.hardState.term}`,
        );
    }

    if (message.type === 'voteRequest' && disk.hardState.term !== message.term)
      this.#fail(`server ${server.id} asks for votes in a term that is not durable`);

    const { lost } = this.#network.at(message.to);
    if (
      message.type === 'heartbeat' &&
      lost.length === 0 &&
      message.commit > this.#network.at(message.to).expectedDisk.last
    )
      this.#fail('a heartbeat names a commit index beyond what its receiver holds');
  }

  /** Entries are applied in order, only once durable, and identically on every server. */
  applied(server: Server, entry: Entry): void {
    if (entry.index !== server.machine.length + 1)
      this.#fail(`server ${server.id} applies ${entry.index} after ${server.machine.length}`);

    const stored = server.disk.at(entry.index);
    const hasOtherEntry = stored !== undefined && signatureOf(stored) !== signatureOf(entry);
    if (this.#checksDurability && (server.disk.last < entry.index || hasOtherEntry)) {
      this.#fail(`server ${server.id} applies ${entry.index}, which is not durable on it`);
    }

    server.machine.push(signatureOf(entry));
    if (entry.kind === 'configuration') this.#checkConfiguration(entry);
    const known = this.committed[entry.index - 1];
    if (known !== undefined && known !== signatureOf(entry))
      this.#fail(`state machine safety: ${entry.index} is "${known}" and "${signatureOf(entry)}"`);

    const rejected = this.#network.ended.get(`${server.id}/${entry.index}/${entry.term}`);
    if (rejected === 'superseded')
      this.#fail(`a superseded proposal is applied: ${entry.index}/${entry.term}`);
  }

  /**
   * Voters change only through joint configurations, so there are never two disjoint majorities.
   */
  #checkConfiguration(entry: Entry): void {
    const newest = this.configurations[this.configurations.length - 1];
    if (newest !== undefined && newest.index >= entry.index) return;
    const configuration = decodeConfiguration(entry.data);
    this.configurations.push({ index: entry.index, configuration });

    const before = newest?.configuration ?? this.#network.configuration;
    if (!mayFollow(before, configuration))
      this.#fail(
        `configuration ${JSON.stringify(configuration)} follows ${JSON.stringify(before)}`,
      );
  }

  /** A snapshot carries the configuration at its index (A42). */
  checkSnapshot(meta: SnapshotMeta): void {
    if (meta.configuration.voters.length === 0) return;
    const found =
      this.configurations.findLast((entry) => entry.index <= meta.index)?.configuration ??
      this.#network.configuration;
    if (!sameConfiguration(found, meta.configuration))
      this.#fail(
        `the snapshot at ${meta.index} carries ${JSON.stringify(meta.configuration)}, not ${JSON.stringify(found)}`,
      );
  }

  restarted(server: Server): void {
    this.#previousConfigurations.delete(server.id);
  }

  readStarted(context: number): void {
    this.#readFloor.set(context, this.committed.length);
  }

  /** A granted read must see everything that was committed before the read began. */
  readEnded(read: { context: number; granted: boolean; index: LogIndex }): void {
    const floor = this.#readFloor.get(read.context);
    if (floor === undefined) return;
    this.#readFloor.delete(read.context);
    if (read.granted && read.index < floor)
      this.#fail(`stale read: index ${read.index}, committed before it began ${floor}`);
  }

  get readsOpen(): number {
    return this.#readFloor.size;
  }

  /** Checks the current state of a server. The network calls this after every step. */
  checkServer(server: Server): void {
    if (!server.up) return;
    const { raft } = server;
    if (raft.isLeader) this.#checkLeader(server);
    for (let index = this.committed.length + 1; index <= raft.commit; index += 1)
      this.#checkCommit(server, index);

    const status = raft.status();
    this.#previousConfigurations.set(server.id, status.configuration);
    if (raft.isLeader && !isVoter(status.configuration, server.id))
      this.#fail(
        `server ${server.id} leads, and the newest configuration in its log leaves it out`,
      );
    if (
      raft.isLeader &&
      server.expectedDisk.configurations.filter((entry) => entry.index > raft.commit).length > 1
    )
      this.#fail('two configurations are not committed');

    for (const peer of status.progress) {
      if (peer.match >= peer.next)
        this.#fail(
          `server ${server.id} has match ${peer.match} >= next ${peer.next} of ${peer.server}`,
        );
      if (peer.inflightCount > this.#network.options.maxInflightCount)
        this.#fail('a window is over its bound');
      if (peer.inflightCount === 0 && peer.inflightBytes !== 0) this.#fail('a window leaks bytes');
    }

    if (status.lastIndex < server.disk.base.index)
      this.#fail(`server ${server.id} has a log that ends before its base`);
  }

  #checkLeader(server: Server): void {
    const { term } = server.raft;
    const known = this.#leaders.get(term);
    if (known !== undefined && known !== server.id)
      this.#fail(`election safety: ${known} and ${server.id} lead term ${term}`);
    this.#leaders.set(term, server.id);

    const { hardState } = server.disk;
    if (this.#checksDurability && (hardState.term !== term || hardState.vote !== server.id))
      this.#fail(
        `server ${server.id} leads term ${term}, durable is a vote for ${hardState.vote} in ${hardState.term}`,
      );

    if (this.#checkedLeaderTerms.get(server.id) === term) return;
    this.#checkedLeaderTerms.set(server.id, term);
    for (let index = 1; index <= this.committed.length; index += 1) {
      if (index <= server.expectedDisk.base.index) continue;
      const entry = server.expectedDisk.at(index);
      if (entry === undefined || signatureOf(entry) !== this.committed[index - 1])
        this.#fail(
          `leader completeness: leader ${server.id} of term ${term} lacks committed ${index}`,
        );
    }
  }

  /** An entry may be committed only when it is durable on a majority of each set of voters. */
  #checkCommit(server: Server, index: number): void {
    const entry = server.expectedDisk.at(index);
    if (entry === undefined) {
      const below = server.expectedDisk.machine[index - 1];
      if (below === undefined)
        this.#fail(`server ${server.id} commits ${index}, which it does not hold`);
      this.committed.push(below);
      return;
    }

    const holds = (disk: Disk): boolean =>
      disk.base.index >= index ||
      (disk.at(index) !== undefined && signatureOf(disk.at(index) as Entry) === signatureOf(entry));
    const holders = this.#network.servers.filter(
      ({ disk, lost }) => holds(disk) || lost.some(holds),
    );

    const { voters, outgoing } =
      this.#previousConfigurations.get(server.id) ?? server.raft.status().configuration;
    for (const list of outgoing === null ? [voters] : [voters, outgoing]) {
      const held = holders.filter((holder) => list.includes(holder.id));
      if (this.#checksDurability && held.length * 2 <= list.length)
        this.#fail(
          `server ${server.id} commits ${index}, durable on ${held.length} of ${list.join()}`,
        );
    }

    this.committed.push(signatureOf(entry));
  }
}
