/**
 * One test for each rule in the paper (extended version) from section 6 on, and in the thesis. For
 * membership see membership.test.ts.
 *
 * Each title begins with its section of the Raft paper, or of Ongaro's thesis. A `Solo` is one Raft
 * core, by default server 1 of three, whose peers and disk the test plays. Calls such as `append`,
 * `accept` and `askVote` hand it a peer's message, `take` removes and returns what it has sent, and
 * `persist` completes its writes. `log` and `terms` list the term of each entry. `Solo.leading` has
 * won an election and appended a noop, which is entry 1 of an empty log. A `Network` is a whole
 * cluster, which throws if a step breaks a safety property of the Raft paper's figure 3. Its `wire`
 * has the messages in transit, and a server's `machine` has the applied entries.
 */

import { createEffects, DEFAULT_OPTIONS, InvariantError, Raft } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import { entry, ix, Network, OPTIONS, sid, text, tm, voters } from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

t.test(
  '6 (end) a vote request is ignored within the minimum election timeout of hearing from a leader',
  (t) => {
    const solo = new Solo({ instantDisk: true });
    solo.heartbeat({ from: 2, term: 1 });
    solo.tick(OPTIONS.electionTicks - 1);

    t.equal(solo.askVote({ from: 3, term: 7, lastIndex: 9, lastTerm: 6 }).code, 'ignored');
    t.equal(solo.raft.term, 1);
    solo.askPreVote({ from: 3, term: 2, lastIndex: 9, lastTerm: 1 });
    t.match(solo.take('preVoteResponse'), [{ granted: false }]);
    t.same(solo.take('voteResponse'), []);

    solo.askVote({ from: 3, term: 7, lastIndex: 9, lastTerm: 6, transfer: true });
    t.match(
      solo.take('voteResponse'),
      [{ granted: true, term: 7 }],
      'unless it comes from a leadership transfer',
    );
    t.end();
  },
);

t.test('6 joint configurations: a quorum needs both majorities, for votes and for commits', (t) => {
  // The voters change from 1, 4 and 5 (`outgoing`) to 1, 2 and 3.
  const configuration = {
    voters: [1, 2, 3].map(sid),
    outgoing: [1, 4, 5].map(sid),
    learners: [sid(6)],
    next: null,
    book: '',
  };
  const solo = new Solo({ configuration, instantDisk: true });

  solo.step({ type: 'campaign' });
  t.same(
    solo.take('preVoteRequest').map((message) => message.to),
    [2, 3, 4, 5],
    'learners have no vote',
  );

  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
  solo.receive(3, { type: 'preVoteResponse', term: 0, granted: true });
  t.equal(solo.role, 'preCandidate');

  solo.receive(4, { type: 'preVoteResponse', term: 0, granted: true });
  solo.receive(2, { type: 'voteResponse', term: 1, granted: true });
  solo.receive(6, { type: 'voteResponse', term: 1, granted: true });
  t.equal(solo.role, 'candidate');

  solo.receive(5, { type: 'voteResponse', term: 1, granted: true });
  t.equal(solo.role, 'leader');
  t.same(
    solo.take('appendRequest').map((message) => message.to),
    [2, 3, 4, 5, 6],
    'learners get the log',
  );

  solo.accept({ from: 2, matchIndex: 1 });
  solo.accept({ from: 3, matchIndex: 1 });
  solo.accept({ from: 6, matchIndex: 1 });
  t.equal(solo.raft.commit, 0);

  solo.accept({ from: 5, matchIndex: 1 });
  t.equal(solo.raft.commit, 1);

  const learner = new Solo({ id: 6, configuration, instantDisk: true });
  learner.tick(50);
  t.equal(learner.role, 'follower', 'a learner does not campaign');
  t.end();
});

t.test('7 a leader sends a snapshot to a follower whose next entry it has discarded', (t) => {
  const network = new Network({ count: 3 });
  const leader = network.elect();
  const slow = network.servers.find((server) => server !== leader) as typeof leader;

  network.crash(slow.id);
  for (let i = 0; i < 20; i += 1) network.propose(leader.id, `command ${i}`);
  network.settle();
  network.compact(leader.id, 15);

  network.restart(slow.id);
  network.tick(3 * OPTIONS.electionTicks);

  t.same(slow.machine, leader.machine);
  t.equal(slow.disk.base.index, 15);
  const progress = network.leader()?.raft.status().progress;
  const slowProgress = progress?.find((peer) => peer.server === slow.id);
  t.match(slowProgress, { state: 'replicate', match: leader.raft.lastIndex });
  t.end();
});

t.test('7 (figure 13, 6) a snapshot of a prefix of the log keeps the entries after it', (t) => {
  const solo = new Solo({ log: [1, 1, 1, 1], instantDisk: false });
  const snapshot = { index: ix(2), term: tm(1), configuration: voters(3) };

  t.equal(solo.receive(2, { type: 'installSnapshot', term: 2, snapshot }).code, 'ok');
  t.match(solo.pendingWrites, [
    { hardState: { term: 2, commit: 2 }, snapshot: { index: 2 }, truncateFrom: null, entries: [] },
  ]);
  t.same(solo.take('appendResponse'), [], 'no answer before it is durable');

  solo.heartbeat({ from: 2, term: 2, commit: 4 });
  t.same(solo.applied, [], 'nothing is applied before it is durable');
  t.same(solo.fetches, [], 'and nothing is fetched to be applied');

  solo.persist();
  t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 2 }]);
  t.same(
    solo.applied.map(({ index }) => index),
    [3, 4],
  );
  t.match(solo.raft.status(), { firstIndex: 3, lastIndex: 4, applied: 4 });
  t.end();
});

t.test('7 (figure 13, 7) a snapshot that conflicts with the log replaces all of it', (t) => {
  for (const log of [[1, 1, 1, 1], [1]]) {
    const solo = new Solo({ log });
    solo.receive(2, {
      type: 'installSnapshot',
      term: 3,
      snapshot: { index: ix(3), term: tm(2), configuration: voters(5) },
    });
    t.match(solo.pendingWrites, [{ snapshot: { index: 3 }, truncateFrom: 4, entries: [] }]);

    solo.persist();
    t.match(solo.raft.status(), {
      firstIndex: 4,
      lastIndex: 3,
      commit: 3,
      applied: 3,
      durableIndex: 3,
      configuration: { voters: [1, 2, 3, 4, 5] },
    });

    solo.append({ from: 2, term: 3, prevIndex: 3, prevTerm: 2, terms: [3], commit: 4 });
    solo.persist();
    t.same(
      solo.applied.map(({ index }) => index),
      [4],
    );
  }
  t.end();
});

t.test('7 a snapshot that contains nothing new is refused', (t) => {
  const solo = new Solo({ log: [1, 1, 1], commit: 3, instantDisk: true });
  t.equal(
    solo.receive(2, {
      type: 'installSnapshot',
      term: 2,
      snapshot: { index: ix(3), term: tm(1), configuration: voters(3) },
    }).code,
    'ignored',
  );
  t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 3 }]);
  t.same(
    solo.pendingWrites.filter((write) => write.snapshot !== null),
    [],
  );
  t.end();
});

t.test('7 one snapshot at a time: a second is refused until the first is durable', (t) => {
  const solo = new Solo();
  const snapshot = (index: number): unknown => ({
    index: ix(index),
    term: tm(1),
    configuration: voters(3),
  });

  t.equal(solo.receive(2, { type: 'installSnapshot', term: 2, snapshot: snapshot(5) }).code, 'ok');
  t.match(solo.receive(2, { type: 'installSnapshot', term: 2, snapshot: snapshot(9) }), {
    code: 'ignored',
    reason: /another snapshot/,
  });
  t.equal(solo.step({ type: 'campaign' }).code, 'ignored');

  solo.persist();
  t.equal(solo.receive(2, { type: 'installSnapshot', term: 2, snapshot: snapshot(9) }).code, 'ok');
  solo.persist();
  t.same(
    solo.take('appendResponse').map((message) => message.matchIndex),
    [5, 9],
  );
  t.end();
});

t.test('8 a new leader commits a noop of its term', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.step({ type: 'campaign' });
  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
  solo.receive(2, { type: 'voteResponse', term: 1, granted: true });
  t.match(solo.take('appendRequest', 2), [
    { prevIndex: 0, prevTerm: 0, entries: [{ index: 1, term: 1, kind: 'noop' }] },
  ]);
  t.equal(solo.raft.hasCommitInTerm, false);

  solo.accept({ from: 2, matchIndex: 1 });
  t.equal(solo.raft.hasCommitInTerm, true);
  t.match(solo.applied, [{ kind: 'noop', index: 1 }]);
  t.end();
});

t.test('8 a read waits for a round of heartbeats that began after it', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  solo.tick(OPTIONS.heartbeatTicks);
  const early = solo.take('heartbeat')[0]?.round ?? 0;

  solo.step({ type: 'read', context: 77 });
  const round = solo.take('heartbeat')[0]?.round ?? 0;
  t.ok(round > early);

  solo.receive(2, { type: 'heartbeatResponse', term: 1, round: early });
  t.same(solo.reads, [], 'an answer to an older round does not count');

  solo.receive(2, { type: 'heartbeatResponse', term: 1, round });
  t.same(solo.reads, [{ context: 77, granted: true, index: 1 }]);
  t.end();
});

t.test(
  'thesis 6.4 followers forward reads, which fail if there is no leader or the leader changes',
  (t) => {
    const network = new Network({ count: 3 });
    const leader = network.elect();
    const follower = network.servers.find((server) => server !== leader) as typeof leader;
    network.propose(leader.id, 'x');
    network.settle();

    // `context` is the id of a read. The checker must know when a read began, to judge its result.
    network.checker.readStarted(1);
    network.step(follower.id, { type: 'read', context: 1 });
    network.settle();
    t.match(network.reads.get(1), { granted: true, index: 2 });

    network.isolate(follower.id);
    network.step(follower.id, { type: 'read', context: 2 });
    for (let i = 0; i < OPTIONS.electionTicks; i += 1) network.step(follower.id, { type: 'tick' });
    t.match(network.reads.get(2), { granted: false }, 'it fails after an election timeout');

    network.step(follower.id, { type: 'read', context: 3 });
    network.tick(3 * OPTIONS.electionTicks);
    network.step(follower.id, { type: 'read', context: 4 });
    t.match([network.reads.get(3), network.reads.get(4)], [{ granted: false }, { granted: false }]);
    t.end();
  },
);

t.test(
  'thesis 6.2 a leader that has not heard from a quorum for an election timeout steps down, and fails pending requests',
  (t) => {
    const solo = Solo.leading({ count: 5, instantDisk: true });
    solo.step({ type: 'propose', commands: [text('a'), text('b')] });
    solo.step({ type: 'read', context: 5 });

    // Only server 2 responds, and two of five are no quorum.
    for (let i = 0; i < OPTIONS.electionTicks - 1; i += 1) {
      solo.tick();
      solo.receive(2, { type: 'heartbeatResponse', term: 1, round: 1 });
    }
    t.equal(solo.role, 'leader');

    solo.tick();
    t.equal(solo.role, 'follower');
    t.equal(solo.raft.term, 1);
    t.same(solo.rejected, [
      { index: 2, term: 1, reason: 'leadershipLost' },
      { index: 3, term: 1, reason: 'leadershipLost' },
    ]);
    t.match(solo.reads, [{ context: 5, granted: false }]);
    t.end();
  },
);

t.test('thesis 9.6 a pre-vote raises no term and uses up no vote', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.askPreVote({ from: 2, term: 8, lastIndex: 0, lastTerm: 0 });
  t.match(solo.take('preVoteResponse'), [{ to: 2, granted: true, term: 0 }]);
  t.match(solo.raft.status(), { term: 0, vote: 0 });

  solo.askPreVote({ from: 3, term: 8, lastIndex: 0, lastTerm: 0 });
  t.match(solo.take('preVoteResponse'), [{ to: 3, granted: true }]);
  t.end();
});

t.test('a single server elects itself, but commits only durable entries', (t) => {
  const solo = new Solo({ count: 1 });
  solo.tick(2 * OPTIONS.electionTicks);
  // The first write has its vote, and the second write its noop.
  t.equal(solo.role, 'candidate');

  solo.persist();
  t.equal(solo.role, 'leader');
  t.equal(solo.raft.commit, 0);

  solo.persist();
  t.equal(solo.raft.commit, 1);

  solo.step({ type: 'propose', commands: [text('a')] });
  t.same(
    solo.applied.map(({ index }) => index),
    [1],
  );

  solo.persist();
  t.same(
    solo.applied.map(({ index }) => index),
    [1, 2],
  );

  solo.step({ type: 'read', context: 1 });
  t.same(solo.reads, [{ context: 1, granted: true, index: 2 }]);
  t.end();
});

t.test('invalid options and recovered states are refused with a specific error', (t) => {
  const startWith = (
    start: Parameters<typeof initOf>[0],
    change: Record<string, unknown> = {},
  ): void =>
    void new Raft({ ...initOf(start), ...change } as ReturnType<typeof initOf>, DEFAULT_OPTIONS);

  t.throws(() => new Raft(initOf({}), { ...DEFAULT_OPTIONS, electionTicks: 0 }), {
    name: 'RangeError',
    message: /electionTicks/,
  });
  t.throws(() => new Raft(initOf({}), { ...DEFAULT_OPTIONS, heartbeatTicks: 10 }), {
    name: 'RangeError',
    message: /heartbeatTicks/,
  });
  t.throws(() => new Raft(initOf({}), { ...DEFAULT_OPTIONS, maxInflightBytes: Number.NaN }), {
    name: 'RangeError',
    message: /maxInflightBytes/,
  });
  t.throws(() => startWith({ id: 0 }), { message: /id is .*malformed \(0\)/ });

  const withoutVoters = { ...voters(0), learners: [sid(1)] };
  t.throws(() => startWith({ configuration: withoutVoters }), { message: /voter/ });
  const repeatedVoter = { ...voters(0), voters: [sid(1), sid(1)] };
  t.throws(() => startWith({ configuration: repeatedVoter }), { message: /twice/ });
  const voterAndLearner = { ...voters(1), learners: [sid(1)] };
  t.throws(() => startWith({ configuration: voterAndLearner }), { message: /learner/ });

  t.throws(() => startWith({ log: [1, 1], applied: 3 }), { message: /applied/ });
  t.throws(() => startWith({ log: [2, 1] }), { message: /term/ });
  t.throws(() => startWith({ log: [1, 3], term: 2 }), { message: /hard state/ });
  t.throws(() => startWith({ log: [1, 1] }, { tail: [entry(1, 1)] }), { message: /tail/ });
  t.throws(() => startWith({ log: [1] }, { seed: -1 }), { message: /seed/ });
  t.throws(() => startWith({ base: { index: 4, term: 1 } }, { lastIndex: 3 }), {
    message: /ends at 3/,
  });
  t.end();
});

// The shell is the code that drives the core. Here it reports a write that was never issued,
// applies an uncommitted entry, and compacts beyond the end of the log.
t.test('a shell that breaks its contract gets a specific error', (t) => {
  t.throws(() => new Solo().step({ type: 'persisted', seq: 5 as never }), {
    code: 'invariant',
    message: /persisted/,
  });
  t.throws(() => new Solo({ log: [1] }).step({ type: 'applied', index: ix(1) }), InvariantError);
  t.throws(
    () =>
      new Solo({ log: [1], commit: 1 }).step({
        type: 'compacted',
        meta: { index: ix(2), term: tm(1), configuration: voters(3) },
      }),
    InvariantError,
  );
  t.end();
});

t.test('a new core has no effects to drain', (t) => {
  const effects = createEffects();
  t.equal(new Solo().raft.drain(effects), false);
  t.end();
});
