/** When a manager collects garbage by itself, and gives memory back to the system. */
import { ownHeap, trimHeap } from '../../../src/manager/heap-trim.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const MIB = 1 << 20;

t.test('the heap is collected once after a load, and only where a pause is harmless', async (t) => {
  const clock = new ManualClock();
  // `commands` counts all applied commands, and more than 50 new ones in 5 s are a load. In this
  // fake heap, `heapMiB` falls to 30 when it is shrunk, and `oldMiB` to 20 when it is collected.
  const current = { commands: 0, liveMiB: 0, hasPeers: false, heapMiB: 100, oldMiB: 20 };
  const stop = trimHeap(
    {
      commandsApplied: () => current.commands,
      liveBytes: () => current.liveMiB * MIB,
      hasPeers: () => current.hasPeers,
    },
    clock,
    {
      sizeBytes: () => current.heapMiB * MIB,
      oldBytes: () => current.oldMiB * MIB,
      collect: async () => {
        current.oldMiB = 20;
      },
      shrink: async () => {
        current.heapMiB = 30;
      },
    },
  );

  /** Changes the figures, lets the next check run, and returns the size of the heap in MiB. */
  const heapAfter = async (change: Partial<typeof current>): Promise<number> => {
    Object.assign(current, change);
    await clock.advance(5000);
    return current.heapMiB;
  };

  t.equal(await heapAfter({ commands: 1000 }), 100, 'not under load');
  t.equal(await heapAfter({ hasPeers: true }), 100, 'not after a peer has joined');
  t.equal(await heapAfter({ hasPeers: false, liveMiB: 170 }), 100, 'not with a huge backlog');
  t.equal(await heapAfter({ liveMiB: 1, commands: 1010 }), 30);
  // Another shrinking needs a growth of more than 16 MiB.
  t.equal(await heapAfter({ heapMiB: 40 }), 40, 'not for a small gain');
  t.equal(await heapAfter({ heapMiB: 50 }), 30);

  // The garbage is first 30 MiB, and then 40 MiB.
  await heapAfter({ commands: 2000, oldMiB: 50 });
  t.equal(current.oldMiB, 50);
  await heapAfter({ commands: 3000, oldMiB: 60 });
  t.equal(current.oldMiB, 20, 'under load, garbage is collected at 32 MiB');

  await heapAfter({ commands: 4000, oldMiB: 60, liveMiB: 120 });
  t.equal(current.oldMiB, 60, 'but not with a large backlog');
  // The growth must now exceed a third of the 120 MiB that are live.
  t.equal(await heapAfter({ heapMiB: 60 }), 60, 'whose heap is shrunk only for a larger gain');
  t.equal(await heapAfter({ heapMiB: 80 }), 30);

  stop();
  t.equal(await heapAfter({ heapMiB: 100 }), 100, 'not after the stop');
});

for (const [method, figure] of [
  ['collect', 'oldBytes'],
  ['shrink', 'sizeBytes'],
] as const)
  t.test(`${method} lowers ${figure} of the real heap, without a warning`, async (t) => {
    const warnings: Error[] = [];
    process.once('warning', (warning) => warnings.push(warning));
    // A collection alone does not keep the event loop turning.
    const keepAlive = setInterval(() => {}, 10);
    t.teardown(() => clearInterval(keepAlive));

    // About 32 MB, which become garbage below.
    const arrays = Array.from({ length: 4000 }, () => new Array(1024).fill(0.5));
    await ownHeap.shrink();
    const before = ownHeap[figure]();

    arrays.length = 0;
    await ownHeap[method]();

    t.ok(ownHeap[figure]() < before - 24 * MIB);
    t.same(warnings, []);
  });
