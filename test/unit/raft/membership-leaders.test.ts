import { isVoter, UNKNOWN_CLUSTER } from '../../../raft/index.js';
import t from '../../exact-tap.js';
import {
  appendEntries,
  change,
  configurationEntry,
  ids,
  joint,
  of,
  T,
  withLearner,
} from './membership-helpers.js';
import { ix, Network, sid, tm, voters } from './network.js';
import { initOf, Solo } from './solo.js';

/**
 * Membership changes across changes of leader: paper section 6, thesis chapter 4, and traps A21,
 * A34 to A43 and A49 (docs/internals/raft-traps.md).
 */

t.test("A34 at most one of two leaders' competing changes is committed", (t) => {
  // Leader 1 has appended its change and is cut off; leader 2 knows nothing of it, and makes
  // another one.
  const net = new Network({
    count: 5,
    configuration: { ...voters(4), voters: ids(1, 2, 3, 4) },
    lazyDisk: false,
  });
  const first = net.elect();
  const others = [1, 2, 3, 4].filter((server) => server !== first.id);
  net.isolate(first.id);
  t.equal(net.change(first.id, [...others, first.id, 5]).code, 'proposed');
  t.equal(net.change(first.id, others).code, 'rejected');
  net.tick(4 * T);
  const second = net.elect();
  t.not(second.id, first.id);
  t.equal(net.change(second.id, others).code, 'proposed');
  t.same(net.changed().raft.status().configuration, of(...others));
  net.heal();
  net.tick(4 * T);
  t.match(net.checker.configurations.at(-1)?.configuration, of(...others));
  t.notOk(
    net.checker.configurations.some((one) => one.configuration.learners.includes(sid(5))),
    "the isolated leader's change was never committed",
  );
  t.end();
});

t.test(
  'A36 after any partition during a change, the healed cluster elects a leader and settles the change',
  (t) => {
    for (const cutOff of [1, 2, 3, 4]) {
      const net = new Network({
        count: 4,
        configuration: { ...voters(3), learners: ids(4) },
        seed: cutOff,
      });
      const leader = net.elect();
      net.tick(T);
      t.equal(net.change(leader.id, [1, 2, 4]).code, 'proposed');
      net.isolate(cutOff);
      net.tick(5 * T);
      net.heal();
      net.tick(2 * T);
      const now = net.changed();
      // If the leader is cut off, the change is lost, because no other server has it.
      const { voters: left, learners } = now.raft.status().configuration;
      t.same(
        [...left, ...learners],
        cutOff === leader.id ? [1, 2, 3, 4] : [1, 2, 4],
        `cut off: ${cutOff}`,
      );
      t.equal(net.propose(now.id, 'alive').code, 'proposed');
      net.settle();
      t.equal(now.raft.commit, now.raft.lastIndex);
    }
    t.end();
  },
);

t.test('A37 a new leader completes the joint change that the old leader began', (t) => {
  for (const committed of [false, true]) {
    const solo = new Solo({ id: 2, eager: true, log: [1] });
    appendEntries(
      solo,
      1,
      1,
      1,
      1,
      [configurationEntry(2, 1, joint([1, 2, 3], [2, 3, 4]))],
      committed ? 2 : 0,
    );
    solo.tick(3 * T);
    for (const peer of [3, 4])
      solo.receive(peer, { type: 'preVoteResponse', term: 1, granted: true });
    for (const peer of [3, 4]) solo.receive(peer, { type: 'voteResponse', term: 2, granted: true });
    t.match(solo.raft.status(), {
      role: 'leader',
      lastIndex: 3,
      configuration: { outgoing: [1, 2, 3] },
    });
    solo.accept(3, 3);
    t.match(solo.raft.status(), {
      commit: 3,
      lastIndex: 4,
      configuration: of(2, 3, 4),
      configurationIndex: 4,
    });
  }
  t.end();
});

t.test(
  'A37 a change that waits for new voters continues under the next leader, and can be withdrawn',
  (t) => {
    const net = new Network({ count: 5, configuration: voters(3) });
    const first = net.elect();
    net.crash(4);
    t.equal(net.change(first.id, [1, 2, 3, 4]).code, 'proposed');
    net.tick(2 * T);
    t.match(net.change(first.id, [1, 2, 3, 4]), { code: 'rejected', reason: 'unchanged' });
    net.crash(first.id);
    net.tick(4 * T);
    const second = net.elect();
    t.match(second.raft.status().configuration, { next: { voters: [1, 2, 3, 4] } });
    net.restart(4);
    net.restart(first.id);
    t.same(net.changed().raft.status().configuration, of(1, 2, 3, 4));

    net.crash(5);
    const third = net.elect();
    t.equal(net.change(third.id, [1, 2, 3, 4, 5]).code, 'proposed');
    net.tick(T);
    t.equal(
      net.change(third.id, [1, 2, 3, 4]).code,
      'proposed',
      'another change replaces the waiting one',
    );
    net.restart(5);
    net.tick(4 * T);
    t.same(net.changed().raft.status().configuration, of(1, 2, 3, 4));
    t.end();
  },
);

t.test(
  '6 a new leader replicates to servers that the uncommitted configuration removes, until they know of their removal',
  (t) => {
    const solo = new Solo({ id: 2, eager: true, log: [1] });
    appendEntries(
      solo,
      1,
      1,
      1,
      1,
      [configurationEntry(2, 1, joint([1, 2, 3], [2, 4])), configurationEntry(3, 1, of(2, 4))],
      2,
    );
    solo.tick(3 * T);
    solo.receive(4, { type: 'preVoteResponse', term: 1, granted: true });
    solo.receive(4, { type: 'voteResponse', term: 2, granted: true });
    const peers = () => solo.raft.status().progress.map((peer) => peer.server);
    t.same(peers(), [1, 3, 4]);
    solo.accept(4, 4);
    solo.accept(3, 3);
    solo.tick();
    t.same(peers(), [1, 4], 'server 3 knows that it was removed');
    for (let left = T; left > 0; left -= 1) {
      solo.tick();
      solo.accept(4, 4);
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
    const solo = Solo.from({ ...init, lastIndex: ix(2), tail: entries }, true);
    t.match(
      solo.raft.status(),
      { configurationIndex: 2, configuration: { outgoing: [1, 2, 3] } },
      'a restart finds it in the log',
    );
    solo.tick(3 * T);
    for (const peer of [1, 3, 4])
      solo.receive(peer, { type: 'preVoteResponse', term: 1, granted: true });
    for (const peer of [1, 3]) solo.receive(peer, { type: 'voteResponse', term: 2, granted: true });
    t.equal(solo.role, 'candidate', 'no majority of 2, 4, 5 yet');
    solo.receive(4, { type: 'voteResponse', term: 2, granted: true });
    solo.accept(1, 3);
    solo.accept(3, 3);
    t.match(solo.raft.status(), {
      role: 'leader',
      commit: 0,
      lastIndex: 3,
      configuration: { outgoing: [1, 2, 3] },
    });
    solo.accept(5, 3);
    t.match(solo.raft.status(), { commit: 3, lastIndex: 4, configuration: of(2, 4, 5) });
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
      eager: true,
      configuration: { ...of(1, 2, 3), learners: ids(4) },
    });
    learner.askVote(2, 5, 0, 0);
    t.match(
      learner.take('voteResponse'),
      [{ granted: true, term: 5 }],
      "a learner in its own configuration, but a voter in the candidate's",
    );
    const empty = new Solo({ id: 5, eager: true, configuration: UNKNOWN_CLUSTER });
    empty.askPreVote(2, 5, 0, 0);
    t.match(empty.take('preVoteResponse'), [{ granted: true }]);
    empty.askVote(2, 5, 0, 0);
    t.match(empty.take('voteResponse'), [{ granted: true, term: 5 }]);
    const voter = new Solo({ id: 1, eager: true });
    voter.askVote(9, 5, 0, 0);
    t.match(voter.take('voteResponse'), [{ granted: true, term: 5 }], 'an unknown candidate');
    // End to end: an entry that 4 lacks makes it a voter, 1 is down, and 2 needs the vote of 4.
    const net = new Network({ count: 4, configuration: { ...voters(3), learners: ids(4) } });
    const leader = net.elect();
    net.tick(T);
    net.cut.add(`${leader.id}>4`);
    const [other, last] = [1, 2, 3].filter((server) => server !== leader.id) as [number, number];
    t.equal(net.change(leader.id, [leader.id, other, 4]).code, 'proposed');
    net.settle();
    t.notOk(isVoter(net.at(4).raft.status().configuration, sid(4)));
    net.crash(leader.id);
    net.cut.clear();
    net.tick(4 * T);
    t.ok(net.elect().raft.isLeader);
    t.ok([other, last].includes(net.elect().id));
    t.end();
  },
);

t.test('A21 a removed server wins no election, and its term deposes no leader', (t) => {
  const net = new Network({ count: 4 });
  const first = net.elect();
  const removed = first.id === 4 ? 3 : 4;
  const rest = [1, 2, 3, 4].filter((server) => server !== removed);
  for (const way of ['knows', 'does not know']) {
    if (way === 'does not know') {
      t.equal(net.change(net.elect().id, [1, 2, 3, 4]).code, 'proposed');
      net.changed();
      net.isolate(removed);
    }
    const leader = net.elect();
    t.equal(net.change(leader.id, rest).code, 'proposed');
    net.changed();
    const { term } = leader.raft;
    net.tick(2 * T);
    net.heal();
    for (let left = 6 * T; left > 0; left -= 1) {
      net.tick();
      net.step(removed, { type: 'campaign' });
      net.settle();
    }
    t.match(net.leader()?.raft.status(), { id: leader.id, term }, way);
    t.ok(net.at(removed).raft.removedAt > 0, way);
    t.ok(net.at(removed).raft.term <= term);
    t.equal(
      isVoter(net.at(removed).raft.status().configuration, sid(removed)),
      way === 'does not know',
    );
  }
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
  t.equal(solo.askVote(9, 60, 99, 59).code, 'ignored');
  solo.askPreVote(9, 60, 99, 59);
  t.match(solo.raft.status(), { role: 'leader', term: 1 });
  t.match(solo.take('preVoteResponse'), [{ granted: false }]);
  solo.heartbeat(9, 60);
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
    const net = new Network({ count: 5 });
    const leader = net.elect();
    const [removed, ...rest] = [1, 2, 3, 4, 5].filter((server) => server !== leader.id) as [
      number,
      ...number[],
    ];
    net.isolate(removed);
    t.equal(net.change(leader.id, [leader.id, ...rest]).code, 'proposed');
    net.changed();
    net.heal();
    net.crash(leader.id);
    net.tick(3 * T);
    const next = net.elect();
    t.not(next.id, removed);
    t.end();
  },
);

t.test(
  'A43 shrinking from two servers to one works once the current step completes, whichever server leaves and wherever it stops',
  (t) => {
    for (const stays of [1, 2]) {
      const net = new Network({ count: 2, seed: 5 });
      const leader = net.elect();
      t.equal(net.change(leader.id, [stays]).code, 'proposed');
      const now = net.changed();
      t.equal(now.id, stays);
      net.crash(3 - stays);
      t.equal(net.propose(stays, 'alone').code, 'proposed');
      net.settle();
      t.equal(now.raft.commit, now.raft.lastIndex);
    }
    // The leader removes itself, and dies before the other server takes over. Both still count, so
    // the other waits.
    const net = new Network({ count: 2, seed: 5 });
    const leader = net.elect();
    const other = 3 - leader.id;
    net.change(leader.id, [other]);
    while (leader.raft.transferringTo === 0) net.deliver();
    net.wire = [];
    net.crash(leader.id);
    net.tick(10 * T);
    t.equal(net.leader(), null);
    // The change continues as soon as the old leader returns.
    net.restart(leader.id);
    t.equal(net.changed().id, other);
    t.end();
  },
);

t.test(
  'thesis 4.2.2: a server that its latest configuration excludes is never needed as a leader, and does not campaign',
  (t) => {
    const entries = [configurationEntry(1, 1, joint([1], [2])), configurationEntry(2, 1, of(2))];
    for (const commit of [1, 2]) {
      const init = {
        ...initOf({ id: 1, term: 1, configuration: of(1) }),
        lastIndex: ix(2),
        lastTerm: tm(1),
        tail: entries,
      };
      const solo = Solo.from(
        { ...init, hardState: { ...init.hardState, commit: ix(commit) } },
        true,
      );
      t.equal(solo.raft.removedAt, 2, 'a restart finds it in the log');
      solo.tick(10 * T);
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
    solo.accept(2, 3);
    solo.accept(4, 3);
    t.match(solo.raft.status(), { commit: 3, lastIndex: 3 });
    t.match(solo.take('timeoutNow'), [{ to: 4 }]);
    for (let left = T; left > 0; left -= 1) {
      solo.tick();
      solo.accept(2, 3);
      solo.accept(4, 3);
    }
    t.match(
      solo.raft.status(),
      { lastIndex: 4, configuration: of(1, 2, 4) },
      'no server took over, so the leader continues the change',
    );
    t.end();
  },
);
