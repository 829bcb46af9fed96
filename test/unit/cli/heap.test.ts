/** How much a manager's heap may grow between two full garbage collections. */
import t from '../../exact-tap.js';
import { growingPercent } from '../../../src/cli/lib/heap.js';

const MIB = 1 << 20;

t.test(
  "the heap may grow by about 200 MiB at any size, until V8's own policy takes over",
  async (t) => {
    t.equal(growingPercent(10 * MIB), 400, 'never more than five times');
    t.equal(growingPercent(64 * MIB), 300);
    t.equal(growingPercent(192 * MIB), 100);
    t.equal(growingPercent(500 * MIB), 40);
    t.equal(growingPercent(600 * MIB), 0);
    for (let heap = 40 * MIB; heap < 512 * MIB; heap += MIB) {
      const grown = (heap * growingPercent(heap)) / 100;
      if (grown < 150 * MIB || grown > 230 * MIB)
        t.fail(`${heap / MIB} MiB may grow by ${grown / MIB}`);
    }
  },
);
