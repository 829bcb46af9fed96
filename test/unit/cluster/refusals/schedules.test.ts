import type { Command, CommandOf } from '../../../../src/model/command.js';
import { taskId } from '../../../../src/model/ids.js';
import type { Schedule } from '../../../../src/model/schedule.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { submit } from '../helpers.js';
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
} from './story.js';

const CHANGED = stale(/has changed meanwhile/);
const runOf = (index: number) => ({ dueAt: 1_000_000 + index, taskId: taskId(`s:${index}`) });
const catchUp = (index: number): Command => ({ type: 'catchUpSchedule', id: S, run: runOf(index) });
const getSchedule = (c: Story) => c.state.schedules.get(S) as Schedule;
const run = (c: Story, count = 1): CommandOf<'runSchedule'> => ({
  type: 'runSchedule',
  id: S,
  revision: getSchedule(c).revision,
  runs: times(count, runOf),
  missedRuns: 0,
  nextDueAt: c.at + 1000,
});

t.test('commands for a removed schedule are refused', async () => {
  const c = new Story();
  c.accepts(putSchedule());
  const commands: Command[] = [
    run(c),
    trigger('a'),
    { type: 'pauseSchedule', id: S },
    { type: 'removeSchedule', id: S },
  ];
  c.accepts(...commands);
  for (const command of [...commands, catchUp(0)])
    c.refuses(command, { code: 'scheduleNotFound', id: 's' });
  c.refuses({ ...putSchedule(), dueAt: null }, stale(/removed meanwhile/));
});

t.test('a schedule needs its dependencies, and room', async () => {
  const c = new Story();
  c.refuses(putSchedule({ task: job('', {}, 'a') }), {
    code: 'dependencyNotFound',
    taskId: 's',
    dependency: 'a',
  });
  c.accepts(submit('a')).fill().refuses(putSchedule(), STATE_FULL);
});

t.test(
  'the leader runs and removes only the schedule that it has seen, and when that is due',
  async () => {
    const c = new Story();
    const first = run(c.accepts(putSchedule()));
    c.accepts(first).refuses(run(c), stale(/not due yet/));
    c.wait(1000).refuses(first, CHANGED);
    c.refuses({ type: 'removeSchedule', id: S, revision: first.revision }, CHANGED);
    c.accepts({ ...run(c), nextDueAt: null }).refuses(run(c), CHANGED);
    c.accepts({ type: 'removeSchedule', id: S, revision: getSchedule(c).revision });
  },
);

t.test('in a full state, runs stay due', async (t) => {
  const c = new Story();
  c.accepts(putSchedule()).fill().refuses(run(c), STATE_FULL);
  c.refuses(trigger('a'), STATE_FULL);
  c.accepts({ ...run(c, 0), nextDueAt: c.at }).fill(9);
  c.refusesWithEffect(run(c, 100), { code: 'scheduleRun' });
  t.match(getSchedule(c), { dueAt: runOf(c.state.tasks.size).dueAt, skipped: 0 });
  c.accepts({ type: 'pauseSchedule', id: S }).wait(1000).accepts(run(c));
});

t.test('a run that its queue refuses stays due', async (t) => {
  const c = new Story();
  c.accepts(putSchedule(), setQueue('work', { maxPending: 1 }), submit('s:0', { priority: 1 }));
  c.refusesWithEffect(run(c), { code: 'scheduleRun', submitted: [] });
  t.match(getSchedule(c), { skipped: 0, submitted: 0, dueAt: runOf(0).dueAt });
  c.accepts(cancel('s:0'), run(c));
  t.match(getSchedule(c), { submitted: 1, rejection: null });
});

t.test('missed runs are submitted in order, one at a time, and if there is room', async (t) => {
  const c = new Story();
  c.accepts(putSchedule(SKIPS_OVERLAP)).accepts(run(c, 3));
  c.refuses(catchUp(1), CHANGED);
  c.fill().refuses(catchUp(0), STATE_FULL);
  c.fill(99).accepts(catchUp(0)).refuses(catchUp(1), CHANGED);
  c.accepts(cancel('s:0'), retry('s:0')).refusesWithEffect(catchUp(1), CHANGED);
  t.match(getSchedule(c), { activeTaskId: 's:0', waitingRuns: [runOf(1).dueAt, runOf(2).dueAt] });
  c.accepts(cancel('s:0'), add({ ...getSchedule(c).task, id: A }), catchUp(1));
  c.accepts(cancel('a'), submit('b'), setQueue('work', { maxPending: 1 }), catchUp(2));
  t.match(
    getSchedule(c),
    { skipped: 1, waitingRuns: [runOf(2).dueAt] },
    'a run waits for room, but not for the key of another task',
  );
  c.accepts(cancel('b'), catchUp(2));
  t.match(getSchedule(c), { submitted: 2, rejection: null });
});

t.test('no run overlaps one from before the schedule forbade that', async (t) => {
  const c = new Story();
  c.accepts(putSchedule(), trigger('a'), trigger('b'), cancel('b'), putSchedule(SKIPS_OVERLAP));
  c.refuses(trigger('c'), { code: 'uniqueConflict', taskId: 'c', holder: 'a' });
  c.accepts(run(c, 2)).refusesWithEffect(catchUp(0), CHANGED);
  t.match(getSchedule(c), { activeTaskId: 'a', submitted: 2 });
  c.accepts(cancel('a'), trigger('c'));
});

slow.test(
  'a run waits until all the runs that it replaces are cancelled, which can take several commands',
  async (t) => {
    const c = new Story();
    c.accepts(
      putSchedule(),
      ...times(1001, (i) => trigger(`t${i}`)),
      trigger('last'),
      cancel('last'),
      putSchedule({ ...SKIPS_OVERLAP, overlap: 'replace' }),
    );
    c.wait(60_000).accepts(run(c)).refusesWithEffect(catchUp(0), CHANGED);
    t.equal(c.state.tasks.size, 1);
    t.match([...c.accepts(catchUp(0)).state.tasks.values()], [{ id: 's:0' }]);
  },
);
