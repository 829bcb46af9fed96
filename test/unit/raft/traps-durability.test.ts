/**
 * Faults that real systems had (docs/internals/raft-traps.md), by number: what must be durable, and
 * who may lead.
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. `Solo.leading` has won an election and appended a noop, which is entry 1 of an empty
 * log. A `Network` is a whole cluster, which throws if a step breaks a safety property of the Raft
 * paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has the
 * applied entries. With `lazyDisk`, its writes also wait for `persist`.
 */

import { Raft } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import {
  entry,
  getText,
  ix,
  Network,
  OPTIONS,
  sid,
  text,
  tm,
  voters,
} from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

t.test('A0 a candidate counts votes only once its own term and vote are durable', (t) => {
  const solo = new Solo();
  solo.step({ type: 'campaign' });
  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
  solo.receive(2, { type: 'voteResponse', term: 1, granted: true });
  solo.receive(3, { type: 'voteResponse', term: 1, granted: true });
  t.equal(solo.role, 'candidate', 'it has every vote except its own');
  t.same(solo.take('appendRequest'), []);

  solo.persist();
  t.equal(solo.role, 'leader');
  t.end();
});

t.test(
  'A0 a candidate that crashes before its vote is durable and asks again in the same term finds no old votes',
  (t) => {
    const network = new Network({ count: 3, lazyDisk: true });
    // Server 1 campaigns with an entry that is not on disk yet, and dies before anything is
    // durable.
    network.step(1, {
      type: 'message',
      message: {
        type: 'appendRequest',
        from: sid(3),
        to: sid(1),
        term: tm(1),
        prevIndex: ix(0),
        prevTerm: tm(0),
        commit: ix(0),
        entries: [entry(1, 1)],
      },
    });
    network.step(1, { type: 'campaign' });
    network.step(1, {
      type: 'message',
      message: { type: 'preVoteResponse', from: sid(2), to: sid(1), term: tm(0), granted: true },
    });
    t.equal(network.at(1).raft.status().role, 'candidate');
    t.same(
      network.wire.filter((message) => message.type === 'voteRequest'),
      [],
      'no vote was requested, so none can arrive later',
    );

    network.crash(1);
    network.restart(1);
    t.match(network.at(1).raft.status(), { term: 0, lastIndex: 0 });
    t.end();
  },
);

t.test('A1 a vote is sent only once it is durable, and not at all if the term has changed', (t) => {
  const solo = new Solo();
  solo.askVote({ from: 2, term: 3, lastIndex: 0, lastTerm: 0 });
  t.same(solo.take('voteResponse'), []);

  solo.askVote({ from: 3, term: 4, lastIndex: 0, lastTerm: 0 });
  solo.persist(1);
  t.same(solo.take('voteResponse'), [], 'the first write contains a vote for an old term');

  solo.persist();
  t.match(solo.take('voteResponse'), [{ to: 3, term: 4, granted: true }]);
  t.end();
});

t.test('A1 a crash at each write of an election leaves at most one vote in a term', (t) => {
  for (let survivingWrites = 0; survivingWrites < 4; survivingWrites += 1) {
    const network = new Network({ count: 3, lazyDisk: true, seed: survivingWrites + 1 });
    // The servers take turns to time out. Each election advances by six messages and writes. Then a
    // server crashes, and only its first `survivingWrites` pending writes reach the disk.
    for (let round = 0; round < 6; round += 1) {
      const id = 1 + (round % 3);
      for (let i = 0; i < 3 * OPTIONS.electionTicks; i += 1) network.step(id, { type: 'tick' });
      for (let i = 0; i < 6; i += 1) {
        network.deliver();
        network.persist(1 + ((i + round) % 3), 1);
      }

      network.crash(1 + ((round + survivingWrites) % 3), survivingWrites);
      network.restart(1 + ((round + survivingWrites) % 3));
    }
  }
  t.pass('the checkers of the network saw no vote before it was durable, and no second one');
  t.end();
});

t.test('A2 a term is written with its first entries, or earlier', (t) => {
  const solo = new Solo({ term: 1, log: [1] });
  solo.append({ from: 2, term: 5, prevIndex: 1, prevTerm: 1, terms: [5, 5] });
  t.match(solo.pendingWrites, [{ hardState: { term: 5 }, entries: [{ term: 5 }, { term: 5 }] }]);
  t.equal(solo.pendingWrites.length, 1);

  t.throws(
    () => new Raft(initOf({ term: 1, log: [1, 5] }), OPTIONS),
    { name: 'RangeError', message: /hard state/ },
    'a log newer than the term is refused at startup',
  );
  t.end();
});

t.test('A3 term and vote change in one record', (t) => {
  const solo = new Solo({ term: 3, vote: 2, log: [1] });
  solo.askVote({ from: 3, term: 4, lastIndex: 1, lastTerm: 1 });
  t.same(
    solo.pendingWrites.map((write) => write.hardState),
    [{ term: 4, vote: 3, commit: 0 }],
  );
  t.end();
});

t.test('A4 the leader counts itself when its own disk has the entry', (t) => {
  const single = Solo.leading({ count: 1 }, { noopAcknowledged: false });
  single.step({ type: 'propose', commands: [text('a')] });
  t.equal(single.raft.commit, 1, 'a single server waits for its own fsync');

  single.persist();
  t.equal(single.raft.commit, 2);

  const leaderOfThree = Solo.leading();
  leaderOfThree.step({ type: 'propose', commands: [text('a')] });
  t.equal(
    leaderOfThree.take('appendRequest').length,
    2,
    "appends are sent in parallel with the leader's write",
  );

  leaderOfThree.accept({ from: 2, matchIndex: 2 });
  t.equal(leaderOfThree.raft.commit, 1);

  leaderOfThree.accept({ from: 3, matchIndex: 2 });
  t.equal(leaderOfThree.raft.commit, 2, 'two others are a quorum without it');
  t.same(
    leaderOfThree.applied.map(({ index }) => index),
    [1],
    'but it applies nothing that its own disk does not have (A13)',
  );

  leaderOfThree.persist();
  t.same(
    leaderOfThree.applied.map(({ index }) => index),
    [1, 2],
  );
  t.end();
});

t.test(
  'A5 writes are identified by number: if the same (term, index) is written twice, only the second write is acknowledged',
  (t) => {
    const solo = new Solo({ term: 2 });
    solo.append({ from: 2, term: 2, prevIndex: 0, prevTerm: 0, terms: [2] });
    solo.append({ from: 3, term: 3, prevIndex: 0, prevTerm: 0, terms: [3] });
    // The leader of term 4 has the entry of term 2 again.
    solo.append({ from: 2, term: 4, prevIndex: 0, prevTerm: 0, terms: [2] });
    t.equal(solo.pendingWrites.length, 3);
    t.same(
      solo.pendingWrites.map((write) => write.truncateFrom),
      [null, 1, 1],
    );

    solo.persist(1);
    t.same(
      solo.take('appendResponse'),
      [],
      'the first write contains entry 1 of term 2, but the second will remove it',
    );
    t.equal(solo.raft.status().durableIndex, 0);

    solo.persist(1);
    t.same(solo.take('appendResponse'), []);

    solo.persist(1);
    t.match(solo.take('appendResponse'), [{ to: 2, term: 4, accepted: true, matchIndex: 1 }]);
    t.equal(solo.raft.status().durableIndex, 1);
    t.end();
  },
);

t.test('A5 entries truncated before their write starts are left out of that write', (t) => {
  const solo = new Solo({ log: [1, 1], commit: 1 });
  const step = (event: Parameters<Raft['step']>[0]): unknown => solo.raft.step(event);
  // Unlike `solo.append`, this does not drain the core, so no write starts.
  const append = ({ from, term, prevIndex, prevTerm, terms }: Parameters<Solo['append']>[0]) =>
    step({
      type: 'message',
      message: {
        type: 'appendRequest',
        from: sid(from),
        to: sid(1),
        term: tm(term),
        prevIndex: ix(prevIndex),
        prevTerm: tm(prevTerm),
        commit: ix(0),
        entries: terms.map((entryTerm, i) => entry(prevIndex + 1 + i, entryTerm)),
      },
    });

  append({ from: 2, term: 2, prevIndex: 2, prevTerm: 1, terms: [2, 2, 2] });
  append({ from: 3, term: 3, prevIndex: 3, prevTerm: 2, terms: [3] });
  append({ from: 2, term: 4, prevIndex: 1, prevTerm: 1, terms: [4] });
  append({ from: 2, term: 4, prevIndex: 2, prevTerm: 4, terms: [4] });
  solo.drain();

  t.match(solo.pendingWrites, [
    {
      seq: 1,
      hardState: { term: 4 },
      truncateFrom: 2,
      entries: [
        { index: 2, term: 4 },
        { index: 3, term: 4 },
      ],
    },
  ]);
  t.equal(solo.pendingWrites[0]?.entries.length, 2);

  solo.persist();
  t.match(
    solo.take('appendResponse'),
    [{ term: 4, matchIndex: 3 }],
    'one response covers the whole write',
  );
  t.end();
});

t.test('A6 a log shorter than its commit index is detected, at startup and in a heartbeat', (t) => {
  t.throws(() => new Raft(initOf({ log: [1, 1], commit: 3 }), OPTIONS), {
    name: 'RangeError',
    message: /tail is lost/,
  });

  const solo = new Solo({ log: [1, 1], instantDisk: true });
  t.match(solo.heartbeat({ from: 2, term: 1, commit: 3 }), {
    code: 'ignored',
    reason: /tail is lost/,
  });
  t.same(solo.take('heartbeatResponse'), [], 'it does not appear healthy to the leader');
  t.end();
});

t.test('A8 a failed write is final: nothing is sent afterwards', (t) => {
  const solo = Solo.leading();
  solo.raft.step({ type: 'propose', commands: [text('a')] });
  solo.raft.step({ type: 'read', context: 1 });

  t.same(solo.raft.step({ type: 'writeFailed' }), { code: 'halted' });
  t.equal(solo.raft.drain(solo.effects), false);
  t.same(solo.effects.send, []);

  for (const event of [
    { type: 'tick' },
    { type: 'campaign' },
    { type: 'persisted', seq: 1 as never },
    { type: 'propose', commands: [text('b')] },
  ] as const) {
    t.same(solo.raft.step(event), { code: 'halted' });
  }
  t.equal(solo.raft.drain(solo.effects), false);
  t.equal(solo.raft.status().halted, true);
  t.end();
});

t.test(
  'A11 snapshot, truncation and hard state are one write, and a server restarts after a crash before or after it',
  (t) => {
    for (const survivingWrites of [0, 1]) {
      const network = new Network({ count: 3, seed: 5 });
      const leader = network.elect();
      const slow = network.servers.find((server) => server !== leader) as typeof leader;

      network.crash(slow.id);
      for (let i = 0; i < 12; i += 1) network.propose(leader.id, `command ${i}`);
      network.settle();
      network.compact(leader.id, 10);

      // Run until the slow server has issued the write of the snapshot.
      network.restart(slow.id);
      network.lazyDisk = true;
      for (
        let i = 0;
        i < 500 && !slow.pendingWrites.some((write) => write.snapshot !== null);
        i += 1
      ) {
        if (network.wire.length > 0) network.deliver();
        else {
          for (const server of network.servers) {
            network.persist(server.id);
            network.step(server.id, { type: 'tick' });
          }
        }
      }

      const write = slow.pendingWrites.find(({ snapshot }) => snapshot !== null);
      t.ok(write, 'the write is in flight');
      t.match(write, { snapshot: { index: 10 }, hardState: { commit: 10 } });

      network.crash(slow.id, survivingWrites);
      network.restart(slow.id);
      t.equal(slow.raft.status().firstIndex, survivingWrites === 1 ? 11 : 1);

      network.lazyDisk = false;
      for (const server of network.servers) network.persist(server.id);
      network.settle();
      network.tick(6 * OPTIONS.electionTicks);
      t.same(slow.machine, network.leader()?.machine);
      // The noop and the 12 commands.
      t.equal(slow.machine.length >= 13, true);
    }
    t.end();
  },
);

t.test('A13 a committed entry is not applied until it is durable locally', (t) => {
  const solo = new Solo();
  solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1, 1], commit: 2 });
  t.equal(solo.raft.commit, 2);
  t.same(solo.applied, []);

  solo.persist();
  t.same(
    solo.applied.map(({ index }) => index),
    [1, 2],
  );
  t.end();
});

t.test("A14 a vote is repeated only if the candidate's log is still up to date", (t) => {
  const solo = new Solo({ log: [1, 1], instantDisk: true });
  solo.askVote({ from: 2, term: 2, lastIndex: 2, lastTerm: 1 });
  t.match(solo.take('voteResponse'), [{ granted: true }]);

  solo.askVote({ from: 2, term: 2, lastIndex: 1, lastTerm: 1 });
  t.match(
    solo.take('voteResponse'),
    [{ granted: false }],
    'the candidate returned with a shorter log',
  );
  t.end();
});

t.test('A16 when a server with a higher term returns, a leader is elected in bounded time', (t) => {
  for (const count of [3, 5]) {
    for (let bump = 1; bump < 4; bump += 1) {
      const network = new Network({ count, seed: bump });
      const leader = network.elect();
      const isolated = network.servers.find((server) => server !== leader) as typeof leader;

      network.isolate(isolated.id);
      isolated.disk.hardState = {
        ...isolated.disk.hardState,
        term: tm(leader.raft.term + bump),
        vote: sid(0),
      };
      network.crash(isolated.id);
      network.restart(isolated.id);
      network.propose(leader.id, 'meanwhile');
      network.tick(3);

      network.heal();
      network.tick(8 * OPTIONS.electionTicks);
      // `elect(0)` throws unless there is a leader already.
      const currentLeader = network.elect(0);
      t.ok(currentLeader.raft.term > bump);
      t.same(isolated.machine, currentLeader.machine);
    }
  }

  // A refused pre-vote brings an outdated server to the current term.
  const solo = new Solo({ term: 3, log: [1], instantDisk: true });
  solo.askPreVote({ from: 2, term: 2, lastIndex: 9, lastTerm: 1 });
  t.match(
    solo.take('preVoteResponse'),
    [{ term: 3, granted: false }],
    'a pre-candidate with an old term is told the current one',
  );

  const outdated = new Solo({ instantDisk: true });
  outdated.step({ type: 'campaign' });
  outdated.receive(2, { type: 'preVoteResponse', term: 3, granted: false });
  t.match(outdated.raft.status(), { term: 3, role: 'follower' });
  t.end();
});

t.test(
  'A18 a remembered leader does not block elections: any connected majority elects one in bounded time',
  (t) => {
    for (const count of [2, 3, 5]) {
      // Five servers run with two seeds, and smaller clusters with one.
      for (let variant = 0; variant < (count - 1) / 2; variant += 1) {
        const network = new Network({ count, seed: count * 10 + variant });
        for (let round = 0; round < 5; round += 1) {
          const leader = network.elect(6 * OPTIONS.electionTicks);
          if (count === 2) {
            network.isolate(leader.id);
            network.tick(3 * OPTIONS.electionTicks);
            t.equal(
              network.servers.some((server) => server.raft.isLeader),
              false,
              'half is not a majority',
            );
            network.heal();
          } else {
            network.isolate(leader.id);
            network.tick(5 * OPTIONS.electionTicks);
            t.not(network.elect(0).id, leader.id);
            network.heal();
            network.tick(OPTIONS.heartbeatTicks);
          }
        }
      }
    }
    t.end();
  },
);

// The lease is the time after a heartbeat in which a follower refuses to vote.
t.test(
  'A18 the lease ends after the minimum election timeout, even if the leader is remembered',
  (t) => {
    let seed = 1;
    const start = (): Solo => {
      const solo = new Solo({ instantDisk: true, seed });
      solo.heartbeat({ from: 2, term: 1 });
      solo.tick(OPTIONS.electionTicks);
      return solo;
    };

    // Find a seed whose random timeout is longer than the minimum.
    while (start().role !== 'follower') seed += 1;
    const solo = start();
    t.equal(solo.raft.leader, 2);

    solo.askPreVote({ from: 3, term: 2, lastIndex: 0, lastTerm: 0 });
    t.match(solo.take('preVoteResponse'), [{ granted: true }]);

    solo.askVote({ from: 3, term: 2, lastIndex: 0, lastTerm: 0 });
    t.match(solo.take('voteResponse'), [{ granted: true }]);
    t.end();
  },
);

t.test('A18 the return of a partitioned server changes neither leader nor term', (t) => {
  const network = new Network({ count: 3 });
  const leader = network.elect();
  const { term } = leader.raft;
  const isolated = network.servers.find((server) => server !== leader) as typeof leader;

  network.isolate(isolated.id);
  network.tick(10 * OPTIONS.electionTicks);
  t.equal(isolated.raft.term, term, 'its failed pre-votes do not raise its term');

  network.heal();
  network.tick(3 * OPTIONS.electionTicks);
  t.equal(network.leader(), leader);
  t.equal(leader.raft.term, term);
  t.end();
});

t.test('A19 a pre-vote response is not a vote, and a pre-vote does not clear a vote', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.step({ type: 'campaign' });
  solo.receive(2, { type: 'voteResponse', term: 0, granted: true });
  t.equal(solo.role, 'preCandidate');

  solo.receive(3, { type: 'preVoteResponse', term: 0, granted: false });
  t.equal(solo.role, 'preCandidate', 'a vote is not a pre-vote response');

  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });
  t.equal(solo.role, 'candidate');

  solo.receive(2, { type: 'preVoteResponse', term: 1, granted: true });
  solo.receive(3, { type: 'preVoteResponse', term: 1, granted: true });
  t.equal(solo.role, 'candidate');

  const voter = new Solo({ instantDisk: true });
  voter.askVote({ from: 2, term: 1, lastIndex: 0, lastTerm: 0 });
  voter.step({ type: 'campaign' });
  t.match(voter.raft.status(), { role: 'preCandidate', term: 1, vote: 2 });

  voter.take('voteResponse');
  voter.askVote({ from: 3, term: 1, lastIndex: 9, lastTerm: 1 });
  t.match(voter.take('voteResponse'), [{ granted: false }]);
  t.end();
});

t.test('A20 a candidate that steps down in its term keeps the vote it gave itself', (t) => {
  const solo = new Solo({ instantDisk: true });
  solo.step({ type: 'campaign' });
  solo.receive(2, { type: 'preVoteResponse', term: 0, granted: true });

  solo.receive(2, { type: 'voteResponse', term: 1, granted: false });
  solo.receive(3, { type: 'voteResponse', term: 1, granted: false });
  t.match(solo.raft.status(), { role: 'follower', term: 1, vote: 1 });

  solo.askVote({ from: 2, term: 1, lastIndex: 9, lastTerm: 1 });
  t.match(solo.take('voteResponse'), [{ granted: false }]);
  t.end();
});

t.test(
  'A22 a leader with a stalled disk stops its heartbeats, steps down and does not campaign',
  (t) => {
    const solo = Solo.leading();
    solo.step({ type: 'propose', commands: [text('a')] });

    // The leader waits four times the limit, because the others have not committed without it.
    for (let i = 0; i < 4 * OPTIONS.maxWriteTicks; i += 1) {
      if (solo.role !== 'leader') t.fail(`it stepped down after ${i} ticks`);
      solo.tick();
      for (const peer of [2, 3])
        solo.receive(peer, { type: 'heartbeatResponse', term: 1, round: 1 });
    }
    t.equal(solo.role, 'follower');

    solo.sent.length = 0;
    solo.tick(5 * OPTIONS.electionTicks);
    t.same(solo.sent, []);

    solo.persist();
    solo.tick();
    t.equal(solo.take('preVoteRequest').length, 2, 'it campaigns once the disk recovers');
    t.end();
  },
);

t.test("A23 the commit index in a heartbeat never exceeds the receiver's match index", (t) => {
  const solo = Solo.leading({ instantDisk: true });
  solo.step({ type: 'propose', commands: [text('a'), text('b')] });
  solo.accept({ from: 2, matchIndex: 3 });
  t.equal(solo.raft.commit, 3);

  solo.sent.length = 0;
  solo.tick(OPTIONS.heartbeatTicks);
  t.match(solo.take('heartbeat'), [
    { to: 2, commit: 3 },
    { to: 3, commit: 1 },
  ]);
  t.end();
});

t.test(
  'the commit index is sent with the next append; with commitWithTick, other peers get it once, with the next tick or read',
  (t) => {
    const solo = Solo.leading({ instantDisk: true, options: { ...OPTIONS, commitWithTick: true } });
    solo.tick(OPTIONS.heartbeatTicks);
    solo.sent.length = 0;

    solo.step({ type: 'propose', commands: [text('a')] });
    solo.sent.length = 0;
    solo.accept({ from: 2, matchIndex: 2 });
    t.equal(solo.raft.commit, 2);
    t.same(solo.sent, [], 'no message for the commit alone');

    solo.step({ type: 'propose', commands: [text('b')] });
    t.match(solo.take('appendRequest'), [{ to: 2, commit: 2 }, { to: 3 }]);

    solo.accept({ from: 2, matchIndex: 3 });
    solo.tick();
    t.match(
      solo.take('heartbeat'),
      [{ to: 2, commit: 3 }],
      'server 3 gets it from appends in flight',
    );

    solo.accept({ from: 3, matchIndex: 3 });
    solo.step({ type: 'read', context: 1 });
    const both = (commit: number) => [
      { to: 2, commit },
      { to: 3, commit },
    ];
    t.match(solo.take('heartbeat'), both(3), 'the round of a read sends it at once');

    solo.tick(OPTIONS.heartbeatTicks - 1);
    solo.take('heartbeat');
    solo.step({ type: 'propose', commands: [text('c')] });
    solo.accept({ from: 2, matchIndex: 4 });
    solo.accept({ from: 3, matchIndex: 4 });
    solo.sent.length = 0;
    solo.tick();
    t.match(solo.take('heartbeat'), both(4));

    solo.tick(OPTIONS.heartbeatTicks);
    t.equal(solo.take('heartbeat').length, 2, 'and not again: one round to two peers');
    t.end();
  },
);

t.test('commitWithTick is off by default, and must be a boolean', (t) => {
  const atOnce = Solo.leading({ instantDisk: true });
  atOnce.step({ type: 'propose', commands: [text('a')] });
  atOnce.accept({ from: 2, matchIndex: 2 });
  t.match(
    atOnce.take('heartbeat'),
    [{ to: 2, commit: 2 }],
    'without the option it is sent at once',
  );

  t.throws(
    () => new Solo({ options: { ...OPTIONS, commitWithTick: 1 as unknown as boolean } }),
    /commitWithTick must be true or false/,
  );
  t.end();
});

t.test(
  'every proposal is applied or reported as lost, and one covered by a snapshot counts as lost',
  (t) => {
    const solo = Solo.leading();
    // The commands become the entries 2, 3 and 4.
    solo.step({ type: 'propose', commands: [text('a'), text('b'), text('c')] });
    solo.accept({ from: 2, matchIndex: 3 });
    solo.accept({ from: 3, matchIndex: 3 });
    t.equal(solo.raft.commit, 3, 'a and b are committed, but its own disk is behind');

    solo.heartbeat({ from: 2, term: 2 });
    t.same(solo.rejected, [{ index: 4, term: 1, reason: 'leadershipLost' }]);

    solo.receive(2, {
      type: 'installSnapshot',
      term: 2,
      snapshot: { index: ix(9), term: tm(2), configuration: voters(3) },
    });
    t.same(solo.rejected.slice(1), [
      { index: 2, term: 1, reason: 'leadershipLost' },
      { index: 3, term: 1, reason: 'leadershipLost' },
    ]);

    solo.persist();
    // Only the noop, which has no data, was ever applied.
    t.same(
      solo.applied.map(({ data }) => getText(data)),
      [''],
    );
    t.end();
  },
);
