/** Each batch handles only a few megabytes, however large the tasks are. */

import type { Command } from '../../../../src/model/command.ts';
import { Replica } from '../../../support/cluster/replicas.ts';
import {
  add,
  array,
  cancel,
  deleteTask,
  job,
  retry,
  times,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const MIB = 1 << 20;
const ELEMENTS = 100;
const TASK_BYTES = 80_000;
const LARGE = {
  run: { type: 'exec', argv: ['true'], env: { DATA: 'x'.repeat(TASK_BYTES) } },
} as const;

/** Applies the command and then ticks, and returns how many bytes each of those batches writes. */
function measureWrites(replica: Replica, at: number, command: Command): number[] {
  const sizes: number[] = [];
  const { graph, deadlines } = replica.state;
  const hasWork = () => Math.min(graph.dueAt, deadlines.first?.at ?? Infinity) <= at;

  for (let next = command; next === command || hasWork(); next = { type: 'tick' }) {
    const before = new Set(replica.records.values());
    replica.applyUnchecked({ at, commands: [next] });
    replica.write();
    const written = replica.records.values().filter((record) => !before.has(record));
    sizes.push(written.reduce((sum, { length }) => sum + length, 0));
  }
  return sizes;
}

t.test('large elements are cancelled, retried and failed in small batches', async (t) => {
  const replica = new Replica();
  measureWrites(replica, 1, add(array('a', ELEMENTS, { ...LARGE, deadline: 1000 })));

  for (const [at, command] of [
    [2, cancel('a')],
    [3, retry('a')],
    [1000, { type: 'tick' }],
  ] as const) {
    const sizes = measureWrites(replica, at, command);
    const total = sizes.reduce((sum, size) => sum + size, 0);
    t.ok(Math.max(...sizes) < 2.5 * MIB, `${command.type}: a batch writes ${Math.max(...sizes)}`);
    t.equal(Math.round(total / (ELEMENTS * TASK_BYTES)), 1, 'each element is written once');
  }
  t.equal(replica.state.counts.failed, ELEMENTS);
});

t.test('deleting many members reads their large workflow once', async (t) => {
  const replica = new Replica();
  measureWrites(replica, 1, add(array('a', ELEMENTS, LARGE)));
  measureWrites(replica, 2, cancel('a'));
  // The newest pack is always in memory, so the array must not be in it.
  measureWrites(replica, 2, add(job('last')));
  measureWrites(replica, 2, cancel('last'));

  const { finished } = replica.state;
  const reads = t.capture(replica.records, 'get', replica.records.get);
  for (const id of times(ELEMENTS, (index) => `a:${index}`)) {
    finished.cache.packs.clear();
    replica.applyUnchecked({ at: 3, commands: [deleteTask(id)] });
  }
  t.ok(reads().length <= ELEMENTS + 1);
});
