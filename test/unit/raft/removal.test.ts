import { isVoter, members, UNKNOWN_CLUSTER } from '../../../raft/index.js';
import t from '../../exact-tap.js';
import { appendEntries, configurationEntry, ids, joint, of, T } from './membership-helpers.js';
import { Network, Prng, sid, voters } from './network.js';
import { Solo } from './solo.js';

/** A removed server learns of its removal, and never leads again (trap A58). */

interface Way {
  readonly name: string;
  /** The initial members: voters, then learners. */
  readonly before: readonly [readonly number[], readonly number[]];
  /** The target membership, given the leader and another voter. */
  readonly to: (leader: number, other: number) => readonly [readonly number[], readonly number[]];
}
const without = (list: readonly number[], ...gone: number[]): number[] =>
  list.filter((one) => !gone.includes(one));
const WAYS: readonly Way[] = [
  {
    name: 'a follower is removed',
    before: [[1, 2, 3, 4, 5], []],
    to: (_, other) => [without([1, 2, 3, 4, 5], other), []],
  },
  {
    name: 'the leader removes itself',
    before: [[1, 2, 3, 4], []],
    to: (leader) => [without([1, 2, 3, 4], leader), []],
  },
  {
    name: 'leader and follower are removed at once',
    before: [[1, 2, 3, 4, 5], []],
    to: (leader, other) => [without([1, 2, 3, 4, 5], leader, other), []],
  },
  { name: 'one of two is removed', before: [[1, 2], []], to: (leader) => [[leader], []] },
  {
    name: 'a follower is replaced',
    before: [[1, 2, 3], [4]],
    to: (_, other) => [[...without([1, 2, 3], other), 4], []],
  },
  {
    name: 'the leader is replaced by a new server',
    before: [[1, 2, 3], []],
    to: (leader) => [[...without([1, 2, 3], leader), 4], []],
  },
  {
    name: 'a learner is removed',
    before: [
      [1, 2, 3],
      [4, 5],
    ],
    to: () => [[1, 2, 3], [5]],
  },
  {
    name: 'a follower is demoted',
    before: [[1, 2, 3, 4], []],
    to: (_, other) => [without([1, 2, 3, 4], other), [other]],
  },
  {
    name: 'the leader demotes itself',
    before: [[1, 2, 3], []],
    to: (leader) => [without([1, 2, 3], leader), [leader]],
  },
];

const RUNS = 20;

/** Lets time pass while messages are reordered, lost and duplicated. */
function shake(net: Network, random: Prng, ticks: number, done: () => boolean = () => false): void {
  for (let tick = 0; tick < ticks && !done(); tick += 1) {
    for (const server of net.servers) if (server.up) net.step(server.id, { type: 'tick' });
    for (let left = net.wire.length * 2; left > 0 && net.wire.length > 0; left -= 1) {
      const at = random.below(net.wire.length);
      if (random.chance(5) && net.wire[at]?.type !== 'state') net.wire.splice(at, 1);
      else net.deliver(at, net.wire[at]?.type !== 'state' && random.chance(5));
    }
  }
}

for (const way of WAYS) {
  t.test(
    `A58 ${way.name}: it learns of it under any leader, despite lost, duplicated or late messages, and never leads again`,
    (t) => {
      const [first, learners] = way.before;
      for (let seed = 1; seed <= RUNS; seed += 1) {
        const random = new Prng(seed);
        const net = new Network({
          count: 5,
          seed,
          configuration: { ...voters(first.length), learners: ids(...learners) },
        });
        const leader = net.elect();
        net.tick(T);
        const [other] = without(first, leader.id) as [number];
        const [wanted, listeners] = way.to(leader.id, other);
        const leaving = [...first, ...learners].filter((one) => !wanted.includes(one));
        const meanwhile = [
          'nothing',
          'it is cut off',
          'it is down',
          'the leader dies when it is done',
        ][seed % 4];
        const asked = () => {
          const now = net.leader();
          if (now !== null) net.change(now.id, wanted, listeners);
          const newest = net.checker.configurations.at(-1)?.configuration;
          return (
            newest?.outgoing === null &&
            newest.next === null &&
            newest.voters.join() === [...wanted].sort().join()
          );
        };
        // A server whose vote the joint step needs must stay up.
        const away =
          way.name !== 'one of two is removed' && leaving.length === 1 && leaving[0] !== leader.id
            ? (leaving[0] as number)
            : 0;
        if (away !== 0 && meanwhile === 'it is cut off') net.isolate(away);
        if (away !== 0 && meanwhile === 'it is down') net.crash(away);
        shake(net, random, 400, asked);
        if (!asked()) throw new Error(`seed ${seed}: the change was not done`);
        const last = net.leader();
        const dies =
          meanwhile === 'the leader dies when it is done' &&
          wanted.length > 2 &&
          last !== null &&
          wanted.includes(last.id);
        if (dies) net.crash(last.id);
        if (seed % 3 === 0) shake(net, random, random.below(6 * T));
        net.heal();
        if (away !== 0 && !net.at(away).up) net.restart(away);
        const informed = () =>
          leaving.every((one) => {
            const { removedAt, configuration } = net.at(one).raft.status();
            return listeners.includes(one)
              ? removedAt === 0 &&
                  configuration.learners.includes(sid(one)) &&
                  !isVoter(configuration, sid(one))
              : removedAt > 0;
          });
        // It may keep leading in its old term until it learns of the next one.
        const terms = net.servers.map((server) => server.raft.term);
        shake(net, random, 12 * T, () => {
          if (
            leaving.some(
              (one) =>
                net.at(one).raft.isLeader && net.at(one).raft.term > (terms[one - 1] as number),
            )
          )
            throw new Error(`seed ${seed}: a removed server leads, ${meanwhile}`);
          return informed();
        });
        if (!informed())
          throw new Error(
            `seed ${seed}: ${leaving} do not know it, ${meanwhile}: ${JSON.stringify(leaving.map((one) => net.at(one).raft.status()))}`,
          );
        // The cluster loses its leader once more: a removed server still does not stand for
        // election.
        if (wanted.length > 2 && !dies) net.crash(net.elect().id);
        shake(net, random, 6 * T, () => {
          if (leaving.some((one) => net.at(one).raft.status().role !== 'follower'))
            throw new Error(`seed ${seed}: a removed server campaigns`);
          return false;
        });
        if (
          net
            .elect()
            .raft.status()
            .progress.some(
              (peer) => !members(net.elect().raft.status().configuration).includes(peer.server),
            )
        )
          throw new Error(
            `seed ${seed}: the leader still sends to a server that knows that it is out`,
          );
      }
      t.pass(`${RUNS} runs`);
      t.end();
    },
  );
}

t.test(
  'A58 a server removed while it was down finds out when it returns, even after further changes and compaction',
  (t) => {
    for (const [role, configuration] of [
      ['voter', voters(4)],
      ['learner', { ...voters(3), learners: ids(4) }],
    ] as const) {
      const net = new Network({
        count: 5,
        configuration,
      });
      const leader = net.elect();
      net.tick(T);
      net.crash(4);
      for (const wanted of [
        [1, 2, 3],
        [1, 2, 3, 5],
        [leader.id, 5],
      ]) {
        t.equal(net.change(net.elect().id, wanted).code, 'proposed');
        net.changed();
      }
      net.propose(leader.id, 'a');
      net.settle();
      net.compact(leader.id, leader.raft.status().applied);
      net.tick(2 * T);
      net.restart(4);
      t.equal(net.at(4).raft.removedAt, 0);
      net.tick(4 * T);
      t.ok(net.at(4).raft.removedAt > 0, role);
      t.match(net.step(4, { type: 'campaign' }), { code: 'ignored' });
    }
    t.end();
  },
);

t.test('A58 a server ignores a removal notice that is older than the entry that added it', (t) => {
  // Added by entry 3 of term 2, which is committed; a later entry of its own may still be replaced.
  const added = [
    configurationEntry(1, 1, of(1, 2)),
    configurationEntry(2, 2, { ...of(1, 2), learners: ids(3) }),
    configurationEntry(3, 2, joint([1, 2], [1, 2, 3])),
  ];
  for (const [index, indexTerm, code] of [
    [1, 1, 'ignored'],
    [2, 2, 'ignored'],
    [3, 3, 'ok'],
    [2, 3, 'ok'],
    [9, 2, 'ok'],
  ] as const) {
    const solo = new Solo({ id: 3, eager: true, configuration: UNKNOWN_CLUSTER });
    appendEntries(solo, 1, 3, 0, 0, added, 2);
    t.equal(
      solo.receive(2, { type: 'removed', term: 1, index, indexTerm }).code,
      code,
      `committed up to ${index} of term ${indexTerm}`,
    );
    t.equal(solo.raft.removedAt, code === 'ok' ? index : 0);
    t.equal(solo.raft.term, 3);
    // A server that is added again is a member again.
    appendEntries(solo, 1, 3, 3, 2, [configurationEntry(4, 3, of(1, 2, 3))], 4);
    t.equal(solo.raft.removedAt, 0);
  }
  t.end();
});

t.test('A58 a server that waits to be added, or is being added, is not removed', (t) => {
  const solo = new Solo({ id: 3, eager: true, configuration: UNKNOWN_CLUSTER });
  t.equal(solo.receive(2, { type: 'removed', term: 1, index: 7, indexTerm: 1 }).code, 'ignored');
  appendEntries(
    solo,
    1,
    1,
    0,
    0,
    [configurationEntry(1, 1, of(1, 2)), configurationEntry(2, 1, of(1))],
    2,
  );
  t.equal(solo.raft.removedAt, 0, 'these configurations precede its addition');
  t.equal(solo.receive(2, { type: 'removed', term: 1, index: 7, indexTerm: 1 }).code, 'ignored');
  solo.receive(1, { type: 'membershipRequest', term: 1 });
  const empty = new Solo({ id: 4, eager: true, configuration: UNKNOWN_CLUSTER });
  empty.receive(1, { type: 'membershipRequest', term: 1 });
  t.same(empty.take('removed'), [], 'a server without a cluster sends no removal notices');
  t.end();
});
