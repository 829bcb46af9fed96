/**
 * One batch may read only a limited number of packs (records of several tasks). Work on tasks that
 * are scattered over a backlog therefore takes several batches, the same on every replica.
 *
 * An unfinished pack has 16 tasks, and a batch may read 2 MiB of packs. With inputs of 2 kB, that
 * is fewer than 60 packs, so 150 tasks in different packs take three batches.
 */
import assert from 'node:assert/strict';
import type { Command } from '../../../src/model/command.ts';
import { epoch, nodeId, session, taskId } from '../../../src/model/ids.ts';
import { withOptions } from '../../../src/model/tasks/spec.ts';
import {
  handler,
  NEWEST_VERSION,
  Replica,
  register,
  submit,
} from '../../support/cluster/replicas.ts';
import { array, job } from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const COUNT = 150;
const RUN = { run: { ...handler, input: 'x'.repeat(2000) } };
const IDS = Array.from({ length: COUNT }, (_, index) => taskId(`t${index}`));
const NODE = nodeId('n');
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

/** One replica holds all its texts. The other is restarted before each batch, and holds none. */
function open() {
  const replicas = [new Replica(), new Replica()] as const;
  const [live, restarted] = replicas;
  for (const { state } of replicas) state.version = NEWEST_VERSION;
  const apply = (at: number, commands: Command[] = []) =>
    replicas.map((replica) => replica.applyUnchecked({ at, commands }).outcomes)[0];
  apply(1, [{ type: 'updateSettings', settings: { maxStateBytes: 32 << 20 } }]);

  return {
    state: live.state,
    apply,
    /** Submits each of IDS with `gap` other tasks behind it. */
    scatter(create: (id: string) => Command, gap = 16): void {
      const others = (id: string) =>
        Array.from({ length: gap }, (_, n) => submit(`${id}-${n}`, RUN));
      apply(
        1,
        IDS.flatMap((id) => [create(id), ...others(id)]),
      );
    },
    /** Applies batches until `count` is 0, and returns how much each has lowered it. */
    drain(count: (state: Replica['state']) => number, first: Command[] = []): number[] {
      const steps: number[] = [];
      for (let left = count(live.state); left > 0 && steps.length < 10; left = count(live.state)) {
        restarted.take();
        restarted.durable();
        restarted.state = restarted.restore();
        // Only the first batch has commands. At 5000 ms, all deadlines and sleeps are over.
        apply(5000, first.splice(0));
        assert.equal(count(restarted.state), count(live.state), 'the replicas agree');
        steps.push(left - count(live.state));
      }
      return steps;
    },
  };
}

const countUnfinished = ({ tasks }: Replica['state']) => IDS.filter((id) => tasks.has(id)).length;
const withDeadline = (id: string): Command => ({
  type: 'submit',
  task: withOptions(job(id, RUN), { deadline: 1000 }),
});

for (const [what, gap, batches] of [
  ['scattered overdue tasks take several batches', 16, 3],
  ['neighbours take one', 0, 1],
] as const)
  t.test(what, async (t) => {
    const { scatter, drain } = open();

    scatter(withDeadline, gap);
    t.equal(drain(countUnfinished).length, batches);
  });

t.test('an overdue task that waits for its batch does not start', async (t) => {
  const { scatter, apply, state } = open();
  scatter(withDeadline);

  // t149 is overdue, and its neighbour has no deadline. The epoch 0 means "not assigned".
  const pairs = ['t149', 't149-0'].map((id) => ({ taskId: taskId(id), nodeId: NODE }));
  t.match(
    apply(5000, [register('n', { capacity: { slots: 2 } }), { type: 'assign', pairs }])?.[1],
    { epochs: [0, 1] },
  );
  t.equal(state.tasks.get(taskId('t149'))?.status.state, 'pending');
});

t.test('the scattered dependents of a task end in several batches', async (t) => {
  const { scatter, drain, apply } = open();
  apply(1, [submit('root')]);
  const links = { dependsOn: [taskId('root')] };
  scatter((id) => ({ type: 'submit', task: withOptions(job(id, RUN), { links }) }));

  t.equal(drain(countUnfinished, [cancel('root')]).length, 3);
});

t.test('scattered sleeps end in several batches', async (t) => {
  const { scatter, drain, apply, state } = open();
  scatter((id) => submit(id, RUN));

  const write = {
    seq: 1,
    values: [],
    entries: [{ kind: 'sleep', name: 'nap', delay: 1000 }],
  } as const;
  const items = IDS.map(
    (id, n) =>
      ({ taskId: id, epoch: epoch(n + 1), state: 'running', progress: null, write }) as const,
  );
  apply(1, [
    register('n', { capacity: { slots: COUNT } }),
    { type: 'assign', pairs: IDS.map((id) => ({ taskId: id, nodeId: NODE })) },
  ]);
  apply(1, [
    { type: 'report', nodeId: NODE, session: session(state.nodes.get(NODE)?.session ?? 0), items },
  ]);

  t.same(
    // This counts 1 while any sleep is still due, so it drops only in the third batch.
    drain(({ histories }) => Number(histories.dueAt <= 5000)),
    [0, 0, 1],
  );
});

t.test('the retry of members that have ended far apart takes several batches', async (t) => {
  const { drain, apply } = open();
  apply(1, [{ type: 'submit', task: array('a', COUNT) }]);
  const members = IDS.map((_, index) => taskId(`a:${index}`));
  const others = (id: string) =>
    Array.from({ length: 31 }, (_, n) => [submit(`o${n}${id}`), cancel(`o${n}${id}`)]).flat();
  apply(
    1,
    members.flatMap((id) => [cancel(id), ...others(id)]),
  );

  const countEnded = ({ tasks }: Replica['state']) => members.filter((id) => !tasks.has(id)).length;
  // Each member is in a finished pack of its own, and one batch can afford 128 of those.
  t.same(drain(countEnded, [{ type: 'retry', taskId: taskId('a') }]), [128, 22]);
});
