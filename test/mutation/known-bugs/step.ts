import { type Mutant, mutant, unit } from '../mutant.ts';

const REFERENCE = unit('a handler equals its plain function, with two faults');
const WIDE_REFERENCE = unit('a handler equals its plain function, with at-most-once steps');
const WORKER = 'src/worker/steps';
const HISTORY = 'src/cluster/commands/steps';

/** Bugs that repeat a step, change what a handler sees, or leave a task suspended. */
export const STEPS: readonly Mutant[] = [
  mutant(
    'retry-forgets-steps',
    'a retry runs the stored steps again',
    `${HISTORY}/manual-retry.ts`,
    '  return withdrawn.length + repeated.length + waits.length;',
    '  dropHistory(context, task);\n  return 0;',
    unit("a plain retry reopens a child's failed step"),
  ),
  mutant(
    'stale-attempt-writes',
    'an attempt that was given up still stores its step',
    'src/cluster/commands/tasks/reports.ts',
    "  if (existing === null) return 'unknown';",
    `  if (existing === null) return 'unknown';
  if (item.state === 'running' && item.write && context.state.tasks.has(item.taskId))
    writeHistory(context, node, existing as TaskEntry, item.write);`,
    unit('an attempt that was given up appends nothing'),
  ),
  mutant(
    'resent-write-stored-twice',
    'a write that is sent again after a failover is appended again',
    `${HISTORY}/store-write.ts`,
    'header.seq >= seq',
    'header.seq > seq',
    unit('a repeated write changes nothing'),
  ),
  mutant(
    'wake-up-lost',
    'a wait that ends while the attempt suspends does not resume the task',
    `${HISTORY}/suspend.ts`,
    'waits.length === 0 || headerOf(task).length > length',
    'length < 0',
    REFERENCE,
  ),
  mutant(
    'parent-not-resumed',
    'a parent stays suspended after its children have succeeded',
    `${HISTORY}/waits.ts`,
    '    endWait(context, task, wait, SUCCEEDED);\n',
    '',
    REFERENCE,
  ),
  mutant(
    'replay-out-of-order',
    'a replay returns the newest outcome first, so a race has another winner',
    `${WORKER}/settle-calls.ts`,
    'this.#turns.add(turn,',
    'this.#turns.add(-turn,',
    REFERENCE,
  ),
  mutant(
    'step-key-changes',
    'the idempotency key of a step differs in each attempt',
    `${WORKER}/step-bodies.ts`,
    'toStepKey(assignment, name)',
    'toStepKey(assignment, name) + assignment.epoch',
    REFERENCE,
  ),
  mutant(
    'step-tried-too-often',
    'a step gets one more try than its policy allows',
    `${WORKER}/retries.ts`,
    'failed.attempt >= failed.policy.maxAttempts',
    'failed.attempt > failed.policy.maxAttempts',
    REFERENCE,
  ),
  mutant(
    'retry-is-not-charged',
    'the retry of a step in its slot does not count towards rate limits',
    `${HISTORY}/rate-limits.ts`,
    '    chargeRateLimits(state, task);',
    '    void chargeRateLimits;',
    unit('retries pass a rate limit oldest first'),
  ),
  mutant(
    'limiter-leaks',
    'the open steps of a suspended run never settle, and keep the limiter around them',
    `${WORKER}/unsettled-calls.ts`,
    'for (const call of open) this.calls.add(call);',
    'void open;',
    WIDE_REFERENCE,
  ),
  mutant(
    'at-most-once-step-repeats',
    'an interrupted step with one attempt runs again',
    `${WORKER}/step-bodies.ts`,
    'this.#replay.startedSteps.has(call.name)',
    "this.#replay.startedSteps.has('')",
    WIDE_REFERENCE,
  ),
];
