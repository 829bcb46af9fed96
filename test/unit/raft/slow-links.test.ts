/** An append that takes many election timeouts to arrive (docs/decisions/failover.md). */
import t from '../../exact-tap.js';
import { Network, OPTIONS, sid } from './network.js';

const LONG = 5 * OPTIONS.electionTicks;

function elect() {
  const net = new Network({ count: 3 });
  const { raft } = net.elect();
  /** Ticks while the leader's messages stay on the wire, and the others receive from `sender`. */
  function hold(ticks: number, sender = raft.id): void {
    const findNext = () => net.wire.findIndex(({ from }) => from !== raft.id);
    for (let count = 0; count < ticks; count++) {
      for (const { id } of net.servers) {
        net.step(id, { type: 'tick' });
        net.step(id, { type: 'receiving', server: sender });
      }
      while (findNext() >= 0) net.deliver(findNext());
    }
  }
  return { net, raft, term: raft.term, hold };
}

t.test('a leader stays while its append arrives, and sends no second copy', async (t) => {
  const { net, raft, term, hold } = elect();
  for (const { id } of net.servers) raft.step({ type: 'unreachable', server: id });
  net.propose(raft.id, 'large');
  hold(LONG);
  t.same([raft.isLeader, net.leader()?.raft.term], [true, term]);
  t.equal(net.wire.filter(({ type }) => type === 'appendRequest').length, 2);
  net.settle();
  t.equal(raft.commit, raft.lastIndex);
});

t.test('arriving bytes confirm no read', async (t) => {
  const { net, raft, hold } = elect();
  net.step(raft.id, { type: 'read', context: 1 });
  hold(OPTIONS.electionTicks - 1);
  const { role } = raft.state;
  t.equal(role.name === 'leader' && role.reads.length, 1, 'the read still waits for its round');
});

t.test('the bytes of another server keep no leader in office', async (t) => {
  const { net, raft, term, hold } = elect();
  hold(LONG, sid((raft.id % 3) + 1));
  t.notOk(raft.isLeader);
  t.ok((net.leader()?.raft.term ?? 0) > term);
});

t.test('a leader whose bytes arrive, but who hears nobody, steps down', async (t) => {
  const { net, raft, hold } = elect();
  for (const { id } of net.servers) net.cut.add(`${id}>${raft.id}`);
  hold(OPTIONS.electionTicks);
  t.notOk(raft.isLeader);
});
