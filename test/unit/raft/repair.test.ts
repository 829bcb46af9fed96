/**
 * A server whose disk has lost entries that it may have acknowledged is *under repair*, and does
 * not vote until it has them back (raft/repair.ts). Its *mark*, `hardState.repair`, is the highest
 * index and term that it may have acknowledged. `repairUntil` shows that index, or 0 once repaired.
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. A `Network` is a whole cluster, which throws if a step breaks a safety property of
 * the Raft paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has
 * the applied entries.
 */

import { Raft, type RaftOptions } from '../../../raft/index.ts';
import { CONTEXT_SPACING } from '../../../raft/state.ts';
import t from '../../support/exact-tap.ts';
import { ix, Network, OPTIONS, Prng, tm } from '../../support/raft/network.ts';
import { initOf, Solo, type SoloStart } from '../../support/raft/solo.ts';

/** A server under repair, which may have acknowledged entries up to `index` and `term`. */
function damagedSolo(start: SoloStart, { index, term }: { index: number; term: number }): Solo {
  const init = initOf(start);
  const solo = new Solo({ instantDisk: true });
  Object.assign(solo, {
    raft: new Raft(
      { ...init, hardState: { ...init.hardState, repair: { index: ix(index), term: tm(term) } } },
      OPTIONS,
    ),
  });
  solo.drain();
  return solo;
}

t.test('a server under repair neither campaigns nor votes, but still adopts newer terms', (t) => {
  const solo = damagedSolo({ log: [1, 1], term: 3 }, { index: 9, term: 2 });
  solo.tick(100);
  t.equal(solo.role, 'follower');
  t.match(solo.step({ type: 'campaign' }), { code: 'ignored', reason: /under repair/ });
  t.ok(
    solo.sent.length > 0 && solo.sent.every((message) => message.type === 'membershipRequest'),
    'it only asks whether it is still a member',
  );

  solo.askPreVote({ from: 2, term: 4, lastIndex: 50, lastTerm: 3 });
  t.match(solo.take('preVoteResponse'), [{ granted: false }]);
  solo.askVote({ from: 2, term: 4, lastIndex: 50, lastTerm: 3 });
  t.match(solo.take('voteResponse'), [{ granted: false, term: 4 }]);
  t.match(solo.raft.status(), { term: 4, vote: 0, repairUntil: 9 });

  solo.receive(2, { type: 'timeoutNow', term: 4 });
  t.not(solo.role, 'candidate');
  t.not(solo.role, 'preCandidate');
  t.end();
});

t.test(
  'a server under repair accepts and acknowledges appends, and is repaired once its commit index passes all that it may have acknowledged',
  (t) => {
    const solo = damagedSolo({ log: [1, 1], term: 3 }, { index: 5, term: 3 });
    solo.append({ from: 2, term: 3, prevIndex: 2, prevTerm: 1, terms: [2, 3], commit: 4 });
    t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 4 }]);
    t.equal(
      solo.raft.status().repairUntil,
      5,
      'commit 4 is not enough while the leader may be the one that it acknowledged to',
    );

    solo.append({ from: 2, term: 3, prevIndex: 4, prevTerm: 3, terms: [3], commit: 4 });
    t.equal(solo.raft.status().repairUntil, 5, 'nor is an entry that is not committed');

    solo.append({ from: 2, term: 3, prevIndex: 5, prevTerm: 3, terms: [], commit: 5 });
    t.equal(solo.raft.status().repairUntil, 0);

    // It votes again, but like any server only after an election timeout without its leader.
    solo.askVote({ from: 3, term: 9, lastIndex: 50, lastTerm: 3 });
    solo.tick(OPTIONS.electionTicks);
    solo.askVote({ from: 3, term: 9, lastIndex: 50, lastTerm: 3 });
    t.match(solo.take('voteResponse'), [{ granted: true, term: 9 }]);
    t.end();
  },
);

t.test(
  'an entry of a later term ends a repair, because its leader was elected without this server',
  (t) => {
    const solo = damagedSolo({ log: [1], term: 2 }, { index: 50, term: 2 });
    solo.append({ from: 2, term: 3, prevIndex: 1, prevTerm: 1, terms: [2], commit: 2 });
    t.equal(
      solo.raft.status().repairUntil,
      50,
      'an entry of the term that it may have acknowledged is not enough',
    );

    solo.append({ from: 2, term: 3, prevIndex: 2, prevTerm: 2, terms: [3], commit: 2 });
    t.equal(solo.raft.status().repairUntil, 0);
    t.end();
  },
);

t.test('a snapshot ends a repair, in the same write that installs it', (t) => {
  const init = initOf({ term: 3 });
  const solo = new Solo({});
  Object.assign(solo, {
    raft: new Raft(
      { ...init, hardState: { ...init.hardState, repair: { index: ix(7), term: tm(3) } } },
      OPTIONS,
    ),
  });

  const snapshot = { index: ix(8), term: tm(3), configuration: init.snapshot.configuration };
  solo.receive(2, { type: 'installSnapshot', term: 3, snapshot });
  t.match(solo.pendingWrites, [{ snapshot: { index: 8 }, hardState: { commit: 8 } }]);
  t.notOk(solo.pendingWrites[0]?.hardState?.repair);
  t.end();
});

t.test(
  "a leader that learns of a lost tail discards the peer's match index and probes, and then names only entries that the peer has",
  (t) => {
    const leader = Solo.leading({ log: [1, 1, 1], instantDisk: true });
    const { term, lastIndex, commit } = leader.raft;
    t.equal(commit, lastIndex);

    leader.receive(2, { type: 'tailLost', term, lastIndex: 1 });
    const peer = (): { match: number; next: number; state: string } | undefined =>
      leader.raft.status().progress.find(({ server }) => server === 2);
    t.match(peer(), { match: 0, next: 2, state: 'probe' });
    t.match(leader.take('appendRequest', 2), [{ prevIndex: 1 }]);
    t.equal(
      leader.raft.commit,
      commit,
      'entries committed with its acknowledgement stay committed',
    );

    leader.take('heartbeat');
    leader.tick(OPTIONS.heartbeatTicks);
    t.match(leader.take('heartbeat', 2), [{ commit: 0 }]);

    leader.accept({ from: 2, matchIndex: lastIndex });
    t.match(peer(), { match: lastIndex, state: 'replicate' });

    t.match(leader.receive(2, { type: 'tailLost', term, lastIndex: lastIndex + 5 }), {
      code: 'ignored',
    });
    t.equal(peer()?.match, lastIndex);
    t.end();
  },
);

t.test(
  'A6 a heartbeat with a commit index beyond the log starts a repair, which is reported only once the mark is durable',
  (t) => {
    const solo = new Solo({ log: [1, 1] });
    t.match(solo.heartbeat({ from: 2, term: 1, commit: 3 }), {
      code: 'ignored',
      reason: /tail is lost/,
    });
    t.same(solo.sent, []);
    t.match(solo.pendingWrites, [{ hardState: { term: 1, repair: { term: 1 } } }]);

    solo.persist();
    t.match(solo.take('tailLost'), [{ to: 2, lastIndex: 2, term: 1 }]);
    t.same(solo.take('heartbeatResponse'), []);

    solo.tick(50);
    t.equal(solo.role, 'follower');

    solo.append({ from: 2, term: 1, prevIndex: 2, prevTerm: 1, terms: [1, 1], commit: 4 });
    t.ok(
      solo.raft.status().repairUntil > 0,
      'it cannot know how much it acknowledged in this term',
    );

    solo.append({ from: 3, term: 2, prevIndex: 4, prevTerm: 1, terms: [2], commit: 5 });
    t.equal(solo.raft.status().repairUntil, 0);
    t.end();
  },
);

t.test("a repair ends at the end of the leader's log, without a new entry or term", (t) => {
  const solo = damagedSolo({ log: [1, 1], term: 1 }, { index: 130, term: 1 });
  solo.heartbeat({ from: 2, term: 1, commit: 2 });
  const context = solo.take('repairRequest')[0]?.context as number;

  // `context` ties a response to its request. Other runs of this server would use contexts that
  // differ by multiples of CONTEXT_SPACING.
  for (const other of [context - CONTEXT_SPACING, context + CONTEXT_SPACING])
    solo.receive(2, { type: 'repairResponse', term: 1, context: other, lastIndex: 2 });
  t.equal(solo.raft.status().repairUntil, 130, 'a response to another run does not count');

  for (const lastIndex of [3, 9])
    solo.receive(2, { type: 'repairResponse', term: 1, context, lastIndex });
  t.equal(solo.raft.status().repairUntil, 3, 'a growing log does not move the bound');

  solo.append({ from: 2, term: 1, prevIndex: 2, prevTerm: 1, terms: [1], commit: 3 });
  t.notOk(solo.raft.isRepairing);
  t.end();
});

t.test('the bound of a repair includes uncommitted entries, and only a leader gives it', (t) => {
  const leader = Solo.leading({ instantDisk: true });
  leader.step({ type: 'propose', commands: [new Uint8Array(1)] });
  leader.receive(2, { type: 'repairRequest', term: leader.raft.term, context: 7 });
  t.match(leader.take('repairResponse'), [
    { to: 2, context: 7, lastIndex: leader.raft.commit + 1 },
  ]);

  t.match(new Solo({ log: [1] }).receive(2, { type: 'repairRequest', term: 1, context: 7 }), {
    code: 'ignored',
  });
  t.end();
});

t.test('an old copy of a disk does not commit entries that the leader has replaced since', (t) => {
  const solo = new Solo({ log: [1, 1, 1, 1], instantDisk: true });
  // The leader's entry 3 has term 2, but this disk's has term 1. So at most two entries are valid.
  solo.receive(2, { type: 'heartbeat', term: 2, commit: 3, commitTerm: 2, round: 1 });
  t.equal(solo.raft.commit, 0);
  t.ok(solo.raft.isRepairing);
  t.match(solo.take('tailLost'), [{ lastIndex: 2 }]);
  t.end();
});

t.test('a copy that was taken during a repair does not trust its old mark', (t) => {
  const solo = damagedSolo({ log: [1], term: 1 }, { index: 2, term: 1 });
  // The heartbeat shows that this server once acknowledged entry 9, far beyond its mark.
  solo.heartbeat({ from: 2, term: 1, commit: 9 });
  solo.append({ from: 2, term: 1, prevIndex: 1, prevTerm: 1, terms: [1], commit: 2 });
  t.ok(solo.raft.isRepairing);
  t.end();
});

const SMALL_LIMITS: Partial<RaftOptions> = {
  electionTicks: 6,
  heartbeatTicks: 2,
  maxInflightCount: 3,
  maxAppendBytes: 200,
  maxTailBytes: 400,
  maxApplyBytes: 200,
};

/**
 * Each step rolls a number below 100, which selects the event. At most one disk is damaged at a
 * time, as the safety argument requires.
 */
function run(seed: number): { damages: number; repaired: number; committed: number } {
  const random = new Prng(seed);
  const count = seed % 3 === 0 ? 5 : 3;
  const network = new Network({ count, seed, options: SMALL_LIMITS, lazyDisk: true });
  let damages = 0;
  let repaired = 0;
  let wasDamaged = false;

  for (let step = 0; step < 2500; step += 1) {
    const id = 1 + random.below(count);
    const server = network.at(id);
    const dice = random.below(100);

    if (dice < 50) {
      if (network.wire.length === 0) continue;
      const place = random.chance(80) ? 0 : random.below(network.wire.length);
      const isSnapshot = network.wire[place]?.type === 'state';
      const isDuplicated = !isSnapshot && random.chance(4);
      network.deliver(place, isDuplicated);
    } else if (dice < 70) {
      if (server.up) network.persist(id, 1 + random.below(3));
    } else if (dice < 80) {
      network.step(id, { type: 'tick' });
    } else if (dice < 89) {
      const leader = network.leader();
      if (leader?.up === true) network.propose(leader.id, `c${step}`);
    } else if (dice < 90) {
      if (
        server.up &&
        server.pendingWrites.length === 0 &&
        server.raft.status().applied > server.disk.base.index + 2
      )
        network.compact(id, server.raft.status().applied);
    } else if (dice < 92) {
      network.step(id, { type: 'campaign' });
    } else if (dice < 93) {
      if (random.chance(30)) network.isolate(id);
    } else if (dice < 94) {
      network.heal();
    } else if (server.up) {
      if (!random.chance(30)) continue;
      network.crash(id, random.below(server.pendingWrites.length + 1));
      const areOthersIntact = network.servers.every(
        (peer) => peer === server || (peer.disk.hardState.repair ?? null) === null,
      );
      if (random.chance(60) && areOthersIntact) {
        damages += 1;
        const { base, last } = server.disk;
        // The disk loses everything (0), or its log from a random index on.
        network.damage(
          id,
          random.chance(30) ? 0 : base.index + 1 + random.below(Math.max(1, last - base.index)),
        );
      }
    } else {
      network.restart(id, random.below(6));
    }

    const isDamaged = network.servers.some((peer) => (peer.disk.hardState.repair ?? null) !== null);
    if (wasDamaged && !isDamaged) repaired += 1;
    wasDamaged = isDamaged;

    // Drop the oldest messages of an overfull network. The sender of a snapshot learns of the loss.
    if (network.wire.length > 300)
      for (const lost of network.wire.splice(0, 150))
        if (lost.type === 'state')
          network.step(lost.from, { type: 'snapshotSent', to: lost.to, ok: false });
  }

  healAndCheckRepairs(network, seed);
  return { damages, repaired, committed: network.checker.committed.length };
}

/** Ends all faults. Every repair must then finish, and the servers must agree. */
function healAndCheckRepairs(network: Network, seed: number): void {
  network.heal();
  for (const server of network.servers) if (!server.up) network.restart(server.id);
  network.settle();
  network.tick(60);
  // There must be a leader by now, without another tick.
  const leader = network.elect(0);
  network.tick(20);
  if (network.servers.some(({ raft }) => raft.isRepairing))
    throw new Error(`seed ${seed}: a repair waits for a new entry`);

  network.propose(leader.id, 'the end');
  network.tick(20);
  for (const server of network.servers) {
    if (server.machine.join('|') !== leader.machine.join('|'))
      throw new Error(
        `seed ${seed}: server ${server.id} has ${server.machine.length} of ${leader.machine.length}`,
      );
    if (server.raft.status().repairUntil !== 0)
      throw new Error(
        `seed ${seed}: server ${server.id} is still under repair: ${JSON.stringify(server.disk.hardState)}`,
      );
  }
}

t.test(
  'when random disks lose their log or all data, one at a time, figure 3 holds after every step and all are repaired',
  (t) => {
    const runs = Number(process.env['RAFT_RANDOM_RUNS'] ?? 150);
    const first = Number(process.env['RAFT_RANDOM_SEED'] ?? 1);
    const total = { damages: 0, repaired: 0, committed: 0 };

    for (let seed = first; seed < first + runs; seed += 1) {
      try {
        const counts = run(seed);
        for (const key of ['damages', 'repaired', 'committed'] as const) total[key] += counts[key];
      } catch (error) {
        t.fail(`seed ${seed}: ${(error as Error).stack}`);
        t.end();
        return;
      }
    }

    t.comment(JSON.stringify(total));
    // Runs in which little happens would prove nothing.
    t.ok(
      total.damages > runs && total.repaired > runs / 2 && total.committed > runs * 10,
      JSON.stringify(total),
    );
    t.end();
  },
);
