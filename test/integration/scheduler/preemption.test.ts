/**
 * Urgent work gets room by stopping preemptible jobs, which lose as little as possible. The tests
 * write `+a` for the start of task `a`, and `-a` for its stop. `u`, `v` and `w` are urgent tasks.
 */

import assert from 'node:assert/strict';
import { canPlace } from '../../../src/cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { Command } from '../../../src/model/command.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { chooseVictims, sumLoss } from '../../../src/scheduler/capacity/preemption-victims.ts';
import { explain } from '../../../src/scheduler/explain/explain.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { watchPasses } from '../../simulation/checkers/placement.ts';
import { getLaterLoad, isBeingStopped, mayStop } from '../../simulation/checkers/preemption.ts';
import { bare, Cluster, item, register, submit } from '../../support/cluster/replicas.ts';
import { assign, cancel, type Options, setQueue } from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { isQuick } from '../../support/slow.ts';

const LOW = { preemptible: true, priority: -1 };
const slots = (count: number) => ({ resources: { slots: count } });

class BusyCluster extends Cluster {
  /** Fills each node with its jobs, which are LOW by default and start a second apart, in order. */
  constructor(nodes: Record<string, Record<string, Options>>) {
    super();
    for (const [node, jobs] of Object.entries(nodes)) {
      const total = Object.values(jobs).reduce((sum, job) => sum + (job.resources?.slots ?? 1), 0);
      this.register(node, { capacity: { slots: total } });
      for (const [id, options] of Object.entries(jobs)) {
        this.apply(submit(id, { ...LOW, ...options }), assign(id, node));
        this.wait(1000);
      }
    }
  }

  /** Lets the leader act after these commands. Returns `+id` for each start, `-id` for each stop. */
  after(...commands: Command[]): string[] {
    this.apply(...commands, { type: 'tick' });
    const starts = this.#placeAll();
    const stops = this.scheduler.preemptions.plan().flatMap((command) => {
      this.one(command, 'ok');
      return command.victims.map((victim) => `-${victim.taskId}`);
    });
    return [...starts, ...stops.sort(), ...this.#placeAll()];
  }

  /** Reports the end of an attempt, and lets the leader act. */
  end(id: string, state: 'released' | 'succeeded' = 'released'): string[] {
    this.report(id, state);
    return this.after();
  }

  /** The attempt does not stop in time. Then the leader acts. */
  hang(id: string): string[] {
    return this.after({
      type: 'timeoutAttempt',
      taskId: taskId(id),
      epoch: this.task(id).status.epoch,
    });
  }

  failOver(): void {
    this.leader.restart();
    this.scheduler.detach();
  }

  #placeAll(): string[] {
    const starts = Object.keys(this.place()).map((id) => `+${id}`);
    return this.scheduler.hasMore ? [...starts, ...this.#placeAll()] : starts;
  }
}

t.test('only a higher priority stops a job, and only one that allows it', async (t) => {
  const cluster = new BusyCluster({
    n: { low: {}, plain: { preemptible: false }, once: { maxAttempts: 1 }, undo: {} },
  });
  // With a stored step, `undo` has work to undo after the cancel below.
  cluster.write('undo', [{ kind: 'step', name: 's', payload: '1' }]);

  t.same(cluster.after(cancel('undo'), submit('equal', { priority: -1, queue: 'other' })), []);
  t.same(cluster.wait(86_400_000).after(), [], 'neither fairness nor age stops a job');

  t.same(cluster.after(submit('a'), submit('b')), ['-low']);
  t.same(cluster.end('low'), ['+a']);
});

t.test('nothing is stopped for work that could not start', async (t) => {
  const cluster = new BusyCluster({
    n: { a: {}, b: {}, c: {}, plain: { preemptible: false, queue: 'full' } },
  });
  cluster.apply(setQueue('full', { concurrency: 1 }), setQueue('one', { concurrency: 1 }), {
    type: 'pause',
    queue: 'paused',
  });

  const cases: Options[] = [
    slots(4),
    { secrets: ['S'] },
    { delay: 9000 },
    { queue: 'full' },
    { queue: 'paused' },
  ];
  for (const [i, options] of cases.entries())
    t.same([cluster.after(submit(`u${i}`, options)), cluster.after(cancel(`u${i}`))], [[], []]);

  // The queue's limit lets only `x` start, so only one job is stopped.
  t.same(cluster.after(submit('x', { queue: 'one' }), submit('y', { queue: 'one' })), ['-c']);
  t.same(
    cluster.after(submit('z', { queue: 'one', priority: 9, ...slots(0) })),
    [],
    'x keeps its start',
  );
  t.same(cluster.end('c'), ['+x']);
});

t.test('the node and the victims lose the least work', async (t) => {
  // A job loses its size times its running time: `old` 2 × 4 s, `a` 3 s, `b` 2 s, `wide` 8 × 1 s.
  const open = () => new BusyCluster({ m: { old: slots(2) }, n: { a: {}, b: {}, wide: slots(8) } });
  t.same(open().after(submit('u', slots(2))), ['-a', '-b']);
  t.same(open().after(submit('u', slots(3))), ['-wide']);

  const cluster = open();
  cluster.write('old', [], { values: [{ name: 'page', payload: '1', seen: 0 }] });
  t.same(cluster.after(submit('u', slots(2))), ['-old'], 'work before a checkpoint is not lost');
});

t.test('no other set of victims loses less', async (t) => {
  const random = seededRandom(1);
  const draw = (max: number) => 1 + (random.uint32() % max);
  for (let round = 0; round < 60; round++) {
    const { state, apply } = bare();
    const size = (max: number) => ({ resources: { cpuMillis: draw(max), slots: draw(max) } });
    apply(register('n', { capacity: { cpuMillis: 20, slots: 20 } }), submit('u', size(20)));
    for (let i = 0; i < 8; i++) apply(submit(`t${i}`, size(4)), assign(`t${i}`));
    const [node, needed] = [state.nodes.get(nodeId('n')), state.tasks.get(taskId('u'))];
    assert.ok(node && needed);
    const candidates = Array.from(node.assigned.values(), (task) => ({ task, loss: draw(100) }));

    // Try every set of victims, by brute force.
    const subsets = Array.from({ length: 2 ** candidates.length }, (_, bits) =>
      candidates.filter((_, i) => bits & (1 << i)),
    );
    const makesRoom = (victims: typeof candidates): boolean => {
      const stopped = victims.map(({ task }) => task);
      return canPlace(node, needed, getLaterLoad(node, stopped));
    };
    const losses = subsets.filter(makesRoom).map(sumLoss);

    const chosen = chooseVictims({ node, load: node }, needed, candidates) ?? [];
    t.equal(sumLoss(chosen), Math.min(...losses));
  }
});

t.test('room that is being freed counts, but only once', async (t) => {
  const cluster = new BusyCluster({ m: { leaving: { preemptible: false } }, n: { a: {}, b: {} } });
  t.same(cluster.after(cancel('leaving'), submit('u')), []);
  t.same(cluster.after(submit('v')), ['-b']);
  t.same([cluster.end('b'), cluster.end('leaving')], [['+v'], ['+u']]);
});

t.test('one wide victim makes room for two urgent tasks', async (t) => {
  const wide = new BusyCluster({ n: { a: slots(2), b: slots(2) } });
  t.same([wide.after(submit('u'), submit('v')), wide.end('b')], [['-b'], ['+u', '+v']]);
});

t.test('a victim starts again at once if its room is not needed any more', async (t) => {
  for (const change of [
    cancel('u'),
    { type: 'pause', queue: 'q' } as const,
    register('other', { capacity: { slots: 2 } }),
  ]) {
    const cluster = new BusyCluster({ n: { a: {}, b: {} } });
    t.same(
      [cluster.after(submit('u', { queue: 'q', ...slots(2) })), cluster.end('a')],
      [['-a', '-b'], []],
    );
    t.same(cluster.after(change), change.type === 'registerNode' ? ['+u', '+a'] : ['+a']);
    t.same(cluster.end('b'), ['+b']);
  }
});

t.test('room that becomes free goes to the urgent task', async (t) => {
  const cluster = new BusyCluster({ n: { plain: { preemptible: false } } });
  t.same(
    [cluster.after(submit('low', LOW), submit('u')), cluster.end('plain', 'succeeded')],
    [[], ['+u']],
  );
});

t.test('the room belongs to the waiting work, also under a new leader', async (t) => {
  const cluster = new BusyCluster({ n: { a: {}, b: {} } });
  t.same([cluster.after(submit('u', slots(2))), cluster.end('a')], [['-a', '-b'], []]);

  cluster.failOver();
  t.same(cluster.after(submit('higher', { priority: 9 })), []);

  const explainTask = (id: string) =>
    explain(cluster.state, cluster.task(id), { scheduler: cluster.scheduler });
  t.match(explainTask('higher').nodes, [
    { reasons: [{ detail: /being freed there is reserved for task u / }] },
  ]);
  t.match(explainTask('u').reservation, { nodeId: 'n', taskId: 'u' });
  t.match(explainTask('b'), {
    summary: /it is preempted/,
    facts: ['It was preempted 1 time, most recently for task u.'],
  });

  t.same(cluster.end('b'), ['+u']);
});

t.test('nothing is stopped while a node with room has yet to connect', async (t) => {
  const cluster = new BusyCluster({ n: { a: {} } });
  new Scheduler(cluster.state, { isConnected: (id) => id === 'n' }).attach();
  t.same(cluster.after(register('away', {}), submit('u')), []);
  t.same(cluster.after({ type: 'removeNode', nodeId: nodeId('away') }), ['-a']);
});

t.test('without preemptible jobs, other held room causes no search', async (t) => {
  const cluster = new BusyCluster({ n: { plain: { preemptible: false } } });
  cluster.after(submit('u'));

  // Hold room for `u` for another reason than a preemption.
  const { preemptions, reservations } = cluster.scheduler;
  for (const node of cluster.state.nodes.values())
    reservations.firm.add('newVolume', node, cluster.task('u'));
  t.same([preemptions.plan(), preemptions.visits], [[], 0]);
});

t.test('if a victim hangs, new ones are chosen only once', async (t) => {
  const cluster = new BusyCluster({ m: { a: {}, b: {} }, n: { c: {} } });
  t.same([cluster.after(submit('u')), cluster.hang('c')], [['-c'], ['-b']]);

  cluster.failOver();
  t.same([cluster.hang('b'), cluster.end('c')], [[], ['+u']]);
});

t.test('a victim keeps its attempts and its turn, and is safe after three stops', async (t) => {
  const cluster = new BusyCluster({ n: { a: { maxAttempts: 2 } } });
  cluster.submit('later', LOW);

  for (const id of ['u', 'v', 'w'])
    t.same([cluster.after(submit(id)), cluster.end('a'), cluster.end(id, 'succeeded')].flat(), [
      '-a',
      `+${id}`,
      '+a',
    ]);

  t.same(cluster.after(submit('x')), []);
  t.match(cluster.task('a').status, { attempt: 1, lostAttempts: 0, preemption: { count: 3 } });
});

/** Unless a stop is under way, no waiting task may have a node on which it could preempt. */
function assertNoTaskCouldPreempt(state: ClusterState, scheduler: Scheduler, seed: number): void {
  const tasks = [...state.tasks.values()];
  if (tasks.some((other) => isBeingStopped(other) || other.status.stuckAt > 0)) return;

  const pending = tasks.filter(
    ({ status, options }) => status.state === 'pending' && options.queue === 'free',
  );
  for (const waiting of pending) {
    for (const host of state.nodes.values()) {
      const victims = [...host.assigned.values()].filter((victim) => mayStop(waiting, victim));
      const isReserved = scheduler.reservations.all.some(
        ({ indexed, spec }) =>
          indexed.node === host &&
          spec.id !== waiting.id &&
          spec.options.priority >= waiting.options.priority,
      );
      const couldStart =
        findStartBlocker(state, waiting, state.nowMs) === null &&
        canPlace(host, waiting, getLaterLoad(host, victims));
      assert.ok(isReserved || !couldStart, `seed ${seed}: ${waiting.id} could have ${host.id}`);
    }
  }
}

t.test('after any changes, the checkers hold and no urgent task is overlooked', async (t) => {
  const stats = { fullScans: 0, scansWithReservation: 0, preemptions: 0 };
  const seeds = Number(process.env['PREEMPTION_SEEDS'] ?? (isQuick ? 6 : 40));
  for (let seed = 1; seed <= seeds; seed++) {
    const random = seededRandom(seed);
    const pick = <Item>(...items: Item[]): Item => items[random.uint32() % items.length] as Item;
    const { state, apply } = bare();
    const newLeader = (): Scheduler => {
      const next = new Scheduler(state).attach();
      // The simulation's checkers verify each plan and preemption, and count them in `stats`.
      watchPasses(next, stats, (error) => assert.fail(`seed ${seed}: ${error}`));
      return next;
    };

    let scheduler = newLeader();
    for (const id of ['m', 'n', 'o']) apply(register(id, { devices: { gpu: ['0', '1'] } }));
    apply(setQueue('limited', { concurrency: 3 }));

    for (let round = 0; round < 200; round++) {
      // Make one random change. `draw` is a percentage, and a task that is being stopped is
      // preferred.
      const node = pick(...state.nodes.values());
      const running = [...node.assigned.values()];
      const task = pick(pick(...running), running.find(isBeingStopped)) ?? pick(...running);
      const draw = random.uint32() % 100;
      if (draw < 2 && scheduler.reservations.firm.isEmpty) scheduler = newLeader();
      else if (draw < 6) apply({ type: pick('pause', 'resume', 'resume'), queue: 'limited' });
      else if (draw < 52 || task === undefined)
        apply(
          submit(`t${round}`, {
            queue: pick('free', 'free', 'limited'),
            group: pick('', '', 'g'),
            priority: pick(-2, -2, -1, 0, 1),
            preemptible: pick(true, true, true, false),
            maxAttempts: pick(3, 3, 3, 3, 1),
            resources: { slots: pick(1, 1, 1, 2, 4), cpuMillis: pick(0, 1000, 2000) },
            devices: pick({}, {}, { gpu: 1 }),
          }),
        );
      else if (draw < 58) apply(cancel(pick(...state.tasks.values()).id));
      else if (draw < 62)
        apply({ type: 'timeoutAttempt', taskId: task.id, epoch: task.status.epoch });
      else {
        const items = [
          item(task.id, task.status.epoch, task.status.evicted ? 'released' : 'succeeded'),
        ];
        apply({ type: 'report', nodeId: node.id, session: node.session, items });
      }

      // Let the leader plan until it has nothing more to do.
      for (let quiet = 0; quiet < 3; quiet++) {
        const pairs = scheduler.plan(100);
        apply({ type: 'assign', pairs });
        for (const { taskId: id } of pairs)
          assert.equal(state.tasks.get(id)?.status.state, 'assigned');
        for (const { code } of apply(...scheduler.preemptions.plan()).outcomes)
          assert.equal(code, 'ok');
        if (scheduler.hasMore) quiet = 0;
      }

      assertNoTaskCouldPreempt(state, scheduler, seed);
    }
  }

  t.ok(stats.preemptions > 40, `${stats.preemptions} preemptions`);
});

t.test(
  'the last start under a shared limit is kept for the task that has stopped a job',
  async (t) => {
    const cluster = new BusyCluster({ n: { a: slots(2) } });
    const sharer = { limitedBy: 'ses' };
    cluster.apply(
      setQueue('ses', { concurrency: 1 }),
      setQueue('x', sharer),
      setQueue('y', sharer),
    );
    t.same(cluster.after(submit('u', { queue: 'x', ...slots(2) })), ['-a']);

    cluster.register('small', { capacity: { slots: 1 } });
    t.same(cluster.after(submit('rival', { queue: 'y' })), []);
    const rival = must(cluster.state.tasks.get(taskId('rival')), 'it waits');
    const { scheduler } = cluster;
    t.match(explain(cluster.state, rival, { scheduler }).unblock, [
      /^Wait, or change concurrency with quorate queues set ses/,
    ]);

    t.same(cluster.end('a'), ['+u']);
  },
);
