/** The tail is the newest part of the log, which a server keeps in memory. */

import t from '../../support/exact-tap.ts';
import { Network, voters } from '../../support/raft/network.ts';

// A server keeps `spareTailBytes` in any case, and up to `maxTailBytes` for a peer that lags.
const options = { spareTailBytes: 300, maxTailBytes: 3000 };

/** Commits `count` entries that cost 100 bytes each, and returns the size of the leader's tail. */
function tailBytesAfter(network: Network, leader: number, count: number): number {
  for (let sent = 0; sent < count; sent++) {
    // An entry costs its data plus 64 bytes.
    network.propose(leader, 'x'.repeat(36));
    network.settle();
  }
  return network.at(leader).raft.state.log.bytes;
}

t.test('a leader keeps a long tail only while a peer needs it', async (t) => {
  const network = new Network({ count: 3, options });
  const { id } = network.elect();
  const follower = (id % 3) + 1;
  t.equal(tailBytesAfter(network, id, 20), 300);
  t.equal(network.at(follower).raft.state.log.bytes, 300);

  // The follower misses 2,000 bytes, and then 4,000, which is more than the maximum.
  network.isolate(follower);
  t.equal(tailBytesAfter(network, id, 20), 2000);
  t.equal(tailBytesAfter(network, id, 20), 3000);

  network.heal();
  network.tick(8);
  t.equal(tailBytesAfter(network, id, 1), 300);
  t.same(network.at(follower).machine, network.at(id).machine);
});

t.test('peers that join a lone leader get the entries that it no longer holds', async (t) => {
  const network = new Network({ count: 3, options, configuration: voters(1) });
  network.elect();
  t.equal(tailBytesAfter(network, 1, 20), 300);

  network.change(1, [1, 2, 3]);
  network.finishChange();
  network.tick(4);
  for (const id of [2, 3]) t.same(network.at(id).machine, network.at(1).machine);
});
