/**
 * What a worker decides when a step throws: whether the step is tried again, after which delay, and
 * whether its task keeps the slot meanwhile. integration/sdk has whole handlers.
 */
import type { StepOptions } from '../../../../src/protocol/handlers.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import {
  NonRetryableError,
  PostponeError,
  RetryAfterError,
} from '../../../../src/worker/executors/errors.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { Backoffs } from '../../../../src/worker/steps/backoffs.ts';
import type { Call, StepsHost } from '../../../../src/worker/steps/calls.ts';
import type { Replay } from '../../../../src/worker/steps/replay.ts';
import {
  describeFailedTry,
  type Try,
  toRetryPolicy,
} from '../../../../src/worker/steps/retries.ts';
import t from '../../../support/exact-tap.ts';
import { settle } from '../../../support/manual-clock.ts';
import { assignment } from '../../../support/worker/helpers.ts';

const BACKOFF = { delay: 100, maxDelay: 300, jitter: 0 };
const TASK: Assignment = { ...assignment(1), maxAttempts: 5, backoff: BACKOFF };

t.test("a step inherits its task's options, but is at most once only by its own", async (t) => {
  t.same(toRetryPolicy(TASK), { maxAttempts: 5, isAtMostOnce: false, backoff: BACKOFF });
  t.equal(toRetryPolicy({ ...TASK, maxStepAttempts: 3 }).maxAttempts, 3);
  t.equal(toRetryPolicy({ ...TASK, maxAttempts: 1 }).isAtMostOnce, false);
  t.equal(toRetryPolicy(TASK, { maxAttempts: 1 }).isAtMostOnce, true);

  const { maxDelay } = toRetryPolicy(TASK, { backoff: { delay: 500 } }).backoff;
  t.ok(maxDelay > 500, "a step's own delay is not capped by the maximum of its task");
});

t.test('a step needs a whole number of attempts, and a jitter from 0 to 1', async (t) => {
  const define = (options: StepOptions) => () => toRetryPolicy(TASK, options);
  for (const maxAttempts of [0, 1.5]) t.throws(define({ maxAttempts }), { name: 'RangeError' });
  for (const jitter of [-0.1, 1.1, Number.NaN])
    t.throws(define({ backoff: { jitter } }), { name: 'RangeError' });
  for (const jitter of [0, 1]) t.doesNotThrow(define({ backoff: { jitter } }));
});

/** The entry for a try that has thrown, without the error. */
function describeTry(attempt: number, thrown: Error, fields: Partial<Try> = {}) {
  const policy = toRetryPolicy(TASK);
  const failed = { policy, idempotencyKey: 'key', attempt, isCancelled: false, ...fields };
  const entry = describeFailedTry(failed, thrown, new SecretMask({}));
  const { error: _error, payload: _payload, ...rest } = entry;
  return rest;
}

t.test('the delay doubles up to its maximum, until the last try or a final error', async (t) => {
  t.same(
    [1, 2, 3, 4, 5].map((attempt) => describeTry(attempt, new Error('503'))),
    [
      { kind: 'backoff', tries: 1, delay: 100 },
      { kind: 'backoff', tries: 2, delay: 200 },
      { kind: 'backoff', tries: 3, delay: 300 },
      { kind: 'backoff', tries: 4, delay: 300 },
      { kind: 'failure', tries: 5 },
    ],
  );
  t.same(describeTry(2, new NonRetryableError('400')), { kind: 'failure', tries: 2 });
});

t.test('a try that is postponed or cancelled does not count, even if it is the last', async (t) => {
  const free = { kind: 'backoff', tries: 4, isPostponed: true };
  t.same(describeTry(5, new PostponeError(7)), { ...free, delay: 7 });
  t.same(describeTry(5, new Error('aborted'), { isCancelled: true }), { ...free, delay: 300 });
  t.same(describeTry(5, new RetryAfterError('429', 7)), { kind: 'failure', tries: 5 });
});

t.test('a RetryAfterError sets the delay, and can hold the queue or the group', async (t) => {
  const describe = (options = {}) => describeTry(1, new RetryAfterError('429', 7, options));
  const backoff = { kind: 'backoff', tries: 1, delay: 7 };

  t.same(describe(), backoff);
  t.same(describe({ queue: true }), { ...backoff, postpone: 'queue' });
  t.same(describe({ group: true }), { ...backoff, postpone: 'group' });
});

const CALL = { key: 'pay', answer: new Promise(() => {}) } as unknown as Call;

/** The backoffs of a run whose history says `stored` about the step. `told` is what the host hears. */
function createBackoffs(stored: object | undefined, { hasRateLimits = false } = {}) {
  const told: string[] = [];
  const host = {
    assignment: hasRateLimits ? { rateLimits: [] } : {},
    port: { admitRetry: async () => told.push('check the limits') },
    restartTimeout: () => told.push('restart the timeout'),
    pauseTimeout: () => told.push('pause the timeout'),
    onIdleChanged: (isIdle: boolean) => told.push(isIdle ? 'idle' : 'busy'),
  };
  const replay = { calls: new Map([[CALL.key, stored]]) };

  const backoffs = new Backoffs(host as unknown as StepsHost, replay as unknown as Replay, () =>
    told.push('admitted'),
  );
  return { backoffs, told };
}

t.test('a run keeps its slot for a minute of backoffs, unless the step is held', async (t) => {
  const keepsSlot = (stored: object): boolean => {
    const { backoffs } = createBackoffs(stored);
    backoffs.add(CALL);
    return backoffs.keepsSlot;
  };

  t.equal(keepsSlot({ totalDelay: 60_000 }), true);
  t.equal(keepsSlot({ totalDelay: 60_001 }), false);
  t.equal(keepsSlot({ totalDelay: 1, isHeld: true }), false);
  t.equal(keepsSlot({ totalDelay: 1, isPostponed: true }), false);
  t.equal(keepsSlot({}), false, 'no sum is stored');
});

t.test('the sum of the backoffs leaves out postponements', async (t) => {
  const { backoffs } = createBackoffs({ tries: 1, totalDelay: 100 });
  const addTotal = (kind: 'backoff' | 'failure', tries: number) =>
    backoffs.addTotal(CALL, { kind, tries, delay: 200 }).totalDelay;

  t.equal(addTotal('backoff', 2), 300);
  t.equal(addTotal('backoff', 1), 100);
  t.equal(addTotal('failure', 2), undefined);
});

t.test("a due step waits in its slot for one check of its queue's limits", async (t) => {
  const { backoffs, told } = createBackoffs({ totalDelay: 60_001 }, { hasRateLimits: true });
  t.equal(backoffs.admit(CALL), true, 'the first try was charged with the assignment');

  backoffs.add(CALL);
  t.same([backoffs.admit(CALL), backoffs.admit(CALL), backoffs.keepsSlot], [false, false, true]);
  await settle();
  t.equal(backoffs.admit(CALL), true);
  t.same(told, ['check the limits', 'admitted']);

  const unlimited = createBackoffs({});
  unlimited.backoffs.add(CALL);
  t.same([unlimited.backoffs.admit(CALL), unlimited.told], [true, []]);
});

t.test('a step that is given up during that check does not keep the slot', async (t) => {
  const { backoffs } = createBackoffs({ totalDelay: 1 }, { hasRateLimits: true });
  backoffs.add(CALL);
  backoffs.admit(CALL);
  backoffs.delete(CALL);

  await settle();
  t.equal(backoffs.keepsSlot, false);
});

t.test('the timeout starts again for a retry, but not after a postponement', async (t) => {
  const retried = createBackoffs({});
  t.equal(retried.backoffs.onTry(CALL), false, 'the first try');
  retried.backoffs.add(CALL);
  t.same([retried.backoffs.onTry(CALL), retried.told], [true, ['restart the timeout']]);

  const postponed = createBackoffs({ isPostponed: true });
  postponed.backoffs.add(CALL);
  t.same([postponed.backoffs.onTry(CALL), postponed.told], [false, []]);
});

t.test('only a run that was resting gets a new timeout when it has work again', async (t) => {
  const { backoffs, told } = createBackoffs({});
  backoffs.wake();
  backoffs.rest(1);
  backoffs.wake();
  backoffs.wake();
  t.same(told, ['pause the timeout', 'idle', 'restart the timeout', 'busy']);
});
