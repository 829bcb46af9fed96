/** A removed server learns of its removal, and never leads again (trap A58). */

import { isVoter, members, UNKNOWN_CLUSTER } from '../../../raft/index.js';
import t from '../../exact-tap.js';
import {
  appendEntries,
  configurationEntry,
  configurationOf,
  ELECTION_TICKS,
  ids,
  joint,
} from './membership-helpers.js';
import { Network, Prng, sid, voters } from './network.js';
import { Solo } from './solo.js';

interface Scenario {
  readonly name: string;
  /** The initial members: voters, then learners. */
  readonly before: readonly [readonly number[], readonly number[]];
  /** The target membership, given the leader and another voter. */
  readonly to: (leader: number, other: number) => readonly [readonly number[], readonly number[]];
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

/** Lets time pass while messages are reordered, lost and duplicated. */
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

for (const scenario of SCENARIOS) {
  t.test(
    `A58 ${scenario.name}: it learns of it under any leader, despite lost, duplicated or late messages, and never leads again`,
    (t) => {
      const [initialVoters, learners] = scenario.before;
      for (let seed = 1; seed <= RUNS; seed += 1) {
        const random = new Prng(seed);
        const network = new Network({
          count: 5,
          seed,
          configuration: { ...voters(initialVoters.length), learners: ids(...learners) },
        });
        const leader = network.elect();
        network.tick(ELECTION_TICKS);

        const [other] = without(initialVoters, leader.id) as [number];
        const [targetVoters, targetLearners] = scenario.to(leader.id, other);
        const leaving = [...initialVoters, ...learners].filter((id) => !targetVoters.includes(id));
        const meanwhile = [
          'nothing',
          'it is cut off',
          'it is down',
          'the leader dies when it is done',
        ][seed % 4];

        /** Asks the current leader for the change, and returns whether the change is committed. */
        const requestUntilDone = () => {
          const currentLeader = network.leader();
          if (currentLeader !== null)
            network.change(currentLeader.id, targetVoters, targetLearners);
          const newest = network.checker.configurations.at(-1)?.configuration;
          return (
            newest?.outgoing === null &&
            newest.next === null &&
            newest.voters.join() === [...targetVoters].sort().join()
          );
        };

        // A server whose vote the joint step needs must stay up.
        const mayBeAway =
          scenario.name !== 'one of two is removed' &&
          leaving.length === 1 &&
          leaving[0] !== leader.id;
        const away = mayBeAway ? (leaving[0] as number) : null;
        if (away !== null && meanwhile === 'it is cut off') network.isolate(away);
        if (away !== null && meanwhile === 'it is down') network.crash(away);
        tickUnreliably(network, random, 400, requestUntilDone);
        if (!requestUntilDone()) throw new Error(`seed ${seed}: the change was not done`);

        const lastLeader = network.leader();
        const leaderDies =
          meanwhile === 'the leader dies when it is done' &&
          targetVoters.length > 2 &&
          lastLeader !== null &&
          targetVoters.includes(lastLeader.id);
        if (leaderDies) network.crash(lastLeader.id);
        if (seed % 3 === 0) tickUnreliably(network, random, random.below(6 * ELECTION_TICKS));
        network.heal();
        if (away !== null && !network.at(away).up) network.restart(away);

        const areInformed = () =>
          leaving.every((id) => {
            const { removedAt, configuration } = network.at(id).raft.status();
            return targetLearners.includes(id)
              ? removedAt === 0 &&
                  configuration.learners.includes(sid(id)) &&
                  !isVoter(configuration, sid(id))
              : removedAt > 0;
          });
        // A leaving server may keep leading in its old term until it learns of the next term.
        const terms = network.servers.map((server) => server.raft.term);
        tickUnreliably(network, random, 12 * ELECTION_TICKS, () => {
          const leadsNewTerm = (id: number) =>
            network.at(id).raft.isLeader && network.at(id).raft.term > (terms[id - 1] as number);
          if (leaving.some(leadsNewTerm))
            throw new Error(`seed ${seed}: a removed server leads, ${meanwhile}`);
          return areInformed();
        });
        if (!areInformed())
          throw new Error(
            `seed ${seed}: ${leaving} do not know it, ${meanwhile}: ${JSON.stringify(leaving.map((id) => network.at(id).raft.status()))}`,
          );

        // The cluster loses its leader once more: a removed server still does not stand for
        // election.
        if (targetVoters.length > 2 && !leaderDies) network.crash(network.elect().id);
        tickUnreliably(network, random, 6 * ELECTION_TICKS, () => {
          if (leaving.some((id) => network.at(id).raft.status().role !== 'follower'))
            throw new Error(`seed ${seed}: a removed server campaigns`);
          return false;
        });

        const { progress, configuration } = network.elect().raft.status();
        if (progress.some((peer) => !members(configuration).includes(peer.server)))
          throw new Error(
            `seed ${seed}: the leader still sends to a server that knows that it is out`,
          );
      }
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
  // Added by entry 3 of term 2, which is committed; a later entry of its own may still be replaced.
  const added = [
    configurationEntry(1, 1, configurationOf(1, 2)),
    configurationEntry(2, 2, { ...configurationOf(1, 2), learners: ids(3) }),
    configurationEntry(3, 2, joint([1, 2], [1, 2, 3])),
  ];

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
