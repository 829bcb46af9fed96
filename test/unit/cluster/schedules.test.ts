import t from 'tap';
import { scheduleId, taskId } from '../../../src/model/ids.js';
import { BLANK_SPEC } from '../../../src/model/model.js';
import type { Schedule, ScheduleSpec } from '../../../src/model/schedule.js';
import { Cluster, submit } from './helpers.js';

const id = scheduleId('nightly');
const HOUR = 3_600_000;

/** A cluster with one hourly schedule, and helpers for its commands. */
class Story extends Cluster {
  get schedule(): Schedule {
    return this.state.schedules.get(id) as Schedule;
  }

  put(more: Partial<ScheduleSpec> = {}, dueAtMs: number | null = this.atMs + HOUR) {
    const schedule: ScheduleSpec = {
      id,
      timetable: { type: 'every', everyMs: HOUR },
      overlap: 'allow',
      missed: 'one',
      task: { ...BLANK_SPEC },
      ...more,
    };
    return this.one({ type: 'putSchedule', schedule, dueAtMs }, 'ok');
  }

  run(
    names: readonly string[] = ['nightly:a'],
    more: { revision?: number; nextMs?: number | null; leftOut?: number } = {},
  ) {
    const { revision, dueAtMs } = this.schedule;
    const runs = names.map((name, at) => ({
      dueAtMs: (dueAtMs as number) + at,
      taskId: taskId(name),
    }));
    const [outcome] = this.apply({
      type: 'runSchedule',
      id,
      revision,
      runs,
      leftOut: 0,
      nextMs: (dueAtMs as number) + HOUR,
      ...more,
    } as never);
    return outcome?.code === 'scheduleRun'
      ? outcome.submitted.map((task) => task.id as string)
      : outcome?.code;
  }
}

t.test(
  'a due time submits one task and sets the next due time; repeating the command, from any leader, does nothing',
  async (t) => {
    const c = new Story();
    const first = c.atMs + HOUR;
    c.put();
    t.equal(c.run(), 'stale', 'not before it is due');
    const { revision } = c.wait(HOUR).schedule;
    t.same(c.run(), ['nightly:a']);
    t.equal(c.run(['nightly:b'], { revision }), 'stale');
    t.match(c.schedule, {
      dueAtMs: first + HOUR,
      lastDueMs: first,
      lastTaskId: 'nightly:a',
      submitted: 1,
      skipped: 0,
    });
    t.equal(c.stateOf('nightly:a'), 'pending');
  },
);

t.test("of two leaders' commands in one block, the first counts", async (t) => {
  const c = new Story();
  c.put();
  const { revision, dueAtMs } = c.wait(HOUR).schedule;
  const command = (name: string) =>
    ({
      type: 'runSchedule',
      id,
      revision,
      runs: [{ dueAtMs: dueAtMs as number, taskId: taskId(name) }],
      leftOut: 0,
      nextMs: (dueAtMs as number) + HOUR,
    }) as const;
  t.same(
    c.apply(command('a'), command('b')).map(({ code }) => code),
    ['scheduleRun', 'stale'],
  );
});

t.test('updating a schedule keeps its due time unless the timetable changes', async (t) => {
  const c = new Story();
  const first = c.atMs + HOUR;
  const { revision } = c.put();
  t.equal(c.wait(10).put({}, c.atMs + HOUR).revision, revision, 'nothing changed');
  t.equal(c.schedule.dueAtMs, first);
  c.put({ task: { ...BLANK_SPEC, priority: 3 } }, c.atMs + HOUR);
  t.match(c.schedule, { dueAtMs: first, task: { priority: 3 } });
  c.wait(HOUR);
  t.equal(
    c.run(['late'], { revision }),
    'stale',
    'a command for an older revision of the schedule is stale',
  );
  c.put({ timetable: { type: 'every', everyMs: 5000 } }, c.atMs + 5000);
  t.equal(c.schedule.dueAtMs, c.atMs + 5000, 'due times before a change do not count as missed');
  c.one({ type: 'removeSchedule', id }, 'ok');
  c.one({ type: 'removeSchedule', id }, 'scheduleNotFound');
});

t.test(
  'a paused schedule submits nothing, and resumes at the first due time after the pause',
  async (t) => {
    const c = new Story();
    c.put();
    c.one({ type: 'pauseSchedule', id }, 'ok');
    const { revision } = c.wait(3 * HOUR).schedule;
    t.same([...c.state.schedules.due(c.atMs, Number(c.atMs))], [], 'it is not due');
    t.equal(c.run(), 'stale');
    c.one(
      {
        type: 'resumeSchedule',
        id,
        revision: (revision - 1) as typeof revision,
        dueAtMs: c.atMs + 5,
      },
      'stale',
    );
    c.one({ type: 'resumeSchedule', id, revision, dueAtMs: c.atMs + 5 }, 'ok');
    t.match(c.schedule, { paused: false, dueAtMs: c.atMs + 5, leftOut: 0, submitted: 0 });
    t.same(c.wait(5).run(), ['nightly:a']);
  },
);

t.test(
  'overlap: a run refused by its unique key is skipped, and the schedule continues',
  async (t) => {
    const c = new Story();
    c.put({
      overlap: 'skip',
      task: { ...BLANK_SPEC, unique: { key: 'k', for: 0, onConflict: 'reject' } },
    });
    t.same(c.wait(HOUR).run(['a', 'b']), ['a']);
    t.same(c.wait(HOUR).run(['c']), []);
    t.match(c.schedule, { submitted: 1, skipped: 2, lastTaskId: 'a' });
    c.one({ type: 'cancel', taskId: taskId('a'), reason: '' }, 'ok');
    t.same(c.wait(HOUR).run(['d']), ['d']);
  },
);

t.test("a user's task with the id of a run does not prevent the run", async (t) => {
  const c = new Story();
  c.put();
  c.apply(submit('nightly:a'), submit('nightly:a.2', { priority: 1 }));
  t.same(c.wait(HOUR).run(), ['nightly:a.3']);
});

t.test(
  'a finished schedule is kept for a day, and sending it again does not rerun it',
  async (t) => {
    const c = new Story();
    const timetable = { type: 'once', atMs: c.atMs + HOUR } as const;
    c.put({ timetable }, timetable.atMs);
    c.wait(HOUR).run(['once'], { nextMs: null });
    t.match(c.schedule, { dueAtMs: null, overAtMs: c.atMs });
    c.put({ timetable }, null);
    t.equal(c.schedule.dueAtMs, null);
    const day = 86_400_000;
    t.same([...c.state.schedules.due(c.atMs + day - 1, Number(c.atMs + day - 1))], []);
    t.equal(
      [...c.state.schedules.due(c.atMs + day, Number(c.atMs + day))].length,
      1,
      'after a day it is due for removal',
    );
  },
);

t.test('due() returns all schedules that are due, however many', async (t) => {
  const { schedules } = new Cluster().state;
  const expected: number[] = [];
  const schedule = {
    timetable: { type: 'every', everyMs: 1 },
    overlap: 'allow',
    missed: 'one',
    task: BLANK_SPEC,
    paused: false,
    overAtMs: null,
  } as const;
  for (let at = 0; at < 500; at++) {
    const dueAtMs = (at * 7919) % 1000;
    schedules.put({ ...schedule, id: scheduleId(`s${at}`), dueAtMs } as unknown as Schedule);
    if (dueAtMs <= 100) expected.push(dueAtMs);
  }
  t.same(
    [...schedules.due(100, Number(100))]
      .map(({ dueAtMs }) => dueAtMs as number)
      .sort((a, b) => a - b),
    expected.sort((a, b) => a - b),
  );
  t.ok(expected.length > 20);
});

t.test(
  'the last due time keeps its date when an interval is replaced by a cron pattern and back, after a date correction',
  async (t) => {
    const c = new Story();
    c.apply({ type: 'setClock', offMs: 0, aheadMs: -5 * HOUR });
    c.put();
    c.wait(HOUR).run();
    const lastDueMs = c.schedule.lastDueMs as number;
    c.put({ timetable: { type: 'cron', pattern: '0 * * * *', timeZone: 'UTC' } });
    t.equal(c.schedule.lastDueMs, lastDueMs - 5 * HOUR);
    c.put();
    t.equal(c.schedule.lastDueMs, lastDueMs);
  },
);
