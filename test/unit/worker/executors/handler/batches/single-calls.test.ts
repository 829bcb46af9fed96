/**
 * What an item waits for before its attempt starts: its turn for a single call, the end of a pause
 * that the receiver has asked for, or a process for its batch.
 */
import type { Assignment } from '../../../../../../src/protocol/schemas/workers.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  finishedAttempt,
  type Reservation,
} from '../../../../../../src/worker/executors/executor.ts';
import { nameRetryAfter } from '../../../../../../src/worker/executors/handler/batches/isolation.ts';
import { SingleCalls } from '../../../../../../src/worker/executors/handler/batches/single-calls.ts';
import { ProcessBatches } from '../../../../../../src/worker/executors/handler/processes/batches.ts';
import type { ProcessCall } from '../../../../../../src/worker/executors/handler/processes/call.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../../../support/manual-clock.ts';
import { assignment } from '../../../../../support/worker/helpers.ts';

const HOUR_MS = 3_600_000;
const HOOKS = {} as ExecutorHooks;
const SUCCESS = createOutcome('succeeded', {});

const postponement = (delay: number): ExecutionOutcome => ({
  ...createOutcome('released', {}),
  postpone: { delay, queue: false },
});
const refusal = (delayMs: number): ExecutionOutcome => nameRetryAfter(postponement(delayMs));

/** The indexes of the reservations that are ready. */
async function listReady(reservations: readonly Reservation[]): Promise<number[]> {
  const indexes: number[] = [];
  for (const [index, { ready }] of reservations.entries())
    void ready.then(() => indexes.push(index));
  await settle();
  return indexes;
}

function createReceiver() {
  const clock = new ManualClock();
  const singleCalls = new SingleCalls(clock);

  /** Returns what is reported for an item whose call, if it is made, ends with `outcome`. */
  function call(outcome: ExecutionOutcome, fields: Partial<Assignment> = {}) {
    const { start, release } = singleCalls.reserve(() => finishedAttempt(outcome));
    return start({ ...assignment(1), ...fields }, HOOKS).done.finally(release);
  }

  /** Refuses calls, each after the pause before it. Returns how many of the refusals were free. */
  async function refuse(times: number, delayMs: number): Promise<number> {
    let free = 0;
    for (let count = 0; count < times; count++) {
      if ((await call(refusal(delayMs))).state === 'released') free++;
      clock.jump(delayMs);
    }
    return free;
  }
  return { clock, singleCalls, call, refuse };
}

t.test('eight single calls run at once, and each turn is passed on once', async (t) => {
  const { singleCalls } = createReceiver();
  const turns = Array.from({ length: 12 }, () =>
    singleCalls.reserve(() => finishedAttempt(SUCCESS)),
  );
  const firstEight = [0, 1, 2, 3, 4, 5, 6, 7];
  t.same(await listReady(turns), firstEight);

  turns[8]?.release();
  t.same(await listReady(turns), firstEight, 'an item that leaves the line has no turn to pass on');

  turns[0]?.release();
  turns[0]?.release();
  t.same(await listReady(turns), [...firstEight, 9]);
});

t.test('a single call can be stopped, and keeps its slot while its code runs', async (t) => {
  const stops: unknown[] = [];
  const leftover = Promise.resolve();
  const running = {
    ...finishedAttempt(SUCCESS),
    stop: (...request: unknown[]) => stops.push(request),
    leftover: () => leftover,
  };
  const { singleCalls } = createReceiver();

  const attempt = singleCalls.reserve(() => running).start(assignment(1), HOOKS);
  attempt.stop('cancelled', 5);
  t.same(stops, [['cancelled', 5]]);
  t.equal(attempt.leftover?.(), leftover);
});

t.test('a refusal postpones the items of its queue and group until the pause ends', async (t) => {
  const { clock, call } = createReceiver();
  await call(refusal(1000));

  clock.jump(999.5);
  t.match(await call(SUCCESS), {
    state: 'released',
    postpone: { delay: 1, queue: false },
    result: { errors: [{ name: 'RetryAfterError' }] },
  });
  t.equal(await call(SUCCESS, { queue: 'other' }), SUCCESS);
  t.equal(await call(SUCCESS, { group: 'other' }), SUCCESS);

  clock.jump(0.5);
  t.equal(await call(SUCCESS), SUCCESS);
});

t.test('no other outcome begins a pause', async (t) => {
  const outcomes = {
    'a PostponeError': postponement(1000),
    'a refusal that uses up an attempt': { ...refusal(1000), state: 'failed' as const },
    'a release without a delay': nameRetryAfter(createOutcome('released', {})),
  };

  for (const [title, outcome] of Object.entries(outcomes)) {
    const { call } = createReceiver();
    t.same([await call(outcome), await call(SUCCESS)], [outcome, SUCCESS], title);
  }
});

t.test('refusals are free for ten pauses, and for an hour', async (t) => {
  t.equal(await createReceiver().refuse(12, HOUR_MS), 10);
  t.equal(await createReceiver().refuse(22, HOUR_MS / 20), 20);
});

t.test('successes before the first refusal add no free pause', async (t) => {
  const { call, refuse } = createReceiver();
  await call(SUCCESS);
  t.equal(await refuse(12, HOUR_MS), 10);
});

t.test('a pause of 0 counts as a tenth of a second', async (t) => {
  const { refuse } = createReceiver();
  await refuse(10, (HOUR_MS - 200) / 10);
  t.equal(await refuse(4, 0), 2);
});

t.test('calls that are refused together count as one pause', async (t) => {
  const { clock, call, refuse } = createReceiver();
  await Promise.all([call(refusal(HOUR_MS)), call(refusal(HOUR_MS))]);
  clock.jump(HOUR_MS);
  t.equal(await refuse(12, HOUR_MS), 9);
});

t.test('refusals are free again after a success, or an hour without a pause', async (t) => {
  type Event = (receiver: ReturnType<typeof createReceiver>) => unknown;
  async function countFreeAfter(event: Event): Promise<number> {
    const receiver = createReceiver();
    await receiver.refuse(10, HOUR_MS);
    await event(receiver);
    return receiver.refuse(22, HOUR_MS / 20);
  }

  t.equal(await countFreeAfter(({ call }) => call(SUCCESS)), 20);
  t.equal(await countFreeAfter(({ call }) => call(createOutcome('failed', {}))), 0);
  t.equal(await countFreeAfter(({ clock }) => clock.jump(HOUR_MS)), 0);
  t.equal(await countFreeAfter(({ clock }) => clock.jump(HOUR_MS + 1)), 20);
});

t.test('a success does not end the pause that another call has just begun', async (t) => {
  const { call } = createReceiver();
  await Promise.all([call(refusal(1000)), call(SUCCESS)]);
  t.match(await call(SUCCESS), { state: 'released' });
});

t.test('a worker remembers the pauses of 10,000 groups', async (t) => {
  const { singleCalls, call } = createReceiver();
  const refused = finishedAttempt(refusal(1000));
  const { start } = singleCalls.reserve(() => refused);
  const refuseGroup = (index: number) => start({ ...assignment(1), group: `${index}` }, HOOKS).done;

  await Promise.all(Array.from({ length: 10_000 }, (_, index) => refuseGroup(index)));
  t.match(await call(SUCCESS, { group: '0' }), { state: 'released' });

  await refuseGroup(10_000);
  t.equal(await call(SUCCESS, { group: '0' }), SUCCESS);
});

/** A batch's request for a process, which the test answers with `grant`. */
interface ProcessRequest {
  readonly grant: (refusal: string | null) => void;
  calls: number;
  releases: number;
}

/** A handler in a process pool, with batches of three and a wait of 100 ms. */
function createPool() {
  const clock = new ManualClock();
  const requests: ProcessRequest[] = [];

  const batches = new ProcessBatches('insert', { size: 3, waitMs: 100 }, clock, () => {
    let request!: ProcessRequest;
    const ready = new Promise<string | null>((grant) => {
      request = { grant, calls: 0, releases: 0 };
    });
    requests.push(request);

    const createCall = (): ProcessCall => {
      request.calls++;
      return {} as ProcessCall;
    };
    return { ready, createCall, release: () => request.releases++ };
  });

  const reserve = (fields: Partial<Assignment> = {}) =>
    batches.reserve({ ...assignment(1), ...fields });
  return { clock, batches, requests, reserve };
}

const LAST_ATTEMPT = { attempt: 2, maxAttempts: 2 };

t.test('a batch takes items until it has a process, which its last item frees', async (t) => {
  const { clock, requests, reserve } = createPool();
  const first = reserve();
  clock.jump(100);
  const second = reserve();
  t.same(await listReady([first, second]), []);

  requests[0]?.grant(null);
  await settle();
  t.same(await listReady([first, second, reserve()]), [0, 1]);

  first.release();
  t.match(requests, [{ calls: 1, releases: 0 }]);
  second.release();
  second.release();
  t.match(requests, [{ calls: 1, releases: 1 }]);
});

t.test('items share a process only with the same queue, group and secrets', async (t) => {
  const countBatches = (one: Partial<Assignment>, other: Partial<Assignment>): number => {
    const { batches, requests, reserve } = createPool();
    reserve(one);
    reserve(other);
    batches.drain();
    return requests.length;
  };

  t.equal(countBatches({}, { queue: 'insert', group: '', secrets: [] }), 1);
  t.equal(countBatches({ secrets: ['A', 'B'] }, { secrets: ['B', 'A'] }), 1);
  for (const other of [{ queue: 'other' }, { group: 'other' }, { secrets: ['A'] }])
    t.equal(countBatches({}, other), 2, JSON.stringify(other));
});

t.test('no call is made for a batch that is refused, or whose items have left', async (t) => {
  const { clock, requests, reserve } = createPool();
  const refused = reserve();
  const cancelled = reserve({ group: 'other' });
  clock.jump(100);
  cancelled.release();

  requests[0]?.grant('no process can start');
  requests[1]?.grant(null);
  t.equal(await refused.ready, 'no process can start');
  await settle();
  t.match(requests, [
    { calls: 0, releases: 0 },
    { calls: 0, releases: 1 },
  ]);
});

t.test('an item that runs alone asks for its own process when it has its turn', async (t) => {
  const { requests, reserve } = createPool();
  const items = Array.from({ length: 9 }, () => reserve(LAST_ATTEMPT));
  await settle();
  t.equal(requests.length, 8);

  items[0]?.release();
  await settle();
  t.same([requests.length, requests[0]?.releases], [9, 1]);
});

t.test('an item that leaves just as it gets its turn asks for no process', async (t) => {
  // The turn is granted in one promise callback, and used in the next.
  const { requests, reserve } = createPool();
  const item = reserve(LAST_ATTEMPT);
  queueMicrotask(item.release);

  await settle();
  t.same(requests, []);
});
