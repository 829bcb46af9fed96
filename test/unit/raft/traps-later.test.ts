import t from '../../exact-tap.js';
import { appendEntries, configurationEntry, of, T } from './membership-helpers.js';
import { entry, ix, Network, tm } from './network.js';
import { Solo } from './solo.js';

/** Traps that other systems reported in 2025 and 2026: A54 to A57. A58 is in removal.test.ts. */

const install = (
  solo: Solo,
  term: number,
  index: number,
  snapshotTerm: number,
  configuration = of(1, 2, 3),
) =>
  solo.receive(1, {
    type: 'installSnapshot',
    term,
    snapshot: { index: ix(index), term: tm(snapshotTerm), configuration },
  });

t.test(
  'A54 a snapshot replaces a conflicting entry at its index, and replication continues after it',
  (t) => {
    // The log ends at, after or before the snapshot's index, with an entry of another term.
    for (const log of [[1, 1], [1, 1, 1, 1], [1]]) {
      const solo = new Solo({ id: 2, log });
      t.equal(install(solo, 2, 2, 2).code, 'ok');
      t.match(
        solo.orders,
        [{ snapshot: { index: 2, term: 2 }, truncateFrom: 3, entries: [] }],
        'later entries are truncated too',
      );
      solo.persist();
      t.match(solo.raft.status(), { lastIndex: 2, durableIndex: 2, commit: 2, applied: 2 });
      t.match(solo.take('appendResponse'), [{ accepted: true, matchIndex: 2 }]);
      t.equal(appendEntries(solo, 1, 2, 2, 2, [entry(3, 2)], 3).code, 'ok');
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
    const solo = new Solo({ id: 2, eager: true, log: [1, 1, 1] });
    appendEntries(solo, 1, 2, 1, 1, [], 3);
    t.equal(solo.raft.commit, 1, 'the logs are known to agree up to 1');
    // End to end: the old leader has two entries of its own. It receives every heartbeat of the
    // next leader, but no append.
    const net = new Network({ count: 3 });
    const old = net.elect();
    net.isolate(old.id);
    net.propose(old.id, 'own 1', 'own 2');
    net.tick(4 * T);
    const next = net.elect();
    net.propose(next.id, 'new 1', 'new 2', 'new 3');
    net.settle();
    net.heal();
    const { commit } = old.raft;
    for (let tick = 0; tick < 3 * T; tick += 1) {
      net.step(next.id, { type: 'tick' });
      while (net.wire.length > 0) {
        const [message] = net.wire;
        if (message?.type === 'appendRequest' && message.to === old.id) net.wire.shift();
        else net.deliver();
      }
    }
    t.match(old.raft.status(), { leader: next.id, commit });
    net.tick(T);
    t.same(old.machine, next.machine);
    t.end();
  },
);

t.test(
  'A56 a snapshot that replaces a membership entry brings its own configuration, whether that entry was before or after its index',
  (t) => {
    for (const at of [2, 3, 4]) {
      const solo = new Solo({ id: 2, eager: true });
      const entries = [1, 2, 3, 4].map((index) =>
        index === at ? configurationEntry(index, 1, of(2, 4, 5)) : entry(index, 1),
      );
      appendEntries(solo, 1, 1, 0, 0, entries);
      t.same(solo.raft.status().configuration, of(2, 4, 5));
      t.equal(install(solo, 2, 3, 2).code, 'ok');
      t.match(
        solo.raft.status(),
        { configuration: of(1, 2, 3), configurationIndex: 3 },
        `the entry was at ${at}`,
      );
      solo.sent.length = 0;
      solo.tick(2 * T);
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
      const net = new Network({ count: 5, seed });
      const old = net.elect();
      const [bridge, one, other, dead] = [1, 2, 3, 4, 5].filter((server) => server !== old.id) as [
        number,
        number,
        number,
        number,
      ];
      net.crash(dead);
      for (const server of [one, other]) {
        net.cut.add(`${old.id}>${server}`);
        net.cut.add(`${server}>${old.id}`);
      }
      net.tick(6 * T);
      const now = net.leader();
      if (now === null || now.id === old.id || !now.raft.hasCommitInTerm)
        throw new Error(`seed ${seed}: no leader among ${[bridge, one, other]}`);
      const { term } = now.raft;
      net.tick(6 * T);
      if (net.leader()?.raft.term !== term)
        throw new Error(`seed ${seed}: the new leader does not last`);
    }
    t.pass('20 seeds');
    t.end();
  },
);
