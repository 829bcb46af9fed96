/**
 * How items are collected into batches, and what each item learns from its call. The items are
 * fakes that note what they are told. integration/sdk/batches.test.ts has whole tasks.
 */
import * as fc from 'fast-check';
import type { HandlerContext } from '../../../../../../src/protocol/handlers.ts';
import type {
  BatchContext,
  BatchSettings,
} from '../../../../../../src/worker/executors/handler/batches/batched.ts';
import { Batcher } from '../../../../../../src/worker/executors/handler/batches/batcher.ts';
import {
  type Batch,
  Collector,
} from '../../../../../../src/worker/executors/handler/batches/collector.ts';
import { sendBatch } from '../../../../../../src/worker/executors/handler/batches/send.ts';
import {
  type CodeOwner,
  getCurrentOwner,
} from '../../../../../../src/worker/executors/handler/current-attempt.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../../../support/manual-clock.ts';

interface ItemOptions extends Partial<Pick<HandlerContext, 'queue' | 'group' | 'secrets'>> {
  readonly runsAlone?: boolean;
  readonly maxBlockMs?: number;
}

/** An item whose input is its id. `told` lists what its attempt has been told, in order. */
function createItem(id: string, options: ItemOptions = {}) {
  const { runsAlone = false, maxBlockMs = 0, ...fields } = options;
  const told: string[] = [];
  const idleStates: boolean[] = [];
  const controller = new AbortController();
  const describe = (error: Error & { code?: string }) => error.code ?? error.message;

  return {
    input: id,
    context: { taskId: id, queue: 'q', group: '', secrets: {}, ...fields } as HandlerContext,
    owner: {
      taskId: id,
      epoch: 1,
      timeoutMs: 0,
      remainingBlockMs: (blockedMs: number) => maxBlockMs - blockedMs,
      onUncaughtError: (error: unknown) => told.push(`uncaught ${describe(error as Error)}`),
      onIdleChanged: (isIdle: boolean) => idleStates.push(isIdle),
    },
    runsAlone,
    stopped: controller.signal,
    onCallStarted: (size: number) => told.push(`call of ${size}`),
    onCallFailed: () => told.push('call failed'),
    onStopNoticed: () => told.push('stop noticed'),
    onCallStopped: () => told.push('call stopped'),
    resolve: (result: unknown) => told.push(`result ${result}`),
    reject: (error: unknown) => told.push(`error ${describe(error as Error)}`),
    told,
    idleStates,
    stop: () => controller.abort(new Error(`${id} was stopped`)),
  };
}

const createPair = () => [createItem('a'), createItem('b')] as const;

/** Starts a call that lasts until the test calls `finish`. */
function startCall(items: readonly ReturnType<typeof createItem>[]) {
  let call!: { context: BatchContext; owner: CodeOwner; finish: () => void };
  const ended = sendBatch(
    (_, context) =>
      new Promise<void>((finish) => {
        call = { context, owner: getCurrentOwner() as CodeOwner, finish };
      }),
    items,
  );
  return { ...call, ended };
}

t.test('only nothing, or one entry for each item, is a valid return value', async (t) => {
  const invalid = ['error invalidBatchResult', 'error invalidBatchResult'];
  const cases: [returned: unknown, outcomes: string[]][] = [
    [undefined, ['result null', 'result null']],
    [null, ['result null', 'result null']],
    [
      ['A', 'B'],
      ['result A', 'result B'],
    ],
    [
      [new Error('bad row'), 0],
      ['error bad row', 'result 0'],
    ],
    [[], invalid],
    [['A'], invalid],
    // With a heading before the results, `b` would succeed with the result of `a`.
    [['heading', 'A', 'B'], invalid],
    ['AB', invalid],
    [{ length: 2 }, invalid],
    [0, invalid],
    [false, invalid],
  ];

  for (const [returned, outcomes] of cases) {
    const items = createPair();
    await sendBatch(() => returned, items);
    t.same(
      items.map(({ told }) => told),
      outcomes.map((outcome) => ['call of 2', outcome]),
      `run returns ${JSON.stringify(returned)}`,
    );
  }
});

t.test('the error says what run has returned instead', async (t) => {
  const explain = (returned: unknown) =>
    new Promise((_, reject) => void sendBatch(() => returned, [{ ...createItem('a'), reject }]));

  await t.rejects(explain([1, 2]), { message: /batch of 1, but returned a list of 2:/ });
  await t.rejects(explain('x'), { message: /batch of 1, but returned a value that is not a list/ });
});

t.test('every item learns that a thrown error is that of the whole call', async (t) => {
  const items = createPair();
  await sendBatch(() => {
    throw new Error('503');
  }, items);
  for (const { told } of items) t.same(told, ['call of 2', 'call failed', 'error 503']);
});

t.test("the call's signal aborts with the stop of its last item", async (t) => {
  const [a, b] = createPair();
  const { context } = startCall([a, b]);

  a.stop();
  t.same([context.signal.aborted, a.told], [false, ['call of 2']]);

  b.stop();
  t.same(a.told, ['call of 2', 'call stopped'], 'run has not looked at its signal yet');
  t.match(context.signal.reason, { message: 'b was stopped' });
  for (const { told } of [a, b]) t.equal(told.at(-1), 'stop noticed');
});

t.test('the signal of a call that has ended never aborts', async (t) => {
  const item = createItem('a');
  const { context, finish, ended } = startCall([item]);
  finish();
  await ended;

  item.stop();
  t.equal(context.signal.aborted, false);
});

t.test('a stray error fails a running call, and later goes to the first item', async (t) => {
  const [a, b] = createPair();
  const { context, owner, ended } = startCall([a, b]);

  owner.onUncaughtError(new Error('in a timer'));
  await ended;
  t.equal(context.signal.aborted, true);

  owner.onUncaughtError(new Error('much later'));
  t.same(a.told, ['call of 2', 'call failed', 'error in a timer', 'uncaught much later']);
  t.same(b.told, ['call of 2', 'call failed', 'error in a timer']);
});

t.test('a call may block the event loop as long as its most patient item', async (t) => {
  const items = [100, 300, 200].map((maxBlockMs) => createItem('a', { maxBlockMs }));
  t.equal(startCall(items).owner.remainingBlockMs(50), 250);
});

/** A handler with batches of three and a wait of 100 ms. `calls` has the ids of each call. */
function createBatcher() {
  const clock = new ManualClock();
  const batcher = new Batcher(clock);
  const calls: string[] = [];
  const settings: BatchSettings = {
    size: 3,
    waitMs: 100,
    run: (inputs) => void calls.push(inputs.join('')),
  };

  function add(id: string, options?: ItemOptions) {
    const item = createItem(id, options);
    batcher.add(settings, item);
    return item;
  }
  return { clock, batcher, settings, calls, add };
}

t.test('items share a batch only with the same queue, group and secrets', async (t) => {
  const { clock, calls, add } = createBatcher();
  const secrets = { A: '1', B: '2' };

  add('a', { secrets });
  add('b', { secrets, queue: 'other' });
  add('c', { secrets, group: 'other' });
  add('d', { secrets: { A: '1', B: 'rotated' } });
  add('e', { secrets: { B: '2', A: '1' } });
  clock.jump(100);
  t.same(calls, ['ae', 'b', 'c', 'd']);
});

t.test('an item that runs alone neither waits nor joins the open batch', async (t) => {
  const { clock, calls, add } = createBatcher();
  add('a');
  add('b', { runsAlone: true });
  t.same(calls, ['b']);

  clock.jump(100);
  add('c');
  clock.jump(100);
  t.same(calls, ['b', 'a', 'c']);
});

t.test('an item that was stopped before it could join is never passed to run', async (t) => {
  const { clock, batcher, settings, calls } = createBatcher();
  for (const runsAlone of [false, true]) {
    const item = createItem('a', { runsAlone });
    item.stop();
    batcher.add(settings, item);
    t.same(item.told, ['error a was stopped']);
  }

  clock.jump(100);
  t.same(calls, []);
});

t.test('a stopped item leaves a waiting batch, but stays in a running call', async (t) => {
  const { clock, add } = createBatcher();
  const [a, b] = [add('a'), add('b')];

  a.stop();
  clock.jump(100);
  b.stop();
  await settle();
  t.same(a.told, ['error a was stopped']);
  t.same(b.told, ['call of 1', 'call stopped', 'result null']);
});

t.test("a test cluster's clock stands still only while the call is running", async (t) => {
  const { clock, add } = createBatcher();
  const [a, b] = [add('a'), add('b')];

  clock.jump(100);
  await settle();
  t.same([a.idleStates, b.idleStates], [[true, false, true], [true]]);
});

type Action =
  | { type: 'add'; handler: number; key: string; timeoutMs: number }
  | { type: 'remove' | 'close' | 'wait'; amount: number }
  | { type: 'drain' };

const LIMITS = [
  { size: 3, waitMs: 4 },
  { size: 2, waitMs: 3 },
] as const;

/** The model of a batch, which has no timers: `isDue` is derived from the other fields. */
interface ModelBatch {
  readonly name: string;
  readonly real: Batch<(typeof LIMITS)[number], number>;
  items: number[];
  isOpen: boolean;
  dueAt: number;
}

/** Plays the actions, and returns the first difference between the collector and its model. */
function compareWithModel(actions: readonly Action[]): string | null {
  const clock = new ManualClock();
  const announced: ModelBatch['real'][] = [];
  const collector = new Collector<(typeof LIMITS)[number], number>(clock, (batch) => {
    announced.push(batch);
  });
  const batches: ModelBatch[] = [];
  const isDue = ({ dueAt }: ModelBatch) => dueAt <= clock.nowMs();
  let isDraining = false;

  function add(item: number, { handler, key, timeoutMs }: Extract<Action, { type: 'add' }>): void {
    const limits = handler === 0 ? LIMITS[0] : LIMITS[1];
    const real = collector.add(limits, key, item, timeoutMs);

    const name = `${handler}/${key}`;
    const open = batches.find((batch) => batch.isOpen && batch.name === name);
    const batch = open ?? { name, real, items: [], isOpen: true, dueAt: Infinity };
    if (open === undefined) batches.push(batch);

    batch.items.push(item);
    batch.isOpen = batch.items.length < limits.size;
    const mayWait = batch.isOpen && !isDraining;
    const waitMs = mayWait ? Math.min(limits.waitMs, (timeoutMs || Infinity) / 2) : 0;
    batch.dueAt = Math.min(batch.dueAt, clock.nowMs() + waitMs);
  }

  function removeFirstItem(batch: ModelBatch): void {
    collector.remove(batch.real, batch.items.shift() as number);
    if (batch.items.length > 0) return;
    batch.isOpen = false;
    if (!isDue(batch)) batch.dueAt = Infinity;
  }

  for (const [index, action] of actions.entries()) {
    if (action.type === 'add') add(index, action);
    else if (action.type === 'wait') clock.jump(action.amount);
    else if (action.type === 'drain') {
      collector.drain();
      isDraining = true;
      for (const batch of batches) if (batch.isOpen) batch.dueAt = 0;
    } else {
      const batch = batches.at(-1 - action.amount);
      if (batch?.items.length && action.type === 'remove') removeFirstItem(batch);
      if (batch && isDue(batch) && action.type === 'close') {
        collector.close(batch.real);
        batch.isOpen = false;
      }
    }
    clock.jump(0);

    for (const batch of batches) {
      const times = announced.filter((real) => real === batch.real).length;
      if (times !== Number(isDue(batch))) return `${batch.items} was due ${times} times`;
      if (`${[...batch.real.items]}` !== `${batch.items}`) return `${batch.items} were separated`;
    }
    const waiting = batches.filter((batch) => batch.isOpen && !isDue(batch)).length;
    if (!isDraining && clock.pending !== waiting) return `${clock.pending} timers are pending`;
  }
  return null;
}

t.test('a batch is due once: when it is full, after its wait, or in a drain', async (t) => {
  const additions = fc.record({
    type: fc.constant('add'),
    handler: fc.constantFrom(0, 0, 1),
    key: fc.constantFrom('x', 'x', 'y'),
    timeoutMs: fc.constantFrom(0, 0, 1, 4, 20),
  });
  const others = fc.record({ type: fc.constantFrom('remove', 'close', 'wait'), amount: fc.nat(3) });
  const action: fc.Arbitrary<Action> = fc.oneof(
    { arbitrary: additions, weight: 20 },
    { arbitrary: others, weight: 20 },
    fc.constant({ type: 'drain' }),
  );

  const samples = await fc.sample(fc.array(action, { minLength: 20 }), { seed: 1, numRuns: 150 });
  t.same(samples.map(compareWithModel).filter(Boolean), []);
});
