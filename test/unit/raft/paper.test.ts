/**
 * One test for each rule in section 5 and figure 2 of the paper (extended version), named by its
 * section. Later sections are in paper-later.test.ts.
 *
 * Numbers such as A15 refer to docs/internals/raft-traps.md. A `Solo` is one Raft core, by default
 * server 1 of three, whose peers and disk the test plays. Calls such as `append`, `accept` and
 * `askVote` hand it a peer's message, `take` removes and returns what it has sent, and `persist`
 * completes its writes. `log` and `terms` list the term of each entry. `Solo.leading` has won an
 * election and appended a noop, which is entry 1 of an empty log. A `Network` is a whole cluster,
 * which throws if a step breaks a safety property of the Raft paper's figure 3. Its `wire` has the
 * messages in transit, and a server's `machine` has the applied entries.
 */

import { getNumbers } from '../../simulation/model-check/core.ts';
import t from '../../support/exact-tap.ts';
import { getText, Network, OPTIONS, sid, text } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

t.test('5.1 servers start as followers, and stay followers while they hear from a leader', (t) => {
  const solo = new Solo();
  t.equal(solo.role, 'follower');
  // The id 0 means that no leader is known.
  t.equal(solo.raft.leader, 0);

  for (let i = 0; i < 100; i += 1) {
    solo.tick();
    solo.heartbeat({ from: 2, term: 1, commit: 0, round: i + 1 });
  }
  t.equal(solo.role, 'follower');
  t.equal(solo.raft.leader, 2);
  t.end();
});

t.test(
  '5.1 a server that sees a larger term adopts it, and a leader or candidate becomes a follower',
  (t) => {
    const leader = Solo.leading();
    const { term } = leader.raft;
    leader.receive(2, { type: 'heartbeatResponse', term: term + 1, round: 1 });
    t.equal(leader.role, 'follower');
    t.equal(leader.raft.term, term + 1);

    const candidate = new Solo({ instantDisk: true });
    candidate.step({ type: 'campaign' });
    candidate.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
    t.equal(candidate.role, 'candidate');

    candidate.receive(2, { type: 'voteResponse', term: 9, granted: false });
    t.equal(candidate.role, 'follower');
    t.equal(candidate.raft.term, 9);
    t.end();
  },
);

t.test('5.1 a request with an old term is refused, and the answer carries the term', (t) => {
  const solo = new Solo({ term: 5, log: [1, 5] });
  t.equal(solo.append({ from: 2, term: 4, prevIndex: 2, prevTerm: 5, terms: [4] }).code, 'ignored');
  t.match(solo.take('appendResponse'), [{ to: 2, term: 5, accepted: false }]);

  solo.heartbeat({ from: 2, term: 4 });
  t.match(solo.take('heartbeatResponse'), [{ to: 2, term: 5 }]);

  solo.askVote({ from: 2, term: 4, lastIndex: 9, lastTerm: 9 });
  t.match(solo.take('voteResponse'), [{ to: 2, term: 5, granted: false }]);

  t.same(solo.terms, [1, 5]);
  t.equal(solo.raft.leader, 0);
  t.end();
});

t.test(
  '5.2 a follower that hears nothing for an election timeout starts an election; timeouts are random within [T, 2T)',
  (t) => {
    const timeouts = new Set<number>();
    for (let seed = 0; seed < 300; seed += 1) {
      const solo = new Solo({ seed });
      let ticks = 0;
      while (solo.role === 'follower') {
        solo.tick();
        ticks += 1;
      }
      if (ticks < OPTIONS.electionTicks || ticks >= 2 * OPTIONS.electionTicks)
        t.fail(`waited ${ticks} ticks`);
      timeouts.add(ticks);
    }
    t.equal(timeouts.size, OPTIONS.electionTicks, 'every length occurs');
    t.end();
  },
);

t.test('5.2 a candidate increments its term, votes for itself and asks the others', (t) => {
  const solo = new Solo({ term: 4, log: [1, 4] });
  solo.step({ type: 'campaign' });
  t.match(
    solo.take('preVoteRequest'),
    [
      { to: 2, term: 5, lastIndex: 2, lastTerm: 4 },
      { to: 3, term: 5 },
    ],
    'it starts with a pre-vote',
  );
  t.equal(solo.raft.term, 4);

  solo.receive(3, { type: 'preVoteResponse', term: 4, granted: true });
  t.equal(solo.role, 'candidate');
  t.match(solo.raft.status(), { term: 5, vote: 1 });
  t.same(solo.take('voteRequest'), [], 'no request is sent before its own vote is durable');
  t.match(solo.pendingWrites, [{ seq: 1, hardState: { term: 5, vote: 1 } }]);

  solo.persist();
  t.match(solo.take('voteRequest'), [
    { to: 2, term: 5, lastIndex: 2, lastTerm: 4, transfer: false },
    { to: 3, term: 5 },
  ]);
  t.end();
});

t.test(
  '5.2 a candidate wins with the votes of a majority of the full cluster for the same term',
  (t) => {
    const solo = new Solo({ count: 5, instantDisk: true });
    solo.step({ type: 'campaign' });
    solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
    solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
    t.equal(solo.role, 'preCandidate', 'one server counts once');

    solo.receive(3, { type: 'preVoteResponse', term: 0, granted: true });
    t.equal(solo.role, 'candidate');

    solo.receive(2, { type: 'voteResponse', term: 1, granted: true });
    solo.receive(2, { type: 'voteResponse', term: 1, granted: true });
    solo.receive(9, { type: 'voteResponse', term: 1, granted: true });
    solo.receive(3, { type: 'voteResponse', term: 0, granted: true });
    t.equal(
      solo.role,
      'candidate',
      'duplicate votes, votes of non-members and votes of old terms do not count',
    );

    solo.receive(5, { type: 'voteResponse', term: 1, granted: true });
    t.equal(solo.role, 'leader');
    t.end();
  },
);

t.test(
  '5.2 each server votes for at most one candidate in a term, first come first served',
  (t) => {
    const solo = new Solo({ instantDisk: true });
    solo.askVote({ from: 2, term: 1, lastIndex: 0, lastTerm: 0 });
    t.match(solo.take('voteResponse'), [{ to: 2, granted: true }]);

    solo.askVote({ from: 3, term: 1, lastIndex: 5, lastTerm: 1 });
    t.match(solo.take('voteResponse'), [{ to: 3, granted: false }]);

    solo.askVote({ from: 2, term: 1, lastIndex: 0, lastTerm: 0 });
    t.match(solo.take('voteResponse'), [{ to: 2, granted: true }], 'the same candidate again');

    solo.askVote({ from: 3, term: 2, lastIndex: 0, lastTerm: 0 });
    t.match(solo.take('voteResponse'), [{ to: 3, granted: true }], 'a new term, a new vote');
    t.end();
  },
);

t.test('5.2 granting a vote resets the election timer', (t) => {
  const solo = new Solo({ instantDisk: true });
  for (let term = 1; term < 30; term += 1) {
    solo.tick(OPTIONS.electionTicks - 1);
    solo.askVote({ from: 2, term, lastIndex: 0, lastTerm: 0 });
  }
  t.equal(solo.role, 'follower');
  t.end();
});

t.test('5.2 a leader announces itself to prevent new elections', (t) => {
  const solo = Solo.leading();
  solo.tick(OPTIONS.heartbeatTicks);
  t.match(solo.take('heartbeat'), [
    { to: 2, term: 1 },
    { to: 3, term: 1 },
  ]);
  t.end();
});

t.test(
  '5.2 a candidate follows a leader of its own or a later term, and rejects an older one',
  (t) => {
    const solo = new Solo({ instantDisk: true });
    solo.step({ type: 'campaign' });
    solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
    t.equal(solo.role, 'candidate');

    solo.heartbeat({ from: 3, term: 0 });
    t.equal(solo.role, 'candidate');

    solo.append({ from: 3, term: 1, prevIndex: 0, prevTerm: 0, terms: [1] });
    t.equal(solo.role, 'follower');
    t.equal(solo.raft.leader, 3);
    t.equal(solo.raft.status().vote, 1, 'its vote in this term stays');
    t.end();
  },
);

t.test('5.2 split votes time out and are resolved by another election', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.step({ type: 'campaign' });
  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });

  solo.tick(2 * OPTIONS.electionTicks);
  t.ok(
    solo.take('preVoteRequest').some((message) => message.term === 2),
    'it asks again, for the next term',
  );
  t.end();
});

t.test('5.2 a cluster elects one leader, and another when it dies', (t) => {
  for (const count of [1, 2, 3, 4, 5, 7]) {
    const network = new Network({ count, seed: count });
    const first = network.elect(3 * OPTIONS.electionTicks);
    t.equal(network.servers.filter((server) => server.raft.isLeader).length, 1);

    // A smaller cluster has no majority without its leader.
    if (count < 3) continue;
    network.crash(first.id);
    t.not(network.elect(6 * OPTIONS.electionTicks).id, first.id);
  }
  t.end();
});

t.test(
  '5.3 a command is appended, sent in parallel, committed when a majority holds it, and applied in log order',
  (t) => {
    const solo = Solo.leading({ count: 5, instantDisk: true });
    t.same(solo.step({ type: 'propose', commands: [text('a'), text('b')] }), {
      code: 'proposed',
      first: 2,
      term: 1,
    });
    const appends = solo.take('appendRequest');
    t.match(
      appends.map(({ to, prevIndex, prevTerm, entries }) => [
        to,
        prevIndex,
        prevTerm,
        entries.length,
      ]),
      [
        [2, 1, 1, 2],
        [3, 1, 1, 2],
        [4, 1, 1, 2],
        [5, 1, 1, 2],
      ],
    );

    solo.applied.length = 0;
    solo.accept({ from: 4, matchIndex: 3 });
    t.equal(solo.raft.commit, 1);

    solo.accept({ from: 2, matchIndex: 2 });
    t.equal(solo.raft.commit, 2);

    solo.accept({ from: 3, matchIndex: 3 });
    t.equal(solo.raft.commit, 3);
    t.same(
      solo.applied.map(({ data }) => getText(data)),
      ['a', 'b'],
    );
    t.end();
  },
);

t.test(
  '5.3 committing an entry commits all earlier entries, including those of earlier leaders',
  (t) => {
    const solo = Solo.leading({ log: [1, 1, 2], instantDisk: true }, { noopAcknowledged: false });
    t.equal(solo.raft.commit, 0);

    solo.accept({ from: 2, matchIndex: 4 });
    t.equal(solo.raft.commit, 4);
    t.same(
      solo.applied.map(({ term }) => term),
      [1, 1, 2, 3],
    );
    t.end();
  },
);

t.test('5.3 a follower learns the commit index and applies up to it', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1, 1, 1], commit: 2 });
  t.same(
    solo.applied.map(({ index }) => index),
    [1, 2],
  );

  solo.heartbeat({ from: 2, term: 1, commit: 3 });
  t.same(
    solo.applied.map(({ index }) => index),
    [1, 2, 3],
  );
  t.end();
});

t.test('5.3 a leader retries for ever: lost appends are sent again', (t) => {
  const network = new Network({ count: 3 });
  const leader = network.elect();
  const slow = network.servers.find((server) => server !== leader);

  network.isolate(slow?.id ?? 0);
  for (let i = 0; i < 40; i += 1) network.propose(leader.id, `command ${i}`);
  network.settle();

  network.heal();
  network.tick(2 * OPTIONS.electionTicks);
  t.same(slow?.machine, network.leader()?.machine);
  t.ok((slow?.machine.length ?? 0) > 40);
  t.end();
});

t.test(
  '5.3 an append carries the index and term of the preceding entry, and a follower without that entry refuses it',
  (t) => {
    const solo = new Solo({ log: [1, 1, 2], instantDisk: true });
    solo.append({ from: 2, term: 3, prevIndex: 4, prevTerm: 3, terms: [3] });
    t.match(
      solo.take('appendResponse'),
      [{ accepted: false, rejectedIndex: 4, hintIndex: 3, hintTerm: 2 }],
      'no such index',
    );

    solo.append({ from: 2, term: 3, prevIndex: 3, prevTerm: 3, terms: [3] });
    t.match(
      solo.take('appendResponse'),
      [{ accepted: false, rejectedIndex: 3 }],
      'another term there',
    );
    t.same(solo.terms, [1, 1, 2]);

    solo.append({ from: 2, term: 3, prevIndex: 3, prevTerm: 2, terms: [3] });
    t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 4 }]);
    t.same(solo.terms, [1, 1, 2, 3]);
    t.end();
  },
);

t.test("5.3 conflicting entries are overwritten by the leader's", (t) => {
  const solo = new Solo({ log: [1, 1, 2, 2], instantDisk: true, commit: 1 });
  solo.append({ from: 2, term: 3, prevIndex: 2, prevTerm: 1, terms: [3] });
  t.same(solo.terms, [1, 1, 3]);

  solo.append({ from: 2, term: 3, prevIndex: 3, prevTerm: 3, terms: [3, 3] });
  t.same(solo.terms, [1, 1, 3, 3, 3]);
  t.end();
});

t.test('5.3 figure 7: a leader makes every kind of follower log match its own', (t) => {
  const leaderLog = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
  const followers: number[][] = [
    [1, 1, 1, 4, 4, 5, 5, 6, 6],
    [1, 1, 1, 4],
    [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    [1, 1, 1, 4, 4, 4, 4],
    [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
  ];

  for (const log of followers) {
    const leader = Solo.leading(
      { count: 2, id: 1, log: leaderLog, term: 8, instantDisk: true, commit: 3 },
      { noopAcknowledged: false },
    );
    const follower = new Solo({ count: 2, id: 2, log, term: 8, instantDisk: true, commit: 1 });

    // `Solo.leading` has discarded the first append. Report the link as broken and then as working,
    // so that the leader probes again. Then pass messages to and fro until none are left.
    leader.tick(OPTIONS.heartbeatTicks);
    leader.step({ type: 'unreachable', server: sid(2) });
    let rounds = 0;
    leader.receive(2, { type: 'heartbeatResponse', term: leader.raft.term, round: 1 });
    while (leader.sent.length > 0 && rounds < 40) {
      rounds += 1;
      for (const message of leader.sent.splice(0)) follower.step({ type: 'message', message });
      for (const message of follower.sent.splice(0)) leader.step({ type: 'message', message });
    }

    // Entry 11 is the noop of the leader's term 9.
    t.same(follower.terms, [...leaderLog, 9], `after ${rounds} rounds`);
    t.ok(rounds < 8, `whole terms are skipped: ${rounds} rounds`);
    t.equal(follower.raft.commit, 11);
  }
  t.end();
});

t.test('5.3 a leader never overwrites or deletes its own entries', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  t.match(solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1, 1] }), {
    code: 'ignored',
    reason: /claims to lead term 1, which this server leads/,
  });
  t.equal(solo.role, 'leader');
  t.same(solo.terms, [1]);
  t.end();
});

t.test(
  '5.4.1 the voter denies its vote if its own log is more up to date (A15: every pair of short logs)',
  (t) => {
    for (let ownTerm = 1; ownTerm <= 3; ownTerm += 1) {
      for (let ownLast = 1; ownLast <= 3; ownLast += 1) {
        for (let term = 0; term <= 4; term += 1) {
          for (let last = 0; last <= 4; last += 1) {
            const expected = term > ownTerm || (term === ownTerm && last >= ownLast);

            const solo = new Solo({
              log: Array.from({ length: ownLast }, () => ownTerm),
              instantDisk: true,
            });
            solo.askVote({ from: 2, term: 9, lastIndex: last, lastTerm: term });
            const vote = solo.take('voteResponse')[0]?.granted;

            const preVoter = new Solo({
              log: Array.from({ length: ownLast }, () => ownTerm),
              instantDisk: true,
            });
            preVoter.askPreVote({ from: 2, term: 9, lastIndex: last, lastTerm: term });
            const preVote = preVoter.take('preVoteResponse')[0]?.granted;

            if (vote !== expected || preVote !== expected)
              t.fail(
                `own (${ownTerm}, ${ownLast}), candidate (${term}, ${last}): vote ${vote}, pre-vote ${preVote}`,
              );
          }
        }
      }
    }
    t.pass('225 pairs');
    t.end();
  },
);

t.test('5.4.2 only entries of the current term are committed by counting replicas (A24)', (t) => {
  const solo = Solo.leading(
    { log: [1, 2], term: 3, instantDisk: true },
    { noopAcknowledged: false },
  );
  t.equal(solo.raft.lastIndex, 3);

  solo.accept({ from: 2, matchIndex: 2 });
  solo.accept({ from: 3, matchIndex: 2 });
  t.equal(solo.raft.commit, 0, 'entry 2 is on all three, but of an older term');

  solo.accept({ from: 3, matchIndex: 3 });
  t.equal(solo.raft.commit, 3);
  t.end();
});

t.test('5.5 a repeated append has no effect', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1, 1, 1], commit: 1 });
  // `getNumbers` encodes the state of the core.
  const before = getNumbers(solo.raft);
  solo.take('appendResponse');

  solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1, 1, 1], commit: 1 });
  t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 3 }]);
  t.same(getNumbers(solo.raft), before);
  t.end();
});

t.test(
  "figure 2, AppendEntries 5: commit is the smaller of the leader's and the last new entry",
  (t) => {
    const solo = new Solo({ log: [1, 1, 1, 1], instantDisk: true });
    solo.append({ from: 2, term: 2, prevIndex: 1, prevTerm: 1, terms: [1], commit: 4 });
    t.equal(solo.raft.commit, 2, 'later entries may still conflict');
    t.end();
  },
);
