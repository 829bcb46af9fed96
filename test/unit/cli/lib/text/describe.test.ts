/** How tasks are presented: the names of pending states, attempts, and the axis of a timeline. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { formatConditionNote, formatTaskDetail } from '../../../../../src/cli/lib/text/describe.ts';
import type { AttemptOutcome } from '../../../../../src/model/task.ts';
import { getShownAttempt, groupRuns } from '../../../../../src/model/tasks/attempts.ts';
import { listReasons, PENDING_CONDITIONS } from '../../../../../src/model/tasks/condition.ts';
import { getPosition, layOutAxis, type Period } from '../../../../../src/model/text/time-axis.ts';
import type { WallTime } from '../../../../../src/model/time.ts';
import t from '../../../../support/exact-tap.ts';
import { packageRoot } from '../../../../support/package-root.ts';
import { ONCE, raise, START, start } from '../../../../support/sdk/step-cluster.ts';

t.test('pending tasks have the names of concepts.md', async (t) => {
  const page = readFileSync(join(packageRoot(), 'docs/concepts.md'), 'utf8');
  // Table rows with a bold name in the first cell, and its reasons in the last.
  const rows = [...page.matchAll(/^\| \*\*(\w+)\*\* \|.*\| (.*) \|$/gm)];
  t.same(
    rows.map(([, name, reasons]) => [name, reasons?.match(/\w+/g)]),
    PENDING_CONDITIONS.map((name) => [name, listReasons(name)]),
  );

  t.equal(formatConditionNote({ state: 'pending', pendingReason: 'suspended' }), ' (suspended)');
  t.equal(
    formatConditionNote({ state: 'pending', kind: 'workflow', pendingReason: 'dependency' }),
    '',
  );
});

t.test(
  'the runs of a suspended handler are one attempt, until it fails or is retried',
  async (t) => {
    const run = (attempt: number, outcome: AttemptOutcome, assignedAt: number) => ({
      attempt,
      outcome,
      assignedAt,
    });
    const attempts = [run(1, 'suspended', 10), run(1, 'failed', 20), run(2, 'suspended', 30)];
    const runsPerAttempt = (retriedAt: number) =>
      groupRuns({ attempts, retriedAt }).map(({ length }) => length);

    // `retriedAt` is the time of a retry by hand, or 0. A retry at 15 separates the first two runs.
    t.same(runsPerAttempt(0), [2, 1]);
    t.same(runsPerAttempt(15), [1, 1, 1]);

    // The stored count leaves out a suspended attempt. It is shown, unless a retry came after it.
    t.equal(getShownAttempt({ attempt: 1, attempts, retriedAt: 0 }), 2);
    t.equal(getShownAttempt({ attempt: 0, attempts, retriedAt: 40 }), 0);
  },
);

t.test('the run that has undone a failed task is not shown as cancelled', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) => step('pay', raise(new Error('no')), { ...ONCE, undo() {} }));
  await outcomeAfter('1m');

  const text = formatTaskDetail(await client.getTask('main'), START as WallTime);
  t.match(text, / undone .* the task was undone/);
  t.notMatch(text, /cancelled/);
});

const period =
  (kind: Period['kind']) =>
  (from: number, ms: number): Period => ({ kind, from, to: from + ms });
/** Each takes a start and a length. `work` is a step, and `run` is a run of the handler. */
const [work, run, wait] = [period('work'), period('run'), period('wait')];

/** The width of each period, in percent of the axis. */
function measure(...periods: Period[]): number[] {
  const axis = layOutAxis(periods);
  return periods.map(
    ({ from, to }) => Math.round(1000 * (getPosition(axis, to) - getPosition(axis, from))) / 10,
  );
}

t.test('a timeline folds long waits, and keeps one scale for the rest', async (t) => {
  // A folded wait takes 9 % of the axis, however long it is. The steps share the rest as 1 to 9.
  for (const ms of [70_000, 3 * 86_400_000]) {
    const steps = [work(0, 100), wait(100, ms), work(100 + ms, 900)];
    t.same(measure(...steps), [9.1, 9, 81.9], `a wait of ${ms} ms`);
    t.same(measure(...steps, run(0, ms + 1000)), [9.1, 9, 81.9, 100], 'also within a run');
  }
});

t.test('a timeline folds only long, idle times between work', async (t) => {
  t.same(measure(wait(0, 500), run(500, 500)), [50, 50], 'a short wait is to scale');
  t.same(measure(wait(0, 2000), run(2000, 8000)), [20, 80], 'and so is one beside longer work');
  t.same(
    measure(wait(0, 70_000), work(0, 70_000), work(0, 7000)),
    [100, 100, 10],
    'parallel work is not folded',
  );
  t.same(measure(run(0, 50), run(60_000, 50)), [45.5, 45.5], 'the time before a retry is folded');
  t.same(measure(wait(0, 70_000), wait(0, 7000)), [100, 10], 'waits alone are to scale');
  t.same(measure(work(5, 0)), [0]);
});

t.test('a timeline of 200 steps and waits gives 60 % to the steps', async (t) => {
  const loop = Array.from({ length: 200 }, (_, n) => [
    work(n * 60_000, 10),
    wait(n * 60_000 + 10, 59_990),
  ]);
  t.same(
    [...new Set(measure(...loop.flat()))],
    [0.3, 0.2],
    'many folds leave most room to the steps',
  );
});
