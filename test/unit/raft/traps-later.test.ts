/**
 * Traps that other systems reported in 2025 and 2026: A54 to A57. A58 is in removal.test.ts.
 *
 * A trap is a known way to get Raft wrong (docs/internals/raft-traps.md). A `Solo` is one core
 * whose peers and disk the test plays, and `log` lists the terms of its entries. A `Network` is a
 * whole cluster, which throws if a step breaks a safety property of the Raft paper's figure 3. Its
 * `wire` has the messages in transit, and a server's `machine` has the applied entries.
 */

import t from '../../support/exact-tap.ts';
import {
  appendEntries,
  configurationEntry,
  configurationOf,
  ELECTION_TICKS,
} from '../../support/raft/membership-helpers.ts';
import { entry, ix, Network, tm } from '../../support/raft/network.ts';
import { Solo } from '../../support/raft/solo.ts';

/** Receives a snapshot from server 1, whose configuration has the voters 1, 2 and 3. */
const install = (
  solo: Solo,
  { term, index, snapshotTerm }: { term: number; index: number; snapshotTerm: number },
) =>
  solo.receive(1, {
    type: 'installSnapshot',
    term,
    snapshot: { index: ix(index), term: tm(snapshotTerm), configuration: configurationOf(1, 2, 3) },
  });

t.test(
  'A54 a snapshot replaces a conflicting entry at its index, and replication continues after it',
  (t) => {
    // The log ends at, after or before the snapshot's index, with an entry of another term.
    for (const log of [[1, 1], [1, 1, 1, 1], [1]]) {
      const solo = new Solo({ id: 2, log });
      t.equal(install(solo, { term: 2, index: 2, snapshotTerm: 2 }).code, 'ok');
      t.match(
        solo.pendingWrites,
        [{ snapshot: { index: 2, term: 2 }, truncateFrom: 3, entries: [] }],
        'later entries are truncated too',
      );

      solo.persist();
      t.match(solo.raft.status(), { lastIndex: 2, durableIndex: 2, commit: 2, applied: 2 });
      t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 2 }]);

      t.equal(
        appendEntries(solo, {
          from: 1,
          term: 2,
          prevIndex: 2,
          prevTerm: 2,
          entries: [entry(3, 2)],
          commit: 3,
        }).code,
        'ok',
      );
      solo.persist();
      t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 3 }]);
      t.match(solo.applied, [{ index: 3, term: 2 }]);
    }
    t.end();
  },
);

t.test(
  "A55 a deposed leader applies the new leader's commit index only to entries that match the new log",
  (t) => {
    const solo = new Solo({ id: 2, instantDisk: true, log: [1, 1, 1] });
    appendEntries(solo, { from: 1, term: 2, prevIndex: 1, prevTerm: 1, entries: [], commit: 3 });
    t.equal(solo.raft.commit, 1, 'the logs are known to agree up to 1');

    // End to end: the old leader has two entries of its own. It receives every heartbeat of the
    // next leader, but no append.
    const network = new Network({ count: 3 });
    const oldLeader = network.elect();
    network.isolate(oldLeader.id);
    network.propose(oldLeader.id, 'own 1', 'own 2');
    network.tick(4 * ELECTION_TICKS);

    const newLeader = network.elect();
    network.propose(newLeader.id, 'new 1', 'new 2', 'new 3');
    network.settle();

    network.heal();
    const { commit } = oldLeader.raft;
    for (let tick = 0; tick < 3 * ELECTION_TICKS; tick += 1) {
      network.step(newLeader.id, { type: 'tick' });
      while (network.wire.length > 0) {
        const [message] = network.wire;
        if (message?.type === 'appendRequest' && message.to === oldLeader.id) network.wire.shift();
        else network.deliver();
      }
    }
    t.match(oldLeader.raft.status(), { leader: newLeader.id, commit });

    network.tick(ELECTION_TICKS);
    t.same(oldLeader.machine, newLeader.machine);
    t.end();
  },
);

t.test(
  'A56 a snapshot that replaces a membership entry brings its own configuration, whether that entry was before or after its index',
  (t) => {
    for (const entryIndex of [2, 3, 4]) {
      const solo = new Solo({ id: 2, instantDisk: true });
      const entries = [1, 2, 3, 4].map((index) =>
        index === entryIndex
          ? configurationEntry(index, 1, configurationOf(2, 4, 5))
          : entry(index, 1),
      );
      appendEntries(solo, { from: 1, term: 1, prevIndex: 0, prevTerm: 0, entries });
      t.same(solo.raft.status().configuration, configurationOf(2, 4, 5));

      t.equal(install(solo, { term: 2, index: 3, snapshotTerm: 2 }).code, 'ok');
      t.match(
        solo.raft.status(),
        { configuration: configurationOf(1, 2, 3), configurationIndex: 3 },
        `the entry was at ${entryIndex}`,
      );

      solo.sent.length = 0;
      solo.tick(2 * ELECTION_TICKS);
      t.same(
        solo.take('preVoteRequest').map((message) => message.to),
        [1, 3],
        'it asks only the current voters',
      );
    }
    t.end();
  },
);

t.test(
  'A57 an old leader that reaches only one server of the majority does not prevent an election',
  (t) => {
    for (let seed = 1; seed <= 20; seed += 1) {
      const network = new Network({ count: 5, seed });
      const oldLeader = network.elect();
      const [bridge, second, third, dead] = [1, 2, 3, 4, 5].filter(
        (server) => server !== oldLeader.id,
      ) as [number, number, number, number];

      // Only `bridge` still hears the old leader, and `second` and `third` need its vote.
      network.crash(dead);
      for (const server of [second, third]) {
        network.cut.add(`${oldLeader.id}>${server}`);
        network.cut.add(`${server}>${oldLeader.id}`);
      }

      network.tick(6 * ELECTION_TICKS);
      const newLeader = network.leader();
      if (newLeader === null || newLeader.id === oldLeader.id || !newLeader.raft.hasCommitInTerm)
        throw new Error(`seed ${seed}: no leader among ${[bridge, second, third]}`);

      const { term } = newLeader.raft;
      network.tick(6 * ELECTION_TICKS);
      if (network.leader()?.raft.term !== term)
        throw new Error(`seed ${seed}: the new leader does not last`);
    }
    t.pass('20 seeds');
    t.end();
  },
);
