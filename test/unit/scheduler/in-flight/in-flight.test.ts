/**
 * A batch is in flight while the leader has proposed it, but has not applied it. The scheduler
 * predicts the effect of such batches, so that it can fill a slot without waiting for a commit.
 *
 * A *pair* assigns one task to one node. `plan` returns the pairs that a new scheduler would
 * choose.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { specFromRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import type { NodeEntry, TaskEntry } from '../../../../src/cluster/state/state.ts';
import { withLinks } from '../../../../src/manager/tasks/dependencies.ts';
import type { Command, Outcome } from '../../../../src/model/command.ts';
import { nodeId, session, taskId } from '../../../../src/model/ids.ts';
import { InFlight } from '../../../../src/scheduler/in-flight/in-flight.ts';
import { Scheduler } from '../../../../src/scheduler/scheduler.ts';
import { handler, item, Replica, register, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { plan } from '../../../support/scheduler/plan.ts';
import { slow } from '../../../support/slow.ts';

/** The limit for one plan. No test comes near it. */
const MAX_PAIRS = 100;
const ENDS = ['succeeded', 'failed', 'timedOut', 'cancelled', 'released'] as const;

/** A leader's state, and the batches that it has proposed but not yet applied. */
class Leader {
  readonly replica = new Replica();
  readonly state = this.replica.state;
  readonly inFlight = new InFlight();
  readonly scheduler = new Scheduler(this.state, { inFlight: this.inFlight }).attach();
  readonly batches: Command[][] = [];
  index = 0;

  /** Applies commands directly, bypassing the log. */
  apply(...commands: Command[]): Outcome[] {
    this.index++;
    return this.replica.apply({ at: this.index, commands }, this.index).outcomes;
  }

  /**
   * Proposes a batch, adding assignments for its new tasks and for the slots that its reports free.
   * Returns the assigned pairs, as "task:node".
   */
  propose(...commands: Command[]): string[] {
    const pairs = this.inFlight.add(this.state, commands) ? this.scheduler.plan(MAX_PAIRS) : [];
    if (pairs.length > 0) {
      commands.push({ type: 'assign', pairs });
      this.inFlight.addAssignments(this.state, pairs);
    }
    this.batches.push(commands);
    return pairs.map(({ taskId, nodeId: node }) => `${taskId}:${node}`);
  }

  /** Commits the oldest batch in flight. */
  commit(): Outcome[] {
    const commands = this.batches.shift() ?? [];
    const outcomes = this.apply(...commands);
    this.inFlight.remove(commands);
    return outcomes;
  }

  /** Builds a worker's report about the current attempts of these tasks, without applying it. */
  report(
    node: string,
    ends: readonly (readonly [string, (typeof ENDS)[number] | 'running'])[],
  ): Command {
    const entry = this.state.nodes.get(nodeId(node));
    const items = ends.map(([id, end]) =>
      item(id, this.state.tasks.get(id as never)?.status.epoch ?? 0, end),
    );
    return { type: 'report', nodeId: nodeId(node), session: entry?.session ?? session(0), items };
  }

  /** With no batch in flight, the bookkeeping must be empty. */
  hasNoPredictions(): boolean {
    for (const task of this.state.tasks.values()) if (this.inFlight.assigns(task)) return false;
    for (const node of this.state.nodes.values())
      if (this.inFlight.usedBy(node) !== null) return false;
    return true;
  }
}

/** A pair that was rejected has the epoch 0. */
const countRejectedPairs = (outcomes: readonly Outcome[]): number =>
  outcomes
    .flatMap((outcome) => (outcome.code === 'assigned' ? outcome.epochs : []))
    .filter((epoch) => epoch === 0).length;

t.test(
  'a slot freed by a report is reassigned in the same batch, even while earlier batches are in flight',
  async (t) => {
    const leader = new Leader();
    leader.apply(
      register('n', { capacity: { slots: 2 } }),
      ...['a', 'b', 'c', 'd', 'e'].map((id) => submit(id)),
    );
    t.same(leader.propose(), [], 'a batch without reports is left as it is');
    leader.commit();

    leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });
    t.same(plan(leader.state, MAX_PAIRS), [], 'full');

    t.same(
      leader.propose(leader.report('n', [['a', 'running']])),
      [],
      'a running report frees no slot',
    );

    t.same(leader.propose(leader.report('n', [['a', 'succeeded']])), ['c:n']);
    t.same(
      plan(leader.state, MAX_PAIRS, leader.inFlight),
      [],
      'slots and tasks in flight are not assigned again',
    );
    t.same(leader.propose(leader.report('n', [['b', 'succeeded']])), ['d:n']);
    t.equal(leader.state.counts.assigned, 2, 'a plan changes nothing');

    leader.commit();
    // That was the batch with the running report. Each of the other two replaces one task.
    for (const tasks of ['b,c', 'c,d']) {
      t.equal(countRejectedPairs(leader.commit()), 0);
      t.equal([...(leader.state.nodes.get(nodeId('n'))?.assigned.keys() ?? [])].join(), tasks);
      t.equal(plan(leader.state, MAX_PAIRS, leader.inFlight).length, 0);
    }
    t.ok(leader.hasNoPredictions());
  },
);

t.test(
  'a task is assigned in the batch that submits it, after the tasks already waiting',
  async (t) => {
    const leader = new Leader();
    leader.apply(
      register('n', { capacity: { slots: 3 } }),
      register('m', { capacity: { slots: 1 }, labels: { gpu: 'a' } }),
      submit('waits'),
    );
    const gpu = { constraints: [{ label: 'gpu', operator: 'exists' }] } as const;

    t.same(
      leader.propose(submit('a'), submit('b', gpu), submit('c', { priority: 1 })),
      ['c:n', 'waits:m', 'a:n'],
      'b finds no room left',
    );
    t.same(leader.propose(submit('d'), submit('e')), ['d:n'], 'slots in flight count as used');
    t.equal(leader.state.counts.assigned, 0, 'a plan changes nothing');

    t.equal(countRejectedPairs([...leader.commit(), ...leader.commit()]), 0);
    t.same(
      [...leader.state.tasks.values()].map((task) => `${task.id} ${task.status.state}`).sort(),
      ['a assigned', 'b pending', 'c assigned', 'd assigned', 'e pending', 'waits assigned'],
    );
    t.ok(leader.hasNoPredictions());
  },
);

t.test('a task of a paused group is not assigned in its batch', async (t) => {
  const leader = new Leader();
  leader.apply(register('n', { capacity: { slots: 9 } }), {
    type: 'pauseGroup',
    queue: 'export',
    group: 'acme',
  });

  const tasks = ['acme', 'globex'].map((group) => submit(group, { queue: 'export', group }));
  t.same(leader.propose(...tasks), ['globex:n']);
});

t.test('a task that may not start yet is not assigned in its batch', async (t) => {
  const leader = new Leader();
  leader.apply(
    register('n', { capacity: { slots: 9 } }),
    { type: 'pause', queue: 'paused' },
    submit('known'),
  );

  const later = leader.state.nowMs + 1000;
  t.same(leader.propose(submit('delayed', { delay: 5 }), submit('tomorrow', { runAt: later })), []);
  leader.commit();

  t.same(
    leader.propose(submit('held', { run: { type: 'handler', name: 'paused' } })),
    ['known:n'],
    'its handler is paused',
  );
  t.same(leader.propose(submit('known')), [], 'a repeated submit is not assigned again');

  t.same(leader.propose(submit('twice'), submit('twice')), ['twice:n', 'twice:n']);
  const outcomes = [...leader.commit(), ...leader.commit(), ...leader.commit()];
  t.equal(countRejectedPairs(outcomes), 1, 'and starts once');
  t.ok(leader.hasNoPredictions());
});

t.test('a wrong prediction costs only one rejected pair', async (t) => {
  const leader = new Leader();
  leader.apply(register('n', { capacity: { slots: 1 } }), submit('a'));
  leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });

  const success = leader.report('n', [['a', 'succeeded']]);
  leader.propose(success);
  t.same(leader.propose(submit('b')), ['b:n']);

  // The batch with the success never reaches the log, so the slot does not become free.
  leader.inFlight.remove(leader.batches.shift() as Command[]);
  t.equal(countRejectedPairs(leader.commit()), 1);

  t.same(leader.propose(success, submit('c')), ['b:n']);
  t.equal(countRejectedPairs(leader.commit()), 0);
  t.same([...leader.state.tasks.values()].map((task) => `${task.id} ${task.status.state}`).sort(), [
    'b assigned',
    'c pending',
  ]);
  t.ok(leader.hasNoPredictions());

  // Reports that the state machine will reject free no slot. The first one becomes outdated because
  // its node registers again.
  const old = leader.report('n', [['b', 'succeeded']]);
  const {
    status: { epoch },
  } = leader.state.tasks.get('b' as never) as TaskEntry;
  leader.apply(register('n', { capacity: { slots: 1 }, held: [['b', epoch]] }));
  t.same(leader.propose(old), [], 'a report from an old session');

  t.same(
    leader.propose(leader.report('nobody', [['b', 'succeeded']])),
    [],
    'a report from an unknown node',
  );

  const { session: currentSession } = leader.state.nodes.get(nodeId('n')) as NodeEntry;
  t.same(
    leader.propose({
      type: 'report',
      nodeId: nodeId('n'),
      session: currentSession,
      items: [item('b', epoch - 1, 'succeeded')],
    }),
    [],
    'a report for an old attempt',
  );

  while (leader.batches.length > 0) leader.commit();
  t.equal(leader.state.tasks.get('b' as never)?.status.state, 'assigned');
  t.ok(leader.hasNoPredictions());
});

t.test(
  'the prediction for a batch that never reached the log is undone, in any order',
  async (t) => {
    const leader = new Leader();
    leader.apply(
      register('n', { capacity: { slots: 2 } }),
      ...['a', 'b', 'c', 'd'].map((id) => submit(id)),
    );
    leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });

    leader.propose(leader.report('n', [['a', 'succeeded']]));
    leader.propose(leader.report('n', [['b', 'succeeded']]));

    // Undo the newer batch first. Undoing it twice must do no harm.
    const last = leader.batches.pop() as Command[];
    leader.inFlight.remove(last);
    leader.inFlight.remove(last);

    t.same(
      leader.propose(leader.report('n', [['b', 'succeeded']])),
      ['d:n'],
      'the task can be assigned again',
    );
    t.equal(countRejectedPairs([...leader.commit(), ...leader.commit()]), 0);
    t.ok(leader.hasNoPredictions());
  },
);

/** For a `noise` of 0 to 5, adds a command that can spoil the prediction for the node `name`. */
function addNoise(
  commands: Command[],
  move: { noise: number; leader: Leader; name: string; taskCount: number },
): void {
  const { noise, leader, name, taskCount } = move;
  if (noise === 0) commands.unshift({ type: 'setDraining', nodeId: nodeId(name), draining: true });
  if (noise === 1) commands.unshift({ type: 'setDraining', nodeId: nodeId(name), draining: false });
  if (noise === 2)
    commands.unshift({ type: 'cancel', taskId: `t${taskCount - 1}` as never, reason: '' });
  if (noise === 3)
    commands.unshift(register(name, { incarnation: `i${taskCount}`, capacity: { slots: 2 } }));
  if (noise === 4) commands.unshift({ type: 'removeNode', nodeId: nodeId(name) });
  if (noise === 5) commands.push({ type: 'assign', pairs: plan(leader.state, 2) });
}

slow.test(
  'random pipelines: right predictions are all accepted and fill as much as planning after each commit; wrong ones leave the state valid',
  async (t) => {
    let pairs = 0;
    let wrong = 0;

    // A move reports some `ends` of one `node`, submits `more` tasks, and commits until `depth`
    // batches are in flight. In a noisy run, `noise` adds a command that spoils the prediction.
    const move = fc.record({
      node: fc.nat(2),
      ends: fc.array(fc.nat(9), { maxLength: 3 }),
      depth: fc.nat(3),
      noise: fc.nat(19),
      more: fc.nat(3),
    });

    const run =
      ({ noisy }: { noisy: boolean }) =>
      (
        slots: readonly number[],
        moves: readonly (typeof move extends fc.Arbitrary<infer Value> ? Value : never)[],
      ) => {
        const leader = new Leader();
        let next = 0;
        const newSubmits = (count: number): Command[] =>
          Array.from({ length: count }, () =>
            submit(`t${next++}`, { priority: next % 3, resources: { slots: 1 + (next % 2) } }),
          );
        leader.apply(
          ...slots.map((count, i) => register(`n${i}`, { capacity: { slots: count + 1 } })),
          ...newSubmits(12),
        );
        leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });

        /** Reported already, not applied yet. */
        const reported = new Set<string>();
        for (const { node, ends, depth, noise, more: added } of moves) {
          const name = `n${node}`;
          const reportable = [
            ...(leader.state.nodes.get(nodeId(name))?.assigned.keys() ?? []),
          ].filter((id) => noisy || !reported.has(id));
          const picked = [
            ...new Set(
              ends.flatMap((pick) => reportable[pick % Math.max(1, reportable.length)] ?? []),
            ),
          ];
          for (const id of picked) reported.add(id);

          const commands: Command[] = [
            leader.report(
              name,
              picked.map((id, i) => [
                id,
                noisy && noise % 2 === 0
                  ? (ENDS[(i + noise) % ENDS.length] as 'failed')
                  : 'succeeded',
              ]),
            ),
          ];

          if (noisy) addNoise(commands, { noise, leader, name, taskCount: next });

          pairs += leader.propose(...commands, ...newSubmits(added)).length;
          while (leader.batches.length > depth) {
            const lost = countRejectedPairs(leader.commit());
            if (noisy) wrong += lost;
            else assert.equal(lost, 0, 'each pair fits');
          }
        }

        while (leader.batches.length > 0) leader.commit();
        assert.ok(leader.hasNoPredictions(), 'no prediction outlives its batch');
        assert.deepEqual(
          plan(leader.state, MAX_PAIRS, leader.inFlight),
          plan(leader.state, MAX_PAIRS),
        );
      };

    const arbitraries = [
      fc.tuple(fc.nat(4), fc.nat(4), fc.nat(4)),
      fc.array(move, { minLength: 1, maxLength: 30, size: 'max' }),
    ] as const;
    await fc.assert(fc.property(...arbitraries, run({ noisy: false })), { seed: 5, numRuns: 200 });
    t.ok(pairs > 1000, `${pairs} pairs`);

    await fc.assert(fc.property(...arbitraries, run({ noisy: true })), { seed: 6, numRuns: 700 });
    t.ok(wrong > 100, `${wrong} wrong predictions`);
  },
);

t.test(
  'a member of a plain chain or fan-in is assigned in the batch that releases it',
  async (t) => {
    const leader = new Leader();
    const after = (id: string, ...dependsOn: string[]): Command => ({
      type: 'submit',
      task: withLinks(
        specFromRequest({ run: handler }, taskId(id)),
        { run: handler, dependsOn },
        null,
      ),
    });

    leader.apply(
      register('n', { capacity: { slots: 2 } }),
      ...[submit('a'), submit('b'), after('c', 'a', 'b'), after('d', 'c')],
      ...[submit('x'), submit('y'), submit('z')],
    );
    leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });

    // Task c still waits for b, so x gets the first free slot.
    t.same(leader.propose(leader.report('n', [['a', 'succeeded']])), ['x:n']);
    t.same(leader.propose(leader.report('n', [['b', 'succeeded']])), ['c:n']);
    t.equal(countRejectedPairs([...leader.commit(), ...leader.commit()]), 0);

    t.same(leader.propose(leader.report('n', [['c', 'succeeded']])), ['d:n']);
    leader.commit();

    t.same(
      leader.propose(leader.report('n', [['x', 'failed']])),
      [],
      'the effect of a failure is not predicted',
    );
    t.same(leader.propose(leader.report('n', [['d', 'succeeded']])), [], 'also for later batches');
    t.same(plan(leader.state, MAX_PAIRS, leader.inFlight), [], 'and no pass uses their slots');
  },
);

t.test('a success that is reported twice frees its slot once', async (t) => {
  for (const isOneBatch of [false, true]) {
    const leader = new Leader();
    leader.apply(
      register('n', { capacity: { slots: 1 } }),
      ...['a', 'b', 'c'].map((id) => submit(id)),
    );
    leader.apply({ type: 'assign', pairs: plan(leader.state, MAX_PAIRS) });

    const success = () => leader.report('n', [['a', 'succeeded']]);
    const pairs = isOneBatch
      ? leader.propose(success(), success())
      : [...leader.propose(success()), ...leader.propose(success())];
    t.same(pairs, ['b:n']);

    while (leader.batches.length > 0) t.equal(countRejectedPairs(leader.commit()), 0);
    t.ok(leader.hasNoPredictions());
  }
});
