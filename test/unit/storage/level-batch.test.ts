import t from '../../exact-tap.js';
import { createBatches } from '../../../storage/level-batch.js';

t.test(
  'batches copy what they get, also side by side and beyond their reused memory',
  async (t) => {
    const written: string[][] = [];
    const begin = createBatches(async (operations) => {
      written.push(
        operations.map((each) =>
          each.type === 'del'
            ? `${each.key}`
            : `${each.key}=${each.value[0]}..${each.value.at(-1)} (${each.value.length >> 20} MiB)`,
        ),
      );
    });
    const [key, value] = [Buffer.alloc(1), Buffer.alloc(3 << 20)];
    for (const round of ['new', 'reused']) {
      const [first, second] = [begin(), begin()];
      first.put(key.fill('a'), value.fill(1));
      second.put(key.fill('b'), value.fill(2));
      first.put(key.fill('c'), value.fill(3));
      second.delete(key.fill('d'));
      key.fill(0);
      value.fill(0);
      await Promise.all([first.write(true), second.write(false)]);
      t.same(
        written.splice(0),
        [
          ['a=1..1 (3 MiB)', 'c=3..3 (3 MiB)'],
          ['b=2..2 (3 MiB)', 'd'],
        ],
        round,
      );
    }
  },
);
