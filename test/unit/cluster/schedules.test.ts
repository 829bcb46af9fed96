import { scheduleId, taskId } from '../../../src/model/ids.js';
import { NEW_SCHEDULE, type Schedule, type ScheduleSpec } from '../../../src/model/schedule.js';
import { withOptions } from '../../../src/model/spec.js';
import t from '../../exact-tap.js';
import { BLANK_SPEC, Cluster, submit } from './helpers.js';

const id = scheduleId('nightly');
const HOUR = 3_600_000;

/** A cluster with one hourly schedule, and helpers for its commands. */
class Story extends Cluster {
  get schedule(): Schedule {
    return this.state.schedules.get(id) as Schedule;
  }

  put(more: Partial<ScheduleSpec> = {}, dueAt: number | null = this.at + HOUR) {
    const schedule: ScheduleSpec = {
      id,
      trigger: { type: 'every', everyMs: HOUR },
      overlap: 'allow',
      catchUp: 'latest',
      task: BLANK_SPEC,
      ...more,
    };
    return this.one({ type: 'upsertSchedule', schedule, dueAt }, 'ok');
  }

  run(
    names: readonly string[] = ['nightly:a'],
    more: { revision?: number; nextDueAt?: number | null; missedRuns?: number } = {},
  ) {
    const { revision, dueAt } = this.schedule;
    const runs = names.map((name, at) => ({
      dueAt: (dueAt as number) + at,
      taskId: taskId(name),
    }));
    const [outcome] = this.apply({
      type: 'runSchedule',
      id,
      revision,
      runs,
      missedRuns: 0,
      nextDueAt: (dueAt as number) + HOUR,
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
    const first = c.at + HOUR;
    c.put();
    t.equal(c.run(), 'stale', 'not before it is due');
    const { revision } = c.wait(HOUR).schedule;
    t.same(c.run(), ['nightly:a']);
    t.equal(c.run(['nightly:b'], { revision }), 'stale');
    t.match(c.schedule, {
      dueAt: first + HOUR,
      lastDueAt: first,
      lastTaskId: 'nightly:a',
      submitted: 1,
      skipped: 0,
    });
    t.equal(c.stateOf('nightly:a'), 'pending');
  },
);

t.test("of two leaders' commands in one batch, the first counts", async (t) => {
  const c = new Story();
  c.put();
  const { revision, dueAt } = c.wait(HOUR).schedule;
  const command = (name: string) =>
    ({
      type: 'runSchedule',
      id,
      revision,
      runs: [{ dueAt: dueAt as number, taskId: taskId(name) }],
      missedRuns: 0,
      nextDueAt: (dueAt as number) + HOUR,
    }) as const;
  t.same(
    c.apply(command('a'), command('b')).map(({ code }) => code),
    ['scheduleRun', 'stale'],
  );
});

t.test('updating a schedule keeps its due time unless the trigger changes', async (t) => {
  const c = new Story();
  const first = c.at + HOUR;
  const { revision } = c.put();
  t.equal(c.wait(10).put({}, c.at + HOUR).revision, revision, 'nothing changed');
  t.equal(c.schedule.dueAt, first);
  c.put({ task: withOptions(BLANK_SPEC, { priority: 3 }) }, c.at + HOUR);
  t.match(c.schedule, { dueAt: first, task: { options: { priority: 3 } } });
  c.wait(HOUR);
  t.equal(
    c.run(['late'], { revision }),
    'stale',
    'a command for an older revision of the schedule is stale',
  );
  c.put({ trigger: { type: 'every', everyMs: 5000 } }, c.at + 5000);
  t.equal(c.schedule.dueAt, c.at + 5000, 'due times before a change do not count as missed');
  c.one({ type: 'removeSchedule', id }, 'ok');
  c.one({ type: 'removeSchedule', id }, 'scheduleNotFound');
});

t.test(
  'a paused schedule submits nothing, and resumes at the first due time after the pause',
  async (t) => {
    const c = new Story();
    c.put();
    c.one({ type: 'pauseSchedule', id }, 'ok');
    t.same(c.wait(HOUR).run(), []);
    c.one({ type: 'resumeSchedule', id }, 'ok');
    t.match(c.schedule, { paused: false, dueAt: c.at + HOUR, skipped: 1, submitted: 0 });
    t.same(c.wait(HOUR).run(), ['nightly:a']);
  },
);

t.test(
  'overlap: a run rejected by its unique key is skipped, and the schedule continues',
  async (t) => {
    const c = new Story();
    c.put({
      overlap: 'skip',
      task: withOptions(BLANK_SPEC, {
        unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' },
      }),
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
    const trigger = { type: 'once', at: c.at + HOUR } as const;
    c.put({ trigger }, trigger.at);
    c.wait(HOUR).run(['once'], { nextDueAt: null });
    t.match(c.schedule, { dueAt: null, exhaustedAt: c.at });
    c.put({ trigger }, null);
    t.equal(c.schedule.dueAt, null);
    const day = 86_400_000;
    t.same([...c.state.schedules.due(c.at + day - 1, Number(c.at + day - 1))], []);
    t.equal(
      [...c.state.schedules.due(c.at + day, Number(c.at + day))].length,
      1,
      'after a day it is due for removal',
    );
  },
);

t.test('due() returns all schedules that are due, however many', async (t) => {
  const { schedules } = new Cluster().state;
  const expected: number[] = [];
  const schedule = {
    trigger: { type: 'every', everyMs: 1 },
    overlap: 'allow',
    catchUp: 'latest',
    task: BLANK_SPEC,
    ...NEW_SCHEDULE,
  } as const;
  for (let at = 0; at < 500; at++) {
    const dueAt = (at * 7919) % 1000;
    schedules.put({ ...schedule, id: scheduleId(`s${at}`), dueAt } as unknown as Schedule);
    if (dueAt <= 100) expected.push(dueAt);
  }
  t.same(
    [...schedules.due(100, Number(100))].map(({ dueAt }) => dueAt as number).sort((a, b) => a - b),
    expected.sort((a, b) => a - b),
  );
  t.ok(expected.length > 20);
});

t.test(
  'the last due time keeps its date when an interval is replaced by a cron pattern and back, after a date correction',
  async (t) => {
    const c = new Story();
    c.apply({ type: 'setClock', downtimeMs: 0, aheadMs: -5 * HOUR });
    c.put();
    c.wait(HOUR).run();
    const lastDueAt = c.schedule.lastDueAt as number;
    c.put({ trigger: { type: 'cron', pattern: '0 * * * *', timeZone: 'UTC' } });
    t.equal(c.schedule.lastDueAt, lastDueAt - 5 * HOUR);
    c.put();
    t.equal(c.schedule.lastDueAt, lastDueAt);
  },
);
