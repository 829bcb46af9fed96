/**
 * Leadership transfer (section 3.10 of Ongaro's thesis): the leader brings a successor up to date,
 * and then sends it TimeoutNow, which makes it campaign. Traps such as A48 are faults that other
 * systems had (docs/internals/raft-traps.md).
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. A `Network` is a whole cluster, which throws if a step breaks a safety property of
 * the Raft paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has
 * the applied entries.
 */

import { DEFAULT_OPTIONS, NO_SERVER, type StepResult } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import { Network, OPTIONS, sid, text } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

const { electionTicks } = OPTIONS;
/** Without `to`, the leader chooses its successor. */
const transfer = (solo: Solo, to = 0): StepResult =>
  solo.step({ type: 'transferLeadership', to: sid(to) });
const propose = (solo: Solo, value = 'x'): StepResult =>
  solo.step({ type: 'propose', commands: [text(value)] });
const getCode = (outcome: StepResult): string =>
  outcome.code === 'rejected' ? outcome.reason : outcome.code;

/** Each of the peers answers the leader's newest heartbeat. */
function answerHeartbeats(solo: Solo, ...peers: number[]): void {
  for (const peer of peers) {
    const heartbeat = solo.take('heartbeat', peer).pop();
    if (heartbeat !== undefined)
      solo.receive(peer, {
        type: 'heartbeatResponse',
        term: solo.raft.term,
        round: heartbeat.round,
      });
  }
}

t.test('a leader brings its successor up to date, and only then tells it to campaign', (t) => {
  const solo = Solo.leading();
  propose(solo);
  solo.persist();
  const { lastIndex } = solo.raft;

  t.equal(transfer(solo, 2).code, 'ok');
  t.equal(solo.raft.transferringTo, 2);

  solo.accept({ from: 3, matchIndex: lastIndex });
  t.equal(
    solo.take('timeoutNow').length,
    0,
    'another server has the whole log, but the successor does not',
  );

  solo.accept({ from: 2, matchIndex: lastIndex - 1 });
  t.equal(solo.take('timeoutNow').length, 0);

  solo.accept({ from: 2, matchIndex: lastIndex });
  t.same(solo.take('timeoutNow'), [{ type: 'timeoutNow', from: 1, to: 2, term: solo.raft.term }]);

  solo.accept({ from: 2, matchIndex: lastIndex });
  solo.tick();
  t.equal(solo.take('timeoutNow').length, 0, 'TimeoutNow is sent once');
  t.end();
});

t.test(
  'a transfer waits until the whole log is committed, so that no proposal has an unknown outcome',
  (t) => {
    const solo = Solo.leading({ count: 5 });
    propose(solo);
    const { lastIndex } = solo.raft;

    transfer(solo, 2);
    solo.accept({ from: 2, matchIndex: lastIndex });
    solo.accept({ from: 3, matchIndex: lastIndex });
    t.equal(solo.take('timeoutNow').length, 0, 'two of five hold it');

    solo.persist();
    t.equal(solo.take('timeoutNow').length, 1);

    // The successor's campaign deposes the leader, which has no proposal left to reject.
    solo.askVote({
      from: 2,
      term: solo.raft.term + 1,
      lastIndex,
      lastTerm: solo.raft.term,
      transfer: true,
    });
    t.same(solo.rejected, []);
    t.equal(solo.applied.at(-1)?.index, lastIndex);
    t.end();
  },
);

t.test(
  'during a transfer the leader refuses proposals, names its successor, and keeps sending heartbeats',
  (t) => {
    const solo = Solo.leading();
    const { lastIndex } = solo.raft;

    transfer(solo, 2);
    t.same(propose(solo), { code: 'transferring', to: 2 });
    t.equal(solo.raft.lastIndex, lastIndex);

    solo.tick(OPTIONS.heartbeatTicks);
    t.same(
      solo.take('heartbeat').map(({ to }) => to),
      [2, 3],
    );
    t.end();
  },
);

t.test(
  'a transfer ends after an election timeout, whatever is requested meanwhile (trap A48)',
  (t) => {
    const solo = Solo.leading();
    propose(solo);
    solo.persist();
    solo.accept({ from: 3, matchIndex: solo.raft.lastIndex });

    transfer(solo, 2);
    for (let i = 1; i < electionTicks; i += 1) {
      solo.tick();
      answerHeartbeats(solo, 2, 3);
      solo.step({ type: 'read', context: i });
      answerHeartbeats(solo, 2, 3);
      t.equal(transfer(solo, 2).code, 'ok', 'a repeated request is accepted');
      t.equal(getCode(transfer(solo, 3)), 'transferInProgress');
      t.equal(solo.raft.transferringTo, 2);
    }
    t.ok(
      solo.reads.length > 0 && solo.reads.every(({ granted }) => granted),
      'reads by a round of heartbeats still work',
    );

    solo.tick();
    t.equal(solo.raft.transferringTo, NO_SERVER);
    t.equal(propose(solo).code, 'proposed', 'it is still the leader');
    t.ok(solo.raft.isLeader);
    t.equal(transfer(solo, 3).code, 'ok', 'it can transfer to another server');
    t.end();
  },
);

t.test('TimeoutNow is resent when the successor answers a later heartbeat in the old term', (t) => {
  const solo = Solo.leading();
  transfer(solo, 2);
  t.equal(solo.take('timeoutNow', 2).length, 1);

  solo.tick(OPTIONS.heartbeatTicks);
  answerHeartbeats(solo, 3);
  t.equal(solo.take('timeoutNow').length, 0, 'the answers of others do not count');

  answerHeartbeats(solo, 2);
  t.equal(solo.take('heartbeat').length, 0);
  solo.tick(OPTIONS.heartbeatTicks);
  t.equal(solo.take('timeoutNow').length, 1, 'one TimeoutNow for each answered heartbeat');

  answerHeartbeats(solo, 2);
  t.equal(solo.take('timeoutNow', 2).length, 1);
  t.end();
});

t.test(
  'a successor must be a voter that stays in the cluster and has answered within an election timeout',
  (t) => {
    // A joint configuration, in which server 3 replaces server 4.
    const configuration = {
      ...Solo.leading().raft.status().configuration,
      voters: [1, 2, 3].map(sid),
      outgoing: [1, 2, 4].map(sid),
      learners: [sid(5)],
    };
    const solo = new Solo({ configuration });
    solo.step({ type: 'campaign' });
    t.equal(getCode(transfer(solo, 2)), 'notLeader');

    for (const peer of [2, 3, 4])
      solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
    solo.persist();
    for (const peer of [2, 3, 4])
      solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
    solo.persist();
    t.ok(solo.raft.isLeader);

    t.equal(getCode(transfer(solo, 1)), 'cannotLead', 'itself');
    t.equal(getCode(transfer(solo, 4)), 'cannotLead', 'a voter that is about to leave');
    t.equal(getCode(transfer(solo, 5)), 'cannotLead', 'a learner');
    t.equal(getCode(transfer(solo, 9)), 'cannotLead', 'a non-member');

    solo.tick(electionTicks - 1);
    for (const peer of [2, 4])
      solo.receive(peer, { type: 'heartbeatResponse', term: solo.raft.term, round: 1 });
    solo.tick();
    t.equal(getCode(transfer(solo, 3)), 'cannotLead', 'a silent server');
    t.equal(transfer(solo, 2).code, 'ok');
    t.end();
  },
);

t.test(
  'a transfer without a target picks the longest log, then the latest answer, and never a silent server',
  (t) => {
    for (const [what, expected, prepare] of [
      [
        'most of the log',
        3,
        (solo: Solo) => solo.accept({ from: 3, matchIndex: solo.raft.lastIndex }),
      ],
      [
        'heard last',
        3,
        (solo: Solo) => {
          solo.accept({ from: 2, matchIndex: solo.raft.lastIndex });
          solo.tick();
          solo.accept({ from: 3, matchIndex: solo.raft.lastIndex });
        },
      ],
      [
        'not the silent server, although its log is longer',
        2,
        (solo: Solo) => {
          solo.accept({ from: 3, matchIndex: solo.raft.lastIndex });
          solo.tick(electionTicks - 1);
          solo.take('heartbeat');
          solo.receive(2, { type: 'heartbeatResponse', term: solo.raft.term, round: 1 });
          solo.tick(1);
        },
      ],
    ] as const) {
      const solo = Solo.leading();
      propose(solo);
      solo.persist();
      prepare(solo);

      t.equal(transfer(solo).code, 'ok', what);
      t.equal(solo.raft.transferringTo, expected, what);
    }

    const broken = Solo.leading();
    broken.accept({ from: 3, matchIndex: broken.raft.lastIndex });
    broken.step({ type: 'unreachable', server: sid(2) });
    broken.step({ type: 'unreachable', server: sid(3) });
    broken.accept({ from: 3, matchIndex: broken.raft.lastIndex });
    transfer(broken);
    t.equal(broken.raft.transferringTo, 3, 'not the one whose link broke');

    const alone = Solo.leading({ count: 1 });
    t.equal(getCode(transfer(alone)), 'noSuccessor');
    t.end();
  },
);

t.test(
  'the successor campaigns at once, without a pre-vote, and marks its request as a transfer',
  (t) => {
    const solo = new Solo({ log: [1, 1], term: 1 });
    solo.heartbeat({ from: 2, term: 1 });

    t.equal(solo.receive(2, { type: 'timeoutNow', term: 1 }).code, 'ok');
    t.equal(solo.role, 'candidate');
    t.equal(solo.raft.term, 2);
    t.equal(solo.take('preVoteRequest').length, 0);
    t.equal(solo.take('voteRequest').length, 0, 'not before its own vote is durable (R3)');

    solo.persist();
    t.same(
      solo.take('voteRequest').map(({ to, term, transfer, lastIndex, lastTerm }) => ({
        to,
        term,
        transfer,
        lastIndex,
        lastTerm,
      })),
      [2, 3].map((to) => ({ to, term: 2, transfer: true, lastIndex: 2, lastTerm: 1 })),
    );

    t.equal(
      solo.receive(2, { type: 'timeoutNow', term: 1 }).code,
      'ignored',
      'a second TimeoutNow has an old term',
    );
    t.equal(solo.raft.term, 2);
    t.end();
  },
);

t.test(
  'TimeoutNow is accepted only from the leader of the current term, and only by a server that can lead',
  (t) => {
    const cases: [what: string, make: () => Solo, timeoutNow: { from: number; term: number }][] = [
      ['no leader is known', () => new Solo({ term: 1 }), { from: 2, term: 1 }],
      [
        'another leads',
        () => {
          const solo = new Solo({ term: 1 });
          solo.heartbeat({ from: 3, term: 1 });
          return solo;
        },
        { from: 2, term: 1 },
      ],
      [
        'an old term',
        () => {
          const solo = new Solo({ term: 2 });
          solo.heartbeat({ from: 2, term: 2 });
          return solo;
        },
        { from: 2, term: 1 },
      ],
      [
        'a newer term, whose leader was never heard',
        () => {
          const solo = new Solo({ term: 1 });
          solo.heartbeat({ from: 2, term: 1 });
          return solo;
        },
        { from: 2, term: 5 },
      ],
      ['it leads itself', () => Solo.leading(), { from: 2, term: 1 }],
      [
        'a learner',
        () => {
          const configuration = {
            ...new Solo().raft.status().configuration,
            voters: [sid(2), sid(3)],
            learners: [sid(1)],
          };
          const solo = new Solo({ term: 1, configuration });
          solo.heartbeat({ from: 2, term: 1 });
          return solo;
        },
        { from: 2, term: 1 },
      ],
      [
        'its disk has stalled (trap A22)',
        () => {
          const solo = new Solo({ term: 1 });
          solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1] });
          for (let i = 0; i < electionTicks; i += 1) {
            solo.tick();
            solo.heartbeat({ from: 2, term: 1 });
          }
          return solo;
        },
        { from: 2, term: 1 },
      ],
      [
        'its log is being read from storage',
        () => {
          const solo = new Solo({ log: [1, 1, 1, 1], tail: 1, commit: 1 });
          solo.heartbeat({ from: 2, term: 1 });
          return solo;
        },
        { from: 2, term: 1 },
      ],
      [
        'a snapshot is being installed',
        () => {
          const solo = new Solo({ term: 1 });
          solo.receive(2, {
            type: 'installSnapshot',
            term: 1,
            snapshot: { index: 5, term: 1, configuration: solo.raft.status().configuration },
          });
          return solo;
        },
        { from: 2, term: 1 },
      ],
    ];

    for (const [what, make, { from, term }] of cases) {
      const solo = make();
      const { role } = solo;
      t.equal(solo.receive(from, { type: 'timeoutNow', term }).code, 'ignored', what);
      t.not(solo.role, 'candidate', what);
      t.equal(solo.role, role, what);
      t.equal(solo.take('voteRequest').length, 0, what);
    }
    t.end();
  },
);

t.test(
  'only the vote request of a transfer is considered by servers that still hear from their leader (thesis 4.2.3)',
  (t) => {
    // `granted` is the expected number of votes.
    for (const [isTransfer, granted] of [
      [true, 1],
      [false, 0],
    ] as const) {
      const solo = new Solo({ id: 3, log: [1], instantDisk: true });
      solo.heartbeat({ from: 1, term: 1 });
      solo.sent.length = 0;
      solo.askVote({ from: 2, term: 2, lastIndex: 1, lastTerm: 1, transfer: isTransfer });
      t.equal(solo.take('voteResponse', 2).filter((response) => response.granted).length, granted);
      t.equal(solo.raft.term, isTransfer ? 2 : 1);
    }

    const short = new Solo({ id: 3, log: [1, 1], instantDisk: true });
    short.heartbeat({ from: 1, term: 1 });
    short.sent.length = 0;
    short.askVote({ from: 2, term: 2, lastIndex: 1, lastTerm: 1, transfer: true });
    t.notOk(short.take('voteResponse', 2)[0]?.granted, 'an older log still gets no vote');
    t.end();
  },
);

t.test(
  'a complete transfer needs no election timeout, loses no committed entry, and leaves no proposal pending',
  (t) => {
    for (const count of [2, 3, 5]) {
      const network = new Network({ count });
      const leader = network.elect();
      for (const command of ['a', 'b', 'c']) network.propose(leader.id, command);
      const term = leader.raft.term;

      t.equal(network.step(leader.id, { type: 'transferLeadership', to: NO_SERVER }).code, 'ok');
      network.settle();

      const next = network.leader();
      t.ok(next !== null && next.id !== leader.id, `${count} servers: another leads`);
      t.equal(next?.raft.term, term + 1, 'one term later');
      t.ok(next?.raft.hasCommitInTerm, 'without a single tick');
      t.equal(leader.raft.leader, next?.id);
      t.equal(leader.raft.transferringTo, NO_SERVER);
      // Every server has applied the last command. Entries are recorded as "term:kind:data".
      t.equal(
        network.servers.filter((server) => server.machine.some((command) => command.endsWith(':c')))
          .length,
        count,
      );

      t.equal(network.propose(next?.id ?? 0, 'd').code, 'proposed');
      network.settle();
      t.equal(network.checker.committed.at(-1), `${term + 1}:command:d`);
    }
    t.end();
  },
);

t.test(
  'a lagging successor is brought up to date first, and a leader that dies meanwhile costs only an election',
  (t) => {
    const network = new Network({
      count: 3,
      options: { ...DEFAULT_OPTIONS, electionTicks: 10, maxAppendBytes: 1 },
    });
    const leader = network.elect();
    const other = leader.id === 2 ? 3 : 2;

    network.isolate(other);
    for (let i = 0; i < 20; i += 1) network.propose(leader.id, `${i}`);
    network.settle();

    network.heal();
    // It must answer again before it can be the successor.
    network.tick(OPTIONS.heartbeatTicks);

    network.step(leader.id, { type: 'transferLeadership', to: sid(other) });
    network.tick();
    t.equal(network.leader()?.id, other);

    network.step(other, { type: 'transferLeadership', to: leader.id });
    network.crash(other);
    network.settle();
    const next = network.elect();
    t.not(next.id, other);
    t.ok(network.checker.committed.length >= 20 + 2, 'the commands, and the noops of two leaders');
    t.end();
  },
);

t.test(
  'with random transfers, loss, duplication, crashes and full queues, figure 3 holds and a leader emerges',
  (t) => {
    let totalTransfers = 0;
    for (let seed = 1; seed <= 60; seed += 1) {
      // Runs alternate between five and three servers.
      const network = new Network({ count: 3 + (seed % 2) * 2, seed, lazyDisk: true });
      const { random } = network;
      let transfers = 0;

      for (let step = 0; step < 600; step += 1) {
        const dice = random.below(100);
        const id = 1 + random.below(network.servers.length);
        const server = network.at(id);
        // Deliver a message (5% twice), complete writes, tick, propose, transfer, lose a message,
        // crash a server if all are up, or restart one.
        if (dice < 45)
          network.deliver(random.below(Math.max(1, network.wire.length)), random.chance(5));
        else if (dice < 60) network.persist(id, 1 + random.below(3));
        else if (dice < 78) network.step(id, { type: 'tick' });
        else if (dice < 84) network.propose(id, `${seed}.${step}`);
        else if (dice < 92) {
          const outcome = network.step(id, {
            type: 'transferLeadership',
            to: sid(random.below(network.servers.length + 1)),
          });
          if (outcome.code === 'ok') transfers += 1;
        } else if (dice < 96 && network.wire.length > 0)
          network.wire.splice(random.below(network.wire.length), 1);
        else if (dice < 98 && server.up && network.servers.filter((peer) => !peer.up).length < 1)
          network.crash(id, random.below(2));
        else if (!server.up) network.restart(id);
      }

      // The faults end.
      for (const server of network.servers) if (!server.up) network.restart(server.id);
      network.lazyDisk = false;
      network.settle();
      network.tick(electionTicks);

      const leader = network.elect();
      t.equal(
        network.propose(leader.id, 'end').code,
        'proposed',
        `seed ${seed}: transfers have ended, and proposals are accepted`,
      );
      network.settle();
      t.ok(network.servers.every((peer) => peer.machine.at(-1)?.endsWith(':end')));
      totalTransfers += transfers;
    }

    t.ok(totalTransfers > 40, `${totalTransfers} transfers were started`);
    t.end();
  },
);
