/**
 * Membership changes across changes of leader: paper section 6, thesis chapter 4, and traps A21,
 * A34 to A43 and A49 (docs/internals/raft-traps.md).
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. A `Network` is a whole cluster, which throws if a step breaks a safety property of
 * the Raft paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has
 * the applied entries.
 *
 * `joint(old, new)` is the configuration between two sets of voters, and has the old set in
 * `outgoing`. `next` is a change that waits for new voters to catch up. `withLearner` gives a
 * leader of 1, 2 and 3 whose committed entry 2 has added the learner 4.
 */

import { isVoter, UNKNOWN_CLUSTER } from '../../../raft/index.ts';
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
import { ix, Network, sid, tm, voters } from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

t.test("A34 at most one of two leaders' competing changes is committed", (t) => {
  // The first leader is cut off, and appends a change. The second leader knows nothing of that
  // change, and makes another one.
  const network = new Network({
    count: 5,
    configuration: { ...voters(4), voters: ids(1, 2, 3, 4) },
    lazyDisk: false,
  });
  const first = network.elect();
  const others = [1, 2, 3, 4].filter((server) => server !== first.id);

  network.isolate(first.id);
  t.equal(network.change(first.id, [...others, first.id, 5]).code, 'proposed');
  t.equal(network.change(first.id, others).code, 'rejected');

  network.tick(4 * ELECTION_TICKS);
  const second = network.elect();
  t.not(second.id, first.id);
  t.equal(network.change(second.id, others).code, 'proposed');
  t.same(network.finishChange().raft.status().configuration, configurationOf(...others));

  network.heal();
  network.tick(4 * ELECTION_TICKS);
  t.match(network.checker.configurations.at(-1)?.configuration, configurationOf(...others));
  t.notOk(
    network.checker.configurations.some((committed) =>
      committed.configuration.learners.includes(sid(5)),
    ),
    "the isolated leader's change was never committed",
  );
  t.end();
});

t.test(
  'A36 after any partition during a change, the healed cluster elects a leader and settles the change',
  (t) => {
    for (const cutOff of [1, 2, 3, 4]) {
      const network = new Network({
        count: 4,
        configuration: { ...voters(3), learners: ids(4) },
        seed: cutOff,
      });
      const leader = network.elect();
      network.tick(ELECTION_TICKS);

      t.equal(network.change(leader.id, [1, 2, 4]).code, 'proposed');
      network.isolate(cutOff);
      network.tick(5 * ELECTION_TICKS);

      network.heal();
      network.tick(2 * ELECTION_TICKS);
      const currentLeader = network.finishChange();
      // If the leader is cut off, the change is lost, because no other server has it.
      const { voters: finalVoters, learners } = currentLeader.raft.status().configuration;
      t.same(
        [...finalVoters, ...learners],
        cutOff === leader.id ? [1, 2, 3, 4] : [1, 2, 4],
        `cut off: ${cutOff}`,
      );

      t.equal(network.propose(currentLeader.id, 'alive').code, 'proposed');
      network.settle();
      t.equal(currentLeader.raft.commit, currentLeader.raft.lastIndex);
    }
    t.end();
  },
);

t.test('A37 a new leader completes the joint change that the old leader began', (t) => {
  for (const committed of [false, true]) {
    const solo = new Solo({ id: 2, instantDisk: true, log: [1] });
    appendEntries(solo, {
      from: 1,
      term: 1,
      prevIndex: 1,
      prevTerm: 1,
      entries: [configurationEntry(2, 1, joint([1, 2, 3], [2, 3, 4]))],
      commit: committed ? 2 : 0,
    });

    solo.tick(3 * ELECTION_TICKS);
    for (const peer of [3, 4])
      solo.receive(peer, { type: 'preVoteResponse', term: 1, granted: true });
    for (const peer of [3, 4]) solo.receive(peer, { type: 'voteResponse', term: 2, granted: true });
    t.match(solo.raft.status(), {
      role: 'leader',
      lastIndex: 3,
      configuration: { outgoing: [1, 2, 3] },
    });

    // Entry 3 is the new leader's noop. Once it is committed, the final configuration follows.
    solo.accept({ from: 3, matchIndex: 3 });
    t.match(solo.raft.status(), {
      commit: 3,
      lastIndex: 4,
      configuration: configurationOf(2, 3, 4),
      configurationIndex: 4,
    });
  }
  t.end();
});

t.test(
  'A37 a change that waits for new voters continues under the next leader, and can be withdrawn',
  (t) => {
    const network = new Network({ count: 5, configuration: voters(3) });
    const first = network.elect();

    // Server 4 is down, so the change waits for it, also after the leader has died.
    network.crash(4);
    t.equal(network.change(first.id, [1, 2, 3, 4]).code, 'proposed');
    network.tick(2 * ELECTION_TICKS);
    t.match(network.change(first.id, [1, 2, 3, 4]), { code: 'rejected', reason: 'unchanged' });

    network.crash(first.id);
    network.tick(4 * ELECTION_TICKS);
    const second = network.elect();
    t.match(second.raft.status().configuration, { next: { voters: [1, 2, 3, 4] } });

    network.restart(4);
    network.restart(first.id);
    t.same(network.finishChange().raft.status().configuration, configurationOf(1, 2, 3, 4));

    // A second change waits for server 5, and is withdrawn before that server returns.
    network.crash(5);
    const third = network.elect();
    t.equal(network.change(third.id, [1, 2, 3, 4, 5]).code, 'proposed');
    network.tick(ELECTION_TICKS);

    t.equal(
      network.change(third.id, [1, 2, 3, 4]).code,
      'proposed',
      'another change replaces the waiting one',
    );
    network.restart(5);
    network.tick(4 * ELECTION_TICKS);
    t.same(network.finishChange().raft.status().configuration, configurationOf(1, 2, 3, 4));
    t.end();
  },
);

t.test(
  '6 a new leader replicates to servers that the uncommitted configuration removes, until they know of their removal',
  (t) => {
    const solo = new Solo({ id: 2, instantDisk: true, log: [1] });
    appendEntries(solo, {
      from: 1,
      term: 1,
      prevIndex: 1,
      prevTerm: 1,
      entries: [
        configurationEntry(2, 1, joint([1, 2, 3], [2, 4])),
        configurationEntry(3, 1, configurationOf(2, 4)),
      ],
      commit: 2,
    });

    solo.tick(3 * ELECTION_TICKS);
    solo.receive(4, { type: 'preVoteResponse', term: 1, granted: true });
    solo.receive(4, { type: 'voteResponse', term: 2, granted: true });
    const peers = () => solo.raft.status().progress.map((peer) => peer.server);
    t.same(peers(), [1, 3, 4]);

    solo.accept({ from: 4, matchIndex: 4 });
    solo.accept({ from: 3, matchIndex: 3 });
    solo.tick();
    t.same(peers(), [1, 4], 'server 3 knows that it was removed');

    for (let left = ELECTION_TICKS; left > 0; left -= 1) {
      solo.tick();
      solo.accept({ from: 4, matchIndex: 4 });
    }
    t.same(peers(), [4], 'server 1 does not answer: it will have to ask');
    t.end();
  },
);

t.test(
  'A38 no leader, even a restarted one, leaves the joint state before both majorities have committed its entry',
  (t) => {
    const init = initOf({ id: 2, log: [1] });
    const entries = [...init.tail, configurationEntry(2, 1, joint([1, 2, 3], [2, 4, 5]))];
    const solo = Solo.from({ ...init, lastIndex: ix(2), tail: entries }, { instantDisk: true });
    t.match(
      solo.raft.status(),
      { configurationIndex: 2, configuration: { outgoing: [1, 2, 3] } },
      'a restart finds it in the log',
    );

    solo.tick(3 * ELECTION_TICKS);
    for (const peer of [1, 3, 4])
      solo.receive(peer, { type: 'preVoteResponse', term: 1, granted: true });
    for (const peer of [1, 3]) solo.receive(peer, { type: 'voteResponse', term: 2, granted: true });
    t.equal(solo.role, 'candidate', 'no majority of 2, 4, 5 yet');

    solo.receive(4, { type: 'voteResponse', term: 2, granted: true });
    solo.accept({ from: 1, matchIndex: 3 });
    solo.accept({ from: 3, matchIndex: 3 });
    t.match(solo.raft.status(), {
      role: 'leader',
      commit: 0,
      lastIndex: 3,
      configuration: { outgoing: [1, 2, 3] },
    });

    solo.accept({ from: 5, matchIndex: 3 });
    t.match(solo.raft.status(), {
      commit: 3,
      lastIndex: 4,
      configuration: configurationOf(2, 4, 5),
    });

    // Nor does the leader that appended it leave the joint state just because time passes.
    const leader = withLearner(t);
    change(leader, 1, 2, 4);
    leader.tick();
    t.match(leader.raft.status(), {
      commit: 2,
      lastIndex: 3,
      configuration: { outgoing: [1, 2, 3] },
    });
    t.end();
  },
);

t.test(
  'A40 a vote request is answered whatever the local configuration says, because that may be stale',
  (t) => {
    const learner = new Solo({
      id: 4,
      instantDisk: true,
      configuration: { ...configurationOf(1, 2, 3), learners: ids(4) },
    });
    learner.askVote({ from: 2, term: 5, lastIndex: 0, lastTerm: 0 });
    t.match(
      learner.take('voteResponse'),
      [{ granted: true, term: 5 }],
      "a learner in its own configuration, but a voter in the candidate's",
    );

    const empty = new Solo({ id: 5, instantDisk: true, configuration: UNKNOWN_CLUSTER });
    empty.askPreVote({ from: 2, term: 5, lastIndex: 0, lastTerm: 0 });
    t.match(empty.take('preVoteResponse'), [{ granted: true }]);
    empty.askVote({ from: 2, term: 5, lastIndex: 0, lastTerm: 0 });
    t.match(empty.take('voteResponse'), [{ granted: true, term: 5 }]);

    const voter = new Solo({ id: 1, instantDisk: true });
    voter.askVote({ from: 9, term: 5, lastIndex: 0, lastTerm: 0 });
    t.match(voter.take('voteResponse'), [{ granted: true, term: 5 }], 'an unknown candidate');

    // In a whole cluster: an entry that server 4 lacks makes it a voter. The leader then dies, and
    // its successor needs the vote of server 4.
    const network = new Network({ count: 4, configuration: { ...voters(3), learners: ids(4) } });
    const leader = network.elect();
    network.tick(ELECTION_TICKS);

    network.cut.add(`${leader.id}>4`);
    const [other, last] = [1, 2, 3].filter((server) => server !== leader.id) as [number, number];
    t.equal(network.change(leader.id, [leader.id, other, 4]).code, 'proposed');
    network.settle();
    t.notOk(isVoter(network.at(4).raft.status().configuration, sid(4)));

    network.crash(leader.id);
    network.cut.clear();
    network.tick(4 * ELECTION_TICKS);
    t.ok(network.elect().raft.isLeader);
    t.ok([other, last].includes(network.elect().id));
    t.end();
  },
);

t.test('A21 a removed server wins no election, and its term deposes no leader', (t) => {
  const network = new Network({ count: 4 });
  const first = network.elect();
  const removed = first.id === 4 ? 3 : 4;
  const rest = [1, 2, 3, 4].filter((server) => server !== removed);

  for (const isCutOff of [false, true]) {
    const way = isCutOff ? 'removed while it was cut off' : 'removed while it was connected';
    if (isCutOff) {
      // The first round has removed the server, so add it again.
      t.equal(network.change(network.elect().id, [1, 2, 3, 4]).code, 'proposed');
      network.finishChange();
      network.isolate(removed);
    }

    const leader = network.elect();
    t.equal(network.change(leader.id, rest).code, 'proposed');
    network.finishChange();
    const { term } = leader.raft;

    network.tick(2 * ELECTION_TICKS);
    network.heal();
    for (let left = 6 * ELECTION_TICKS; left > 0; left -= 1) {
      network.tick();
      network.step(removed, { type: 'campaign' });
      network.settle();
    }

    t.match(network.leader()?.raft.status(), { id: leader.id, term }, way);
    t.ok(network.at(removed).raft.removedAt > 0, way);
    t.ok(network.at(removed).raft.term <= term);
    t.equal(
      isVoter(network.at(removed).raft.status().configuration, sid(removed)),
      isCutOff,
      'only a server that was cut off still has the old configuration',
    );
  }
  t.end();
});

t.test('A21 the term of a non-member deposes a leader only if the non-member leads', (t) => {
  // Server 9 is not a member, so its higher terms must not depose the leader.
  const solo = withLearner(t);
  for (const type of [
    'appendResponse',
    'heartbeatResponse',
    'voteResponse',
    'preVoteResponse',
    'readIndexResponse',
  ] as const) {
    t.equal(
      solo.receive(9, {
        type,
        term: 50,
        granted: false,
        accepted: false,
        matchIndex: 0,
        rejectedIndex: 0,
        hintIndex: 0,
        hintTerm: 0,
        round: 0,
      }).code,
      'ignored',
    );
  }

  t.equal(solo.askVote({ from: 9, term: 60, lastIndex: 99, lastTerm: 59 }).code, 'ignored');
  solo.askPreVote({ from: 9, term: 60, lastIndex: 99, lastTerm: 59 });
  t.match(solo.raft.status(), { role: 'leader', term: 1 });
  t.match(solo.take('preVoteResponse'), [{ granted: false }]);

  solo.heartbeat({ from: 9, term: 60 });
  t.equal(
    solo.role,
    'follower',
    'but a leader of a newer term is accepted, because it may belong to a newer configuration',
  );
  t.end();
});

t.test(
  'A21 a removed server with the old configuration gets no majority, even when there is no leader',
  (t) => {
    const network = new Network({ count: 5 });
    const leader = network.elect();
    const [removed, ...rest] = [1, 2, 3, 4, 5].filter((server) => server !== leader.id) as [
      number,
      ...number[],
    ];

    network.isolate(removed);
    t.equal(network.change(leader.id, [leader.id, ...rest]).code, 'proposed');
    network.finishChange();

    network.heal();
    network.crash(leader.id);
    network.tick(3 * ELECTION_TICKS);
    const next = network.elect();
    t.not(next.id, removed);
    t.end();
  },
);

t.test(
  'A43 shrinking from two servers to one works once the current step completes, whichever server leaves and wherever it stops',
  (t) => {
    for (const stays of [1, 2]) {
      const network = new Network({ count: 2, seed: 5 });
      const leader = network.elect();
      t.equal(network.change(leader.id, [stays]).code, 'proposed');
      const currentLeader = network.finishChange();
      t.equal(currentLeader.id, stays);

      // The other of the servers 1 and 2 is no longer needed.
      network.crash(3 - stays);
      t.equal(network.propose(stays, 'alone').code, 'proposed');
      network.settle();
      t.equal(currentLeader.raft.commit, currentLeader.raft.lastIndex);
    }
    t.end();
  },
);

t.test('A43 shrinking from two servers to one waits for a leader that dies midway', (t) => {
  // The leader removes itself, and dies before the other server takes over. Both still count, so
  // the other waits.
  const network = new Network({ count: 2, seed: 5 });
  const leader = network.elect();
  const other = 3 - leader.id;
  network.change(leader.id, [other]);
  // Run until the leader has chosen its successor.
  while (leader.raft.transferringTo === 0) network.deliver();

  network.wire = [];
  network.crash(leader.id);
  network.tick(10 * ELECTION_TICKS);
  t.equal(network.leader(), null);

  // The change continues as soon as the old leader returns.
  network.restart(leader.id);
  t.equal(network.finishChange().id, other);
  t.end();
});

t.test(
  'thesis 4.2.2: a server that its latest configuration excludes is never needed as a leader, and does not campaign',
  (t) => {
    const entries = [
      configurationEntry(1, 1, joint([1], [2])),
      configurationEntry(2, 1, configurationOf(2)),
    ];
    for (const commit of [1, 2]) {
      const init = {
        ...initOf({ id: 1, term: 1, configuration: configurationOf(1) }),
        lastIndex: ix(2),
        lastTerm: tm(1),
        tail: entries,
      };
      const solo = Solo.from(
        { ...init, hardState: { ...init.hardState, commit: ix(commit) } },
        { instantDisk: true },
      );
      t.equal(solo.raft.removedAt, 2, 'a restart finds it in the log');

      solo.tick(10 * ELECTION_TICKS);
      t.match(solo.step({ type: 'campaign' }), { code: 'ignored', reason: /removed/ });
      t.equal(solo.role, 'follower');
    }
    t.end();
  },
);

t.test(
  'A49 a transfer to a leaving server is refused; a transfer delays the next step of a change, and the next leader takes it',
  (t) => {
    const solo = withLearner(t);
    change(solo, 1, 2, 4);
    t.equal(
      solo.step({ type: 'transferLeadership', to: sid(3) }).code,
      'rejected',
      'it is about to leave',
    );

    t.equal(solo.step({ type: 'transferLeadership', to: sid(4) }).code, 'ok');
    solo.accept({ from: 2, matchIndex: 3 });
    solo.accept({ from: 4, matchIndex: 3 });
    t.match(solo.raft.status(), { commit: 3, lastIndex: 3 });
    t.match(solo.take('timeoutNow'), [{ to: 4 }]);

    // Server 4 never campaigns, so the transfer times out.
    for (let left = ELECTION_TICKS; left > 0; left -= 1) {
      solo.tick();
      solo.accept({ from: 2, matchIndex: 3 });
      solo.accept({ from: 4, matchIndex: 3 });
    }
    t.match(
      solo.raft.status(),
      { lastIndex: 4, configuration: configurationOf(1, 2, 4) },
      'no server took over, so the leader continues the change',
    );
    t.end();
  },
);
