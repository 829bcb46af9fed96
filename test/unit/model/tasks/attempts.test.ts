/**
 * The questions about a task's attempts (model/tasks/attempts.ts), each with one field that
 * decides.
 */

import type { AttemptOutcome, Task } from '../../../../src/model/task.ts';
import {
  attemptLimit,
  awaitsRetry,
  countLosses,
  EXPLICIT_LOST_ATTEMPTS,
  followsRetryAfter,
  getOpenPreemption,
  getShownAttempt,
  getShownLimit,
  getStopCause,
  groupRuns,
  hasBegun,
  hasHistory,
  isAtMostOnce,
  isFailure,
  isFree,
  isStuck,
  pickHints,
  STOPPED_IN_BATCH,
} from '../../../../src/model/tasks/attempts.ts';
import { Cluster, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

const cluster = new Cluster();
cluster.apply(submit('a', { maxAttempts: 3 }));
const PENDING = cluster.task('a');

type Fields<Part> = { readonly [Name in keyof Part]?: unknown };

/** A new task with some fields replaced. */
const taskWith = (status: Fields<Task['status']>, options: Fields<Task['options']> = {}) =>
  ({
    ...PENDING,
    status: { ...PENDING.status, ...status },
    options: { ...PENDING.options, ...options },
  }) as Task;

const OUTCOMES: readonly AttemptOutcome[] = [
  'succeeded',
  'failed',
  'timedOut',
  'cancelled',
  'lost',
  'rejected',
  'released',
  'postponed',
  'suspended',
];

t.test('which outcomes are free, which are failures, and which prove a start', async (t) => {
  t.same(OUTCOMES.filter(isFree), ['rejected', 'released', 'postponed', 'suspended']);
  t.same(OUTCOMES.filter(isFailure), ['failed', 'timedOut', 'lost', 'rejected']);

  const listNotBegun = (startedAt: number | null) =>
    [null, ...OUTCOMES].filter((outcome) => !hasBegun({ startedAt, outcome }));
  t.same(listNotBegun(null), [null, 'lost', 'rejected', 'released']);
  t.same(listNotBegun(5), ['rejected']);
});

t.test('an attempt is stopped for the gravest of its causes', async (t) => {
  const preempted = { evicted: true, epoch: 2, preemption: { epoch: 2 } };
  const cases: [status: Fields<Task['status']>, cause: string | null][] = [
    [{}, null],
    [{ stuckAt: 1 }, 'timeout'],
    [{ stuckAt: 1, evicted: true }, 'drain'],
    [preempted, 'preempted'],
    [{ ...preempted, epoch: 3 }, 'drain'],
    [{ evicted: true, deadlineMissed: true }, 'deadline'],
    [{ deadlineMissed: true, cancelRequested: true }, 'cancelled'],
    [{ cancelRequested: true, undoReason: 'cancelled' }, null],
  ];
  for (const [status, cause] of cases)
    t.equal(getStopCause(taskWith(status)), cause, JSON.stringify(status));

  t.same(getOpenPreemption(taskWith(preempted)), { epoch: 2 });
  t.equal(getOpenPreemption(taskWith({ ...preempted, epoch: 3 })), null);
  t.equal(getOpenPreemption(taskWith({ ...preempted, evicted: false })), null);
});

t.test('a stopped item of a long batch is not stuck', async (t) => {
  t.equal(isStuck(PENDING), false);
  t.equal(isStuck(taskWith({ stuckAt: 1 })), true);
  t.equal(isStuck(taskWith({ stuckAt: 1, progress: { message: STOPPED_IN_BATCH } })), false);
});

t.test('a job with one attempt runs at most once, unless it allows lost attempts', async (t) => {
  const once = { maxAttempts: 1, explicitMask: 0 };
  t.equal(isAtMostOnce(taskWith({}, once)), true);
  t.equal(isAtMostOnce(taskWith({}, { ...once, maxAttempts: 2 })), false);
  t.equal(isAtMostOnce(taskWith({}, { ...once, explicitMask: EXPLICIT_LOST_ATTEMPTS })), false);
  t.equal(isAtMostOnce(taskWith({}, { ...once, kind: 'instance', serviceId: 'web' })), false);
});

t.test(
  'a loss adds an attempt, and counts unless it was prefetched or preceded a step',
  async (t) => {
    t.equal(attemptLimit(taskWith({ lostAttempts: 2 })), 5);
    t.equal(getShownLimit({ maxAttempts: 3, lostAttempts: 2, attempt: 1 }), 5);

    const count = (status: Fields<Task['status']>) =>
      countLosses(taskWith({ lostAttempts: 3, ...status }));
    t.equal(count({}), 3);
    t.equal(count({ prefetch: 'lost' }), 2);
    t.equal(count({ prefetch: 'lost', history: { lostBefore: 2 } }), 1);
  },
);

t.test('a task has stored work only if its history has an entry', async (t) => {
  const histories = [null, { length: 0 }, { length: 1 }];
  t.same(
    histories.map((history) => hasHistory(taskWith({ history }))),
    [false, false, true],
  );
});

t.test('a task awaits a retry after a failure, until it is retried by hand', async (t) => {
  const failure = { outcome: 'failed', finishedAt: 10 };
  const awaits = (status: Fields<Task['status']>) =>
    awaitsRetry(taskWith({ attempts: [failure], ...status }));

  t.equal(awaits({}), true);
  t.equal(awaits({ retriedAt: 9 }), true);
  t.equal(awaits({ attempts: [{ outcome: 'lost', finishedAt: 0 }] }), true);

  t.equal(awaits({ retriedAt: 10 }), false);
  t.equal(awaits({ state: 'failed' }), false);
  t.equal(awaits({ closing: {} }), false);
  t.equal(awaits({ attempts: [] }), false);
  t.equal(awaits({ attempts: [failure, { ...failure, outcome: 'postponed' }] }), false);
});

t.test('a RetryAfterError counts until the next error, or the second postponement', async (t) => {
  const refused = (outcome: AttemptOutcome) => ({ outcome, errors: [{ name: 'RetryAfterError' }] });
  const other = (outcome: AttemptOutcome) => ({ outcome, errors: [{ name: 'Error' }] });
  const follows = (...attempts: object[]) => followsRetryAfter(taskWith({ attempts }));

  t.equal(follows(), false);
  t.equal(follows(refused('failed'), other('lost'), other('released')), true);
  for (const outcome of ['failed', 'timedOut', 'postponed'] as const)
    t.equal(follows(refused('failed'), other(outcome)), false, outcome);

  t.equal(follows(other('failed'), refused('postponed')), true);
  t.equal(follows(refused('postponed'), refused('failed')), true);
  t.equal(follows(refused('postponed'), refused('postponed')), false);
});

const run = (attempt: number, outcome: AttemptOutcome, assignedAt: number) => ({
  attempt,
  outcome,
  assignedAt,
});

t.test('between two runs of an attempt, users see the number of that attempt', async (t) => {
  const show = (outcome: AttemptOutcome, retriedAt: number) =>
    getShownAttempt({ attempt: 1, attempts: [run(2, outcome, 10)], retriedAt });

  t.equal(show('suspended', 10), 2);
  t.equal(show('suspended', 11), 1, 'a manual retry begins the count again');
  t.equal(show('failed', 10), 1);
  t.equal(getShownAttempt({ attempt: 0, attempts: [], retriedAt: 0 }), 0);
});

t.test(
  'a run continues an attempt after a free outcome, but not across a manual retry',
  async (t) => {
    const countAttempts = (first: ReturnType<typeof run>, retriedAt: number) =>
      groupRuns({ attempts: [first, run(1, 'succeeded', 20)], retriedAt }).length;

    t.same(
      [10, 11, 20, 21].map((retriedAt) => countAttempts(run(1, 'suspended', 10), retriedAt)),
      [1, 2, 2, 1],
    );
    t.equal(countAttempts(run(1, 'failed', 10), 0), 2);
    t.equal(countAttempts(run(2, 'suspended', 10), 0), 2);
  },
);

t.test(
  'a report keeps one hint: the lease, or else the delay, or else the rejection',
  async (t) => {
    const postpone = { delay: 5, queue: false };
    const ofGroup = { ...postpone, group: true };

    t.same(pickHints({ rejected: true, postpone, lease: 'held' }), { lease: 'held' });
    t.same(pickHints({ rejected: true, postpone: { ...postpone, group: false } }), { postpone });
    t.same(pickHints({ postpone: ofGroup }), { postpone: ofGroup });
    t.same(pickHints({ rejected: true }), { rejected: true });
    t.equal(pickHints({ rejected: false }), null);
  },
);
