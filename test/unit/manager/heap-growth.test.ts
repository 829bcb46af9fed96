/**
 * Which V8 flags a manager sets to slow down the growth of a small heap.
 *
 * A chooser is created with the user's own flags. Given a heap, it returns the flags to change.
 * `semi` is a semi-space of the young generation, `live` the live old objects, and `limit` the
 * maximum of the old generation.
 */
import { createFlagChooser, NEWEST_RELEASE } from '../../../src/manager/heap-growth.ts';
import t from '../../support/exact-tap.ts';

const MEBI = 1 << 20;
const NODE_RELEASE = 26;
const [SLOW_YOUNG_GROWTH, SLOW_OLD_GROWTH] = [
  '--semi-space-growth-factor=1',
  '--heap-growing-percent=50',
];

/** The figures of a heap, given in MiB. */
const heap = ({ semi = 8, live = 40, limit = 4096 } = {}) => ({
  semiSpaceBytes: semi * MEBI,
  liveBytes: live * MEBI,
  peakOldBytes: live * MEBI,
  oldLimitBytes: limit * MEBI,
});

t.test('the flags follow the size of the heap, and are set only when they change', async (t) => {
  const choose = createFlagChooser('', NODE_RELEASE);
  t.same(choose(heap({ semi: 4, live: 20 })), [], 'a new process');
  t.same(choose(heap()), [SLOW_YOUNG_GROWTH, SLOW_OLD_GROWTH]);
  t.same(choose(heap()), []);

  // V8's defaults return: the factor 2 when the semi-space is small for the state, and the
  // percentage 0 above 256 MiB of live objects.
  t.same(choose(heap({ live: 60 })), ['--semi-space-growth-factor=2']);
  t.same(choose(heap({ live: 200, semi: 16 })), [], 'a backlog of some 400,000 tasks');
  t.same(choose(heap({ live: 300, semi: 64 })), ['--heap-growing-percent=0']);

  t.same(choose(heap()), [SLOW_YOUNG_GROWTH, SLOW_OLD_GROWTH], 'the backlog is gone');
  t.same(choose(heap({ semi: 1 })), ['--semi-space-growth-factor=2'], 'V8 has shrunk it at rest');
});

t.test('a heap with a low limit does not grow faster than by default', async (t) => {
  t.same(createFlagChooser('', NODE_RELEASE)(heap({ limit: 256 })), [SLOW_YOUNG_GROWTH]);
});

t.test("the user's flags win", async (t) => {
  for (const [flags, expected] of [
    ['--max-semi-space-size=64', [SLOW_OLD_GROWTH]],
    ['--heap-growing-percent=300', [SLOW_YOUNG_GROWTH]],
    ['--max-old-space-size=2656', [SLOW_YOUNG_GROWTH, SLOW_OLD_GROWTH]],
  ] as const)
    t.same(createFlagChooser(flags, NODE_RELEASE)(heap()), expected, flags);
});

t.test('every supported release gets the flags, and an unknown one gets none', async (t) => {
  t.equal(NEWEST_RELEASE, NODE_RELEASE);
  t.same(createFlagChooser('', NEWEST_RELEASE + 1)(heap()), []);
});
