/**
 * Random commands with fixed seeds: every guarantee holds in any order, and a restart changes
 * nothing.
 */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { decodeBatch, encodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import type { Command, CommandBatch, Outcome } from '../../../src/model/command.ts';
import { type Event, isBefore } from '../../../src/model/event.ts';
import {
  epoch,
  type NodeId,
  nodeId,
  session,
  type TaskId,
  taskId,
} from '../../../src/model/ids.ts';
import { FINISHED, type Task } from '../../../src/model/task.ts';
import { fromTemplate } from '../../../src/model/workflow.ts';
import {
  changesIn,
  handler,
  item,
  Replica,
  register,
  submit,
} from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { plan } from '../../support/scheduler/plan.ts';

const TASKS = ['a', 'b', 'c', 'd', 'e', 'f', 'g'];
const NODES = ['n1', 'n2', 'n3'];
const ENDS = ['succeeded', 'failed', 'timedOut', 'cancelled', 'released'] as const;

/**
 * An abstract operation, which is turned into a command that fits the current state. Purely random
 * commands would almost all be rejected.
 */
const operation = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({ do: fc.constant('submit' as const), task: fc.nat(6), kind: fc.nat(11) }),
  },
  {
    weight: 8,
    arbitrary: fc.record({
      do: fc.constant('place' as const),
      pairs: fc.integer({ min: 1, max: 5 }),
    }),
  },
  {
    weight: 10,
    arbitrary: fc.record({
      do: fc.constant('report' as const),
      pick: fc.nat(20),
      outcome: fc.nat(6),
      stale: fc.nat(9),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('register' as const),
      node: fc.nat(2),
      reusesIncarnation: fc.boolean(),
      slots: fc.nat(4),
      hold: fc.nat(3),
      zone: fc.nat(1),
    }),
  },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('restart' as const), node: fc.nat(2) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('cancel' as const), task: fc.nat(6) }) },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('retry' as const), task: fc.nat(6) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      do: fc.constant('pause' as const),
      queue: fc.constantFrom('work', null),
      wanted: fc.nat(2),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constant('lose' as const), node: fc.nat(2), stale: fc.nat(3) }),
  },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('remove' as const), node: fc.nat(2) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      do: fc.constant('drain' as const),
      node: fc.nat(2),
      draining: fc.boolean(),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constant('timeout' as const),
      task: fc.nat(6),
      stale: fc.nat(3),
    }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('purge' as const), task: fc.nat(6) }) },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constant('assign' as const), task: fc.nat(6), node: fc.nat(2) }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('tick' as const) }) },
);
type Operation = typeof operation extends fc.Arbitrary<infer Value> ? Value : never;

/**
 * One batch of commands, `waitMs` after the previous one. Afterwards the leader may start a write
 * of its records (`take`) or complete one (`durable`). One replica restarts if `restart` is 0.
 */
const turn = fc.record({
  operations: fc.array(operation, { minLength: 0, maxLength: 4 }),
  waitMs: fc.constantFrom(0, 0, 1, 50, 400, -30),
  leader: fc.constantFrom('none', 'none', 'take', 'durable'),
  restart: fc.nat(3),
});
type Turn = typeof turn extends fc.Arbitrary<infer Value> ? Value : never;

/**
 * The numbers in an operation are dice. `task`, `node`, `kind` and `outcome` are indexes into
 * lists. A `stale` of 0 gives the command an old session or epoch.
 */
function commandOf(replica: Replica, planned: Operation): Command {
  const { state } = replica;
  const task = (n: number): TaskId => taskId(TASKS[n] as string);
  const node = (n: number): NodeId => nodeId(NODES[n] as string);
  switch (planned.do) {
    case 'submit': {
      const kinds = [
        {},
        { priority: 3 },
        { resources: { slots: 2 } },
        { constraints: [{ label: 'zone', operator: 'in' as const, values: ['z1'] }] },
        { maxAttempts: 12, backoff: { delay: 0 } },
        { maxAttempts: 2, backoff: { delay: 70 }, timeout: 0 },
        { delay: 60 },
        { startDeadline: state.nowMs + 60 },
        { deadline: state.nowMs + 120, startDeadline: state.nowMs + 90 },
        { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' as const }, maxAttempts: 2 },
        {
          unique: { key: 'k', ttl: 90, maxWait: 0, onConflict: 'ignore' as const },
          maxAttempts: 1,
        },
        {
          unique: { key: 'k', ttl: 30, maxWait: 0, onConflict: 'replace' as const },
          maxAttempts: 2,
          delay: 5,
        },
      ];
      return submit(TASKS[planned.task] as string, {
        run: handler,
        backoff: { delay: 30 },
        timeout: 9,
        ...kinds[planned.kind],
      });
    }
    case 'place':
      return { type: 'assign', pairs: plan(state, planned.pairs) };
    case 'assign':
      return {
        type: 'assign',
        pairs: [{ taskId: task(planned.task), nodeId: node(planned.node) }],
      };
    case 'report': {
      // `stale` spoils the report: 0 gives it an old session, 1 any node, 2 an old epoch, 3 a
      // future epoch, and 4 repeated items. Higher values leave it correct.
      const placed = [...state.tasks.values()]
        .filter((task) => task.status.nodeId !== null)
        .sort((a, b) => a.status.epoch - b.status.epoch);
      const current = placed[planned.pick % Math.max(1, placed.length)];
      const id = current?.id ?? taskId(TASKS[planned.pick % 7] as string);
      const nodeEntry = state.nodes.get(
        planned.stale === 1
          ? node(planned.pick % 3)
          : (current?.status.nodeId ?? node(planned.pick % 3)),
      );

      const reportedState = ENDS[planned.outcome] ?? 'running';
      const reportedEpoch =
        (current?.status.epoch ?? 1) -
        (planned.stale === 2 ? 1 : 0) +
        (planned.stale === 3 ? 1 : 0);
      return {
        type: 'report',
        nodeId: nodeEntry?.id ?? node(0),
        session: session((nodeEntry?.session ?? 1) - (planned.stale === 0 ? 1 : 0)),
        items: [
          item(id, reportedEpoch, reportedState),
          ...(planned.stale === 4
            ? [item(id, reportedEpoch, reportedState), item(id, reportedEpoch, 'succeeded')]
            : []),
        ],
      };
    }
    case 'register': {
      const name = NODES[planned.node] as string;
      const nodeEntry = state.nodes.get(nodeId(name));
      // The worker claims `hold + 1` of every four attempts. With 0, their epochs are wrong too.
      const held = [...(nodeEntry?.assigned.values() ?? [])]
        .filter((_, i) => i % 4 <= planned.hold)
        .map((task): [string, number] => [
          task.id,
          planned.hold === 0 ? task.status.epoch - 1 : task.status.epoch,
        ]);
      return register(name, {
        incarnation: planned.reusesIncarnation ? 'worker.0' : `worker.${state.session}`,
        capacity: { slots: planned.slots },
        labels: { zone: `z${planned.zone}` },
        held,
      });
    }
    case 'restart': {
      const name = NODES[planned.node] as string;
      return register(name, {
        incarnation: `worker.${state.session}`,
        capacity: { slots: 4 },
        labels: { zone: 'z1' },
        held: [],
      });
    }
    case 'cancel':
      return { type: 'cancel', taskId: task(planned.task), reason: 'random', actor: 'alice' };
    case 'retry':
      return { type: 'retry', taskId: task(planned.task), actor: 'alice' };
    case 'pause':
      return {
        type: planned.wanted === 0 ? 'pause' : 'resume',
        queue: planned.queue,
        actor: 'alice',
      };
    case 'lose':
      return {
        type: 'loseNode',
        nodeId: node(planned.node),
        session: session(
          (state.nodes.get(node(planned.node))?.session ?? 1) - (planned.stale === 0 ? 1 : 0),
        ),
        reason: 'random',
      };
    case 'remove':
      return { type: 'removeNode', nodeId: node(planned.node) };
    case 'drain':
      return { type: 'setDraining', nodeId: node(planned.node), draining: planned.draining };
    case 'timeout':
      return {
        type: 'timeoutAttempt',
        taskId: task(planned.task),
        epoch: epoch(
          (state.tasks.get(task(planned.task))?.status.epoch ?? 1) - (planned.stale === 0 ? 1 : 0),
        ),
      };
    case 'purge':
      // Here `task` is roughly how many of the oldest finished tasks to purge.
      return { type: 'purge', upTo: state.finishedSeq - state.finished.index.size + planned.task };
    case 'tick':
      return { type: 'tick' };
  }
}

/** Checks the guarantees with its own bookkeeping, independently of the state. */
class GuaranteeChecker {
  #lastEpoch = 0;
  #lastSession = 0;
  /** Finished tasks as they finished, until they are purged. */
  #done = new Map<TaskId, { readonly ending: string; readonly seq: number }>();
  /** Tasks for which an immediate retry was requested, and which are still waiting. */
  #hurried = new Set<TaskId>();
  /** How often each outcome and state has occurred. */
  readonly seen = new Map<string, number>();

  check(batch: CommandBatch, outcomes: readonly Outcome[], replica: Replica): void {
    assert.equal(outcomes.length, batch.commands.length, 'each command has an outcome');
    outcomes.forEach((outcome, i) => {
      const command = batch.commands[i] as Command;
      this.#count(`${command.type} ${outcome.code}`);
      if (command.type === 'retry' && outcome.code === 'ok') {
        this.#done.delete(command.taskId);
        this.#hurried.add(command.taskId);
      }
      if (outcome.code === 'assigned')
        for (const given of outcome.epochs)
          if (given !== 0) this.#lastEpoch = this.#assertGrows(given, this.#lastEpoch, 'epochs');
      if (outcome.code === 'registered')
        this.#lastSession = this.#assertGrows(outcome.session, this.#lastSession, 'sessions');
      if (outcome.code === 'reported')
        for (const verdict of outcome.verdicts) this.#count(`report ${verdict}`);
    });

    const purged = Math.max(
      0,
      ...batch.commands.map((command) => (command.type === 'purge' ? command.upTo : 0)),
    );
    for (const name of TASKS) {
      const id = taskId(name);
      const task = findTask(replica.state, id, replica.finished);
      const before = this.#done.get(id);
      if (before !== undefined && before.seq > purged)
        assert.equal(
          task === null ? null : describeEnd(task),
          before.ending,
          'a finished task stays as it finished',
        );
      if (task !== null && FINISHED.has(task.status.state))
        this.#done.set(id, { ending: describeEnd(task), seq: task.status.finishedSeq });
      else this.#done.delete(id);
      if (task !== null) this.#checkTask(task);
    }
  }

  #checkTask(task: Task): void {
    this.#count(task.status.state);
    const succeeded = task.status.attempts.filter(({ outcome }) => outcome === 'succeeded').length;
    assert.equal(
      succeeded,
      task.status.state === 'succeeded' ? 1 : 0,
      'one accepted completion, and only of a task that succeeded',
    );

    const poisonous = task.status.result?.error?.startsWith('poisonous: ') === true;
    if (poisonous) {
      this.#count('poisonous');
      const ends = task.status.attempts
        .map(({ outcome }) => outcome)
        .filter((end) => end !== 'released');
      assert.deepEqual(
        ends.slice(-2),
        ['lost', 'lost'],
        'nothing but the death of workers makes a task poisonous',
      );
    } else if (/^(startDeadline|deadline): /.test(task.status.result?.error ?? '')) {
      const missed =
        task.status.result?.error?.startsWith('start') === true ? 'startDeadline' : 'deadline';
      this.#count(missed);
      assert.ok(
        (task.status.finishedAt as number) >= task.own[missed],
        'a deadline ends nothing before its time',
      );
      if (missed === 'startDeadline')
        assert.ok(
          !task.status.attempts.some(({ startedAt }) => startedAt !== null),
          'a task that started in time continues',
        );
    } else if (
      task.status.state === 'failed' &&
      task.status.lostAttempts < task.options.maxLostAttempts
    )
      assert.equal(
        task.status.attempt - task.status.lostAttempts,
        task.options.maxAttempts,
        'a task fails when its attempts are used up',
      );

    const { deadline } = task.own;
    if (task.status.state === 'succeeded' && deadline !== 0)
      assert.ok(
        (task.status.finishedAt as number) < deadline,
        'a successful task finished in time',
      );

    const last = task.status.attempts.at(-1);
    if (task.status.state !== 'pending') this.#hurried.delete(task.id);
    if (
      task.status.state === 'pending' &&
      !this.#hurried.has(task.id) &&
      (last?.outcome === 'failed' || last?.outcome === 'timedOut')
    ) {
      // After a failure, the task waits for a backoff that doubles each time.
      const { delay, maxDelay } = task.options.backoff;
      const failures = task.status.attempt - task.status.lostAttempts;
      const backoffMs = Math.min(delay * 2 ** (failures - 1), maxDelay);
      assert.equal(
        task.status.backoffUntil,
        delay === 0 ? 0 : (last.finishedAt as number) + backoffMs,
      );
    }
  }

  #assertGrows(given: number, last: number, what: string): number {
    assert.ok(given > last, `${what} only grow: ${given} after ${last}`);
    return given;
  }

  #count(what: string): void {
    this.seen.set(what, (this.seen.get(what) ?? 0) + 1);
  }
}

const describeEnd = (task: Task): string =>
  `${task.status.state} ${task.status.finishedSeq} ${task.status.epoch} ${task.status.finishedAt}`;

/** The event log alone must give the state of every task and node. */
function checkEventLog(record: readonly Event[], { state, finished }: Replica): void {
  const states = new Map<string, string | null>();
  record.forEach((change, at) => {
    const before = record[at - 1];
    assert.ok(before === undefined || isBefore(before, change), 'changes are in order');
    // The request changed nothing.
    if (change.before === null && change.after === null) return;

    const subject = `${change.kind} ${change.id}`;
    const start = change.kind === 'queue' || change.kind === 'cluster' ? 'active' : undefined;
    if (change.before !== null)
      assert.equal(
        change.before,
        states.get(subject) ?? start,
        `${subject}: a change begins where the one before it ended`,
      );
    states.set(subject, change.after);
  });

  for (const name of TASKS) {
    const task = findTask(state, taskId(name), finished);
    if (task !== null) assert.equal(states.get(`task ${name}`), task.status.state);
  }
  for (const name of NODES)
    assert.equal(states.get(`node ${name}`) ?? null, state.nodes.get(nodeId(name))?.state ?? null);
}

/** The sum of the checkers' counts over all runs. */
const seen = new Map<string, number>();

function run(turns: readonly Turn[]): void {
  const leader = new Replica();
  const follower = new Replica();
  const restarted = new Replica();
  const checker = new GuaranteeChecker();
  let at = 1000;

  turns.forEach((step, i) => {
    at = Math.max(0, at + step.waitMs);
    // Commands are built from the same state and applied as one batch, so the later ones meet a
    // state that has changed.
    const batch: CommandBatch = {
      at,
      commands: step.operations.map((what) => commandOf(leader, what)),
    };

    const applied = leader.apply(batch, i + 1);
    const bytes = encodeBatch(batch);
    assert.deepEqual(
      follower.apply(decodeBatch(bytes), i + 1),
      applied,
      'a follower comes to the same outcomes and events',
    );
    assert.deepEqual(
      restarted.apply(decodeBatch(bytes), i + 1),
      applied,
      'a restarted replica comes to the same outcomes and events',
    );

    if (step.leader === 'take') leader.take();
    if (step.leader === 'durable') leader.durable();
    if (step.restart === 0) restarted.restart();

    checker.check(batch, applied.outcomes, leader);
    assert.equal(follower.dump(), leader.dump(), 'a follower has the same state');
    assert.equal(restarted.dump(), leader.dump(), 'a restarted replica has the same state');
    assert.deepEqual(
      plan(restarted.state, 100),
      plan(leader.state, 100),
      'a restarted leader would place the same',
    );
  });

  const record = changesIn(leader.state.recorder.all, leader.finished);
  for (const [what, replica] of Object.entries({ follower, restarted }))
    assert.deepEqual(
      changesIn(replica.state.recorder.all, replica.finished),
      record,
      `the record of changes of a ${what} replica is the same`,
    );
  checkEventLog(record, leader);
  for (const [what, times] of checker.seen) seen.set(what, (seen.get(what) ?? 0) + times);
}

t.test('random histories keep every guarantee, with and without restarts', async (t) => {
  const [numRuns, minTimes] = [200, 20];
  await fc.assert(fc.property(fc.array(turn, { minLength: 1, maxLength: 60, size: 'max' }), run), {
    seed: 20_240_611,
    numRuns,
  });

  // The random commands prove little unless they reach each of these cases often.
  const expected = [
    'submit submitted',
    'submit existing',
    'submit taskConflict',
    'assign assigned',
    'report reported',
    'report sessionSuperseded',
    'report nodeNotFound',
    'registerNode registered',
    'submit deadlineExceeded',
    'retry ok',
    'retry taskNotFound',
    'submit uniqueConflict',
    'pause ok',
    'resume ok',
    'retry taskFinished',
    'startDeadline',
    'deadline',
    'cancel ok',
    'cancel taskNotFound',
    'cancel taskFinished',
    'loseNode ok',
    'loseNode stale',
    'loseNode nodeNotFound',
    'removeNode ok',
    'removeNode nodeNotFound',
    'setDraining ok',
    'setDraining nodeNotFound',
    'timeoutAttempt ok',
    'timeoutAttempt stale',
    'purge ok',
    'tick ok',
    'report accepted',
    'report superseded',
    'report unknown',
    'pending',
    'assigned',
    'running',
    'succeeded',
    'failed',
    'poisonous',
    'cancelled',
  ];
  for (const what of expected)
    t.ok((seen.get(what) ?? 0) >= minTimes, `${what}: occurred ${seen.get(what) ?? 0} times`);
});

t.test('any command that decodes gets an outcome', async (t) => {
  const id = fc.constantFrom('a', 'b', '', '__proto__', 'constructor');
  const number = fc.oneof(
    fc.integer({ min: -2, max: 4 }),
    fc.constantFrom(Number.MAX_SAFE_INTEGER, -0, 0.5, 1e300),
  );
  // Sums of these have to be exact.
  const amount = fc.integer({ min: -2, max: 9 });
  const resources = fc.record({ cpuMillis: amount, memoryMiB: amount, slots: amount });
  const labels = fc.dictionary(fc.constantFrom('x', 'constructor', '__proto__', '1'), fc.string(), {
    maxKeys: 3,
  });
  const constraint = fc.record({
    label: fc.constantFrom('x', 'constructor', '__proto__'),
    operator: fc.constantFrom('in', 'notIn', 'exists', 'notExists'),
    values: fc.array(fc.string(), { maxLength: 2 }),
  });
  const run = fc.oneof(
    fc.record({ type: fc.constant('handler'), name: fc.string() }),
    fc.record(
      {
        type: fc.constant('exec'),
        argv: fc.array(fc.string()),
        env: labels,
        cwd: fc.option(fc.string()),
        stopSignal: fc.string(),
        mergeOutput: fc.boolean(),
        childTimeout: number,
      },
      { requiredKeys: ['type', 'argv', 'env', 'cwd'] },
    ),
    fc.record(
      {
        type: fc.constant('container'),
        image: fc.string(),
        command: fc.array(fc.string()),
        env: labels,
        mounts: fc.array(
          fc.record({ source: fc.string(), target: fc.string(), readOnly: fc.boolean() }),
        ),
        user: fc.option(fc.string()),
        pull: fc.constantFrom('missing', 'always'),
      },
      { requiredKeys: ['type', 'image'] },
    ),
  );
  const result = fc.record({
    exitCode: fc.option(number),
    signal: fc.option(fc.string()),
    output: fc.string(),
    outputTruncated: fc.boolean(),
    stdoutMasked: fc.boolean(),
    outputHasGap: fc.boolean(),
    outputOffset: fc.maxSafeNat(),
    outputSegments: fc.array(number),
    outputBase64: fc.option(fc.string()),
    value: fc.jsonValue({ maxDepth: 2 }),
    error: fc.option(fc.string()),
  });
  const reported = fc.oneof(
    fc.record({
      taskId: id,
      epoch: number,
      state: fc.constant('running'),
      progress: fc.option(
        fc.record({
          fraction: fc.option(fc.double({ noNaN: true, noDefaultInfinity: true })),
          message: fc.option(fc.string()),
        }),
      ),
    }),
    fc.record({ taskId: id, epoch: number, state: fc.constantFrom(...ENDS), result }),
  );
  const spec = fc
    .record({
      id,
      run,
      input: fc.json(),
      priority: number,
      resources,
      constraints: fc.array(constraint, { maxLength: 2 }),
      maxAttempts: number,
      backoff: fc.record({ delay: number, maxDelay: number, jitter: fc.constant(0) }),
      timeout: number,
      stopTimeout: number,
      delay: number,
      startDeadline: number,
      deadline: number,
    })
    .map((flat) =>
      fromTemplate({ ...flat, input: flat.run.type === 'handler' ? flat.input : 'null' } as never),
    );
  const command = fc.oneof(
    fc.record({ type: fc.constant('submit'), task: spec }),
    fc.record({ type: fc.constant('cancel'), taskId: id, reason: fc.string() }),
    fc.record({ type: fc.constant('retry'), taskId: id }),
    fc.record({
      type: fc.constant('registerNode'),
      nodeId: id,
      labels,
      capacity: resources,
      incarnation: fc.string(),
      held: fc.array(fc.record({ taskId: id, epoch: number })),
    }),
    fc.record({
      type: fc.constant('report'),
      nodeId: id,
      session: number,
      items: fc.array(reported, { maxLength: 3 }),
    }),
    fc.record({
      type: fc.constant('assign'),
      pairs: fc.array(fc.record({ taskId: id, nodeId: id }), { maxLength: 3 }),
    }),
    fc.record({ type: fc.constant('setDraining'), nodeId: id, draining: fc.boolean() }),
    fc.record({ type: fc.constant('loseNode'), nodeId: id, session: number, reason: fc.string() }),
    fc.record({ type: fc.constant('removeNode'), nodeId: id }),
    fc.record({ type: fc.constant('timeoutAttempt'), taskId: id, epoch: number }),
    fc.record({ type: fc.constant('purge'), upTo: fc.nat() }),
    fc.constant({ type: 'tick' }),
  );

  let outcomes = 0;
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.array(command, { maxLength: 4 }), number), {
        maxLength: 20,
        size: 'max',
      }),
      (batches) => {
        const steady = new Replica();
        const other = new Replica();
        batches.forEach(([commands, at], i) => {
          const batch = decodeBatch(
            encodeBatch({ at, commands: commands as unknown as Command[] }),
          );
          const applied = steady.apply(batch, i + 1);
          outcomes += applied.outcomes.length;
          assert.deepEqual(other.apply(decodeBatch(encodeBatch(batch)), i + 1), applied);
          other.restart();
          assert.equal(other.dump(), steady.dump());
        });
      },
    ),
    { seed: 7, numRuns: 150 },
  );
  t.ok(outcomes > 2000, `${outcomes} outcomes`);
});
