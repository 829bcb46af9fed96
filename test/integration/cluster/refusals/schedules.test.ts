/**
 * Refused commands about schedules and their runs.
 *
 * `putSchedule` stores the schedule `s`, which is due at once, and `trigger(id)` runs it by hand.
 * The leader sends `runSchedule` for due runs, and `catchUpSchedule` for a run that had to wait.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesWithEffect` expects a change. `fill(factor = 1)` limits the
 * state to that multiple of its present size. `job(id, options, ...dependencies)` describes a task.
 */

import type { Command, CommandOf } from '../../../../src/model/command.ts';
import { taskId } from '../../../../src/model/ids.ts';
import type { Schedule } from '../../../../src/model/schedule.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  add,
  cancel,
  job,
  putSchedule,
  retry,
  S,
  SKIPS_OVERLAP,
  STATE_FULL,
  Story,
  setQueue,
  stale,
  times,
  trigger,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const CHANGED = stale(/has changed meanwhile/);
const runOf = (index: number) => ({ dueAt: 1_000_000 + index, taskId: taskId(`s:${index}`) });
const catchUp = (index: number): Command => ({ type: 'catchUpSchedule', id: S, run: runOf(index) });
const getSchedule = (cluster: Story) => cluster.state.schedules.get(S) as Schedule;
const runSchedule = (cluster: Story, count = 1): CommandOf<'runSchedule'> => ({
  type: 'runSchedule',
  id: S,
  revision: getSchedule(cluster).revision,
  runs: times(count, runOf),
  missedRuns: 0,
  nextDueAt: cluster.at + 1000,
});

t.test('commands for a removed schedule are refused', async () => {
  const cluster = new Story();
  cluster.accepts(putSchedule());
  const commands: Command[] = [
    runSchedule(cluster),
    trigger('a'),
    { type: 'pauseSchedule', id: S },
    { type: 'removeSchedule', id: S },
  ];
  cluster.accepts(...commands);

  for (const command of [...commands, catchUp(0)])
    cluster.refuses(command, { code: 'scheduleNotFound', id: 's' });
  cluster.refuses({ ...putSchedule(), dueAt: null }, stale(/removed meanwhile/));
});

t.test('a schedule needs its dependencies, and room', async () => {
  const cluster = new Story();
  cluster.refuses(putSchedule({ task: job('', {}, 'a') }), {
    code: 'dependencyNotFound',
    taskId: 's',
    dependency: 'a',
  });
  cluster.accepts(submit('a')).fill().refuses(putSchedule(), STATE_FULL);
});

t.test(
  'the leader runs and removes only the schedule that it has seen, and when that is due',
  async () => {
    const cluster = new Story();
    const first = runSchedule(cluster.accepts(putSchedule()));

    cluster.accepts(first).refuses(runSchedule(cluster), stale(/not due yet/));
    cluster.wait(1000).refuses(first, CHANGED);
    cluster.refuses({ type: 'removeSchedule', id: S, revision: first.revision }, CHANGED);

    cluster
      .accepts({ ...runSchedule(cluster), nextDueAt: null })
      .refuses(runSchedule(cluster), CHANGED);
    cluster.accepts({ type: 'removeSchedule', id: S, revision: getSchedule(cluster).revision });
  },
);

t.test('in a full state, runs stay due', async (t) => {
  const cluster = new Story();
  cluster.accepts(putSchedule()).fill().refuses(runSchedule(cluster), STATE_FULL);
  cluster.refuses(trigger('a'), STATE_FULL);

  cluster.accepts({ ...runSchedule(cluster, 0), nextDueAt: cluster.at }).fill(9);
  // Only some of the 100 runs fit. The first one that does not fit stays due.
  cluster.refusesWithEffect(runSchedule(cluster, 100), { code: 'scheduleRun' });
  t.match(getSchedule(cluster), { dueAt: runOf(cluster.state.tasks.size).dueAt, skipped: 0 });

  cluster.accepts({ type: 'pauseSchedule', id: S }).wait(1000).accepts(runSchedule(cluster));
});

t.test('a run that its queue refuses stays due', async (t) => {
  const cluster = new Story();
  cluster.accepts(
    putSchedule(),
    setQueue('work', { maxPending: 1 }),
    submit('s:0', { priority: 1 }),
  );

  cluster.refusesWithEffect(runSchedule(cluster), { code: 'scheduleRun', submitted: [] });
  t.match(getSchedule(cluster), { skipped: 0, submitted: 0, dueAt: runOf(0).dueAt });

  cluster.accepts(cancel('s:0'), runSchedule(cluster));
  t.match(getSchedule(cluster), { submitted: 1, rejection: null });
});

t.test('missed runs are submitted in order, one at a time, and if there is room', async (t) => {
  const cluster = new Story();
  cluster.accepts(putSchedule(SKIPS_OVERLAP)).accepts(runSchedule(cluster, 3));

  cluster.refuses(catchUp(1), CHANGED);
  cluster.fill().refuses(catchUp(0), STATE_FULL);
  cluster.fill(99).accepts(catchUp(0)).refuses(catchUp(1), CHANGED);

  // A retried run is active again, so the next run keeps waiting.
  cluster.accepts(cancel('s:0'), retry('s:0')).refusesWithEffect(catchUp(1), CHANGED);
  t.match(getSchedule(cluster), {
    activeTaskId: 's:0',
    waitingRuns: [runOf(1).dueAt, runOf(2).dueAt],
  });

  // Run 1 finds its unique key taken by the task `a`, and run 2 finds the queue full.
  cluster.accepts(cancel('s:0'), add({ ...getSchedule(cluster).task, id: A }), catchUp(1));
  cluster.accepts(cancel('a'), submit('b'), setQueue('work', { maxPending: 1 }), catchUp(2));
  t.match(
    getSchedule(cluster),
    { skipped: 1, waitingRuns: [runOf(2).dueAt] },
    'a run waits for room, but not for the key of another task',
  );

  cluster.accepts(cancel('b'), catchUp(2));
  t.match(getSchedule(cluster), { submitted: 2, rejection: null });
});

t.test('no run overlaps one from before the schedule forbade that', async (t) => {
  const cluster = new Story();
  cluster.accepts(
    putSchedule(),
    trigger('a'),
    trigger('b'),
    cancel('b'),
    putSchedule(SKIPS_OVERLAP),
  );

  cluster.refuses(trigger('c'), { code: 'uniqueConflict', taskId: 'c', holder: 'a' });

  cluster.accepts(runSchedule(cluster, 2)).refusesWithEffect(catchUp(0), CHANGED);
  t.match(getSchedule(cluster), { activeTaskId: 'a', submitted: 2 });
  cluster.accepts(cancel('a'), trigger('c'));
});

slow.test(
  'a run waits until all the runs that it replaces are cancelled, which can take several commands',
  async (t) => {
    const cluster = new Story();
    cluster.accepts(
      putSchedule(),
      // This is one more than a command cancels.
      ...times(1001, (i) => trigger(`t${i}`)),
      trigger('last'),
      cancel('last'),
      putSchedule({ ...SKIPS_OVERLAP, overlap: 'replace' }),
    );

    cluster.wait(60_000).accepts(runSchedule(cluster)).refusesWithEffect(catchUp(0), CHANGED);
    t.equal(cluster.state.tasks.size, 1);
    t.match([...cluster.accepts(catchUp(0)).state.tasks.values()], [{ id: 's:0' }]);
  },
);
