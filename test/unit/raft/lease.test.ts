import t from '../../exact-tap.js';
import { Raft } from '../../../raft/index.js';
import { Network, OPTIONS, sid } from './network.js';
import { initOf, Solo, type SoloStart } from './solo.js';

/** Optional lease reads (thesis 6.4.1), and the rules that make them safe. */

const { electionTicks, heartbeatTicks } = OPTIONS;
const LEASE = 7;
const options = { leaseTicks: LEASE };
let context = 0;

/** Reads once. Returns true if the read was granted without sending a message. */
function readsAlone(solo: Solo): boolean {
  solo.sent.length = 0;
  context += 1;
  solo.step({ type: 'read', context });
  const granted = solo.reads.some((read) => read.context === context && read.granted);
  return granted && solo.sent.length === 0;
}

/** A leader of three servers, with a lease from a round sent in the current tick. */
function leased(start: SoloStart = {}): Solo {
  const solo = new Solo({ ...start, options });
  solo.tick(2 * electionTicks);
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  for (const peer of [2, 3]) solo.accept(peer, solo.raft.lastIndex);
  solo.tick(heartbeatTicks);
  response(solo, 2);
  return solo;
}

function response(solo: Solo, peer: number): void {
  const heartbeat = solo.take('heartbeat', peer).pop();
  if (heartbeat === undefined) throw new Error(`no heartbeat has left for ${peer}`);
  solo.receive(peer, { type: 'heartbeatResponse', term: solo.raft.term, round: heartbeat.round });
}

t.test('leases are off by default, and the option is range-checked', (t) => {
  const solo = Solo.leading();
  solo.tick(heartbeatTicks);
  response(solo, 2);
  t.notOk(readsAlone(solo), 'a read needs a round of heartbeats');
  for (const [value, fits] of [
    [0, true],
    [electionTicks - 2, true],
    [electionTicks - 1, false],
    [-1, false],
    [1.5, false],
  ] as const) {
    const make = () => new Raft(initOf({}), { ...OPTIONS, leaseTicks: value });
    if (fits) t.doesNotThrow(make, String(value));
    else t.throws(make, RangeError, String(value));
  }
  t.end();
});

t.test(
  'once a quorum answers its heartbeats, a leader grants reads locally for leaseTicks from when they were sent',
  (t) => {
    const solo = leased();
    t.ok(readsAlone(solo));
    t.equal(solo.reads.at(-1)?.index, solo.raft.commit);
    solo.tick(LEASE - 1);
    t.ok(readsAlone(solo), 'up to the last tick of the lease');
    solo.tick();
    t.notOk(readsAlone(solo), 'then it needs a round');
    t.end();
  },
);

t.test('a late answer extends the lease only from when its heartbeat was sent', (t) => {
  const solo = leased();
  const [early] = solo.take('heartbeat', 3);
  solo.tick(heartbeatTicks);
  const [heartbeat] = solo.take('heartbeat', 3);
  t.ok(heartbeat !== undefined || early !== undefined);
  solo.tick(LEASE - 1);
  solo.sent.length = 0;
  t.notOk(readsAlone(solo), 'the lease from the first answer has expired');
  // A round from LEASE - 1 ticks ago.
  solo.receive(3, {
    type: 'heartbeatResponse',
    term: solo.raft.term,
    round: heartbeat?.round ?? 0,
  });
  t.ok(readsAlone(solo));
  solo.tick();
  t.notOk(readsAlone(solo), 'the lease does not count from the arrival of the answer');
  t.end();
});

t.test('there is no lease before the first commit of the term (trap A44)', (t) => {
  const solo = new Solo({ options });
  solo.tick(2 * electionTicks);
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  solo.tick(heartbeatTicks);
  response(solo, 2);
  t.ok(solo.raft.isLeader);
  t.notOk(readsAlone(solo));
  t.equal(solo.reads.length, 0, 'it waits');
  solo.accept(2, solo.raft.lastIndex);
  solo.drain();
  t.ok(solo.reads.at(-1)?.granted, 'and is then served by the lease');
  t.end();
});

t.test('a lease among five servers needs two answers, not one', (t) => {
  const solo = new Solo({ count: 5, options });
  solo.tick(2 * electionTicks);
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  for (const peer of [2, 3])
    solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
  solo.persist();
  for (const peer of [2, 3]) solo.accept(peer, solo.raft.lastIndex);
  solo.tick(heartbeatTicks);
  const heartbeats = solo.take('heartbeat');
  for (const [peer, holds] of [
    [2, false],
    [3, true],
  ] as const) {
    const round = heartbeats.filter((heartbeat) => heartbeat.to === peer).pop()?.round ?? 0;
    solo.receive(peer, { type: 'heartbeatResponse', term: solo.raft.term, round });
    t.equal(readsAlone(solo), holds);
  }
  t.end();
});

t.test('a stall voids the lease, because ticks do not measure its length (trap A46)', (t) => {
  const solo = leased();
  t.ok(readsAlone(solo));
  solo.step({ type: 'tick', stalled: true });
  t.notOk(readsAlone(solo));
  solo.tick(heartbeatTicks);
  response(solo, 2);
  t.ok(readsAlone(solo), 'until a quorum answers a later round');
  const other = leased();
  const [heartbeat] = other.take('heartbeat', 3);
  other.step({ type: 'tick', stalled: true });
  other.receive(3, {
    type: 'heartbeatResponse',
    term: other.raft.term,
    round: heartbeat?.round ?? 0,
  });
  t.notOk(readsAlone(other), 'an answer to a round from before the stall does not count');
  t.end();
});

t.test(
  'a transfer voids the lease, for the rest of the term once TimeoutNow is sent (trap A47)',
  (t) => {
    const waiting = leased();
    waiting.step({ type: 'propose', commands: [new Uint8Array(1)] });
    waiting.step({ type: 'transferLeadership', to: sid(2) });
    t.equal(waiting.take('timeoutNow').length, 0, 'the successor is not up to date yet');
    t.notOk(readsAlone(waiting));

    const reported = leased();
    reported.step({ type: 'transferLeadership', to: sid(2) });
    t.equal(reported.take('timeoutNow').length, 1);
    t.notOk(readsAlone(reported));
    for (let at = 0; at < electionTicks; at += 1) {
      reported.tick();
      const heartbeat = reported.take('heartbeat', 3).pop();
      if (heartbeat !== undefined)
        reported.receive(3, {
          type: 'heartbeatResponse',
          term: reported.raft.term,
          round: heartbeat.round,
        });
    }
    t.equal(reported.raft.transferringTo, 0, 'the transfer has ended');
    t.ok(reported.raft.isLeader);
    t.notOk(
      readsAlone(reported),
      "but TimeoutNow may still arrive, and override the followers' promises",
    );
    t.end();
  },
);

t.test(
  'a follower grants no vote or pre-vote within an election timeout of hearing from a leader',
  (t) => {
    const solo = new Solo({ id: 3, log: [1], eager: true, options });
    solo.tick(electionTicks);
    solo.heartbeat(1, 1);
    solo.sent.length = 0;
    // A stray answer from a later term makes it forget its leader, but not its promise.
    solo.receive(2, { type: 'preVoteResponse', term: 5, granted: false });
    t.equal(solo.raft.term, 5);
    t.equal(solo.raft.leader, 0);
    solo.askPreVote(2, 6, 1, 1);
    t.notOk(solo.take('preVoteResponse')[0]?.granted);
    solo.askVote(2, 5, 1, 1);
    t.notOk(solo.take('voteResponse')[0]?.granted, 'no vote in this term');
    solo.askVote(2, 6, 1, 1);
    t.equal(solo.raft.term, 5, 'it does not adopt a later term');
    t.equal(solo.step({ type: 'campaign' }).code, 'ignored', 'nor does it campaign itself');
    solo.tick(electionTicks - 1);
    solo.sent.length = 0;
    solo.askVote(2, 6, 1, 1);
    t.equal(solo.take('voteResponse').length, 0);
    solo.tick();
    solo.askVote(2, 6, 1, 1);
    t.ok(solo.take('voteResponse')[0]?.granted, 'after the timeout it votes');
    t.end();
  },
);

t.test(
  'a restarted server acts as if it had just heard from a leader, and a transfer overrides that',
  (t) => {
    const solo = new Solo({ id: 3, log: [1], eager: true, options });
    solo.askVote(2, 2, 1, 1);
    t.equal(solo.take('voteResponse').length, 0);
    t.equal(solo.raft.term, 1);
    t.equal(solo.step({ type: 'campaign' }).code, 'ignored');
    solo.askVote(2, 2, 1, 1, true);
    t.ok(solo.take('voteResponse')[0]?.granted);
    const without = new Solo({ id: 3, log: [1], eager: true });
    without.askVote(2, 2, 1, 1);
    t.ok(without.take('voteResponse')[0]?.granted, 'without leases it votes at once');
    t.end();
  },
);

/**
 * All servers tick together, except those that are stalled. Messages, writes, crashes and transfers
 * are random. The network's checker verifies that a granted read covers everything committed before
 * it began.
 */
t.test('lease reads are never stale, under any fault except clock drift', (t) => {
  let alone = 0;
  let asked = 0;
  let moved = 0;
  for (let seed = 1; seed <= 80; seed += 1) {
    const net = new Network({
      count: 3 + 2 * (seed % 2),
      seed,
      lazyDisk: seed % 4 === 0,
      options: { leaseTicks: seed % 3 === 0 ? electionTicks - 2 : LEASE },
    });
    const { random } = net;
    const still = new Map<number, number>();
    let leader = 0;
    for (let step = 0; step < 1500; step += 1) {
      const dice = random.below(100);
      const id = 1 + random.below(net.servers.length);
      const server = net.at(id);
      const at = random.chance(70) ? 0 : random.below(Math.max(1, net.wire.length));
      if (dice < 60) {
        // A stalled server does nothing. It handles queued messages only after it has been told of
        // the stall.
        if (net.wire[at] !== undefined && !still.has(net.wire[at].to))
          net.deliver(at, random.chance(3));
      } else if (dice < 68) {
        for (const one of net.servers) {
          const left = still.get(one.id) ?? 0;
          if (left > 1) still.set(one.id, left - 1);
          else {
            if (one.up)
              net.step(one.id, left === 1 ? { type: 'tick', stalled: true } : { type: 'tick' });
            still.delete(one.id);
          }
        }
      } else if (still.has(id)) continue;
      else if (dice < 72) net.persist(id);
      else if (dice < 80) net.propose(net.leader()?.id ?? id, `${seed}.${step}`);
      else if (dice < 92) {
        const reader = random.chance(60) ? (net.leader() ?? server) : server;
        if (still.has(reader.id) || !reader.up) continue;
        context += 1;
        asked += 1;
        net.checker.readStarted(context);
        net.step(reader.id, { type: 'read', context });
        if (reader.raft.isLeader && net.reads.get(context)?.granted === true) alone += 1;
      } else if (dice < 93 && net.wire.length > 0)
        net.wire.splice(random.below(net.wire.length), 1);
      else if (dice < 94) net.isolate(random.chance(50) ? (net.leader()?.id ?? id) : id);
      else if (dice < 97) net.heal();
      else if (random.chance(30)) still.set(id, 2 + random.below(3 * electionTicks));
      else if (random.chance(40)) net.step(id, { type: 'transferLeadership', to: sid(0) });
      else if (!server.up) net.restart(id);
      else if (net.servers.filter((one) => !one.up).length < 1) net.crash(id);
      const now = net.leader()?.id ?? leader;
      if (now !== leader) moved += 1;
      leader = now;
    }
  }
  t.ok(alone > 200, `${alone} of ${asked} reads were granted locally`);
  t.ok(moved > 50, `leadership moved ${moved} times`);
  t.end();
});
