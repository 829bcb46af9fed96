import t from '../../exact-tap.js';
import { Network, voters } from './network.js';

const options = { spareTailBytes: 300, maxTailBytes: 3000 };

/** Each entry costs 100 bytes. Returns the size of the leader's tail. */
function commit(net: Network, leader: number, count: number): number {
  for (let sent = 0; sent < count; sent++) {
    net.propose(leader, 'x'.repeat(36));
    net.settle();
  }
  return net.at(leader).raft.state.log.bytes;
}

t.test('a leader keeps a long tail only while a peer needs it', async (t) => {
  const net = new Network({ count: 3, options });
  const { id } = net.elect();
  const follower = (id % 3) + 1;
  t.equal(commit(net, id, 20), 300);
  t.equal(net.at(follower).raft.state.log.bytes, 300);
  net.isolate(follower);
  t.equal(commit(net, id, 20), 2000);
  t.equal(commit(net, id, 20), 3000);
  net.heal();
  net.tick(8);
  t.equal(commit(net, id, 1), 300);
  t.same(net.at(follower).machine, net.at(id).machine);
});

t.test('peers that join a lone leader get the entries that it no longer holds', async (t) => {
  const net = new Network({ count: 3, options, configuration: voters(1) });
  net.elect();
  t.equal(commit(net, 1, 20), 300);
  net.change(1, [1, 2, 3]);
  net.changed();
  net.tick(4);
  for (const id of [2, 3]) t.same(net.at(id).machine, net.at(1).machine);
});
