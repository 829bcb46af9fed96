/**
 * Elections and commits on slow disks, and reports of a dead leader
 * (docs/decisions/cluster.md#failover).
 *
 * A `Network` is a cluster of Raft cores, and a `Solo` is one core whose peers the test plays. In a
 * `Solo`, and with `lazyDisk`, a write stays pending until `persist`.
 */
import t from '../../support/exact-tap.ts';
import { Network, OPTIONS, sid, text } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

/** Returns a function that ticks. Each disk writes one batch at a time, in `syncTicks`. */
function withSlowDisks(network: Network, syncTicks: readonly number[]): () => void {
  const batches = syncTicks.map(() => ({ count: 0, ticksLeft: 0 }));
  return () => {
    for (const [index, batch] of batches.entries()) {
      const { id, up, pendingWrites } = network.at(index + 1);
      if (!up) continue;
      network.step(id, { type: 'tick' });

      batch.ticksLeft -= 1;
      if (batch.ticksLeft > 0) continue;
      // The batch is durable. All writes that have queued up meanwhile form the next batch.
      network.persist(id, batch.count);
      batch.count = pendingWrites.length;
      batch.ticksLeft = batch.count === 0 ? 0 : (syncTicks[index] as number);
    }
    while (network.wire.length > 0) network.deliver();
  };
}

t.test('slow disks: a leader is elected and stays', async (t) => {
  for (const syncTicks of [
    [4, 4, 4],
    [14, 14, 14],
    [40, 40, 40],
    [1, 40, 40],
    [40, 1, 1],
    [1, 14, 40, 40, 40],
  ])
    for (let seed = 1; seed <= 4; seed++) {
      const network = new Network({ count: syncTicks.length, seed, lazyDisk: true });
      // In half of the runs, one server is down.
      if (seed % 2 === 0) network.crash(3);
      const tick = withSlowDisks(network, syncTicks);

      for (let count = 0; count < 250; count++) tick();
      const raft = network.leader()?.raft;
      const term = raft?.term;

      // Propose 20 commands. The same leader must commit at least half of them.
      for (let count = 0; count < 200 && raft !== undefined; count++) {
        if (count % 10 === 0) network.propose(raft.id, 'a');
        tick();
      }
      t.ok(raft?.isLeader && raft.term === term && raft.commit > 10, `${syncTicks}, seed ${seed}`);
    }
});

t.test('the only voter leads however long its disk stalls', async (t) => {
  const network = new Network({ count: 1, lazyDisk: true });
  const { raft } = network.elect();
  network.propose(1, 'a');
  for (let count = 0; count < 5 * OPTIONS.maxWriteTicks; count++) network.step(1, { type: 'tick' });
  t.ok(raft.isLeader);
});

t.test('a leader applies ahead of its disk only within a limited size', async (t) => {
  const options = {
    ...OPTIONS,
    applyBeforeDurable: true,
    maxTailBytes: 500,
    maxUncommittedBytes: 500,
  };
  const solo = Solo.leading({ options });

  for (let index = 2; index <= 6; index++) {
    solo.step({ type: 'propose', commands: [text('a'.repeat(300))] });
    for (const peer of [2, 3]) solo.accept({ from: peer, matchIndex: index });
  }
  // `delivered` is the last entry handed out to be applied. Each command costs 364 bytes, so only
  // entries 2 and 3 fit into the sum of the two limits.
  t.match(solo.raft.state, { commit: 6, delivered: 3 });

  solo.persist();
  t.equal(solo.raft.state.delivered, 6);
});

t.test('a report that the leader is down needs a majority', async (t) => {
  for (const [reporters, leader] of [
    [[2], 1],
    [[2, 3], 2],
  ] as const) {
    const network = new Network({ count: 3 });
    // Let an election timeout pass without a winner, and then elect server 1.
    for (const id of [1, 2, 3]) network.isolate(id);
    network.tick(OPTIONS.electionTicks);
    network.heal();
    network.step(1, { type: 'campaign' });
    network.settle();

    for (const id of reporters) network.step(id, { type: 'down', server: sid(1) });
    network.step(2, { type: 'campaign' });
    network.settle();
    t.equal(network.leader()?.id, leader, `reported by ${reporters}`);
  }
});

t.test('pre-votes that cross do not split the vote', async (t) => {
  const network = new Network({ count: 3 });
  network.crash(3);
  for (const id of [1, 2]) network.step(id, { type: 'campaign' });
  network.settle();
  // Each server has granted the other's pre-vote and given up its own, so no election has begun.
  t.same([network.at(1).raft.term, network.at(2).raft.term], [0, 0]);
});

t.test('a leader sends heartbeats with every tick that follows a stall', async (t) => {
  const solo = Solo.leading();
  solo.sent.length = 0;
  for (let count = 0; count < 2; count++) {
    solo.step({ type: 'tick', stalled: true });
    // There is one heartbeat for each peer.
    t.equal(solo.take('heartbeat').length, 2);
  }
});
