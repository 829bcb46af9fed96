import {
  type Configuration,
  type Message,
  plainConfiguration,
  type RaftOptions,
  type ServerId,
} from '../../../raft/index.ts';
import type { Budget, Choice } from './ledger.ts';
import type { Shell } from './server.ts';
import { type Action, Model } from './world.ts';

/**
 * One exploration: its starting point, its budgets, and the events it must reach so that it cannot
 * pass vacuously.
 */
export interface Family {
  readonly name: string;
  readonly what: string;
  /** Exhausted after a few hundred thousand worlds. */
  readonly budget: Partial<Budget>;
  /** A smaller budget for every test run, exhausted after tens of thousands of worlds. */
  readonly short: Partial<Budget>;
  /**
   * Budgets run in sequence as time allows, each exhausted after millions or tens of millions of
   * worlds.
   */
  readonly long: readonly Partial<Budget>[];
  /** This field and the next are explained at `Setting` in workshop.ts. */
  readonly symmetric: boolean;
  readonly promptDisk: boolean;
  readonly options?: Partial<RaftOptions>;
  /** The initial members (by default 1, 2 and 3), and the possible targets of a change. */
  readonly voters?: readonly number[];
  readonly learners?: readonly number[];
  readonly targets?: readonly (readonly number[])[];
  /** Played before the exploration begins; its choices are not counted. */
  readonly start: (stage: Stage) => void;
  /** Events that both `short` and `budget` must reach. */
  readonly sometimes: readonly string[];
}

const NOTHING: Budget = {
  elections: 0,
  silences: 0,
  proposals: 0,
  reads: 0,
  heartbeats: 0,
  compactions: 0,
  crashes: 0,
  duplicates: 0,
  transfers: 0,
  changes: 0,
  damages: 0,
  ticks: 0,
  suspicions: 0,
};
const PLENTY: Budget = {
  elections: 99,
  silences: 99,
  proposals: 99,
  reads: 99,
  heartbeats: 99,
  compactions: 99,
  crashes: 0,
  duplicates: 0,
  transfers: 0,
  changes: 99,
  damages: 0,
  ticks: 99,
  suspicions: 0,
};

/** Plays a family's opening one action at a time, letting the cluster settle after each. */
export class Stage {
  readonly model: Model;
  row: Int32Array;

  constructor(model: Model) {
    this.model = model;
    this.row = model.first(PLENTY);
  }

  /**
   * Performs the action, then delivers and writes until the cluster is idle. `without` is a server
   * to isolate meanwhile, or selects messages to drop.
   */
  play(type: Choice, server: number, without: number | ((message: Message) => boolean) = 0): void {
    this.#take((action) => action.type === type && action.server === server);
    for (let steps = 0; steps < 1000; steps += 1) {
      if (this.#take((action) => action.type === 'persist')) continue;

      const [packet] = this.model.look(this.row).wire;
      if (packet === undefined) return;
      const { message } = packet;
      const lost =
        typeof without === 'number'
          ? message.to === without || message.from === without
          : without(message);
      if (!lost && this.#take((action) => action.type === 'deliver' && action.parcel === packet))
        continue;

      // Drop the first packet from the wire.
      const { bare } = this.model;
      this.row = Int32Array.from([...this.row.subarray(0, bare), ...this.row.subarray(bare + 1)]);
    }
    throw new Error('model: the opening does not settle');
  }

  /** Returns false if no such action is possible, or if it has no effect. */
  #take(wanted: (action: Action) => boolean): boolean {
    const { model } = this;
    model.open(this.row, 0, this.row.length);
    const ways = model.count();
    for (let ordinal = 0; ordinal < ways; ordinal += 1) {
      if (!wanted(model.action(ordinal)) || !model.take(ordinal)) continue;
      this.row = model.next.slice(0, model.nextLength);
      return true;
    }
    return false;
  }
}

/** Server 1 leads, but the others have not heard from it for an election timeout. */
function leadsUnheard(stage: Stage): void {
  stage.play('elections', 1);
  stage.play('silences', 2);
  stage.play('silences', 3);
}

export const FAMILIES: readonly Family[] = [
  {
    name: 'election',
    what: 'three new servers; every order of votes, elections and crashes; asynchronous writes',
    budget: { elections: 2, crashes: 1 },
    short: { elections: 2 },
    long: [
      { elections: 2, silences: 1, crashes: 1 },
      { elections: 3 },
      { elections: 2, suspicions: 2 },
      { elections: 2, crashes: 2, duplicates: 1 },
    ],
    symmetric: true,
    promptDisk: false,
    start: () => {},
    sometimes: [
      'a leader was elected',
      'a candidate waits for its own vote to be durable',
      'two leaders of different terms at once',
    ],
  },
  {
    name: 'replication',
    what: 'server 1 leads but has been silent for an election timeout; entries, crashes and another election; asynchronous writes',
    budget: { elections: 1, proposals: 1, crashes: 1 },
    short: { elections: 1, proposals: 1 },
    long: [
      { elections: 1, proposals: 1, heartbeats: 1, crashes: 1, duplicates: 1 },
      { elections: 2, proposals: 1, crashes: 1 },
    ],
    symmetric: true,
    promptDisk: false,
    start: leadsUnheard,
    sometimes: [
      'two leaders of different terms at once',
      'a log was truncated and rewritten',
      'a leader stepped down',
    ],
  },
  {
    name: 'late-commit',
    what: 'commits are announced on ticks and a leader applies before its own sync, as in the managers; server 1 leads but has been silent for an election timeout; entries, ticks and another election',
    budget: { elections: 1, proposals: 1, ticks: 1, crashes: 1 },
    short: { elections: 1, proposals: 1, ticks: 1 },
    long: [
      { elections: 1, proposals: 1, ticks: 2, crashes: 1 },
      { elections: 1, proposals: 2, ticks: 1, reads: 1 },
    ],
    symmetric: true,
    promptDisk: false,
    options: { commitWithTick: true, applyBeforeDurable: true },
    start: leadsUnheard,
    sometimes: [
      'a commit was announced on a tick',
      'two leaders of different terms at once',
      'a log was truncated and rewritten',
    ],
  },
  {
    name: 'conflict',
    what: 'server 1 has an unreplicated entry of term 1, and server 2 leads term 2 but has not reached it; truncation, repair and commit',
    budget: { elections: 1, silences: 1, proposals: 1, crashes: 1 },
    short: { proposals: 1, heartbeats: 1, crashes: 1, duplicates: 1 },
    long: [
      { elections: 1, silences: 1, proposals: 1, heartbeats: 1, crashes: 1 },
      { elections: 1, proposals: 1, heartbeats: 1, crashes: 1, duplicates: 1 },
    ],
    symmetric: true,
    promptDisk: true,
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('proposals', 1);
      stage.play('silences', 2);
      stage.play('silences', 3);
      stage.play('elections', 2, 1);
    },
    sometimes: [
      'a log was truncated and rewritten',
      'two leaders of different terms at once',
      'a leader stepped down',
    ],
  },
  {
    name: 'reads',
    what: 'server 1 leads but has been silent for an election timeout; reads on leader and followers while another server takes over and writes',
    budget: { elections: 1, reads: 1, crashes: 1 },
    short: { elections: 1, reads: 1 },
    long: [
      { elections: 1, reads: 2, crashes: 1 },
      { elections: 1, silences: 1, proposals: 1, reads: 1, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    start: leadsUnheard,
    sometimes: [
      'a read was granted on the leader',
      'a read was granted on a follower',
      'a read was not granted',
      'two leaders of different terms at once',
    ],
  },
  {
    name: 'snapshot',
    what: 'server 1 leads and has compacted entries that server 3 lacks; snapshots in flight, interrupted and repeated, with crashes and another leader',
    budget: { elections: 1, heartbeats: 1, crashes: 1, duplicates: 1 },
    short: { elections: 1, heartbeats: 1, crashes: 1 },
    long: [
      { elections: 1, proposals: 1, heartbeats: 1, crashes: 1 },
      { elections: 1, silences: 1, heartbeats: 1, compactions: 1, crashes: 1 },
    ],
    symmetric: true,
    promptDisk: false,
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('proposals', 1, 3);
      stage.play('compactions', 1, 3);
    },
    sometimes: ['a snapshot was installed', 'two leaders of different terms at once'],
  },
  {
    name: 'tight',
    what: 'all windows and batches have size one, and no tail is in memory; server 3 is three entries behind, so they must be fetched',
    budget: { elections: 1, heartbeats: 1, crashes: 1 },
    short: { elections: 1, heartbeats: 1 },
    long: [{ elections: 1, proposals: 1, heartbeats: 1, crashes: 1 }],
    symmetric: true,
    promptDisk: false,
    options: { maxInflightCount: 1, maxAppendBytes: 1, maxApplyBytes: 1, maxTailBytes: 1 },
    start: (stage) => {
      stage.play('elections', 1, 3);
      stage.play('proposals', 1, 3);
      stage.play('proposals', 1, 3);
    },
    sometimes: ['entries were fetched', 'two leaders of different terms at once'],
  },
  {
    name: 'figure-8',
    what: 'paper figure 8 with three servers: only server 1 has an entry of term 1, and only server 3 one of term 2; one entry per append; further elections and commits',
    budget: { elections: 2, silences: 1 },
    short: { elections: 2 },
    long: [
      { elections: 2, silences: 1, proposals: 1 },
      { elections: 2, silences: 1, proposals: 1, crashes: 1 },
    ],
    symmetric: true,
    promptDisk: true,
    options: { maxInflightCount: 1, maxAppendBytes: 1 },
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('proposals', 1, () => true);
      stage.play('silences', 1);
      stage.play('silences', 2);
      stage.play('silences', 3);
      stage.play('elections', 3, ({ type }) => type === 'appendRequest');
    },
    sometimes: [
      'an entry of an older term was committed by a newer one',
      'a log was truncated and rewritten',
    ],
  },
  {
    name: 'transfer',
    what: 'server 1 transfers leadership to either peer; the message is lost, late or duplicated, servers crash, and another server campaigns',
    budget: { transfers: 1, elections: 1, crashes: 1 },
    short: { transfers: 1, elections: 1 },
    long: [
      { transfers: 1, proposals: 1, elections: 1, crashes: 1 },
      { transfers: 1, elections: 1, heartbeats: 1, crashes: 1 },
    ],
    symmetric: true,
    promptDisk: false,
    start: (stage) => {
      stage.play('elections', 1);
    },
    sometimes: [
      'a successor was told to campaign',
      'a leader was elected',
      'two leaders of different terms at once',
    ],
  },
  {
    name: 'grow',
    what: 'server 1 leads server 2 but has been silent for an election timeout; a third is added, first as a learner, during crashes and elections',
    budget: { changes: 1, heartbeats: 1, crashes: 1 },
    short: { changes: 1, heartbeats: 1 },
    long: [
      { changes: 1, heartbeats: 1, elections: 1, crashes: 1 },
      { changes: 1, proposals: 1, heartbeats: 1, elections: 1, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    voters: [1, 2],
    targets: [[1, 2, 3]],
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('silences', 2);
    },
    sometimes: ['a learner became a voter', 'a joint configuration was left'],
  },
  {
    name: 'replace',
    what: 'server 1 leads server 2 but has been silent for an election timeout; server 3 replaces one of them',
    budget: { changes: 1, heartbeats: 1, crashes: 1 },
    short: { changes: 1, heartbeats: 1 },
    long: [
      { changes: 1, heartbeats: 1, elections: 1, crashes: 1 },
      { changes: 1, proposals: 1, heartbeats: 1, elections: 1, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    voters: [1, 2],
    targets: [
      [1, 3],
      [2, 3],
    ],
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('silences', 2);
    },
    sometimes: [
      'a learner became a voter',
      'a joint configuration was left',
      'a leader that leaves handed over',
    ],
  },
  {
    name: 'swap',
    what: 'server 1 leads server 2, and learner 3 has caught up; one joint change makes it replace one of them, during crashes and elections',
    budget: { changes: 1, elections: 1, heartbeats: 1 },
    short: { changes: 1, elections: 1 },
    long: [
      { changes: 1, elections: 1, heartbeats: 1, crashes: 1 },
      { changes: 1, elections: 2, silences: 1, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    voters: [1, 2],
    learners: [3],
    targets: [
      [1, 3],
      [2, 3],
    ],
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('silences', 2);
    },
    sometimes: [
      'a learner became a voter',
      'a joint configuration was left',
      'a leader that leaves handed over',
      'a removed server learned that it is out',
    ],
  },
  {
    name: 'shrink',
    what: 'server 1 leads two followers; the leader, one follower or both followers are removed, during crashes and elections',
    budget: { changes: 1, elections: 1, crashes: 1 },
    short: { changes: 1, elections: 1 },
    long: [
      { changes: 2, elections: 1, crashes: 1 },
      { changes: 1, proposals: 1, elections: 2, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    targets: [[1, 2], [2, 3], [1]],
    start: leadsUnheard,
    sometimes: [
      'a joint configuration was left',
      'a configuration was truncated from a log',
      'a leader that leaves handed over',
      'a leader was elected by two majorities',
    ],
  },
  {
    name: 'move',
    what: 'server 1 is alone; leadership and data move to the new servers 2 and 3',
    budget: { changes: 1, heartbeats: 1, elections: 1, crashes: 1 },
    short: { changes: 1, heartbeats: 1, elections: 1 },
    long: [
      { changes: 1, heartbeats: 2, elections: 1, crashes: 1 },
      { changes: 1, proposals: 1, heartbeats: 1, elections: 2, crashes: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    voters: [1],
    targets: [[2, 3]],
    start: (stage) => {
      stage.play('elections', 1);
    },
    sometimes: [
      'a learner became a voter',
      'a joint configuration was left',
      'a leader that leaves handed over',
    ],
  },
  {
    name: 'damage',
    what: 'server 1 leads but has been silent for an election timeout; a disk loses acknowledged entries, and its server returns without voting',
    budget: { damages: 1, elections: 1, heartbeats: 1, crashes: 1 },
    short: { damages: 1, elections: 1, heartbeats: 1 },
    long: [
      { damages: 1, proposals: 1, elections: 1, heartbeats: 1, crashes: 1 },
      { damages: 2, elections: 2, heartbeats: 1 },
    ],
    symmetric: true,
    promptDisk: true,
    start: (stage) => {
      stage.play('elections', 1);
      stage.play('proposals', 1, 3);
      stage.play('silences', 2);
      stage.play('silences', 3);
    },
    sometimes: [
      'a damaged disk was repaired',
      'a leader was told of a lost tail',
      'two leaders of different terms at once',
    ],
  },
  {
    name: 'change-reads',
    what: 'server 1 has begun to remove both followers, which have not heard from it for an election timeout; reads while another server takes over',
    budget: { elections: 1, reads: 1, heartbeats: 1 },
    short: { elections: 1, reads: 1 },
    long: [
      { elections: 1, reads: 1, heartbeats: 1, crashes: 1 },
      { changes: 1, elections: 1, reads: 1, heartbeats: 1 },
    ],
    symmetric: false,
    promptDisk: true,
    targets: [[1], [2, 3]],
    start: (stage) => {
      leadsUnheard(stage);
      stage.play('changes', 1, () => true);
    },
    sometimes: [
      'a read was granted in a joint configuration',
      'a read was granted on a follower',
      'a joint configuration was left',
      'two leaders of different terms at once',
    ],
  },
];

const configuration = ({ voters = [1, 2, 3], learners = [] }: Family): Configuration => ({
  ...plainConfiguration(voters as ServerId[]),
  learners: learners as ServerId[],
});

/** Returns the family's first world, with its full budget. */
export function begin(
  family: Family,
  budget: Partial<Budget>,
  shell?: Shell,
): { model: Model; first: Int32Array } {
  const model = new Model({
    ...(shell === undefined ? {} : { shell }),
    servers: 3,
    bootstrap: configuration(family),
    targets: (family.targets ?? []).map((voters) => ({
      voters: voters as ServerId[],
      learners: [],
    })),
    symmetric: family.symmetric,
    promptDisk: family.promptDisk,
    ...(family.options === undefined ? {} : { options: family.options }),
    // A repair uses the counter of forwarded reads too.
    reads: (budget.reads ?? 0) + (budget.damages ?? 0) > 0,
  });

  const stage = new Stage(model);
  family.start(stage);
  model.forgetMarks();
  return { model, first: model.withBudget(stage.row, { ...NOTHING, ...budget }) };
}
