import t from '../../exact-tap.js';
import { ownHeap, trimHeapAtRest } from '../../../src/manager/heap-trim.js';
import { ManualClock } from '../../manual-clock.js';

const MIB = 1 << 20;

t.test('the heap is collected once after a load, and only where a pause is harmless', async (t) => {
  const clock = new ManualClock();
  const now = { commands: 0, liveMiB: 0, hasPeers: false, heapMiB: 100 };
  const stop = trimHeapAtRest(
    {
      commandsApplied: () => now.commands,
      liveBytes: () => now.liveMiB * MIB,
      hasPeers: () => now.hasPeers,
    },
    clock,
    {
      sizeBytes: () => now.heapMiB * MIB,
      collect: async () => {
        now.heapMiB = 30;
      },
    },
  );
  const heapAfter = async (change: Partial<typeof now>): Promise<number> => {
    Object.assign(now, change);
    await clock.advance(5000);
    return now.heapMiB;
  };
  t.equal(await heapAfter({ commands: 1000 }), 100, 'not under load');
  t.equal(await heapAfter({ hasPeers: true }), 100, 'not after a peer has joined');
  t.equal(await heapAfter({ hasPeers: false, liveMiB: 60 }), 100, 'not with a large backlog');
  t.equal(await heapAfter({ liveMiB: 1, commands: 1010 }), 30);
  t.equal(await heapAfter({ heapMiB: 40 }), 40, 'not for a small gain');
  t.equal(await heapAfter({ heapMiB: 50 }), 30);
  stop();
  t.equal(await heapAfter({ heapMiB: 100 }), 100, 'not after the stop');
});

t.test('a collection shrinks the real heap', async (t) => {
  const arrays = Array.from({ length: 4000 }, () => new Array(1024).fill(0.5));
  const before = ownHeap.sizeBytes();
  arrays.length = 0;
  // The inspector alone does not keep the event loop turning.
  const turning = setInterval(() => {}, 10);
  await ownHeap.collect().finally(() => clearInterval(turning));
  t.ok(ownHeap.sizeBytes() < before - 24 * MIB);
});
