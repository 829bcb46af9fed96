import {
  type Configuration,
  decodeConfiguration,
  type Message,
  sameConfiguration,
  UNKNOWN_CLUSTER,
} from '../../../../raft/index.ts';
import { messageWords } from '../../../simulation/model-check/words.ts';
import {
  type Disk,
  entry,
  getText,
  ix,
  Network,
  type Server,
  sid,
  type Transfer,
  text,
  tm,
} from '../../../support/raft/network.ts';

/**
 * Plays a scenario: `> command` lines of a text file, each followed by its indented output.
 * Everything else is prose, and is kept. The output lists the messages sent, the reads that ended,
 * and each server that changed.
 *
 *     servers N [slow disks] [one entry an append]
 *                                    with slow disks, a write completes only on `persist`
 *     servers N of which S S S [learner S]
 *                                    the others have an empty disk and wait to be added
 *     disk S term T log T T T ...    the initial disk of S: its term, and the terms of its entries
 *     campaign S                     the election timer of S expires
 *     silence S                      S hears nothing for an election timeout, but does not campaign
 *     change S to S S S [learner S]
 *                                    the target membership: voters and learners
 *     propose S a b    read S N      commands; a linearizable read with a number
 *     transfer S [S]                 S transfers leadership, to the given server or one that it picks
 *     deliver S>S | all              the oldest message on that link, or all until none is left
 *     lose S>S | all                 drops those messages instead
 *     persist S [N]                  its disk completes all, or N, of the writes in flight
 *     tick S [N]                     N ticks of one server
 *     time N                         N ticks of all servers, with a `settle` after each tick
 *     stall S                        a tick that reports a stall
 *     settle                         everything is delivered and written
 *     cut S    heal                  partitions; messages over a cut link are lost
 *     crash S [keeping N]            N writes in flight still reach the disk
 *     restart S
 *     compact S N    fail S          its log is compacted up to N; its next write fails
 *     show                           all servers
 */
export function play(script: string): string {
  const stage = new Stage();
  const transcript: string[] = [];
  for (const line of script.split('\n')) {
    if (line.startsWith('    ')) continue;
    transcript.push(line);
    if (!line.startsWith('> ')) continue;
    try {
      for (const reported of stage.command(line.slice(2))) transcript.push(`    ${reported}`);
    } catch (error) {
      // The error goes into the transcript, where the author sees it. The test fails on such a
      // transcript.
      transcript.push(`    error: ${(error as Error).message.split('\n', 1)[0]}`);
    }
  }
  return transcript.join('\n');
}

class Stage {
  #network: Network | null = null;
  #sent: (Message | Transfer)[] = [];
  #shownStates = new Map<number, string>();
  #reportedReads = new Set<number>();
  #notes: string[] = [];

  get network(): Network {
    if (this.#network === null) throw new Error('a scenario begins with "> servers N"');
    return this.#network;
  }

  /** Runs one command, and returns its lines of output. */
  command(line: string): string[] {
    const [verb, ...words] = line.split(' ');
    const numbers = words.map(Number);
    const first = numbers[0] as number;
    const second = Number.isNaN(numbers[1] ?? Number.NaN) ? undefined : numbers[1];
    this.#notes = [];
    this.#sent = [];
    let showsMessages = true;

    switch (verb) {
      case 'servers':
        this.#begin(first, line);
        return [];
      case 'disk':
        this.#fillDisk(first, words.slice(1));
        break;
      case 'campaign':
        this.#noteOutcome(this.network.step(first, { type: 'campaign' }));
        break;
      case 'propose':
        this.#noteOutcome(this.network.propose(first, ...words.slice(1)));
        break;
      case 'read':
        this.#noteOutcome(this.network.step(first, { type: 'read', context: second as number }));
        break;
      case 'change':
        this.#noteOutcome(
          this.network.step(first, { type: 'changeMembership', target: listsOf(line) }),
        );
        break;
      case 'transfer':
        this.#noteOutcome(
          this.network.step(first, { type: 'transferLeadership', to: sid(second ?? 0) }),
        );
        break;
      case 'deliver':
      case 'lose':
        this.#deliver(words[0] as string, verb === 'lose');
        break;
      case 'persist':
        this.network.persist(first, second);
        break;
      case 'tick':
        for (let left = second ?? 1; left > 0; left -= 1)
          this.network.step(first, { type: 'tick' });
        break;
      case 'stall':
        this.network.step(first, { type: 'tick', stalled: true });
        break;
      case 'silence':
        this.#silence(first);
        break;
      case 'time':
        this.network.tick(first);
        showsMessages = false;
        break;
      case 'settle':
        this.network.settle();
        showsMessages = false;
        break;
      case 'cut':
        this.network.isolate(first);
        break;
      case 'heal':
        this.network.heal();
        break;
      case 'crash':
        this.network.crash(first, line.includes('keeping') ? Number(words[2]) : 0);
        break;
      case 'restart':
        this.network.restart(first);
        break;
      case 'compact':
        this.network.compact(first, second as number);
        break;
      case 'fail':
        this.#noteOutcome(this.network.step(first, { type: 'writeFailed' }));
        break;
      case 'show':
        return this.network.servers.map((server) => stateLine(server, this.network.configuration));
      default:
        throw new Error(`no such command: ${line}`);
    }
    return this.#describeChanges(showsMessages);
  }

  #describeChanges(showsMessages: boolean): string[] {
    const reported = [...this.#notes];
    if (showsMessages) for (const message of this.#sent) reported.push(describeMessage(message));

    for (const read of this.network.reads.values()) {
      if (this.#reportedReads.has(read.context)) continue;
      this.#reportedReads.add(read.context);
      reported.push(
        read.granted
          ? `read ${read.context} may be served once ${read.index} is applied`
          : `read ${read.context} is not granted`,
      );
    }

    for (const server of this.network.servers) {
      const state = stateLine(server, this.network.configuration);
      if (this.#shownStates.get(server.id) !== state) reported.push(state);
      this.#shownStates.set(server.id, state);
    }
    return reported.length > 0 ? reported : ['nothing'];
  }

  #begin(count: number, line: string): void {
    const options = line.includes('one entry an append') ? { maxAppendBytes: 1 } : {};
    const settings = line.includes('of which')
      ? { configuration: { ...UNKNOWN_CLUSTER, ...listsOf(line) } }
      : {};
    const network = new Network({
      count,
      options,
      lazyDisk: line.includes('slow disks'),
      ...settings,
    });

    const { push } = Array.prototype;
    const sent = (list: (Message | Transfer)[]): void => {
      for (const message of list) this.#sent.push(message);
    };
    // Every sent message is printed, even if the same command delivers it.
    network.wire.push = function record(
      this: (Message | Transfer)[],
      ...list: (Message | Transfer)[]
    ): number {
      sent(list);
      return push.apply(this, list);
    };

    this.#network = network;
    for (const server of network.servers)
      this.#shownStates.set(server.id, stateLine(server, this.network.configuration));
  }

  #fillDisk(id: number, words: readonly string[]): void {
    const terms = words.slice(words.indexOf('log') + 1).map(Number);
    const server = this.network.at(id);
    const disk: Disk = server.disk;
    disk.hardState = {
      term: tm(Number(words[words.indexOf('term') + 1])),
      vote: sid(0),
      commit: ix(0),
    };
    disk.entries = terms.map((term, i) => ({
      ...entry(i + 1, term),
      data: text(String.fromCharCode('a'.charCodeAt(0) + i)),
    }));

    this.network.crash(id);
    this.network.restart(id);
  }

  /** A follower forgets its leader without campaigning. A leader steps down. */
  #silence(id: number): void {
    const server = this.network.at(id);
    const before = server.raft.status().role;
    for (let left = this.network.options.electionTicks; left > 0; left -= 1) {
      this.network.step(id, { type: 'tick' });
      if (server.raft.status().role !== before) return;
    }
  }

  #deliver(which: string, lost: boolean): void {
    const { wire } = this.network;
    if (which === 'all') {
      for (let steps = 0; wire.length > 0; steps += 1) {
        if (steps > 10_000) throw new Error('it does not end');
        if (lost) wire.splice(0, 1);
        else this.network.deliver(0);
      }
      return;
    }

    const at = wire.findIndex((message) => `${message.from}>${message.to}` === which);
    if (at < 0) throw new Error(`nothing is on its way ${which}`);
    this.#notes.push(
      `${lost ? 'lost: ' : 'arrives: '}${describeMessage(wire[at] as Message | Transfer)}`,
    );
    if (lost) wire.splice(at, 1);
    else this.network.deliver(at);
  }

  #noteOutcome(outcome: {
    readonly code: string;
    readonly reason?: string;
    readonly text?: string;
  }): void {
    if (outcome.code === 'ignored') this.#notes.push(`ignored: ${outcome.reason}`);
    else if (outcome.code === 'rejected') this.#notes.push(`refused: ${outcome.text}`);
    else if (outcome.code !== 'ok' && outcome.code !== 'proposed')
      this.#notes.push(`answer: ${outcome.code}`);
  }
}

/** The servers listed after "to" or "of which", and after "learner". */
function listsOf(line: string): Pick<Configuration, 'voters' | 'learners'> {
  const after = (word: string): Configuration['voters'] =>
    (line.match(new RegExp(`${word}((?: \\d+)+)`))?.[1] ?? '')
      .split(' ')
      .filter(Boolean)
      .map((id) => sid(Number(id)));
  return {
    voters: after(['to', 'of which'].find((word) => line.includes(` ${word} `)) ?? 'to'),
    learners: after('learner'),
  };
}

function showEntry(logEntry: {
  readonly term: number;
  readonly kind: string;
  readonly data: Uint8Array;
}): string {
  if (logEntry.kind === 'configuration')
    return `${logEntry.term}.${showConfiguration(decodeConfiguration(logEntry.data))}`;
  return `${logEntry.term}.${logEntry.kind === 'command' ? getText(logEntry.data) : logEntry.kind}`;
}

/** {1 2 3 -> 1 2 4} is a joint configuration. */
function showConfiguration(configuration: Configuration): string {
  const { outgoing, next } = configuration;
  const showMembers = ({ voters, learners }: Pick<Configuration, 'voters' | 'learners'>) =>
    learners.length === 0 ? voters.join(' ') : `${voters.join(' ')}, learner ${learners.join(' ')}`;

  const prefix = outgoing === null ? '' : `${outgoing.join(' ')} -> `;
  const suffix = next === null ? '' : `, then ${showMembers(next)}`;
  return `{${prefix}${showMembers(configuration)}${suffix}}`;
}

function describeMessage(message: Message | Transfer): string {
  const link = `${message.from} -> ${message.to}  `;
  if (message.type === 'state')
    return `${link}the state at ${message.meta.index} of term ${message.meta.term}`;
  return link + messageWords(message, showEntry);
}

function describeMembership(current: Configuration, initial: Configuration): string {
  if (sameConfiguration(current, initial)) return '';
  if (current.voters.length === 0) return ', waits to be added';
  return `, under ${showConfiguration(current)}`;
}

/**
 * A server in one line. `|` follows the committed entries, and `[ ]` encloses the compacted ones.
 */
function stateLine(server: Server, initial: Configuration): string {
  if (!server.up) return `${server.id}: down`;

  const status = server.raft.status();
  const { base, entries } = server.expectedDisk;
  const words: string[] = base.index > 0 ? [`[1..${base.index}]`] : [];
  if (status.commit === base.index) words.push('|');
  for (const logEntry of entries) {
    words.push(showEntry(logEntry));
    if (logEntry.index === status.commit) words.push('|');
  }

  const writeCount = server.pendingWrites.length;
  const noun = writeCount === 1 ? 'write' : 'writes';
  const waits = writeCount === 0 ? '' : `, ${writeCount} ${noun} under way`;
  const halted = status.halted ? ', halted' : '';
  const removed = status.removedAt === 0 ? '' : ', removed';
  const vote = status.vote === 0 ? '' : `, vote ${status.vote}`;
  const transfer =
    server.raft.transferringTo === 0 ? '' : `, hands over to ${server.raft.transferringTo}`;
  const leader = status.role === 'follower' && status.leader !== 0 ? ` of ${status.leader}` : '';
  const under = describeMembership(status.configuration, initial);
  return `${server.id}: ${status.role}${leader}, term ${status.term}${vote}, log ${words.join(' ')}${waits}${transfer}${halted}${under}${removed}`;
}
