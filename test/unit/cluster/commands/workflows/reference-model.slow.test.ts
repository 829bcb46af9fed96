/**
 * Compares the state machine with the reference model of workflows, on random graphs.
 *
 * The id `w:a` names the member `a` of the workflow `w`, and `h:0` an element of the array `h`. A
 * definition with `members` is a workflow, and one with a `size` is an array. The task that has a
 * unique key is its *holder*. A member with the same key *joins* the holder, and shares its outcome
 * instead of running.
 */
import assert from 'node:assert/strict';
import { specFromRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { toTemplate } from '../../../../../src/cluster/commands/workflows/check-submit.ts';
import { findStartBlocker } from '../../../../../src/cluster/state/queues/start-blockers.ts';
import { findFinished, findRemains } from '../../../../../src/cluster/state/tasks/finished.ts';
import { toWorkflowTask, withLinks } from '../../../../../src/manager/tasks/dependencies.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import type { FullSpec } from '../../../../../src/model/task.ts';
import { type OptionChanges, withOptions } from '../../../../../src/model/tasks/spec.ts';
import { getEnding } from '../../../../../src/model/workflow.ts';
import { handler, item, Replica, register } from '../../../../support/cluster/replicas.ts';
import {
  type Action,
  type Definition,
  Model,
  type On,
  play,
} from '../../../../support/cluster/workflow-model.ts';
import t from '../../../../support/exact-tap.ts';
import { SimRandom } from '../../../../support/simulated/random.ts';

const NODE = nodeId('n');
const SKIP_CODE = 78;

const START_MS = 1e6;
/** Matches the states waiting, ready, running and stopping. */
const UNFINISHED = /ing$|ready/;

/** A definition with additional fields that the model does not know. */
type Member = Definition & { readonly options?: OptionChanges; readonly inputs?: string[] };

/** `prefix` is the id of its workflow, to which the ids of a template are relative. */
function toSpec(definition: Member, prefix = ''): FullSpec {
  const {
    needs,
    members,
    size,
    maxParallel,
    failFast,
    unique = null,
    allowFailure = false,
  } = definition;
  const relative = (id: string) =>
    taskId(id.startsWith(`${prefix}:`) ? id.slice(prefix.length) : id);
  const id = relative(definition.id);
  const dependsOn = needs.map((need) => ({ ...need, id: relative(need.id) }));

  if (members !== undefined) {
    const parts = members.map((member) => toSpec(member, id));
    const own = {
      id,
      labels: {},
      unique: unique && { ...unique, ttl: 0, maxWait: 0 },
      submittedBy: '',
      tokenId: '',
    };
    const workflow = {
      digest: '',
      members: parts.map(toTemplate),
      ...(failFast && { failFast }),
    };
    return toWorkflowTask(own, parts, { dependsOn }, workflow);
  }

  const backoff = { delay: 10_000, maxDelay: 10_000 };
  const options = {
    run: handler,
    unique,
    allowFailure,
    maxAttempts: 1000,
    backoff,
    skipExitCodes: [SKIP_CODE],
  };
  const spec = withOptions(specFromRequest(options, id), definition.options ?? {});
  if (size === undefined && needs.length === 0) return spec;

  const elements = definition.inputs
    ? { inputs: definition.inputs }
    : { from: 0, to: (size ?? 0) - 1 };
  const array = { ...elements, ...(maxParallel && { maxParallel }) };
  return withLinks(
    spec,
    {
      run: handler,
      dependsOn,
      ...(size !== undefined && { array }),
      ...(failFast && { failFast }),
    },
    null,
  );
}

/** The real state machine, on two replicas. The second one restarts from time to time. */
class Product {
  readonly replicas = [new Replica(), new Replica()] as const;
  #at = START_MS;

  constructor() {
    this.send(register(NODE, { capacity: { slots: 1000 } }));
  }

  /** Returns whether the action is accepted. */
  apply(action: Action): boolean {
    // This outlasts every backoff, and the deadline of LATE.
    if (action.type === 'wait') this.#at += 100_000;
    const outcome = this.send(this.#toCommand(action));
    if (outcome.code === 'assigned') return outcome.epochs[0] !== 0;
    return 'revision' in outcome && outcome.code !== 'existing';
  }

  /** Purges the finished tasks of all workflows and arrays. */
  purgeMembers(ids: readonly string[]): void {
    const seqs = ids.flatMap(
      (id) => (id.includes(':') && this.findKept(id)?.status.finishedSeq) || [],
    );
    this.send({ type: 'purge', upTo: 0, seqs: seqs.sort((a, b) => a - b) });
  }

  findKept(id: string) {
    const [{ state, finished }] = this.replicas;
    return state.tasks.get(taskId(id)) ?? findFinished(state.finished, taskId(id), finished);
  }

  /**
   * The states of the tasks in `expected`, in the words of the model. A purged task cannot be
   * checked, so it gets its expected state, unless it should still be unfinished.
   */
  getStates({ state, finished: lookup }: Replica, expected: Model['states']): object {
    const reader = { state, lookup };
    const stateOf = (id: string): string | undefined => {
      const task = state.tasks.get(taskId(id));
      if (task === undefined) {
        const ended = findRemains(reader, taskId(id));
        if (ended !== null) return getEnding(ended).outcome;
        return UNFINISHED.test(expected[id] as string) ? 'missing' : expected[id];
      }

      if (task.status.state !== 'pending')
        return task.status.cancelRequested ? 'stopping' : 'running';
      const isQueued = task.queued === 'listed' || task.queued === 'requeued';
      if (isQueued !== (findStartBlocker(state, task, state.nowMs) === null))
        return `wrongly ${task.queued}`;
      return isQueued ? 'ready' : 'waiting';
    };

    return Object.fromEntries(Object.keys(expected).map((id) => [id, stateOf(id)]));
  }

  send(command: Command) {
    const batch = { at: ++this.#at, commands: [command] };
    const [first, second] = this.replicas.map((replica) => replica.applyUnchecked(batch).outcomes);
    assert.deepEqual(second, first);
    assert.ok(this.replicas[0].state.graph.dueAt > batch.at, 'all members were taken');
    return first?.[0] as NonNullable<typeof first>[number];
  }

  #toCommand(action: Action): Command {
    if (action.type === 'wait') return { type: 'tick' };
    if (action.type === 'submit') return { type: 'submit', task: toSpec(action.definition) };
    const id = taskId(action.id);
    if (action.type === 'start') return { type: 'assign', pairs: [{ taskId: id, nodeId: NODE }] };
    if (action.type === 'cancel')
      return { type: 'cancel', taskId: id, reason: '', ...(action.force && { force: true }) };
    if (action.type === 'retry')
      // The model says what a retry runs again, and rollbacks.test.ts says when it needs a choice.
      return {
        type: 'retry',
        taskId: id,
        afterRollback: true,
        ...(action.dependents && { dependents: true }),
      };

    const { outcome } = action;
    const result = {
      nonRetryable: outcome === 'failed',
      exitCode: outcome === 'skipped' ? SKIP_CODE : null,
    };
    const { tasks, nodes } = this.replicas[0].state;
    const state = outcome === 'succeeded' ? outcome : 'failed';
    const items = [item(id, tasks.get(id)?.status.epoch ?? 0, state, result)];
    return { type: 'report', nodeId: NODE, session: nodes.get(NODE)?.session as never, items };
  }
}

function drawDefinition(
  random: SimRandom,
  id: string,
  earlier: readonly string[],
  keyChance: number,
): Definition {
  const keys = new Set<string>();
  const draw = (own: string, candidates: readonly string[], kind: string): Definition => {
    // A member depends on one or two earlier members on average, and seldom on an outside task.
    const needs = candidates
      .filter((each) =>
        random.chance(each.includes(':') ? 1.6 / (candidates.length + 1 - earlier.length) : 0.06),
      )
      .map((each) => ({
        id: each,
        on: random.weighted({
          succeeded: 8,
          succeededOrSkipped: 1,
          failed: 2,
          ranAndFailed: 1,
          finished: 2,
          always: 2,
        }),
      }));

    // Keys are seldom shared between kinds, as that only gives conflicts.
    const key = random.chance(0.1)
      ? 'any'
      : `${kind}-${kind === 'task' ? random.between(1, 2) : 1}`;
    const onConflict = random.weighted({ reject: 1, ignore: 3, replace: 2, coalesce: 2 });
    const hasKey = random.chance(keyChance) && !keys.has(key);
    if (hasKey) keys.add(key);
    return {
      id: own,
      needs,
      ...(hasKey && { unique: { key, onConflict } }),
      ...(kind !== 'workflow' && random.chance(0.15) && { allowFailure: true }),
      ...(kind !== 'task' && random.chance(0.25) && { failFast: true }),
      ...(kind === 'array' && { size: random.between(0, 3) }),
      ...(kind === 'array' && random.chance(0.6) && { maxParallel: random.between(1, 2) }),
    };
  };

  const kind = random.weighted({ workflow: 5, task: 2, array: 1 });
  const definition = draw(id, earlier, kind);
  if (kind !== 'workflow') return definition;

  const ids = [...'abcdef'].slice(0, random.between(2, 6)).map((name) => `${id}:${name}`);
  const members = ids.map((each, index) =>
    draw(each, [...earlier, ...ids.slice(0, index)], random.chance(0.2) ? 'array' : 'task'),
  );
  return { ...definition, members };
}

/** Returns null if the drawn kind of action is not possible now. */
function drawAction(
  random: SimRandom,
  states: Model['states'],
  product: Product,
  keyChance: number,
): Action | null {
  const ids = Object.keys(states);
  const pick = (pattern: RegExp): string | null => {
    const found = ids.filter(
      (id) => pattern.test(states[id] as string) && product.findKept(id) !== null,
    );
    return found.length === 0 ? null : random.pick(found);
  };

  const roots = ids.filter((id) => !id.includes(':'));
  const type = random.weighted({
    submit: roots.length < 5 ? 4 : 0.2,
    start: 10,
    report: 8,
    cancel: 1,
    retry: 3,
    wait: 0.7,
  });
  if (type === 'wait') return { type };
  if (type === 'submit')
    return { type, definition: drawDefinition(random, `w${ids.length}`, roots, keyChance) };

  const retried = random.chance(0.8) ? /failed|cancelled/ : /./;
  const id = pick(
    { start: /ready/, report: /running|stopping/, cancel: UNFINISHED, retry: retried }[type],
  );
  if (id === null) return null;
  if (type === 'start') return { type, id };
  if (type === 'cancel') return { type, id, force: random.chance(0.25) };
  if (type === 'retry') return { type, id, dependents: random.chance(0.25) };
  return {
    type,
    id,
    outcome: random.weighted({ succeeded: 8, failed: 4, backoff: 2, skipped: 1 }),
  };
}

/** Applies random actions to the model and the product, and compares all states after each one. */
function compare(seed: number): void {
  const random = new SimRandom(seed, 'workflow model');
  const keyChance = random.pick([0, 0.3, 0.7]);
  const [model, product] = [new Model(), new Product()];
  const history: string[] = [];
  let { states } = model;

  for (let step = 0; step < 120; step++) {
    const action = drawAction(random, states, product, keyChance);
    if (action === null) continue;
    history.push(JSON.stringify(action));
    const accepted = [model.apply(action), product.apply(action)];
    ({ states } = model);

    if (seed % 2 === 0 && random.chance(0.1)) product.purgeMembers(Object.keys(states));
    if (random.chance(0.15)) product.replicas[1].restart();

    for (const replica of product.replicas) {
      const actual = Object.entries({
        ...product.getStates(replica, states),
        accepted: accepted[1],
      });
      const expected: Record<string, unknown> = { ...states, accepted: accepted[0] };
      const wrong = actual.filter(([id, state]) => state !== expected[id]);
      if (wrong.length === 0) continue;
      const lines = wrong.map(
        ([id, state]) => `${id} is ${state}, and in the model ${expected[id]}`,
      );
      assert.fail(`MODEL_SEEDS=${seed}..${seed}: ${[...lines, ...history].join('\n')}`);
    }
  }

  const [live, restarted] = product.replicas.map((replica) => replica.dump().split('\n'));
  for (const [index, line] of live?.entries() ?? []) assert.equal(restarted?.[index], line);
}

t.test('the model: a cleanup waits for all before it, and runs again after a retry', async (t) => {
  const member = (name: string, on: 'succeeded' | 'finished', ...needs: string[]): Definition => ({
    id: `w:${name}`,
    needs: needs.map((each) => ({ id: `w:${each}`, on })),
  });
  const run = (name: string, outcome: 'succeeded' | 'failed'): Action[] => [
    { type: 'start', id: `w:${name}` },
    { type: 'report', id: `w:${name}`, outcome },
  ];
  const members = [
    member('lint', 'succeeded'),
    member('test', 'succeeded'),
    member('publish', 'succeeded', 'lint', 'test'),
    member('cleanup', 'finished', 'publish'),
  ];
  const actions: Action[] = [{ type: 'submit', definition: { id: 'w', needs: [], members } }];
  const after = (...more: Action[]): string => {
    actions.push(...more);
    return Object.values(play(actions)).join(' ');
  };

  // The states are those of the workflow, lint, test, publish and cleanup.
  t.equal(after(...run('lint', 'failed')), 'waiting failed ready failed waiting');
  t.equal(after(...run('test', 'succeeded')), 'waiting failed succeeded failed ready');
  t.equal(after(...run('cleanup', 'succeeded')), 'failed failed succeeded failed succeeded');
  t.equal(
    after({ type: 'retry', id: 'w', dependents: false }),
    'waiting ready succeeded waiting waiting',
  );
});

/** Plays actions on the product, and also on the model unless `hasModel` is false. */
class Story {
  readonly product = new Product();
  readonly #model: Model | null;

  constructor({ hasModel = true } = {}) {
    this.#model = hasModel ? new Model() : null;
  }

  do(action: Action): this {
    assert.ok(this.product.apply(action), JSON.stringify(action));
    this.#model?.apply(action);
    this.product.replicas[1].restart();
    return this;
  }

  submit = (definition: Member) => this.do({ type: 'submit', definition });
  submitWorkflow = (id: string, ...members: Member[]) => this.submit({ id, needs: [], members });
  start = (id: string) => this.do({ type: 'start', id });
  end = (id: string, outcome: 'succeeded' | 'failed' | 'backoff' = 'succeeded') =>
    this.do({ type: 'report', id, outcome });
  run = (id: string, outcome?: 'failed' | 'backoff') => this.start(id).end(id, outcome);
  retry = (id: string, { dependents = false } = {}) => this.do({ type: 'retry', id, dependents });
  wait = () => this.do({ type: 'wait' });

  expect(states: Model['states']): this {
    for (const replica of this.product.replicas)
      assert.deepEqual(this.product.getStates(replica, states), states);
    const modelled = this.#model?.states ?? states;
    for (const [id, state] of Object.entries(states))
      assert.equal(modelled[id], state, `model: ${id}`);
    return this;
  }
}

/** `needs` maps each dependency to the condition on which this task runs. */
const member = (
  id: string,
  needs: Record<string, On> = {},
  more: Partial<Member> = {},
): Member => ({
  id,
  needs: Object.entries(needs).map(([each, on]) => ({ id: each, on })),
  ...more,
});
const SHARED = { unique: { key: 'k', onConflict: 'ignore' } } as const;
/** Like SHARED, but the key outlives its task. The model knows neither this nor deadlines. */
const RETAINED = { options: { unique: { ...SHARED.unique, ttl: 3_600_000, maxWait: 0 } } };
const LATE = { options: { startDeadline: START_MS + 1000 } };

t.test('an array shares the end only of one with the same elements', async () => {
  new Story()
    .submit(member('h', {}, { ...SHARED, size: 1 }))
    .submit(member('h:1'))
    .run('h:1')
    .submitWorkflow('w', member('w:a', {}, { ...SHARED, size: 2 }))
    .run('h:0')
    .expect({ 'w:a:0': 'ready', 'w:a:1': 'ready' });

  for (const [inputs, state] of [
    [['x'], 'succeeded'],
    [['y'], 'ready'],
  ] as const)
    new Story({ hasModel: false })
      .submit(member('h', {}, { ...RETAINED, size: 1, inputs: ['x'] }))
      .run('h:0')
      .submitWorkflow('w', member('w:a', {}, { ...RETAINED, size: 1, inputs: [...inputs] }))
      .expect({ 'w:a:0': state });
});

t.test('a workflow conflicts with the key that a finished array has retained', async (t) => {
  const { product } = new Story({ hasModel: false })
    .submit(member('h', {}, { ...RETAINED, size: 1 }))
    .run('h:0');
  const members = [member('w:a')];
  const task = toSpec(member('w', {}, { ...SHARED, members }));
  t.equal(product.send({ type: 'submit', task }).code, 'uniqueConflict');
});

t.test('an element takes nothing from a task that has reused the id of its twin', async () => {
  const story = new Story({ hasModel: false })
    .submit(member('h', {}, { ...RETAINED, size: 1 }))
    .run('h:0');
  story.product.purgeMembers(['h:0']);
  story
    .submit(member('h:0'))
    .run('h:0', 'failed')
    .submitWorkflow('w', member('w:a', {}, { ...RETAINED, size: 1 }))
    .expect({ 'w:a:0': 'succeeded' });
});

t.test('a deadline that passes behind a dependency is no allowed failure', async () => {
  const create = () =>
    new Story({ hasModel: false }).submitWorkflow(
      'w',
      member('w:test'),
      member('w:scan', { 'w:test': 'succeeded' }, { ...LATE, allowFailure: true }),
      member('w:publish', { 'w:scan': 'succeeded' }),
    );

  create().wait().run('w:test', 'failed').expect({ 'w:publish': 'failed' });
  create().run('w:test').wait().expect({ 'w:scan': 'failed', 'w:publish': 'ready' });
});

t.test('what follows a kept member waits for a retry before that member', async () => {
  const create = (options: OptionChanges, story = new Story()) =>
    story
      .submitWorkflow(
        'w',
        member('w:a', {}, { allowFailure: true, options }),
        member('w:b', { 'w:a': 'succeeded' }),
        member('w:c', { 'w:b': 'succeeded' }),
        member('w:d', { 'w:c': 'succeeded' }, { options }),
      )
      .run('w:a', 'failed')
      .run('w:b')
      .run('w:c');

  create({})
    .run('w:d', 'failed')
    .retry('w')
    .expect({ 'w:a': 'ready', 'w:c': 'succeeded', 'w:d': 'waiting' })
    .run('w:a')
    .expect({ 'w:d': 'ready' });

  create({}).retry('w:a').expect({ 'w:d': 'waiting' });
  // In an ordered group the retry is behind the follower, which must not wait for it.
  create({ queue: 'q', group: 'g' }, withOrderedQueue()).retry('w:a').run('w:d').run('w:a');
});

function withOrderedQueue(): Story {
  const story = new Story({ hasModel: false });
  story.product.send({ type: 'upsertQueue', name: 'q', merge: false, settings: { ordered: true } });
  return story;
}

t.test('a retry with its dependents reruns what failFast has cancelled', async () => {
  const members = [
    member('w:0'),
    member('w:1'),
    member('w:join', { 'w:0': 'succeeded', 'w:1': 'succeeded' }),
  ];
  for (const parts of [{ members }, { size: 2 }])
    new Story()
      .submit(member('w', {}, { ...parts, failFast: true }))
      .start('w:0')
      .run('w:1', 'failed')
      .end('w:0', 'failed')
      .expect({ w: 'failed', 'w:0': 'cancelled' })
      .retry('w:1', { dependents: true })
      .expect({ w: 'waiting', 'w:0': 'ready', 'w:1': 'ready' });
});

t.test('an array has run only if one of its elements has', async () => {
  const create = () =>
    new Story({ hasModel: false }).submitWorkflow(
      'w',
      member('w:deploy', {}, { ...LATE, size: 2, allowFailure: true }),
      member('w:rollback', { 'w:deploy': 'ranAndFailed' }),
      member('w:next', { 'w:deploy': 'succeeded' }),
    );

  create().wait().expect({ 'w:rollback': 'skipped', 'w:next': 'ready' });
  create().run('w:deploy:0').wait().expect({ 'w:rollback': 'ready', 'w:next': 'ready' });
});

t.test('a member forgets the holder that it joined when its dependency runs again', async () => {
  new Story()
    .submit(member('h', {}, SHARED))
    .submitWorkflow('w', member('w:d'), member('w:s', { 'w:d': 'finished' }, SHARED))
    .run('w:d', 'failed')
    .retry('w:d')
    .run('h')
    .run('w:d')
    .expect({ 'w:s': 'ready' });
});

t.test('a retry of many elements does not search what their array waits for', async (t) => {
  const story = withOrderedQueue()
    .submit(member('a', {}, { size: 300 }))
    .submit(member('b', { a: 'finished' }, { size: 30 }))
    .submit(member('c', { b: 'finished' }));
  for (let index = 0; index < 30; index++)
    story.product.apply({ type: 'cancel', id: `b:${index}`, force: false });

  const { nodes } = story.product.replicas[0].state.graph;
  const get = nodes.get.bind(nodes);
  let lookups = 0;
  nodes.get = (id) => {
    lookups++;
    return get(id);
  };

  story.retry('b').expect({ 'b:29': 'waiting' });
  t.ok(lookups < 2000, `${lookups} lookups`);
});

t.test('a workflow can be retried before a dependency of its member', async () => {
  const create = () =>
    new Story()
      .submit(member('x'))
      .submitWorkflow('w', member('w:s', { x: 'succeeded' }))
      .run('x', 'failed')
      .retry('w');

  create().retry('x').run('x').expect({ 'w:s': 'ready' });
  create().wait().expect({ w: 'failed' });
});

t.test('a retry does not share a failure that a ttl has kept', async () => {
  new Story({ hasModel: false })
    .submit(member('h', {}, RETAINED))
    .run('h', 'failed')
    .submitWorkflow('w', member('w:s', {}, RETAINED))
    .expect({ 'w:s': 'failed' })
    .retry('w')
    .expect({ 'w:s': 'ready' });
});

t.test('a member fails if a retry makes the holder that it joined wait for it', async () => {
  const behind = member('x:a', { w: 'succeeded' });
  for (const x of [{ ...behind, id: 'x' }, member('x', {}, { members: [behind] })])
    new Story()
      .submitWorkflow('w', member('w:s', {}, SHARED))
      .run('w:s', 'failed')
      .submit(x)
      .submit(member('h', { x: 'finished' }, SHARED))
      .retry('w')
      .expect({ 'w:s': 'waiting', h: 'ready' })
      .retry('x')
      .expect({ 'w:s': 'failed', x: 'failed', h: 'ready' });
});

/** Each is the first seed that finds one of the mutants `rule-*`, which the first 25 miss. */
t.test('rare situations end as the model says', async () => {
  for (const seed of [28, 98, 100]) compare(seed);
});

t.test('random workflows run and end as the model says', async (t) => {
  const range = process.env['MODEL_SEEDS'] ?? '1..300';
  const [from = 1, to = from] = range.split('..').map(Number);
  for (let seed = from; seed <= to; seed++) compare(seed);
  t.pass(`seeds ${range}`);
});
