/**
 * Configurations after truncation, after a restart, in snapshots, and encoded: paper sections 6 and
 * 7, trap A42.
 *
 * Traps are listed in docs/internals/raft-traps.md, and rules such as R6 in raft/README.md. A
 * `Solo` is one Raft core, by default server 1 of three, whose peers and disk the test plays. Calls
 * such as `append`, `accept` and `askVote` hand it a peer's message, `take` removes and returns
 * what it has sent, and `persist` completes its writes. `log` and `terms` list the term of each
 * entry.
 *
 * `joint(old, new)` is the configuration between two sets of voters, and has the old set in
 * `outgoing`. `next` is a change that waits for new voters to catch up. `withLearner` gives a
 * leader of 1, 2 and 3 whose committed entry 2 has added the learner 4.
 */

import {
  type Configuration,
  decodeConfiguration,
  type Entry,
  encodeConfiguration,
  InvariantError,
  Raft,
  UNKNOWN_CLUSTER,
} from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import {
  appendEntries,
  change,
  configurationEntry,
  configurationOf,
  ELECTION_TICKS,
  ids,
  joint,
  withLearner,
} from '../../support/raft/membership-helpers.ts';
import { entry, ix, Network, OPTIONS, text, tm, voters } from '../../support/raft/network.ts';
import { initOf, Solo } from '../../support/raft/solo.ts';

t.test(
  '6 truncating the log restores the previous configuration, on a former leader and on a follower (R6)',
  (t) => {
    const solo = new Solo({ id: 2, instantDisk: true, log: [1] });
    appendEntries(solo, {
      from: 1,
      term: 1,
      prevIndex: 1,
      prevTerm: 1,
      entries: [
        configurationEntry(2, 1, joint([1, 2, 3], [1, 2, 4])),
        configurationEntry(3, 1, configurationOf(1, 2, 4)),
        entry(4, 1),
      ],
    });
    t.same(solo.raft.status().configuration, configurationOf(1, 2, 4));
    t.same(solo.raft.configurationAt(ix(2)), joint([1, 2, 3], [1, 2, 4]));

    // New leaders overwrite first entry 3, and then entry 2.
    solo.append({ from: 3, term: 2, prevIndex: 2, prevTerm: 1, terms: [2] });
    t.match(solo.raft.status(), {
      configuration: joint([1, 2, 3], [1, 2, 4]),
      configurationIndex: 2,
    });

    solo.append({ from: 1, term: 3, prevIndex: 1, prevTerm: 1, terms: [3] });
    t.match(solo.raft.status(), { configuration: configurationOf(1, 2, 3), configurationIndex: 0 });

    // A leader's own joint configuration, entry 3, is overwritten.
    const leader = withLearner(t);
    change(leader, 1, 2, 4);
    leader.append({ from: 2, term: 2, prevIndex: 2, prevTerm: 1, terms: [2] });
    t.match(leader.raft.status(), {
      role: 'follower',
      configuration: { voters: [1, 2, 3], learners: [4], outgoing: null },
      configurationIndex: 2,
    });
    t.end();
  },
);

t.test(
  '6 a restart recovers the configuration from the log, even from before the loaded tail, and is refused without it',
  (t) => {
    const configurations = [
      { index: ix(2), configuration: joint([1, 2, 3], [1, 2, 4]) },
      { index: ix(3), configuration: configurationOf(1, 2, 4) },
    ];
    const init = initOf({ id: 4, log: [1, 1, 1, 1, 1], commit: 2 });
    const tail = init.tail.map((logEntry) => {
      const found = configurations.find(({ index }) => index === logEntry.index);
      return found === undefined
        ? logEntry
        : configurationEntry(logEntry.index, 1, found.configuration);
    });
    const { configurations: _left, ...withoutConfigurations } = init;

    // The tail is the newest `count` of the five entries, which a restart loads into memory.
    for (const count of [1, 2, 3, 4, 5]) {
      const raft = new Raft({ ...init, tail: tail.slice(-count), configurations }, OPTIONS);
      t.match(raft.status(), { configuration: configurationOf(1, 2, 4), configurationIndex: 3 });
      t.same(
        [0, 1, 2, 3, 5].map((index) => raft.configurationAt(ix(index))?.outgoing),
        [null, null, ids(1, 2, 3), null, null],
      );
      if (count < 5)
        t.throws(() => new Raft({ ...withoutConfigurations, tail: tail.slice(-count) }, OPTIONS), {
          name: 'RangeError',
          message: /configurations are needed/,
        });
    }

    t.match(
      new Raft({ ...withoutConfigurations, tail }, OPTIONS).status(),
      { configurationIndex: 3 },
      'a complete tail is enough',
    );

    const startWith = (broken: Partial<typeof init>) => () =>
      new Raft({ ...init, tail, ...broken }, OPTIONS);
    t.throws(startWith({ configurations: [{ index: ix(9), configuration: configurationOf(1) }] }), {
      name: 'RangeError',
      message: /out of place/,
    });
    t.throws(startWith({ configurations: [{ index: ix(2), configuration: configurationOf() }] }), {
      name: 'RangeError',
      message: /at least one voter/,
    });
    t.throws(
      startWith({
        tail: tail.map((logEntry) =>
          logEntry.index === 2 ? { ...logEntry, data: text('?') } : logEntry,
        ),
      }),
      { name: 'RangeError', message: /decoded/ },
    );
    t.end();
  },
);

t.test('A42 a snapshot carries exactly the configuration at its index', (t) => {
  const solo = new Solo({ id: 2, instantDisk: true, log: [1] });
  appendEntries(solo, {
    from: 1,
    term: 1,
    prevIndex: 1,
    prevTerm: 1,
    entries: [entry(2, 1), configurationEntry(3, 1, joint([1, 2, 3], [1, 2, 4])), entry(4, 1)],
    commit: 4,
  });
  t.equal(solo.raft.status().applied, 4);

  const meta = (index: number, configuration: Configuration) => ({
    index: ix(index),
    term: tm(1),
    configuration,
  });
  // A compaction must not claim a configuration that the log does not have at that index.
  const other = new Solo({ id: 2, instantDisk: true, log: [1, 1], commit: 2 });
  t.throws(
    () => other.step({ type: 'compacted', meta: meta(2, configurationOf(1, 2, 4)) }),
    InvariantError,
  );

  // Compact up to an index before the configuration in entry 3, and then beyond it.
  t.equal(solo.step({ type: 'compacted', meta: meta(2, configurationOf(1, 2, 3)) }).code, 'ok');
  t.match(solo.raft.status(), { configurationIndex: 3 });

  t.equal(solo.step({ type: 'compacted', meta: meta(4, joint([1, 2, 3], [1, 2, 4])) }).code, 'ok');
  t.match(solo.raft.status(), { configurationIndex: 4, configuration: { outgoing: [1, 2, 3] } });
  t.equal(solo.raft.configurationAt(ix(2)), null);

  // A server that lacks the entries adopts the snapshot's configuration.
  const behind = new Solo({ id: 2, instantDisk: true, log: [1] });
  t.equal(
    behind.receive(1, {
      type: 'installSnapshot',
      term: 1,
      snapshot: meta(5, configurationOf(1, 2, 4)),
    }).code,
    'ok',
  );
  t.match(behind.raft.status(), { configuration: configurationOf(1, 2, 4), configurationIndex: 5 });

  // A log that matches the snapshot keeps its later entries and configurations. A snapshot that
  // contradicts it is refused.
  const kept = new Solo({ id: 2, instantDisk: true, log: [1] });
  appendEntries(kept, {
    from: 1,
    term: 1,
    prevIndex: 1,
    prevTerm: 1,
    entries: [entry(2, 1), configurationEntry(3, 1, joint([1, 2, 3], [1, 2, 4]))],
  });
  t.equal(
    kept.receive(1, { type: 'installSnapshot', term: 1, snapshot: meta(2, configurationOf(7)) })
      .code,
    'ignored',
  );
  t.equal(
    kept.receive(1, {
      type: 'installSnapshot',
      term: 1,
      snapshot: meta(2, configurationOf(1, 2, 3)),
    }).code,
    'ok',
  );
  t.match(kept.raft.status(), { lastIndex: 3, configurationIndex: 3 });
  t.end();
});

t.test('A42 servers that catch up by snapshot and by log agree on the membership', (t) => {
  const network = new Network({ count: 5, configuration: voters(3) });
  const leader = network.elect();
  network.propose(leader.id, 'a', 'b', 'c');
  network.settle();

  t.equal(network.change(leader.id, [1, 2, 3, 4]).code, 'proposed');
  network.finishChange();

  network.propose(leader.id, 'd', 'e');
  network.settle();
  const { commit } = leader.raft;
  network.compact(leader.id, commit - 1);

  t.equal(network.change(leader.id, [1, 2, 3, 4, 5]).code, 'proposed');
  t.same(network.finishChange().raft.status().configuration, configurationOf(1, 2, 3, 4, 5));
  network.tick(ELECTION_TICKS);
  t.ok(network.at(5).disk.base.index > 0, 'server 5 caught up by snapshot');
  t.same(network.at(5).machine, leader.machine);
  for (const server of network.servers)
    t.same(server.raft.status().configuration, configurationOf(1, 2, 3, 4, 5));

  // Restart with only one entry in memory.
  network.crash(5);
  network.restart(5, 1);
  t.same(network.at(5).raft.status().configuration, configurationOf(1, 2, 3, 4, 5));
  t.end();
});

t.test('an empty server that waits to be added never campaigns', (t) => {
  const solo = new Solo({ id: 4, instantDisk: true, configuration: UNKNOWN_CLUSTER });
  solo.tick(20 * ELECTION_TICKS);
  t.match(solo.raft.status(), { role: 'follower', term: 0, configuration: UNKNOWN_CLUSTER });
  t.same(solo.sent, []);
  t.equal(solo.step({ type: 'campaign' }).code, 'ignored');
  t.end();
});

t.test('an invalid or undecodable configuration crashes no server', (t) => {
  const solo = new Solo({ id: 2, instantDisk: true, log: [1] });
  const bad: Entry[] = [
    configurationEntry(2, 1, configurationOf()),
    configurationEntry(2, 1, { ...configurationOf(1, 2), learners: ids(2) }),
    { ...configurationEntry(2, 1, configurationOf(1)), data: text('no') },
    {
      ...configurationEntry(2, 1, configurationOf(1)),
      data: encodeConfiguration(configurationOf(1)).subarray(1),
    },
  ];

  for (const badEntry of bad)
    t.equal(
      appendEntries(solo, {
        from: 1,
        term: 1,
        prevIndex: 1,
        prevTerm: 1,
        entries: [badEntry, entry(3, 1)],
      }).code,
      'ignored',
    );
  t.equal(solo.raft.lastIndex, 1);
  t.end();
});

t.test('configurations written by an older version are read correctly', (t) => {
  // A flag for "joint", and then three lists: voters, outgoing voters and learners. Each list is a
  // count of two bytes, followed by ids of four bytes.
  const old = Uint8Array.from([
    1, 0, 2, 0, 0, 0, 1, 0, 0, 0, 2, 0, 1, 0, 0, 0, 3, 0, 1, 0, 0, 0, 9,
  ]);
  t.same(decodeConfiguration(old), joint([3], [1, 2], [9]));
  t.same(
    encodeConfiguration(joint([3], [1, 2], [9])),
    old,
    'configurations that the older version supports keep its encoding',
  );
  t.same(encodeConfiguration(configurationOf(7)), Uint8Array.from([0, 0, 1, 0, 0, 0, 7, 0, 0]));

  const full: Configuration = {
    ...configurationOf(1, 2, 5),
    learners: ids(4),
    next: { voters: ids(1, 4, 5), learners: ids(2) },
  };
  t.same(decodeConfiguration(encodeConfiguration(full)), full);
  // The first byte has an unknown flag.
  t.throws(() => decodeConfiguration(Uint8Array.from([8, 0, 0, 0, 0])), { code: 'range' });
  t.end();
});
