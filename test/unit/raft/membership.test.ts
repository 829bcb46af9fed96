/**
 * Paper section 6 and thesis chapter 4: how a configuration changes, and the traps about it
 * (docs/internals/raft-traps.md, A35, A39, A41).
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. `Solo.leading` has won an election and appended a noop, which is entry 1 of an empty
 * log. A `Network` is a whole cluster, which throws if a step breaks a safety property of the Raft
 * paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has the
 * applied entries.
 *
 * `joint(old, new)` is the configuration between two sets of voters, and has the old set in
 * `outgoing`. `next` is a change that waits for new voters to catch up. `withLearner` gives a
 * leader of 1, 2 and 3 whose committed entry 2 has added the learner 4.
 */

import { isVoter } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import {
  appendEntries,
  change,
  configurationEntry,
  configurationOf,
  ELECTION_TICKS,
  ids,
  joint,
  withLearner,
} from '../../support/raft/membership-helpers.ts';
import { Network, OPTIONS, sid, text, voters } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

t.test(
  '6 a configuration is in effect as soon as it is appended, on the leader and on a follower (A35)',
  (t) => {
    const leader = withLearner(t);
    t.match(change(leader, 1, 2, 4), { code: 'proposed', first: 3 });
    t.match(leader.raft.status(), {
      commit: 2,
      configurationIndex: 3,
      configuration: joint([1, 2, 3], [1, 2, 4]),
    });
    t.same(
      [...new Set(leader.take('appendRequest').map((message) => message.to))],
      [2, 3, 4],
      'servers of both configurations get the log',
    );

    const follower = new Solo({ id: 2, instantDisk: true, log: [1] });
    appendEntries(follower, {
      from: 1,
      term: 1,
      prevIndex: 1,
      prevTerm: 1,
      entries: [configurationEntry(2, 1, joint([1, 2, 3], [1, 2, 4]))],
    });
    t.match(follower.raft.status(), {
      commit: 0,
      configurationIndex: 2,
      configuration: { voters: [1, 2, 4], outgoing: [1, 2, 3] },
    });

    follower.tick(2 * ELECTION_TICKS);
    t.same(
      [...new Set(follower.take('preVoteRequest').map((message) => message.to))],
      [1, 3, 4],
      'it campaigns under its latest configuration, committed or not',
    );

    follower.receive(1, { type: 'preVoteResponse', term: 1, granted: true });
    t.equal(follower.role, 'candidate', '1 and 2 are a majority of both 1, 2, 4 and 1, 2, 3');
    t.end();
  },
);

t.test(
  '6 in the joint state a quorum needs both majorities, and the new configuration then follows automatically',
  (t) => {
    const solo = withLearner(t);
    // Entry 3 is the joint configuration, and entry 4 will be the final one.
    change(solo, 1, 4);

    solo.accept({ from: 4, matchIndex: 3 });
    t.equal(solo.raft.commit, 2, 'the new majority alone commits nothing');

    solo.accept({ from: 2, matchIndex: 3 });
    t.equal(solo.raft.commit, 3);
    t.match(solo.raft.status(), {
      lastIndex: 4,
      configurationIndex: 4,
      configuration: configurationOf(1, 4),
    });

    const entriesTo = (server: number) =>
      solo
        .take('appendRequest', server)
        .flatMap(({ entries }) => entries.map(({ index }) => index));
    t.same(entriesTo(4), [3, 4]);
    t.same(
      [...entriesTo(2), ...entriesTo(3)],
      [3, 3],
      'a removed server does not get the new configuration yet',
    );

    solo.accept({ from: 2, matchIndex: 3 });
    solo.accept({ from: 3, matchIndex: 3 });
    t.equal(solo.raft.commit, 3, 'the old majority does not count any more');

    solo.accept({ from: 4, matchIndex: 4 });
    t.equal(solo.raft.commit, 4);
    for (const server of [2, 3]) {
      t.match(
        solo.take('appendRequest', server),
        [{ commit: 4, entries: [{ index: 4 }] }],
        'the removed server gets the entry together with its commit',
      );
      solo.accept({ from: server, matchIndex: 4 });
    }

    solo.tick();
    t.same(
      solo.raft.status().progress.map((peer) => peer.server),
      [4],
      'then the leader stops replicating to it',
    );
    t.end();
  },
);

t.test('6 joint: an election needs both majorities', (t) => {
  // With server 1, the first two servers are a majority of one set. `needed` completes the other.
  for (const [oneMajority, needed] of [
    [[2, 3], 4],
    [[4, 5], 2],
  ] as const) {
    const solo = new Solo({ instantDisk: true, configuration: joint([1, 2, 3], [1, 4, 5]) });
    solo.step({ type: 'campaign' });
    for (const type of ['preVoteResponse', 'voteResponse'] as const) {
      const term = solo.raft.term;
      for (const peer of oneMajority) solo.receive(peer, { type, term, granted: true });
      t.equal(solo.role, type === 'voteResponse' ? 'candidate' : 'preCandidate');
      solo.receive(needed, { type, term, granted: true });
      t.equal(solo.role, type === 'voteResponse' ? 'leader' : 'candidate');
    }
  }
  t.end();
});

t.test('6 joint: the old majority alone commits nothing', (t) => {
  const solo = Solo.leading({
    count: 3,
    instantDisk: true,
    configuration: { ...configurationOf(1, 2, 3), learners: ids(4, 5) },
  });
  solo.accept({ from: 4, matchIndex: 1 });
  solo.accept({ from: 5, matchIndex: 1 });
  t.equal(change(solo, 1, 4, 5).code, 'proposed');

  solo.accept({ from: 2, matchIndex: 2 });
  solo.accept({ from: 3, matchIndex: 2 });
  t.equal(solo.raft.commit, 1);

  solo.accept({ from: 5, matchIndex: 2 });
  t.equal(solo.raft.commit, 2);
  t.end();
});

t.test('6 a server of either configuration may lead in the joint state', (t) => {
  for (const id of [2, 3]) {
    const network = new Network({ count: 4 });
    const solo = new Solo({ id, configuration: joint([1, 3], [1, 2]), instantDisk: true });
    solo.step({ type: 'campaign' });
    for (const peer of [1, 2, 3])
      if (peer !== id) solo.receive(peer, { type: 'preVoteResponse', term: 0, granted: true });
    for (const peer of [1, 2, 3])
      if (peer !== id) solo.receive(peer, { type: 'voteResponse', term: 1, granted: true });
    t.equal(solo.role, 'leader');
    t.equal(network.servers.length, 4);
  }
  t.end();
});

t.test(
  '6, thesis 4.2.1: a new voter is a learner until it has caught up, and is then promoted automatically',
  (t) => {
    const network = new Network({ count: 4, configuration: voters(3) });
    const leader = network.elect();
    for (let i = 0; i < 30; i += 1) network.propose(leader.id, `command ${i}`);
    network.settle();

    network.crash(4);
    t.match(network.change(leader.id, [1, 2, 3, 4]), { code: 'proposed' });
    network.tick(3 * ELECTION_TICKS);
    t.match(leader.raft.status().configuration, {
      voters: [1, 2, 3],
      outgoing: null,
      learners: [4],
      next: { voters: [1, 2, 3, 4], learners: [] },
    });

    t.equal(network.propose(leader.id, 'meanwhile').code, 'proposed');
    network.settle();
    t.equal(
      leader.raft.commit,
      leader.raft.lastIndex,
      'a server that has not caught up is not counted',
    );

    network.restart(4);
    t.same(network.finishChange().raft.status().configuration, configurationOf(1, 2, 3, 4));
    network.tick(3 * OPTIONS.heartbeatTicks);
    t.same(network.at(4).machine, leader.machine);
    t.same(network.at(4).raft.status().configuration, configurationOf(1, 2, 3, 4));
    t.end();
  },
);

t.test(
  'thesis 4.2.1: a server has caught up when a round of replication takes less than an election timeout',
  (t) => {
    const solo = Solo.leading({ instantDisk: true });
    change(solo, 1, 2, 3, 4);
    solo.accept({ from: 2, matchIndex: 2 });

    // In a round, server 4 receives the entries that existed at its start, while more are appended.
    const replicateRound = (ticks: number): void => {
      const { lastIndex } = solo.raft;
      for (let left = ticks; left > 0; left -= 1) {
        solo.tick();
        solo.receive(2, { type: 'heartbeatResponse', term: 1, round: 0 });
        solo.receive(4, { type: 'heartbeatResponse', term: 1, round: 0 });
      }
      solo.step({ type: 'propose', commands: [text('more')] });
      solo.accept({ from: 2, matchIndex: solo.raft.lastIndex });
      solo.accept({ from: 4, matchIndex: lastIndex });
      solo.tick();
    };

    replicateRound(3 * ELECTION_TICKS);
    t.equal(solo.raft.status().configuration.outgoing, null, 'a long round');

    replicateRound(ELECTION_TICKS);
    t.equal(solo.raft.status().configuration.outgoing, null, 'and another');

    replicateRound(ELECTION_TICKS - 2);
    t.same(solo.raft.status().configuration, joint([1, 2, 3], [1, 2, 3, 4]));
    t.end();
  },
);

t.test('thesis 4.2.1: a change waits for a server that fell silent after catching up', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  change(solo, 1, 2, 3, 4, 5);
  solo.accept({ from: 2, matchIndex: 2 });
  solo.accept({ from: 4, matchIndex: 2 });

  for (let left = ELECTION_TICKS + 2; left > 0; left -= 1) {
    solo.tick();
    solo.receive(2, { type: 'heartbeatResponse', term: 1, round: 0 });
  }
  solo.accept({ from: 5, matchIndex: 2 });
  solo.tick(2);
  t.equal(solo.raft.status().configuration.outgoing, null, '5 has caught up, but 4 is silent');

  solo.accept({ from: 4, matchIndex: 2 });
  solo.accept({ from: 5, matchIndex: 2 });
  solo.tick(1);
  t.same(solo.raft.status().configuration, joint([1, 2, 3], [1, 2, 3, 4, 5]));
  t.end();
});

t.test(
  'an up-to-date server becomes a voter at once, and learners are added and removed without a joint state',
  (t) => {
    const solo = withLearner(t);
    change(solo, 1, 2, 3, 4);
    t.same(solo.raft.status().configuration, joint([1, 2, 3], [1, 2, 3, 4]));

    // Commit the joint configuration, and then the final one.
    for (const index of [3, 4])
      for (const peer of [2, 3, 4]) solo.accept({ from: peer, matchIndex: index });
    t.match(solo.raft.status(), { commit: 4, configuration: configurationOf(1, 2, 3, 4) });

    // Demoting a voter also needs a joint state, in which it is still a voter.
    t.equal(
      solo.step({
        type: 'changeMembership',
        target: { voters: ids(1, 2, 3), learners: ids(4, 5) },
      }).code,
      'proposed',
    );
    t.same(solo.raft.status().configuration, joint([1, 2, 3, 4], [1, 2, 3], [4, 5]));
    t.ok(isVoter(solo.raft.status().configuration, sid(4)));

    for (const index of [5, 6])
      for (const peer of [2, 3, 4]) solo.accept({ from: peer, matchIndex: index });
    t.same(solo.raft.status().configuration, { ...configurationOf(1, 2, 3), learners: [4, 5] });

    t.equal(
      solo.step({
        type: 'changeMembership',
        target: { voters: ids(3, 1, 2), learners: ids(5) },
      }).code,
      'proposed',
    );
    t.same(solo.raft.status().configuration, { ...configurationOf(1, 2, 3), learners: [5] });
    t.end();
  },
);

t.test('the address book is part of every configuration, and can change on its own', (t) => {
  const solo = withLearner(t);
  /**
   * The address book is an opaque string for Raft. Server 4 stays a learner unless it is a voter.
   */
  const setBook = (book: string, ...voters: number[]) =>
    solo.step({
      type: 'changeMembership',
      target: {
        voters: ids(...voters),
        learners: voters.includes(4) ? [] : ids(4),
        book,
      },
    });
  const book = (): string => solo.raft.status().configuration.book;

  t.equal(setBook('m1 at a', 1, 2, 3).code, 'proposed');
  t.equal(book(), 'm1 at a', 'in effect when appended');
  t.match(
    setBook('m1 at a', 1, 2, 3),
    { code: 'rejected' },
    'no other change is accepted until it is committed',
  );

  for (const peer of [2, 3, 4]) solo.accept({ from: peer, matchIndex: 3 });
  t.match(setBook('m1 at a', 1, 2, 3), { code: 'rejected', reason: 'unchanged' });

  t.equal(setBook('m1 at b', 1, 2, 3, 4).code, 'proposed');
  t.same(solo.raft.status().configuration, { ...joint([1, 2, 3], [1, 2, 3, 4]), book: 'm1 at b' });

  for (const index of [4, 5])
    for (const peer of [2, 3, 4]) solo.accept({ from: peer, matchIndex: index });
  t.same(
    solo.raft.status().configuration,
    { ...configurationOf(1, 2, 3, 4), book: 'm1 at b' },
    'it stays when the joint state is left',
  );

  t.equal(change(solo, 1, 2, 3).code, 'proposed');
  t.equal(book(), 'm1 at b', 'a target without a book leaves it as it is');
  t.end();
});

t.test('a new address book does not cancel a change that waits for its new voters', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  change(solo, 1, 2, 3, 4);
  const waiting = solo.raft.status().configuration;
  t.ok(waiting.next !== null);
  for (const peer of [2, 3]) solo.accept({ from: peer, matchIndex: 2 });

  t.equal(
    solo.step({
      type: 'changeMembership',
      target: { voters: ids(1, 2, 3, 4), learners: [], book: 'new' },
    }).code,
    'proposed',
  );
  t.same(solo.raft.status().configuration, { ...waiting, book: 'new' });
  t.end();
});

t.test(
  '6 an impossible change is refused with a reason, and an accepted one completes (A39)',
  (t) => {
    const solo = new Solo({ instantDisk: true });
    const ask = (server: Solo, ...servers: number[]) =>
      change(server, ...servers) as { code: string; reason?: string };
    t.same(ask(solo, 1, 2), { code: 'notLeader', leader: 0 });

    const newLeader = Solo.leading({ instantDisk: true }, { noopAcknowledged: false });
    t.match(ask(newLeader, 1, 2), { code: 'rejected', reason: 'noCommitInTerm' });

    const leader = Solo.leading({ instantDisk: true });
    const { lastIndex } = leader.raft;
    for (const [bad, why] of [
      [{ voters: ids(1, 1), learners: [] }, /twice/],
      [{ voters: ids(1, 2), learners: ids(2) }, /both voter and learner/],
      [{ voters: ids(1, 2), learners: ids(0) }, /lists of server ids/],
    ] as const) {
      t.match(leader.step({ type: 'changeMembership', target: bad }), {
        code: 'rejected',
        reason: 'invalidTarget',
        text: why,
      });
    }
    t.match(ask(leader), { code: 'rejected', reason: 'noVoterLeft' });
    t.match(ask(leader, 3, 2, 1), { code: 'rejected', reason: 'unchanged' });
    t.equal(leader.raft.lastIndex, lastIndex, 'nothing was appended');

    leader.step({ type: 'transferLeadership', to: sid(2) });
    t.match(ask(leader, 1, 2), { code: 'rejected', reason: 'transferInProgress' });

    // The transfer times out. A response from server 2 keeps the leader in office meanwhile.
    leader.tick(ELECTION_TICKS - 1);
    leader.accept({ from: 2, matchIndex: lastIndex });
    leader.tick();
    t.same(ask(leader, 1, 2), { code: 'proposed', first: lastIndex + 1, term: 1 });
    t.match(ask(leader, 1, 3), { code: 'rejected', reason: 'changeInProgress' }, 'not committed');

    leader.accept({ from: 2, matchIndex: lastIndex + 1 });
    t.match(leader.raft.status().configuration, { outgoing: null });
    t.match(
      ask(leader, 1, 3),
      { code: 'rejected', reason: 'changeInProgress' },
      'the new one is not committed either',
    );

    leader.accept({ from: 2, matchIndex: lastIndex + 2 });
    t.equal(leader.applied.at(-1)?.kind, 'configuration', 'it is applied like any entry');
    t.match(ask(leader, 1, 2), { code: 'rejected', reason: 'unchanged' });

    const crowded = Solo.leading({ instantDisk: true, options: { maxUncommittedCount: 1 } });
    crowded.step({ type: 'propose', commands: [text('a')] });
    t.equal(ask(crowded, 1, 2).code, 'busy');
    t.equal(crowded.raft.lastIndex, 2);
    t.end();
  },
);

t.test(
  'A39 a proposed change is applied or reported as lost, and entries that the leader adds itself are not reported',
  (t) => {
    // The log becomes: 3 a, 4 the joint configuration, 5 b, 6 c, 7 the final configuration, 8 d.
    const solo = withLearner(t);
    solo.step({ type: 'propose', commands: [text('a')] });
    change(solo, 1, 2, 4);
    solo.step({ type: 'propose', commands: [text('b'), text('c')] });

    solo.accept({ from: 2, matchIndex: 4 });
    solo.accept({ from: 4, matchIndex: 4 });
    t.match(solo.raft.status(), {
      commit: 4,
      lastIndex: 7,
      configuration: configurationOf(1, 2, 4),
    });

    solo.step({ type: 'propose', commands: [text('d')] });
    solo.heartbeat({ from: 2, term: 9 });
    t.same(
      solo.rejected.map(({ index, term, reason }) => [index, term, reason]),
      [
        [5, 1, 'leadershipLost'],
        [6, 1, 'leadershipLost'],
        [8, 1, 'leadershipLost'],
      ],
      'not entry 7, which no caller proposed',
    );
    t.end();
  },
);

t.test(
  'A41 a leader that is not in the new configuration transfers leadership during the joint state',
  (t) => {
    const solo = Solo.leading({ instantDisk: true });
    t.equal(change(solo, 2, 3).code, 'proposed');
    solo.accept({ from: 2, matchIndex: 2 });
    t.match(solo.raft.status(), { commit: 1, role: 'leader' }, '2 alone is not a majority of 2, 3');

    t.equal(solo.step({ type: 'propose', commands: [text('still')] }).code, 'proposed');
    solo.accept({ from: 3, matchIndex: 3 });
    t.match(
      solo.raft.status(),
      { commit: 2, lastIndex: 3, role: 'leader', configuration: joint([1, 2, 3], [2, 3]) },
      'its successor appends the new configuration',
    );
    t.equal(solo.raft.transferringTo, 3);
    t.equal(solo.step({ type: 'propose', commands: [text('later')] }).code, 'transferring');

    solo.accept({ from: 2, matchIndex: 3 });
    t.match(solo.take('timeoutNow'), [{ to: 3, term: 1 }]);
    solo.receive(3, { type: 'voteRequest', term: 2, lastIndex: 3, lastTerm: 1, transfer: true });
    t.match(
      solo.take('voteResponse'),
      [{ granted: true, term: 2 }],
      'its vote may be needed: it still counts',
    );

    appendEntries(solo, {
      from: 3,
      term: 2,
      prevIndex: 3,
      prevTerm: 1,
      entries: [configurationEntry(4, 2, configurationOf(2, 3))],
      commit: 4,
    });
    t.match(solo.raft.status(), { removedAt: 4, role: 'follower' });

    solo.sent.length = 0;
    solo.tick(10 * ELECTION_TICKS);
    t.equal(solo.role, 'follower');
    t.same(solo.sent, [], 'it sends no more requests');
    t.same(solo.rejected, []);
    t.end();
  },
);

t.test('A41 a leaving leader tries another successor if the first does not take over', (t) => {
  const network = new Network({ count: 4 });
  const leader = network.elect();
  const others = [1, 2, 3, 4].filter((server) => server !== leader.id);
  t.equal(network.change(leader.id, others).code, 'proposed');

  // Run until the leader has chosen its successor.
  while (leader.raft.transferringTo === 0) network.deliver();
  const successor = leader.raft.transferringTo;
  network.crash(successor);

  const currentLeader = network.finishChange();
  t.notOk([leader.id, successor].includes(currentLeader.id));
  t.ok(leader.raft.removedAt > 0);
  t.end();
});

t.test('6 a leader that demotes itself steps down, and continues as a learner', (t) => {
  const network = new Network({ count: 3 });
  const { id } = network.elect();
  const rest = [1, 2, 3].filter((server) => server !== id);

  t.equal(network.change(id, rest, [id]).code, 'proposed');
  const leader = network.finishChange();
  t.not(leader.id, id);

  network.propose(leader.id, 'more');
  network.tick(2 * ELECTION_TICKS);
  t.same(network.at(id).machine, leader.machine);
  t.match(network.at(id).raft.status(), { role: 'follower', leader: leader.id });
  t.end();
});
