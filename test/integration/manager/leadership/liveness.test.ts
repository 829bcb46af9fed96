/**
 * How the leader decides which nodes are alive. `due(nowMs)` returns the nodes to declare lost. If
 * most nodes fall silent at once, the network is the likely cause, so a "brake" delays their loss
 * by a grace period.
 *
 * The last argument of a call is the time in milliseconds. A *session* numbers one registration of
 * a node. A *verdict* is the log entry that declares a node lost. `silent` returns the sessions
 * that a leader passes on to its successor, which hands them to `begin`.
 */

import { Liveness, MAX_LOSSES_AT_ONCE } from '../../../../src/manager/leadership/nodes/liveness.ts';
import { type NodeId, nodeId, session } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';

const names = (lost: readonly { nodeId: NodeId }[]): string[] => lost.map((node) => node.nodeId);

t.test('liveness: the lease counts from the last message in the current session', async (t) => {
  const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
  liveness.admit(nodeId('a'), session(1), 0);
  liveness.admit(nodeId('b'), session(2), 0);

  liveness.recordHeartbeat(nodeId('a'), session(1), 5000);
  liveness.recordHeartbeat(nodeId('b'), session(1), 5000);
  t.same(names(liveness.due(5999)), []);
  t.same(
    liveness.due(6000),
    [{ nodeId: 'b', session: 2 }],
    'a message from an old session does not count',
  );
  t.same(names(liveness.due(6001)), [], 'each node is returned once');

  liveness.declarationFailed(nodeId('b'), session(2), 6100);
  t.same(names(liveness.due(7099)), []);
  t.same(
    names(liveness.due(7100)),
    ['b'],
    'a verdict that could not be written is repeated a second later',
  );
  t.same(names(liveness.due(9000)), [], 'and is returned once');

  // b reports before its verdict fails again, so its lease runs from 9,100. That of a ends at
  // 11,000.
  liveness.recordHeartbeat(nodeId('b'), session(2), 9000);
  liveness.declarationFailed(nodeId('b'), session(2), 9100);
  t.same(names(liveness.due(11_100)), ['a']);

  // a returns, with a lease until 17,200.
  liveness.admit(nodeId('a'), session(1), 11_200);
  t.same(names(liveness.due(15_099)), []);
  t.same(
    names(liveness.due(15_100)),
    ['b'],
    'a node that reports before its verdict is written gets a new lease',
  );

  liveness.admit(nodeId('a'), session(1), 16_000);
  t.same(
    names(liveness.due(17_200)),
    ['a'],
    'admitting the same session again does not renew the lease',
  );

  liveness.declarationFailed(nodeId('a'), session(9), 17_300);
  liveness.remove(nodeId('a'));
  liveness.declarationFailed(nodeId('a'), session(1), 17_300);
  t.notOk(liveness.has(nodeId('a')), 'a removed node stays removed');
});

t.test(
  'liveness: a node waiting for its turn to register with a new leader does not count as silent',
  async (t) => {
    const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 0 });
    const node = (id: string, number: number) => ({ id: nodeId(id), session: session(number) });

    // `silent` and `late` were silent under the old leader, so they begin with half a lease.
    liveness.begin(
      [node('waiting', 1), node('gone', 2), node('silent', 3), node('late', 5)],
      new Set([session(3), session(5)]),
      0,
    );

    for (const id of ['waiting', 'late', 'unknown']) liveness.deferLease(nodeId(id), 2000);
    t.same(
      names(liveness.due(3000)),
      ['silent'],
      'a node that was silent keeps only the rest of its lease, unless it must wait',
    );
    t.same(names(liveness.due(6000)), ['gone']);
    t.same(names(liveness.due(7999)), []);
    t.same(names(liveness.due(8000)), ['waiting', 'late'], 'the lease begins with its turn');

    liveness.admit(nodeId('known'), session(4), 8000);
    liveness.deferLease(nodeId('known'), 9000);
    t.same(names(liveness.due(14_000)), ['known'], 'a registered node must renew its own lease');
  },
);

t.test('liveness: a stall of the leader does not count against leases', async (t) => {
  const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
  liveness.admit(nodeId('a'), session(1), 0);

  // The leader was stalled for the whole first minute.
  liveness.onStall(60_000, 60_000);
  t.same(names(liveness.due(65_999)), []);

  liveness.admit(nodeId('b'), session(2), 65_999);
  t.same(names(liveness.due(66_000)), ['a']);
  t.same(names(liveness.due(71_998)), []);
  t.same(
    names(liveness.due(71_999)),
    ['b'],
    'a node admitted after the stall gets exactly one lease',
  );
});

t.test(
  'liveness: a node that dies after a stall of the leader is lost in the usual time',
  async (t) => {
    for (const stalls of [1, 5]) {
      const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
      liveness.admit(nodeId('a'), session(1), 0);
      let nowMs = 0;
      for (let stall = 0; stall < stalls; stall += 1) {
        nowMs += 1000;
        liveness.recordHeartbeat(nodeId('a'), session(1), nowMs);
        nowMs += 30_000;
        // The event loop reads incoming messages before its timers detect the stall.
        liveness.recordHeartbeat(nodeId('a'), session(1), nowMs);
        liveness.onStall(30_000, nowMs);
      }

      t.same(names(liveness.due(nowMs + 5999)), [], `${stalls} stalls`);
      t.same(names(liveness.due(nowMs + 6000)), ['a'], `${stalls} stalls`);
    }
  },
);

t.test(
  'liveness: a new leader grants a full lease, and half a lease to nodes that were already silent',
  async (t) => {
    const old = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
    const nodes = ['a', 'b', 'c', 'd', 'e'].map((id, index) => ({
      id: nodeId(id),
      session: session(index + 1),
    }));
    old.begin(nodes, new Set(), 0);

    for (const { id, session } of nodes.slice(2)) old.recordHeartbeat(id, session, 2000);
    t.same(
      old.silent(3000),
      [],
      'nodes that never reached this leader are not silent: they may still be looking for it',
    );

    // a and b, which have the sessions 1 and 2, are last heard at 3,000.
    for (const { id, session } of nodes) old.recordHeartbeat(id, session, 3000);
    for (const { id, session } of nodes.slice(2)) old.recordHeartbeat(id, session, 4000);
    t.same([old.silent(4999), old.silent(5000)], [[], [1, 2]], 'after a third of a lease');

    for (const { id, session } of nodes.slice(2)) old.recordHeartbeat(id, session, 8000);
    t.same(names(old.due(9000)), ['a', 'b']);
    t.same(old.silent(9000), [1, 2], 'also while their verdict is being written');
    t.same(old.silent(12_000), [], 'all five are silent, which suggests a network fault');

    // A new leader begins at 20,000. It hears neither b, which was silent, nor c, which was not.
    const next = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
    next.begin(nodes, new Set([session(1), session(2)]), 20_000);
    t.same(next.silent(20_000), [1, 2], 'passed on at once');

    for (const { id, session } of nodes)
      if (id !== 'b' && id !== 'c') next.recordHeartbeat(id, session, 22_000);
    t.same(names(next.due(22_999)), []);
    t.same(names(next.due(23_000)), ['b'], 'half a lease');

    for (const { id, session } of nodes) if (id !== 'c') next.recordHeartbeat(id, session, 25_000);
    t.same(names(next.due(25_999)), []);
    t.same(names(next.due(26_000)), ['c'], 'a full lease');
  },
);

const withNodes = (count: number): Liveness => {
  const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
  for (let index = 0; index < count; index += 1)
    liveness.admit(nodeId(`n${index}`), session(index + 1), 0);
  return liveness;
};
/** Records a heartbeat of the nodes from index `from` up to, but not including, `to`. */
const hearFrom = (liveness: Liveness, from: number, to: number, nowMs: number): void => {
  for (let index = from; index < to; index += 1)
    liveness.recordHeartbeat(nodeId(`n${index}`), session(index + 1), nowMs);
};

t.test('liveness: the brake stays off if few nodes are silent', async (t) => {
  const two = withNodes(2);
  t.equal(two.due(6000).length, 2, 'the brake needs at least three silent nodes');

  const half = withNodes(6);
  hearFrom(half, 0, 3, 5000);
  t.equal(half.due(6000).length, 3, 'exactly half does not trigger the brake');
});

t.test('liveness: the brake delays the loss of nodes when most are silent at once', async (t) => {
  const most = withNodes(7);
  hearFrom(most, 0, 3, 5000);
  t.equal(most.due(6000).length, 0);
  t.match(most.warning(), /4 of 7 nodes fell silent at once/);
  hearFrom(most, 0, 3, 11_000);
  t.equal(most.due(11_999).length, 0);
  t.equal(most.due(12_000).length, 4, 'after one more lease they are lost anyway');
  t.equal(most.warning(), null);
});

t.test('liveness: the brake covers nodes that fall silent shortly after each other', async (t) => {
  const staggered = withNodes(10);
  // They fell silent within one heartbeat interval. The brake must also protect the first whose
  // lease expires.
  for (let index = 3; index < 10; index += 1) hearFrom(staggered, index, index + 1, index * 150);
  hearFrom(staggered, 0, 3, 5800);

  // n3 was last heard at 450, and n9 at 1,350, so their leases end at 6,450 and 7,350.
  t.same(staggered.due(6460), [], 'seven of ten have been silent for more than half a lease');

  hearFrom(staggered, 3, 8, 7000);
  t.same(staggered.due(7360), [], 'five have returned, and the other two still have time');
  t.same(staggered.silent(7360), [], 'a new leader would give those two a full lease');

  hearFrom(staggered, 0, 9, 13_000);
  t.same(staggered.due(13_349), []);
  t.same(names(staggered.due(13_350)), ['n9'], 'two leases after its last heartbeat');
});

t.test(
  'liveness: a brief outage gives grace only to the nodes that have not returned',
  async (t) => {
    const brief = withNodes(6);

    // This check notices that all nodes are silent.
    brief.due(4000);
    hearFrom(brief, 0, 5, 5000);
    t.same(brief.due(6000), [], 'an outage also counts if most return before any lease expires');
    hearFrom(brief, 1, 5, 10_000);
    t.same(names(brief.due(11_000)), ['n0'], 'a node that dies after its return has no grace');
  },
);

t.test('liveness: the warning ends when all nodes return', async (t) => {
  const back = withNodes(5);
  t.equal(back.due(6000).length, 0);
  hearFrom(back, 0, 5, 6500);
  t.equal(back.due(7000).length, 0);
  t.equal(back.warning(), null, 'all nodes returned');
});

/** Counts the entries that Map iterators yield during `run`. */
function countEntriesRead(run: () => void): number {
  const { values, entries } = Map.prototype;
  let read = 0;
  function counted<Item>(items: Iterable<Item>): MapIterator<Item> {
    return (function* () {
      for (const item of items) {
        read += 1;
        yield item;
      }
    })() as MapIterator<Item>;
  }

  Map.prototype.values = function (this: Map<unknown, unknown>) {
    return counted(values.call(this));
  };
  Map.prototype[Symbol.iterator] = function (this: Map<unknown, unknown>) {
    return counted(entries.call(this));
  };

  try {
    run();
  } finally {
    Map.prototype.values = values;
    Map.prototype[Symbol.iterator] = entries;
  }
  return read;
}

t.test('liveness: checking 10,000 healthy nodes reads only one of them', async (t) => {
  const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
  for (let index = 0; index < 10_000; index += 1)
    liveness.admit(nodeId(`n${index}`), session(index + 1), 0);

  let lost = 0;
  const read = countEntriesRead(() => {
    for (let look = 0; look < 100; look += 1) lost += liveness.due(1000).length;
  });

  t.same({ read, lost }, { read: 100, lost: 0 });
  t.equal(
    countEntriesRead(() => liveness.due(6000)),
    20_001,
    'the counter does see the brake, which reads all nodes twice',
  );
});

t.test('liveness: many nodes are lost in slices, after one outage grace period', async (t) => {
  const liveness = new Liveness({ leaseMs: 6000, outageGraceMs: 6000 });
  const ids = Array.from({ length: 2 * MAX_LOSSES_AT_ONCE + 1 }, (_, index) => nodeId(`n${index}`));
  for (const id of ids) liveness.admit(id, session(1), 0);
  // Four checks, one millisecond apart.
  const countSlices = (nowMs: number) => [0, 1, 2, 3].map((ms) => liveness.due(nowMs + ms).length);
  const slices = [MAX_LOSSES_AT_ONCE, MAX_LOSSES_AT_ONCE, 1, 0];

  t.same(countSlices(6000), [0, 0, 0, 0]);
  t.same(countSlices(12_000), slices);

  for (const id of ids) liveness.declarationFailed(id, session(1), 13_000);
  t.same(countSlices(14_000), slices, 'also when they are declared again');
});
