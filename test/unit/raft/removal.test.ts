/**
 * A removed server learns of its removal, and never leads again. A58 is the number of this fault in
 * docs/internals/raft-traps.md. A server's `removedAt` is 0 until it learns of its removal, and a
 * log index from then on.
 *
 * A `Solo` is one Raft core whose peers the test plays. A `Network` is a whole cluster, which
 * throws if a step breaks a safety property of the Raft paper's figure 3. Its `wire` has the
 * messages in transit, and a server's `machine` has the applied entries.
 */

import { isVoter, members, UNKNOWN_CLUSTER } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import {
  appendEntries,
  configurationEntry,
  configurationOf,
  ELECTION_TICKS,
  ids,
  joint,
} from '../../support/raft/membership-helpers.ts';
import { Network, Prng, sid, voters } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

type Membership = readonly [voters: readonly number[], learners: readonly number[]];

interface Scenario {
  readonly name: string;
  readonly before: Membership;
  /** The target membership, given the leader and another voter. */
  readonly to: (leader: number, other: number) => Membership;
}

const without = (list: readonly number[], ...gone: number[]): number[] =>
  list.filter((id) => !gone.includes(id));

const SCENARIOS: readonly Scenario[] = [
  {
    name: 'a follower is removed',
    before: [[1, 2, 3, 4, 5], []],
    to: (_, other) => [without([1, 2, 3, 4, 5], other), []],
  },
  {
    name: 'the leader removes itself',
    before: [[1, 2, 3, 4], []],
    to: (leader) => [without([1, 2, 3, 4], leader), []],
  },
  {
    name: 'leader and follower are removed at once',
    before: [[1, 2, 3, 4, 5], []],
    to: (leader, other) => [without([1, 2, 3, 4, 5], leader, other), []],
  },
  { name: 'one of two is removed', before: [[1, 2], []], to: (leader) => [[leader], []] },
  {
    name: 'a follower is replaced',
    before: [[1, 2, 3], [4]],
    to: (_, other) => [[...without([1, 2, 3], other), 4], []],
  },
  {
    name: 'the leader is replaced by a new server',
    before: [[1, 2, 3], []],
    to: (leader) => [[...without([1, 2, 3], leader), 4], []],
  },
  {
    name: 'a learner is removed',
    before: [
      [1, 2, 3],
      [4, 5],
    ],
    to: () => [[1, 2, 3], [5]],
  },
  {
    name: 'a follower is demoted',
    before: [[1, 2, 3, 4], []],
    to: (_, other) => [without([1, 2, 3, 4], other), [other]],
  },
  {
    name: 'the leader demotes itself',
    before: [[1, 2, 3], []],
    to: (leader) => [without([1, 2, 3], leader), [leader]],
  },
];

const RUNS = 20;

/** Each run has one of these faults, unless the fault would cost its scenario the quorum. */
const FAULTS = ['none', 'nonVoterCutOff', 'nonVoterDown', 'leaderDiesAfterChange'] as const;

/** One run of a scenario. */
interface Run {
  readonly network: Network;
  readonly random: Prng;
  /** Names the seed and the fault in error messages. */
  readonly label: string;
  readonly targetVoters: readonly number[];
  readonly targetLearners: readonly number[];
  /** The initial members that do not vote in the end: removed, demoted, or still learners. */
  readonly nonVoters: readonly number[];
}

/**
 * Lets up to `ticks` pass while messages are reordered, lost and duplicated. Snapshots (type
 * 'state') are only reordered. `done` is called before each tick.
 */
function tickUnreliably(
  network: Network,
  random: Prng,
  ticks: number,
  done: () => boolean = () => false,
): void {
  for (let tick = 0; tick < ticks && !done(); tick += 1) {
    for (const server of network.servers) if (server.up) network.step(server.id, { type: 'tick' });
    for (let left = network.wire.length * 2; left > 0 && network.wire.length > 0; left -= 1) {
      const position = random.below(network.wire.length);
      if (random.chance(5) && network.wire[position]?.type !== 'state')
        network.wire.splice(position, 1);
      else network.deliver(position, network.wire[position]?.type !== 'state' && random.chance(5));
    }
  }
}

/** Requests the change from whichever server leads, until the change is committed. */
function commitChange({ network, random, label, targetVoters, targetLearners }: Run): void {
  const requestAndCheckCommitted = (): boolean => {
    const leader = network.leader();
    if (leader !== null) network.change(leader.id, targetVoters, targetLearners);

    const committed = network.checker.configurations.at(-1)?.configuration;
    if (committed === undefined) return false;
    const isFinal = committed.outgoing === null && committed.next === null;
    return isFinal && committed.voters.join() === [...targetVoters].sort().join();
  };

  tickUnreliably(network, random, 400, requestAndCheckCommitted);
  if (!requestAndCheckCommitted()) throw new Error(`${label}: the change was not done`);
}

/** Ticks until all non-voters know their new role. Throws if one of them leads a new term. */
function expectNonVotersToLearn({ network, random, label, targetLearners, nonVoters }: Run): void {
  const knowsItsRole = (id: number): boolean => {
    const { removedAt, configuration } = network.at(id).raft.status();
    if (!targetLearners.includes(id)) return removedAt > 0;
    const isLearner = configuration.learners.includes(sid(id)) && !isVoter(configuration, sid(id));
    return removedAt === 0 && isLearner;
  };

  // A former leader may keep leading in its old term until it learns of the next term.
  const oldTerms = network.servers.map((server) => server.raft.term);
  const leadsNewTerm = (id: number): boolean => {
    const { raft } = network.at(id);
    return raft.isLeader && raft.term > (oldTerms[id - 1] as number);
  };

  tickUnreliably(network, random, 12 * ELECTION_TICKS, () => {
    if (nonVoters.some(leadsNewTerm)) throw new Error(`${label}: a non-voter leads`);
    return nonVoters.every(knowsItsRole);
  });

  if (!nonVoters.every(knowsItsRole)) {
    const statuses = JSON.stringify(nonVoters.map((id) => network.at(id).raft.status()));
    throw new Error(`${label}: not all of ${nonVoters} know their role: ${statuses}`);
  }
}

/** Ticks for six election timeouts. Throws if a non-voter campaigns meanwhile. */
function expectNoCampaign({ network, random, label, nonVoters }: Run): void {
  for (let tick = 0; tick < 6 * ELECTION_TICKS; tick += 1) {
    if (nonVoters.some((id) => network.at(id).raft.status().role !== 'follower'))
      throw new Error(`${label}: a non-voter campaigns`);
    tickUnreliably(network, random, 1);
  }
}

/** Throws if a check fails. The seed chooses the fault, and whether it lasts beyond the change. */
function runScenario(scenario: Scenario, seed: number): void {
  const fault = FAULTS[seed % FAULTS.length];
  const healsLate = seed % 3 === 0;
  const label = `seed ${seed}, fault ${fault}`;

  const [initialVoters, initialLearners] = scenario.before;
  const random = new Prng(seed);
  const network = new Network({
    count: 5,
    seed,
    configuration: { ...voters(initialVoters.length), learners: ids(...initialLearners) },
  });
  const leader = network.elect();
  network.tick(ELECTION_TICKS);

  const [other] = without(initialVoters, leader.id) as [number];
  const [targetVoters, targetLearners] = scenario.to(leader.id, other);
  const nonVoters = without([...initialVoters, ...initialLearners], ...targetVoters);
  const run: Run = { network, random, label, targetVoters, targetLearners, nonVoters };

  // A single follower may miss its own removal or demotion, if the old voters can do without it.
  const affectsOneFollower = nonVoters.length === 1 && nonVoters[0] !== leader.id;
  const absentId = affectsOneFollower && initialVoters.length > 2 ? (nonVoters[0] as number) : null;
  if (absentId !== null && fault === 'nonVoterCutOff') network.isolate(absentId);
  if (absentId !== null && fault === 'nonVoterDown') network.crash(absentId);
  commitChange(run);

  // If the leader dies now, the other servers have to inform the non-voters.
  const canLoseVoter = targetVoters.length > 2;
  const lastLeader = network.leader();
  const isLedByVoter = lastLeader !== null && targetVoters.includes(lastLeader.id);
  const leaderDies = fault === 'leaderDiesAfterChange' && canLoseVoter && isLedByVoter;
  if (leaderDies) network.crash(lastLeader.id);

  if (healsLate) tickUnreliably(network, random, random.below(6 * ELECTION_TICKS));
  network.heal();
  if (absentId !== null && !network.at(absentId).up) network.restart(absentId);
  expectNonVotersToLearn(run);

  // Even the loss of the leader makes no non-voter stand for election.
  if (canLoseVoter && !leaderDies) network.crash(network.elect().id);
  expectNoCampaign(run);

  const { progress, configuration } = network.elect().raft.status();
  if (progress.some((peer) => !members(configuration).includes(peer.server)))
    throw new Error(`${label}: the leader still replicates to a removed server`);
}

for (const scenario of SCENARIOS) {
  t.test(
    `A58 ${scenario.name}: it learns of it under any leader, despite lost, duplicated or late messages, and never leads again`,
    (t) => {
      for (let seed = 1; seed <= RUNS; seed += 1) runScenario(scenario, seed);
      t.pass(`${RUNS} runs`);
      t.end();
    },
  );
}

t.test(
  'A58 a server removed while it was down finds out when it returns, even after further changes and compaction',
  (t) => {
    for (const [role, configuration] of [
      ['voter', voters(4)],
      ['learner', { ...voters(3), learners: ids(4) }],
    ] as const) {
      const network = new Network({
        count: 5,
        configuration,
      });
      const leader = network.elect();
      network.tick(ELECTION_TICKS);

      network.crash(4);
      for (const targetVoters of [
        [1, 2, 3],
        [1, 2, 3, 5],
        [leader.id, 5],
      ]) {
        t.equal(network.change(network.elect().id, targetVoters).code, 'proposed');
        network.finishChange();
      }

      network.propose(leader.id, 'a');
      network.settle();
      network.compact(leader.id, leader.raft.status().applied);
      network.tick(2 * ELECTION_TICKS);

      network.restart(4);
      t.equal(network.at(4).raft.removedAt, 0);

      network.tick(4 * ELECTION_TICKS);
      t.ok(network.at(4).raft.removedAt > 0, role);
      t.match(network.step(4, { type: 'campaign' }), { code: 'ignored' });
    }
    t.end();
  },
);

t.test('A58 a server ignores a removal notice that is older than the entry that added it', (t) => {
  // Entry 2 adds server 3 as a learner, and is committed. Entry 3 makes it a voter, but is not
  // committed, so an entry of a later term may still replace it.
  const added = [
    configurationEntry(1, 1, configurationOf(1, 2)),
    configurationEntry(2, 2, { ...configurationOf(1, 2), learners: ids(3) }),
    configurationEntry(3, 2, joint([1, 2], [1, 2, 3])),
  ];

  // A notice names the sender's last committed entry. The notice counts if that entry is at index 3
  // or later, or has a later term than entry 3.
  for (const [index, indexTerm, code] of [
    [1, 1, 'ignored'],
    [2, 2, 'ignored'],
    [3, 3, 'ok'],
    [2, 3, 'ok'],
    [9, 2, 'ok'],
  ] as const) {
    const solo = new Solo({ id: 3, instantDisk: true, configuration: UNKNOWN_CLUSTER });
    appendEntries(solo, { from: 1, term: 3, prevIndex: 0, prevTerm: 0, entries: added, commit: 2 });

    t.equal(
      solo.receive(2, { type: 'removed', term: 1, index, indexTerm }).code,
      code,
      `committed up to ${index} of term ${indexTerm}`,
    );
    t.equal(solo.raft.removedAt, code === 'ok' ? index : 0);
    t.equal(solo.raft.term, 3);

    // A server that is added again is a member again.
    appendEntries(solo, {
      from: 1,
      term: 3,
      prevIndex: 3,
      prevTerm: 2,
      entries: [configurationEntry(4, 3, configurationOf(1, 2, 3))],
      commit: 4,
    });
    t.equal(solo.raft.removedAt, 0);
  }
  t.end();
});

t.test('A58 a server that waits to be added, or is being added, is not removed', (t) => {
  const solo = new Solo({ id: 3, instantDisk: true, configuration: UNKNOWN_CLUSTER });
  t.equal(solo.receive(2, { type: 'removed', term: 1, index: 7, indexTerm: 1 }).code, 'ignored');

  appendEntries(solo, {
    from: 1,
    term: 1,
    prevIndex: 0,
    prevTerm: 0,
    entries: [
      configurationEntry(1, 1, configurationOf(1, 2)),
      configurationEntry(2, 1, configurationOf(1)),
    ],
    commit: 2,
  });
  t.equal(solo.raft.removedAt, 0, 'these configurations precede its addition');
  t.equal(solo.receive(2, { type: 'removed', term: 1, index: 7, indexTerm: 1 }).code, 'ignored');
  solo.receive(1, { type: 'membershipRequest', term: 1 });

  const empty = new Solo({ id: 4, instantDisk: true, configuration: UNKNOWN_CLUSTER });
  empty.receive(1, { type: 'membershipRequest', term: 1 });
  t.same(empty.take('removed'), [], 'a server without a cluster sends no removal notices');
  t.end();
});
