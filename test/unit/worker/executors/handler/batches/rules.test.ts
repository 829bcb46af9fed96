/**
 * The tables of docs/guides/batches.md: which items run alone, what a failed call costs an item,
 * and which options and workers are refused. Each limit is tried from both sides.
 */
import { LATE_CALL_IN_BATCH } from '../../../../../../src/model/tasks/attempts.ts';
import type { HandlerContext } from '../../../../../../src/protocol/handlers.ts';
import type { Assignment } from '../../../../../../src/protocol/schemas/workers.ts';
import { silentLogger } from '../../../../../../src/shared/logger.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type StopReason,
} from '../../../../../../src/worker/executors/executor.ts';
import {
  batched,
  getBatchSize,
} from '../../../../../../src/worker/executors/handler/batches/batched.ts';
import {
  mustRunAlone,
  nameRetryAfter,
  toItemOutcome,
} from '../../../../../../src/worker/executors/handler/batches/isolation.ts';
import { ItemCall } from '../../../../../../src/worker/executors/handler/batches/item-call.ts';
import {
  refuseBatchesInThreads,
  refuseBatchesOfOne,
  warnOfShortBatches,
} from '../../../../../../src/worker/executors/handler/batches/slots.ts';
import { AttemptOutput } from '../../../../../../src/worker/executors/output.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../../support/manual-clock.ts';
import { assignment } from '../../../../../support/worker/helpers.ts';

/** What has happened to an item before this attempt. */
interface Past {
  readonly maxAttempts: number;
  readonly failures?: number;
  readonly losses?: number;
  readonly followsRetryAfter?: true;
}

/** As on the leader, each lost attempt raises `maxAttempts`. */
const assignAfter = ({ maxAttempts, failures = 0, losses = 0, ...rest }: Past): Assignment => ({
  ...assignment(1),
  ...rest,
  attempt: 1 + failures + losses,
  maxAttempts: maxAttempts + losses,
  ...(losses > 0 && { maxStepAttempts: maxAttempts }),
});

t.test('an item runs alone on its last attempt, after three failures or two losses', async (t) => {
  const cases: [past: Past, runsAlone: boolean][] = [
    [{ maxAttempts: 1 }, false],
    [{ maxAttempts: 2, failures: 1 }, true],
    [{ maxAttempts: 3, failures: 1 }, false],
    [{ maxAttempts: 9, failures: 2 }, false],
    [{ maxAttempts: 9, failures: 3 }, true],
    [{ maxAttempts: 1, losses: 1 }, false],
    [{ maxAttempts: 9, failures: 2, losses: 1 }, false],
    [{ maxAttempts: 9, losses: 2 }, true],
    [{ maxAttempts: 2, failures: 1, followsRetryAfter: true }, false],
    [{ maxAttempts: 9, failures: 3, followsRetryAfter: true }, false],
    [{ maxAttempts: 9, losses: 2, followsRetryAfter: true }, true],
  ];
  for (const [past, runsAlone] of cases)
    t.equal(mustRunAlone(assignAfter(past)), runsAlone, JSON.stringify(past));
});

const FIRST: Past = { maxAttempts: 3 };
const LAST: Past = { maxAttempts: 3, failures: 2 };
const SHARED_CALL = { isShared: true, hasFailed: true };
const SINGLE_CALL = { isShared: false, hasFailed: true };
const OWN_ENTRY = { isShared: true, hasFailed: false };

const final = (state: ExecutionOutcome['state']) => createOutcome(state, { nonRetryable: true });

t.test('only the error of a shared call is never final for an item', async (t) => {
  const report = (past: Past, call: typeof SHARED_CALL, outcome = final('failed')) =>
    toItemOutcome(assignAfter(past), outcome, call);

  t.same(report(FIRST, SHARED_CALL), createOutcome('failed', {}));
  t.same(report({ maxAttempts: 2 }, SHARED_CALL), createOutcome('failed', {}));
  t.same(report(FIRST, SINGLE_CALL), final('failed'));
  t.same(report(FIRST, OWN_ENTRY), final('failed'));
  t.same(report({ maxAttempts: 1 }, SHARED_CALL), final('failed'));
  t.same(report({ maxAttempts: 1, losses: 1 }, SHARED_CALL), final('failed'));

  const oneMoreCall = { ...createOutcome('released', {}), postpone: { delay: 0, queue: false } };
  t.same(report(LAST, SHARED_CALL), oneMoreCall);
  t.same(report(LAST, SHARED_CALL, final('timedOut')), oneMoreCall);
  for (const state of ['succeeded', 'cancelled', 'released'] as const)
    t.same(report(LAST, SHARED_CALL, final(state)), final(state), `${state} is no failure`);
});

t.test(
  'a RetryAfterError is free only if it refuses the single call after a failure',
  async (t) => {
    const refusal = { ...createOutcome('failed', {}), postpone: { delay: 5, queue: false } };
    const cases: [past: Past, call: typeof SHARED_CALL, state: string][] = [
      [LAST, SINGLE_CALL, 'released'],
      [{ ...LAST, losses: 1 }, SINGLE_CALL, 'released'],
      [{ ...LAST, losses: 2 }, SINGLE_CALL, 'failed'],
      [LAST, { isShared: false, hasFailed: false }, 'failed'],
      [FIRST, SINGLE_CALL, 'failed'],
      [{ ...LAST, followsRetryAfter: true }, SHARED_CALL, 'failed'],
    ];

    for (const [past, call, state] of cases)
      t.match(
        toItemOutcome(assignAfter(past), refusal, call),
        { state, postpone: { delay: 5 }, result: { errors: [{ name: 'RetryAfterError' }] } },
        JSON.stringify([past, call]),
      );
  },
);

t.test('a renamed RetryAfterError gets its name back, within five errors', async (t) => {
  const rename = (...names: string[]) => {
    const errors = names.map((name) => ({ name, message: '', code: null }));
    return nameRetryAfter(createOutcome('failed', { errors })).result.errors.map(
      ({ name }) => name,
    );
  };

  t.same(rename('RetryAfterError', 'a'), ['RetryAfterError', 'a']);
  t.same(rename('a', 'b', 'c', 'd', 'e'), ['a', 'b', 'c', 'd', 'RetryAfterError']);
});

/** An item whose call begins after it has waited for `waitedMs`. */
function startItemCall({ waitedMs = 0, timeout = 60_000, size = 2 }) {
  const clock = new ManualClock();
  const messages: (string | null)[] = [];
  const hooks = {
    output: new AttemptOutput(),
    progress: (_: unknown, message: string | null) => messages.push(message),
  };
  const call = new ItemCall({ ...assignAfter(LAST), timeout }, hooks, clock);

  const timeoutAt = clock.nowMs() + (timeout || Number.POSITIVE_INFINITY);
  clock.jump(waitedMs);
  call.onStarted(size, timeoutAt);
  return { clock, call, messages };
}

t.test(
  'an item that has waited a second tells the leader why it outlasts its timeout',
  async (t) => {
    const { clock, call, messages } = startItemCall({ waitedMs: 1000 });

    clock.jump(58_999);
    t.same([messages, call.hasAnnouncedDelay], [[], false]);
    clock.jump(1);
    t.same([messages, call.hasAnnouncedDelay], [[LATE_CALL_IN_BATCH], true]);

    call.withdrawDelay();
    call.withdrawDelay();
    t.same([messages, call.hasAnnouncedDelay], [[LATE_CALL_IN_BATCH, null], false]);
  },
);

t.test('no other item touches its progress', async (t) => {
  const endedInTime = startItemCall({ waitedMs: 1000 });
  endedInTime.call.withdrawDelay();
  const waitedBriefly = startItemCall({ waitedMs: 999 });
  const withoutTimeout = startItemCall({ waitedMs: 1000, timeout: 0 });

  for (const { clock, messages } of [endedInTime, waitedBriefly, withoutTimeout])
    t.same([clock.pending, messages], [0, []]);
});

t.test('a call has failed if it has thrown or timed out, but not after another stop', async (t) => {
  const getsAnotherCall = (size: number, hasThrown: boolean, stopReason: StopReason | null) => {
    const { call } = startItemCall({ size });
    if (hasThrown) call.onFailed();
    return call.toReported(final('failed'), stopReason).state === 'released';
  };

  t.equal(getsAnotherCall(2, true, null), true);
  t.equal(getsAnotherCall(1, true, null), false);
  t.equal(getsAnotherCall(2, false, null), false);
  t.equal(getsAnotherCall(2, false, 'timeout'), true);
  t.equal(getsAnotherCall(2, true, 'deadline'), false);
});

t.test('a batch has 1 to 100,000 items, and waits for at most a day', async (t) => {
  const define = (options: object) => batched({ size: 2, wait: 0, run() {}, ...options });
  const DAY_MS = 86_400_000;

  for (const size of [1, 100_000]) t.equal(getBatchSize(define({ size, wait: DAY_MS })), size);
  for (const size of [0, 1.5, 100_001, '2'])
    t.throws(() => define({ size }), { code: 'invalidRequest', message: /size must be/ });
  t.throws(() => define({ wait: DAY_MS + 1 }), { message: /wait must be at most a day/ });
  t.throws(() => define({ run: 'insert' }), { message: /run must be a function/ });
  t.throws(() => define({ maxSize: 2 }), { message: /maxSize/ });
  await t.rejects(define({}).run(null, {} as HandlerContext), { message: /only a worker/ });
});

/** A worker whose handler `insert` has this batch size and concurrency. */
const describeWorker = (size: number, concurrency?: number) => ({
  names: ['insert'],
  schemas: {},
  batchSizes: { insert: size },
  concurrency: concurrency === undefined ? {} : { insert: concurrency },
});

t.test('a worker warns if it cannot fill a batch, and refuses to hold only one item', async (t) => {
  function judge(size: number, slots: number, concurrency?: number): string {
    const info = describeWorker(size, concurrency);
    try {
      refuseBatchesOfOne(info, slots);
    } catch {
      return 'refused';
    }
    let verdict = 'accepted';
    warnOfShortBatches(info, slots, { ...silentLogger, log: (level) => (verdict = level) });
    return verdict;
  }

  t.same([judge(3, 1), judge(3, 2), judge(3, 3)], ['refused', 'warn', 'accepted']);
  t.same([judge(3, 9, 1), judge(3, 9, 2), judge(3, 9, 3)], ['refused', 'warn', 'accepted']);
  t.equal(judge(3, 2, 9), 'warn');
  t.equal(judge(1, 1), 'accepted');
});

t.test('threads take only batches of one item', async (t) => {
  t.doesNotThrow(() => refuseBatchesInThreads(describeWorker(1)));
  t.throws(() => refuseBatchesInThreads(describeWorker(2)), { message: /'insert'.* threads/ });
});
