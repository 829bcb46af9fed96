/**
 * Faults that real systems had (docs/internals/raft-traps.md), by number: log and replication.
 *
 * A `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays.
 * Calls such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and
 * returns what it has sent, and `persist` completes its writes. `log` and `terms` list the term of
 * each entry. `Solo.leading` has won an election and appended a noop, which is entry 1 of an empty
 * log.
 *
 * A leader's `progress[0]` describes server 2: `match` is the last entry that it has acknowledged,
 * `next` is the next entry to send, and the *window* holds the appends in flight.
 */

import type { Entry } from '../../../raft/index.ts';
import { entryCost, RaftLog } from '../../../raft/log.ts';
import {
  addToWindow,
  advanceMatch,
  becomeProbe,
  becomeReplicate,
  createProgress,
} from '../../../raft/progress.ts';
import { reachedByMajority } from '../../../raft/quorum.ts';
import { getIdentity } from '../../simulation/model-check/identity.ts';
import t from '../../support/exact-tap.ts';
import {
  entry,
  ix,
  Network,
  OPTIONS,
  Prng,
  sid,
  text,
  tm,
  voters,
} from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

t.test(
  'A24 figure 8: an entry of an older term on a majority is not committed, and may be overwritten',
  (t) => {
    // S1 has entries of terms 1, 2; it leads again in term 4 and replicates entry 2 (term 2) to a
    // majority.
    const s1 = Solo.leading(
      { count: 5, log: [1, 2], term: 3, commit: 1, instantDisk: true },
      { noopAcknowledged: false },
    );
    t.equal(s1.raft.term, 4);
    s1.accept({ from: 2, matchIndex: 2 });
    s1.accept({ from: 3, matchIndex: 2 });
    t.equal(s1.raft.commit, 1, '(c) entry 2 is on S1, S2, S3, and not committed');

    // (d) S5, with entry 2 of term 3, can still win, because the log of S2 is less up to date.
    const s2 = new Solo({ id: 2, count: 5, log: [1, 2], term: 4, instantDisk: true });
    s2.askVote({ from: 5, term: 5, lastIndex: 2, lastTerm: 3 });
    t.match(s2.take('voteResponse'), [{ granted: true }]);
    s2.append({ from: 5, term: 5, prevIndex: 1, prevTerm: 1, terms: [3] });
    t.same(s2.terms, [1, 3], '(d) and overwrite it');

    // (e) had S1 got an entry of its own term to the majority, entry 2 would be committed with it,
    // and S5 could not win.
    s1.accept({ from: 2, matchIndex: 3 });
    s1.accept({ from: 3, matchIndex: 3 });
    t.equal(s1.raft.commit, 3);

    const held = new Solo({ id: 2, count: 5, log: [1, 2, 4], term: 4, instantDisk: true });
    held.askVote({ from: 5, term: 5, lastIndex: 2, lastTerm: 3 });
    t.match(held.take('voteResponse'), [{ granted: false }]);
    t.end();
  },
);

t.test('A25 an old or shorter append truncates nothing', (t) => {
  const solo = new Solo({ log: [1, 1, 1, 1], instantDisk: true });
  solo.append({ from: 2, term: 1, prevIndex: 0, prevTerm: 0, terms: [1] });
  solo.append({ from: 2, term: 1, prevIndex: 1, prevTerm: 1, terms: [] });
  solo.append({ from: 2, term: 1, prevIndex: 1, prevTerm: 1, terms: [1] });

  t.same(solo.terms, [1, 1, 1, 1]);
  t.match(
    solo.take('appendResponse').map((message) => message.matchIndex),
    [1, 1, 2],
  );
  t.end();
});

t.test("A25 with reordered and duplicated appends, the log stays a prefix of the leader's", (t) => {
  for (let seed = 1; seed <= 60; seed += 1) {
    const random = new Prng(seed);
    const log = [1, 1, 1, 1, 3, 3, 3, 3, 4, 4, 4, 4];
    const solo = new Solo({ log: [1, 1, 2, 2, 2, 2], term: 4, commit: 1, instantDisk: true });
    let match = 0;

    for (let i = 0; i < 60; i += 1) {
      const prev = random.below(11);
      const count = random.below(5);
      solo.append({
        from: 3,
        term: 4,
        prevIndex: prev,
        prevTerm: prev === 0 ? 0 : (log[prev - 1] as number),
        terms: log.slice(prev, prev + count),
        commit: random.below(12),
      });

      for (const response of solo.take('appendResponse'))
        if (response.accepted) match = Math.max(match, response.matchIndex);
      if (solo.terms.slice(0, match).join() !== log.slice(0, match).join())
        t.fail(`seed ${seed}: ${solo.terms.join()}`);
    }
    if (solo.raft.commit > Math.max(match, 1))
      t.fail(`seed ${seed}: commit ${solo.raft.commit}, match ${match}`);
  }
  t.pass('60 runs');
  t.end();
});

t.test('A26 the quorum scan gives the same result as sorting', (t) => {
  const random = new Prng(26);
  for (let i = 0; i < 3000; i += 1) {
    const values = Array.from({ length: 1 + random.below(9) }, () => random.below(6));
    const servers = values.map((_, place) => sid(place));
    const sorted = [...values].sort((a, b) => b - a);
    const found = reachedByMajority(servers, values, (list, server) => list[server] as number);
    if (found !== sorted[values.length >> 1]) t.fail(`${values.join()} gives ${found}`);
  }
  t.pass('3000 sets');
  t.end();
});

t.test('A27 match stays below next despite stale responses', (t) => {
  const solo = Solo.leading({ instantDisk: true });
  for (let i = 0; i < 20; i += 1) solo.step({ type: 'propose', commands: [text('x')] });

  const random = new Prng(27);
  for (let i = 0; i < 2000; i += 1) {
    if (random.chance(50)) solo.accept({ from: 2, matchIndex: random.below(22) });
    else
      solo.refuse({
        from: 2,
        rejectedIndex: random.below(24),
        hintIndex: random.below(24),
        hintTerm: random.below(3),
      });
    const peer = solo.raft.status().progress[0];
    if (peer === undefined || peer.match >= peer.next || peer.next > solo.raft.lastIndex + 1)
      t.fail(`match ${peer?.match}, next ${peer?.next}`);
  }

  t.match(solo.accept({ from: 2, matchIndex: 99 }), {
    code: 'ignored',
    reason: /more than this log has/,
  });
  t.throws(
    () => {
      const peer = createProgress(sid(2), ix(5), 0);
      peer.match = ix(7);
      becomeProbe(peer, ix(7));
    },
    { code: 'invariant' },
  );
  t.end();
});

t.test('A28 the byte count of a window is the sum of its appends', (t) => {
  const random = new Prng(28);
  const peer = createProgress(sid(2), ix(1), 0);
  becomeReplicate(peer);
  let inFlight: { last: number; cost: number }[] = [];

  for (let i = 0; i < 5000; i += 1) {
    // Send an append into a window of seven, acknowledge some appends, or reset the window.
    const dice = random.below(10);
    if (dice < 5 && inFlight.length < 7) {
      const cost = random.below(1000);
      addToWindow(peer.window, peer.next, cost, 7);
      inFlight.push({ last: peer.next, cost });
      peer.next = ix(peer.next + 1);
    } else if (dice < 9 && inFlight.length > 0) {
      const match = (inFlight[0]?.last ?? 0) + random.below(inFlight.length);
      advanceMatch(peer, ix(match));
      inFlight = inFlight.filter(({ last }) => last > match);
    } else if (dice === 9 && random.chance(10)) {
      becomeReplicate(peer);
      inFlight = [];
    }

    const bytes = inFlight.reduce((sum, append) => sum + append.cost, 0);
    if (peer.window.bytes !== bytes || peer.window.count !== inFlight.length)
      return void t.fail(`step ${i}: ${peer.window.bytes} for ${bytes}`);
  }
  t.pass('5000 steps');
  t.end();
});

t.test('A29 a heartbeat recovers a full window whose messages were all lost', (t) => {
  const solo = Solo.leading({ instantDisk: true, options: { maxInflightCount: 2 } });
  for (let i = 0; i < 5; i += 1) solo.step({ type: 'propose', commands: [text('x')] });
  t.equal(solo.take('appendRequest', 2).length, 2, 'the window is full');
  t.match(solo.raft.status().progress[0], { inflightCount: 2, next: 4 });

  // The peer answers heartbeats, but acknowledges nothing.
  solo.receive(2, { type: 'heartbeatResponse', term: 1, round: 0 });
  solo.receive(2, { type: 'heartbeatResponse', term: 1, round: 0 });
  const probe = solo.take('appendRequest', 2);
  t.ok(
    probe.some((message) => message.prevIndex === 3 && message.entries.length === 0),
    'an empty append follows those in flight',
  );

  solo.refuse({ from: 2, rejectedIndex: 3, hintIndex: 1, hintTerm: 1 });
  t.match(solo.take('appendRequest', 2), [{ prevIndex: 1, entries: { length: 5 } }]);

  solo.accept({ from: 2, matchIndex: 6 });
  t.match(solo.raft.status().progress[0], {
    match: 6,
    next: 7,
    inflightCount: 0,
    inflightBytes: 0,
  });
  t.end();
});

t.test(
  'flow control: appends and bytes in flight are limited, and an append exceeds its size limit by at most one entry',
  (t) => {
    const size = entryCost(entry(1, 1, 'x'.repeat(100)));
    const solo = Solo.leading({
      instantDisk: true,
      options: { maxInflightCount: 4, maxAppendBytes: 3 * size, maxInflightBytes: 5 * size },
    });

    solo.step({
      type: 'propose',
      commands: Array.from({ length: 20 }, () => text('x'.repeat(100))),
    });
    t.same(
      solo.take('appendRequest', 2).map((message) => message.entries.length),
      [3, 3],
      'by bytes',
    );

    solo.accept({ from: 2, matchIndex: 4 });
    t.same(
      solo.take('appendRequest', 2).map((message) => message.entries.length),
      [3],
    );

    // The large command is entry 22. Acknowledge the entries before it, so that it is sent.
    solo.step({ type: 'propose', commands: [text('y'.repeat(2000))] });
    solo.accept({ from: 2, matchIndex: 7 });
    solo.accept({ from: 2, matchIndex: 10 });
    solo.accept({ from: 2, matchIndex: 13 });
    solo.accept({ from: 2, matchIndex: 19 });
    solo.accept({ from: 2, matchIndex: 21 });
    t.same(
      solo
        .take('appendRequest', 2)
        .pop()
        ?.entries.map(({ data }) => data.length),
      [2000],
      'at least one entry, however large',
    );
    t.end();
  },
);

t.test('appends coalesce: proposals between two drains share one append and one write', (t) => {
  const solo = Solo.leading({ instantDisk: false });
  for (let i = 0; i < 5; i += 1) solo.raft.step({ type: 'propose', commands: [text('x')] });
  solo.drain();
  t.equal(solo.pendingWrites.length, 1);
  t.match(
    solo.take('appendRequest').map((message) => message.entries.length),
    [5, 5],
  );
  t.end();
});

t.test(
  'A30 the snapshot state ends with a matching response, with snapshotSent, or with a timeout',
  (t) => {
    /**
     * A leader whose log has the entries 51 to 53. Server 2 has only 10, so it needs a snapshot.
     */
    const start = (): Solo => {
      const solo = Solo.leading(
        { base: { index: 50, term: 1 }, log: [1, 1], term: 1, instantDisk: true },
        { noopAcknowledged: false },
      );
      solo.accept({ from: 3, matchIndex: 53 });
      solo.refuse({ from: 2, rejectedIndex: 52, hintIndex: 10, hintTerm: 1 });
      solo.drain();
      t.same(solo.snapshots, [{ to: 2, term: 2 }]);
      t.match(solo.raft.status().progress[0], { state: 'snapshot' });
      return solo;
    };

    const answered = start();
    answered.accept({ from: 2, matchIndex: 30 });
    t.match(
      answered.raft.status().progress[0],
      { state: 'snapshot' },
      'the response does not match yet',
    );
    answered.accept({ from: 2, matchIndex: 51 });
    t.match(answered.raft.status().progress[0], { state: 'replicate', match: 51, next: 54 });

    const sent = start();
    sent.step({ type: 'snapshotSent', to: sid(2), ok: true });
    t.match(sent.raft.status().progress[0], { state: 'probe', next: 51 });
    sent.sent.length = 0;
    sent.receive(2, { type: 'heartbeatResponse', term: 2, round: 0 });
    t.match(sent.take('appendRequest', 2), [{ prevIndex: 50, prevTerm: 1 }]);

    const failed = start();
    failed.step({ type: 'snapshotSent', to: sid(2), ok: false });
    t.equal(failed.snapshots.length, 1, 'no immediate retry');
    failed.receive(2, { type: 'heartbeatResponse', term: 2, round: 0 });
    t.equal(failed.snapshots.length, 2, 'it is retried when the peer next responds');

    const silent = start();
    // A snapshot times out after 20 election timeouts. Server 3 keeps the leader in office.
    for (let i = 0; i < 21 * OPTIONS.electionTicks; i += 1) {
      silent.tick();
      silent.receive(3, { type: 'heartbeatResponse', term: 2, round: 1 });
    }
    t.match(silent.raft.status().progress[0], { state: 'probe' });
    t.equal(silent.snapshots.length, 1, 'nothing is streamed to an unreachable peer');

    silent.receive(2, { type: 'heartbeatResponse', term: 2, round: 1 });
    t.equal(silent.snapshots.length, 2);
    t.end();
  },
);

t.test('A31 a compacted index is not a conflict', (t) => {
  const solo = new Solo({
    base: { index: 10, term: 3 },
    log: [3, 3],
    term: 3,
    commit: 12,
    applied: 12,
    instantDisk: true,
  });

  solo.append({ from: 2, term: 3, prevIndex: 8, prevTerm: 2, terms: [3, 3, 3, 3, 3], commit: 13 });
  t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 13 }]);

  solo.append({ from: 2, term: 3, prevIndex: 4, prevTerm: 1, terms: [2, 2] });
  t.match(
    solo.take('appendResponse'),
    [{ accepted: true, matchIndex: 13 }],
    'all of it is committed here',
  );

  solo.append({ from: 2, term: 3, prevIndex: 10, prevTerm: 3, terms: [] });
  t.match(solo.take('appendResponse'), [{ accepted: true }]);

  t.match(solo.append({ from: 2, term: 3, prevIndex: 10, prevTerm: 2, terms: [] }), {
    code: 'ignored',
    reason: /contradicts/,
  });
  t.match(solo.append({ from: 2, term: 3, prevIndex: 11, prevTerm: 3, terms: [2] }), {
    code: 'ignored',
  });
  t.same(solo.terms, [3, 3, 3]);
  t.end();
});

t.test(
  'A32 exactly the entries 1 .. commit are applied, with any page size, memory limit or restart',
  (t) => {
    for (const maxApplyBytes of [1, 150, 1 << 20]) {
      for (const maxTailBytes of [1, 300, 1 << 20]) {
        const network = new Network({
          count: 3,
          options: { maxApplyBytes, maxTailBytes, maxAppendBytes: 300 },
        });
        const leader = network.elect();

        for (let i = 0; i < 30; i += 1)
          network.propose(leader.id, `command ${i}`, 'x'.repeat(i * 3));
        network.settle();
        t.equal(leader.machine.length, 61, 'the noop and 60 commands');

        network.crash(leader.id);
        // Only two entries are in memory after the restart.
        network.restart(leader.id, 2);
        network.tick(6 * OPTIONS.electionTicks);
        for (const server of network.servers) t.same(server.machine, network.checker.committed);
      }
    }
    t.end();
  },
);

t.test('A32 each drain returns the next batch, without an event in between', (t) => {
  const cost = entryCost(entry(1, 1, 'x'));
  // Two entries fit into a batch. The 8 bytes allow for data that is a little longer than 'x'.
  const solo = new Solo({ log: [1, 1, 1, 1, 1], options: { maxApplyBytes: 2 * cost + 8 } });
  solo.raft.step({
    type: 'message',
    message: {
      type: 'heartbeat',
      from: sid(2),
      to: sid(1),
      term: tm(1),
      commit: ix(5),
      commitTerm: tm(1),
      round: 1,
    },
  });

  const batches: number[][] = [];
  while (solo.raft.drain(solo.effects)) batches.push(solo.effects.apply.map(({ index }) => index));
  t.same(batches, [[1, 2], [3, 4], [5]]);
  t.end();
});

t.test(
  'old entries are fetched: to apply them, for a peer, and above the commit index after a start',
  (t) => {
    const log = [1, 1, 1, 1, 1, 1];
    // Only the entries 5 and 6 are in memory, so the core asks its storage for the others in order
    // to apply them. `to` is exclusive, and the storage may return fewer entries.
    const solo = new Solo({ log, commit: 6, tail: 2, instantDisk: true });
    t.match(solo.fetches, [{ from: 1, to: 5 }]);

    const storedEntries = (from: number, to: number): Entry[] =>
      log.slice(from - 1, to - 1).map((term, i) => entry(from + i, term));
    solo.step({ type: 'fetched', id: solo.fetches[0]?.id ?? 0, entries: storedEntries(1, 3) });
    t.same(
      solo.applied.map(({ index }) => index),
      [1, 2],
    );
    t.match(solo.fetches[1], { from: 3, to: 5 });

    solo.step({ type: 'fetched', id: solo.fetches[1]?.id ?? 0, entries: storedEntries(3, 5) });
    t.same(
      solo.applied.map(({ index }) => index),
      [1, 2, 3, 4, 5, 6],
    );
    t.equal(solo.step({ type: 'fetched', id: 999, entries: [] }).code, 'ignored');

    // A leader fetches for server 2, which has only entry 1.
    const leader = Solo.leading(
      { log, commit: 6, applied: 6, tail: 2, instantDisk: true },
      { noopAcknowledged: false },
    );
    leader.accept({ from: 3, matchIndex: 7 });
    leader.refuse({ from: 2, rejectedIndex: 6, hintIndex: 1, hintTerm: 1 });
    t.match(
      leader.fetches,
      [{ from: 1, to: 5 }],
      'starting at the preceding entry, whose term is needed',
    );

    leader.sent.length = 0;
    leader.step({ type: 'fetched', id: leader.fetches[0]?.id ?? 0, entries: storedEntries(1, 4) });
    t.match(leader.take('appendRequest', 2), [
      { prevIndex: 1, prevTerm: 1, entries: [{ index: 2 }, { index: 3 }] },
    ]);

    leader.accept({ from: 2, matchIndex: 3 });
    t.match(leader.fetches[1], { from: 4, to: 5 }, 'the preceding term is now known');

    leader.step({ type: 'fetched', id: leader.fetches[1]?.id ?? 0, entries: storedEntries(4, 5) });
    t.match(leader.take('appendRequest', 2), [
      { prevIndex: 3, entries: [{ index: 4 }] },
      { prevIndex: 4, entries: [{ index: 5 }, { index: 6 }, { index: 7 }] },
    ]);

    leader.step({ type: 'unreachable', server: sid(2) });
    leader.refuse({ from: 2, rejectedIndex: 3, hintIndex: 0, hintTerm: 0 });

    // A follower takes no part until its uncommitted entries are in memory.
    const restarted = new Solo({
      log: [1, 2, 2, 2],
      commit: 1,
      applied: 1,
      tail: 1,
      instantDisk: true,
    });
    t.match(
      restarted.fetches,
      [{ from: 1, to: 4 }],
      'the entries that may conflict, and the preceding term',
    );
    t.match(restarted.append({ from: 2, term: 3, prevIndex: 2, prevTerm: 1, terms: [3] }), {
      code: 'ignored',
      reason: /read from storage/,
    });
    t.equal(restarted.step({ type: 'campaign' }).code, 'ignored');

    restarted.step({
      type: 'fetched',
      id: restarted.fetches[0]?.id ?? 0,
      entries: [entry(1, 1), entry(2, 2), entry(3, 2)],
    });
    restarted.append({ from: 2, term: 3, prevIndex: 2, prevTerm: 1, terms: [3] });
    t.match(restarted.take('appendResponse'), [{ accepted: false, hintIndex: 1, hintTerm: 1 }]);

    restarted.append({ from: 2, term: 3, prevIndex: 1, prevTerm: 1, terms: [3] });
    t.same(restarted.terms, [1, 3]);
    t.end();
  },
);

t.test('A33 the limit on uncommitted entries counts exactly those entries', (t) => {
  const cost = entryCost(entry(1, 1, 'x'.repeat(36)));
  const solo = Solo.leading({
    instantDisk: true,
    options: { maxUncommittedBytes: 4 * cost, maxUncommittedCount: 100 },
  });
  const propose = (): string =>
    solo.step({ type: 'propose', commands: [text('x'.repeat(36))] }).code;

  const random = new Prng(33);
  let busy = 0;
  for (let i = 0; i < 400; i += 1) {
    const hasRoom = (solo.raft.lastIndex - solo.raft.commit) * cost < 4 * cost;
    const code = propose();
    if (code !== (hasRoom ? 'proposed' : 'busy'))
      t.fail(`step ${i}: ${code}, uncommitted ${solo.raft.lastIndex - solo.raft.commit}`);
    if (code === 'busy') {
      busy += 1;
      solo.accept({
        from: 2,
        matchIndex: solo.raft.commit + 1 + random.below(solo.raft.lastIndex - solo.raft.commit),
      });
    }
  }
  t.ok(busy > 50);

  // The number of uncommitted entries is limited too.
  const countLimited = Solo.leading({ instantDisk: true, options: { maxUncommittedCount: 2 } });
  t.same(
    [1, 2, 3].map(() => countLimited.step({ type: 'propose', commands: [text('')] }).code),
    ['proposed', 'proposed', 'busy'],
  );
  t.equal(countLimited.step({ type: 'propose', commands: [] }).code, 'ignored');

  // The limit on uncommitted entries includes those of earlier leaders.
  const newLeader = Solo.leading(
    { log: [1, 1, 1], instantDisk: true, options: { maxUncommittedBytes: 200 } },
    { noopAcknowledged: false },
  );
  t.equal(
    newLeader.step({ type: 'propose', commands: [text('')] }).code,
    'busy',
    'entries inherited from earlier leaders count too',
  );

  newLeader.accept({ from: 2, matchIndex: 4 });
  t.equal(newLeader.step({ type: 'propose', commands: [text('')] }).code, 'proposed');
  t.end();
});

t.test('compaction frees entries, and the log keeps working', (t) => {
  const solo = new Solo({ log: [1, 1, 1, 1], commit: 4, instantDisk: true });
  t.equal(solo.applied.length, 4);

  t.equal(
    solo.step({ type: 'compacted', meta: { index: ix(3), term: tm(1), configuration: voters(3) } })
      .code,
    'ok',
  );
  t.equal(
    solo.step({ type: 'compacted', meta: { index: ix(2), term: tm(1), configuration: voters(3) } })
      .code,
    'ignored',
  );

  t.match(solo.raft.status(), { firstIndex: 4, lastIndex: 4 });
  t.equal(solo.raft.termAt(ix(2)), null);
  t.equal(solo.raft.termAt(ix(3)), 1);

  solo.append({ from: 2, term: 2, prevIndex: 4, prevTerm: 1, terms: [2] });
  t.same(solo.terms, [1, 2]);
  t.end();
});

t.test('the log agrees with a plain array under appends, truncation, trimming and fetches', (t) => {
  for (let seed = 1; seed <= 40; seed += 1) {
    const random = new Prng(seed);
    // The model has the term of each entry. `trim` drops entries from memory, `prepend` brings them
    // back, and `log.first` is the oldest entry in memory.
    const model: number[] = [];
    const log = new RaftLog(ix(0), tm(0), ix(0), tm(0), []);
    let trimmedTo = 0;

    for (let i = 0; i < 300; i += 1) {
      const dice = random.below(10);
      const lastTerm = model[model.length - 1] ?? 1;
      if (dice < 6) {
        model.push(lastTerm + random.below(2));
        log.append(entry(model.length, model[model.length - 1] as number));
      } else if (dice < 7 && model.length > trimmedTo + 1) {
        const from =
          Math.max(log.first, trimmedTo + 1) +
          random.below(model.length - Math.max(log.first, trimmedTo + 1) + 1);
        model.length = from - 1;
        log.truncate(ix(from));
      } else if (dice < 9) {
        trimmedTo = Math.max(trimmedTo, random.below(model.length + 1));
        log.trim(ix(trimmedTo), random.below(2000));
      } else if (log.first > 1 + log.baseIndex) {
        const from = Math.max(log.baseIndex + 1, log.first - 3);
        log.prepend(
          model.slice(from - 1, log.first - 1).map((term, place) => entry(from + place, term)),
        );
      }

      let bytes = 0;
      for (let index = log.first; index <= log.last; index = ix(index + 1))
        bytes += entryCost(log.entryAt(index));
      if (
        log.last !== model.length ||
        log.lastTerm !== (model[model.length - 1] ?? 0) ||
        log.bytes !== bytes
      )
        t.fail(`seed ${seed}, step ${i}: last ${log.last}, bytes ${log.bytes}`);

      for (let index = 1; index <= model.length; index += 1) {
        const term = log.termAt(ix(index));
        // Only the term of an entry that is no longer in memory may be unknown.
        const isCorrect = term === null ? index < log.first : term === model[index - 1];
        if (!isCorrect) t.fail(`seed ${seed}, step ${i}: term at ${index} is ${term}`);
      }
    }
  }
  t.pass('40 runs');
  t.end();
});

t.test(
  "the numeric encoding of the state reflects every bit, length, kind and term of the log's entries",
  (t) => {
    /** The hash, in two halves, by which the model checker tells logs apart. */
    const identityOf = (...entries: Entry[]): string => {
      const tail = entries.map((held, i) => ({ ...held, index: ix(i + 1) }));
      const { a, b } = getIdentity(new RaftLog(ix(0), tm(0), ix(entries.length), tm(1), tail));
      return `${a} ${b}`;
    };
    const entryOf = (data: Uint8Array, kind: Entry['kind'] = 'command', term = 1): Entry => ({
      index: ix(1),
      term: tm(term),
      kind,
      data,
    });

    const identities: string[] = [identityOf()];
    for (let size = 0; size <= 40; size += 1) {
      identities.push(identityOf(entryOf(new Uint8Array(size))));
      for (let bit = 0; bit < size * 8; bit += 1) {
        const data = new Uint8Array(size);
        data[bit >> 3] = 1 << (bit & 7);
        identities.push(identityOf(entryOf(data)));
      }
      // The same bytes, split differently.
      if (size > 0)
        identities.push(
          identityOf(entryOf(new Uint8Array(size - 1)), entryOf(new Uint8Array(0))),
          identityOf(entryOf(new Uint8Array(0)), entryOf(new Uint8Array(size - 1))),
        );
    }

    for (const kind of ['noop', 'configuration'] as const)
      identities.push(identityOf(entryOf(new Uint8Array(0), kind)));
    for (const term of [2, 2 ** 32, 2 ** 32 + 1, 2 ** 33, 2 ** 51])
      identities.push(identityOf(entryOf(new Uint8Array(0), 'command', term)));

    // [size 0, size 0] occurs twice.
    t.equal(new Set(identities).size, identities.length - 1);
    t.end();
  },
);
