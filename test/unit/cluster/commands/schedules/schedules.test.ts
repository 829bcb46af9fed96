/**
 * How the state machine applies the commands of schedules.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome.
 */

import { scheduleId, taskId } from '../../../../../src/model/ids.ts';
import {
  NEW_SCHEDULE,
  type Schedule,
  type ScheduleSpec,
} from '../../../../../src/model/schedule.ts';
import { withOptions } from '../../../../../src/model/tasks/spec.ts';
import { BLANK_SPEC, Cluster, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const id = scheduleId('nightly');
const HOUR = 3_600_000;

/** A cluster with one hourly schedule, and helpers for its commands. */
class ScheduleCluster extends Cluster {
  get schedule(): Schedule {
    return this.state.schedules.get(id) as Schedule;
  }

  /** Creates or updates the schedule. `dueAt` is its next due time, as the API would compute it. */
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

  /** Runs the schedule. Returns the ids of the submitted tasks, or the code of the refusal. */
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
    const cluster = new ScheduleCluster();
    const first = cluster.at + HOUR;
    cluster.put();
    t.equal(cluster.run(), 'stale', 'not before it is due');

    const { revision } = cluster.wait(HOUR).schedule;
    t.same(cluster.run(), ['nightly:a']);
    t.equal(cluster.run(['nightly:b'], { revision }), 'stale');
    t.match(cluster.schedule, {
      dueAt: first + HOUR,
      lastDueAt: first,
      lastTaskId: 'nightly:a',
      submitted: 1,
      skipped: 0,
    });
    t.equal(cluster.stateOf('nightly:a'), 'pending');
  },
);

t.test("of two leaders' commands in one batch, the first counts", async (t) => {
  const cluster = new ScheduleCluster();
  cluster.put();
  const { revision, dueAt } = cluster.wait(HOUR).schedule;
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
    cluster.apply(command('a'), command('b')).map(({ code }) => code),
    ['scheduleRun', 'stale'],
  );
});

t.test('updating a schedule keeps its due time unless the trigger changes', async (t) => {
  const cluster = new ScheduleCluster();
  const first = cluster.at + HOUR;
  const { revision } = cluster.put();
  t.equal(cluster.wait(10).put({}, cluster.at + HOUR).revision, revision, 'nothing changed');
  t.equal(cluster.schedule.dueAt, first);

  cluster.put({ task: withOptions(BLANK_SPEC, { priority: 3 }) }, cluster.at + HOUR);
  t.match(cluster.schedule, { dueAt: first, task: { options: { priority: 3 } } });

  cluster.wait(HOUR);
  t.equal(
    cluster.run(['late'], { revision }),
    'stale',
    'a command for an older revision of the schedule is stale',
  );

  cluster.put({ trigger: { type: 'every', everyMs: 5000 } }, cluster.at + 5000);
  t.equal(
    cluster.schedule.dueAt,
    cluster.at + 5000,
    'due times before a change do not count as missed',
  );

  cluster.one({ type: 'removeSchedule', id }, 'ok');
  cluster.one({ type: 'removeSchedule', id }, 'scheduleNotFound');
});

t.test(
  'a paused schedule submits nothing, and resumes at the first due time after the pause',
  async (t) => {
    const cluster = new ScheduleCluster();
    cluster.put();

    cluster.one({ type: 'pauseSchedule', id }, 'ok');
    t.same(cluster.wait(HOUR).run(), []);

    cluster.one({ type: 'resumeSchedule', id }, 'ok');
    t.match(cluster.schedule, {
      paused: false,
      dueAt: cluster.at + HOUR,
      skipped: 1,
      submitted: 0,
    });
    t.same(cluster.wait(HOUR).run(), ['nightly:a']);
  },
);

t.test(
  'overlap: a run rejected by its unique key is skipped, and the schedule continues',
  async (t) => {
    const cluster = new ScheduleCluster();
    cluster.put({
      overlap: 'skip',
      task: withOptions(BLANK_SPEC, {
        unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' },
      }),
    });

    t.same(cluster.wait(HOUR).run(['a', 'b']), ['a']);
    t.same(cluster.wait(HOUR).run(['c']), []);
    t.match(cluster.schedule, { submitted: 1, skipped: 2, lastTaskId: 'a' });

    cluster.one({ type: 'cancel', taskId: taskId('a'), reason: '' }, 'ok');
    t.same(cluster.wait(HOUR).run(['d']), ['d']);
  },
);

t.test("a user's task with the id of a run does not prevent the run", async (t) => {
  const cluster = new ScheduleCluster();
  cluster.put();
  cluster.apply(submit('nightly:a'), submit('nightly:a.2', { priority: 1 }));
  t.same(cluster.wait(HOUR).run(), ['nightly:a.3']);
});

t.test(
  'a finished schedule is kept for a day, and sending it again does not rerun it',
  async (t) => {
    const cluster = new ScheduleCluster();
    const trigger = { type: 'once', at: cluster.at + HOUR } as const;
    cluster.put({ trigger }, trigger.at);

    cluster.wait(HOUR).run(['once'], { nextDueAt: null });
    t.match(cluster.schedule, { dueAt: null, exhaustedAt: cluster.at });

    cluster.put({ trigger }, null);
    t.equal(cluster.schedule.dueAt, null);

    // `due` takes the present twice: as cluster time, and as a calendar date.
    const day = 86_400_000;
    t.same(
      [...cluster.state.schedules.due(cluster.at + day - 1, Number(cluster.at + day - 1))],
      [],
    );
    t.equal(
      [...cluster.state.schedules.due(cluster.at + day, Number(cluster.at + day))].length,
      1,
      'after a day it is due for removal',
    );
  },
);

t.test('due() returns all schedules that are due, however many', async (t) => {
  const { state } = new Cluster();
  const { schedules } = state;
  const expected: number[] = [];
  const schedule = {
    trigger: { type: 'every', everyMs: 1 },
    overlap: 'allow',
    catchUp: 'latest',
    task: BLANK_SPEC,
    ...NEW_SCHEDULE,
  } as const;

  for (let at = 0; at < 500; at++) {
    // A prime factor scatters the due times.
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
    const cluster = new ScheduleCluster();
    // Intervals use cluster time, and cron patterns use the date, which is now five hours behind.
    cluster.apply({ type: 'setClock', downtimeMs: 0, aheadMs: -5 * HOUR });
    cluster.put();
    cluster.wait(HOUR).run();
    const lastDueAt = cluster.schedule.lastDueAt as number;

    cluster.put({ trigger: { type: 'cron', pattern: '0 * * * *', timeZone: 'UTC' } });
    t.equal(cluster.schedule.lastDueAt, lastDueAt - 5 * HOUR);

    cluster.put();
    t.equal(cluster.schedule.lastDueAt, lastDueAt);
  },
);
