/** An append that takes many election timeouts to arrive (docs/decisions/cluster.md#failover). */
import t from '../../support/exact-tap.ts';
import { Network, OPTIONS, sid } from '../../support/raft/network.ts';

const TRANSIT_TICKS = 5 * OPTIONS.electionTicks;

/** Elects a leader among three Raft cores. `raft` is the leader's core. */
function elect() {
  const network = new Network({ count: 3 });
  const { raft } = network.elect();

  /**
   * Ticks while the leader's messages stay on the wire, and all other messages are delivered. The
   * event `receiving` tells each server that part of a long message has arrived from `sender`.
   */
  function tickInTransit(ticks: number, sender = raft.id): void {
    const findNext = () => network.wire.findIndex(({ from }) => from !== raft.id);
    for (let count = 0; count < ticks; count++) {
      for (const { id } of network.servers) {
        network.step(id, { type: 'tick' });
        network.step(id, { type: 'receiving', server: sender });
      }
      while (findNext() >= 0) network.deliver(findNext());
    }
  }
  return { network, raft, term: raft.term, tickInTransit };
}

t.test('a leader stays while its append arrives, and sends no second copy', async (t) => {
  const { network, raft, term, tickInTransit } = elect();
  // Make the leader probe its peers, because a probe is an append that it may send again.
  for (const { id } of network.servers) raft.step({ type: 'unreachable', server: id });
  network.propose(raft.id, 'large');
  tickInTransit(TRANSIT_TICKS);

  t.same([raft.isLeader, network.leader()?.raft.term], [true, term]);
  // There is one append for each follower.
  t.equal(network.wire.filter(({ type }) => type === 'appendRequest').length, 2);

  network.settle();
  t.equal(raft.commit, raft.lastIndex);
});

t.test('a partly received append does not confirm a read', async (t) => {
  const { network, raft, tickInTransit } = elect();
  network.step(raft.id, { type: 'read', context: 1 });
  tickInTransit(OPTIONS.electionTicks - 1);
  const { role } = raft.state;
  t.equal(role.name === 'leader' && role.reads.length, 1, 'the read still waits for its round');
});

t.test(
  'bytes that arrive from another server do not count as hearing from the leader',
  async (t) => {
    const { network, raft, term, tickInTransit } = elect();
    tickInTransit(TRANSIT_TICKS, sid((raft.id % 3) + 1));
    t.notOk(raft.isLeader);
    t.ok((network.leader()?.raft.term ?? 0) > term);
  },
);

t.test('a leader whose bytes arrive, but who hears nobody, steps down', async (t) => {
  const { network, raft, tickInTransit } = elect();
  for (const { id } of network.servers) network.cut.add(`${id}>${raft.id}`);
  tickInTransit(OPTIONS.electionTicks);
  t.notOk(raft.isLeader);
});
