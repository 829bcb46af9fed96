/**
 * When schedules submit their runs, also after outages, pauses and full queues. Uses virtual time.
 *
 * `catchUp` says whether `all` missed runs are made up for, or only the `latest`. `overlap` says
 * what happens to a run while the previous one is unfinished. There are no workers here, so a run
 * stays pending until the test cancels it.
 */

import { DueSchedules } from '../../../../src/manager/leadership/controllers/schedules.ts';
import { nextRun } from '../../../../src/manager/schedules/cron.ts';
import { getDueOccurrences, nextOccurrence } from '../../../../src/manager/schedules/trigger.ts';
import { isFailing, type Schedule } from '../../../../src/model/schedule.ts';
import type { ScheduleBody, ScheduleView } from '../../../../src/protocol/schemas/schedules.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { setQueue } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualClusterOptions,
} from '../../../support/manager/virtual-cluster.ts';
import { slow } from '../../../support/slow.ts';

t.setTimeout(300_000);

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const TASK = { run: { type: 'handler', name: 'work' } } as const;
/** Infrequent ticks make an hour of virtual time cheap. */
const RARE_TICKS: VirtualClusterOptions = {
  timing: { tickMs: 500, workerHeartbeatMs: 60_000, leaseMs: 600_000 },
};

const upsert = (sim: VirtualCluster, body: Partial<ScheduleBody>): Promise<ScheduleView> =>
  sim.wait(
    sim.call(sim.leader, 'upsertSchedule', { body: { id: 'nightly', task: TASK, ...body } }),
  );

/** The ids of all tasks, as the leader knows them. */
const listTaskIds = async (sim: VirtualCluster): Promise<string[]> =>
  (await sim.wait(sim.call(sim.leader, 'listTasks', { query: { limit: 1000 } }))).tasks
    .map(({ id }) => id)
    .sort();

const minutely = { type: 'cron', pattern: '* * * * *', timeZone: 'UTC' } as const;
const hourly = { type: 'every', everyMs: HOUR } as const;
const now = Date.parse('2027-01-01T12:00:30Z');
const noon = now - 30_000;
/** What a schedule that has been due since `dueAt` must run `now`. */
const occurrences = (
  trigger: typeof minutely | typeof hourly,
  catchUp: 'latest' | 'all',
  dueAt: number,
) => getDueOccurrences({ trigger, catchUp, dueAt }, now);

t.test('missed runs: with catchUp latest, only the newest is run', async (t) => {
  t.same(occurrences(minutely, 'latest', noon), {
    runs: [noon],
    missedRuns: 0,
    nextDueAt: noon + MINUTE,
  });
  t.same(occurrences(minutely, 'latest', noon - 5 * MINUTE), {
    runs: [noon],
    missedRuns: 5,
    nextDueAt: noon + MINUTE,
  });

  // Counting stops at 200 due times, of which one runs.
  t.same(occurrences(minutely, 'latest', noon - 500 * HOUR), {
    runs: [noon],
    missedRuns: 199,
    nextDueAt: noon + MINUTE,
  });

  t.same(occurrences(hourly, 'latest', now - 30 * MINUTE), {
    runs: [now - 30 * MINUTE],
    missedRuns: 0,
    nextDueAt: now + 30 * MINUTE,
  });
  t.same(occurrences(hourly, 'latest', now - 90 * MINUTE), {
    runs: [now - 30 * MINUTE],
    missedRuns: 1,
    nextDueAt: now + 30 * MINUTE,
  });
  t.equal(
    nextOccurrence(hourly, now, noon + 2 * HOUR),
    noon + 2 * HOUR,
    'a pause that ends before the due time changes nothing',
  );
});

t.test('missed runs: a late run is dropped only by startWithin', async (t) => {
  const daily = { type: 'cron', pattern: '0 3 * * *', timeZone: 'UTC' } as const;
  t.same(
    getDueOccurrences({ trigger: daily, catchUp: 'latest', dueAt: noon - 9 * HOUR }, now),
    { runs: [noon - 9 * HOUR], missedRuns: 0, nextDueAt: noon + 15 * HOUR },
    'however late it is',
  );
  t.same(
    getDueOccurrences(
      { trigger: daily, catchUp: 'latest', dueAt: noon - 9 * HOUR, startWithin: HOUR },
      now,
    ),
    { runs: [], missedRuns: 1, nextDueAt: noon + 15 * HOUR },
    'unless it is too late for startWithin',
  );
  t.same(getDueOccurrences({ trigger: daily, catchUp: 'all', dueAt: noon - 33 * HOUR }, now), {
    runs: [noon - 33 * HOUR, noon - 9 * HOUR],
    missedRuns: 0,
    nextDueAt: noon + 15 * HOUR,
  });
});

t.test('missed runs: with catchUp all, they are run 100 at a time', async (t) => {
  const many = occurrences(minutely, 'all', noon - 149 * MINUTE);
  t.same(
    [many.runs.length, many.runs[0], many.missedRuns, many.nextDueAt],
    [100, noon - 149 * MINUTE, 0, noon - 49 * MINUTE],
    'the oldest run first, and the rest stay due',
  );
  const intervals = occurrences(hourly, 'all', now - 1000 * HOUR);
  t.same(
    [intervals.runs.length, intervals.missedRuns, intervals.nextDueAt],
    [100, 0, now - 900 * HOUR],
  );
});

t.test('missed runs: a one-off run is made up for', async (t) => {
  t.same(
    getDueOccurrences({ trigger: { type: 'once', at: 5 }, catchUp: 'latest', dueAt: 5 }, now),
    { runs: [5], missedRuns: 0, nextDueAt: null },
    'a one-off run is never too late',
  );
});

t.test('an invalid schedule is rejected, with the field and the reason', async (t) => {
  const sim = await VirtualCluster.open({ wallStartMs: Date.parse('2027-01-01T00:00Z') });
  const expectRejection = async (body: Partial<ScheduleBody>, message: RegExp): Promise<void> => {
    await t.rejects(upsert(sim, body), { code: 'invalidRequest', message });
  };

  await expectRejection({ cron: '0 0 30 2 *' }, /^schedule\.cron: "0 0 30 2 \*" never comes due/);

  // Quartz, whose patterns have a `?`, numbers the weekdays differently.
  for (const cron of ['0 0 12 ? * 6', '0 12 ? * MON-6', '0 0 12 ? * MON,6L', 'TZ=UTC 0 0 ? * 2#1'])
    await expectRejection({ cron }, /^schedule\.cron: .*Quartz/);
  await expectRejection({ cron: '0 0 * *' }, /^schedule\.cron: .*has 4 fields/);
  await expectRejection({ cron: '0 25 * * *' }, /^schedule\.cron: .*hour: 25/);
  await expectRejection(
    { cron: '0 0 * * *', timeZone: 'Europe/Berln' },
    /^schedule\.timeZone: "Europe\/Berln" is not a time zone/,
  );
  await expectRejection(
    { every: '10m', timeZone: 'UTC' },
    /^schedule\.timeZone: it can only be used with cron/,
  );
  await expectRejection({ every: 999 }, /^schedule\.every: 999ms is out of range.*from 1s/);
  await expectRejection(
    { every: '99999999999999999999d' },
    /^schedule\.every: .* from 1s to 36500d/,
  );
  await expectRejection(
    { at: '2026-12-24T18:00:00Z' },
    /^schedule\.at: this time has passed already/,
  );
  await expectRejection({ at: '2027-02-30T18:00:00Z' }, /^schedule\.at: .*is not a valid time/);
  await expectRejection({ cron: '@reboot' }, /not supported; use one of @yearly/);
  await expectRejection({ cron: 'TZ=UTC @daily', timeZone: 'CET' }, /differs from UTC/);
  await expectRejection(
    { every: '1h', startWithin: 0 },
    /^schedule\.startWithin: 0 is out of range.*from 1s/,
  );
  await expectRejection(
    { every: '1h', startWithin: '1m', task: { ...TASK, delay: '1m' } },
    /^schedule\.startWithin: "1m" leaves no time/,
  );
  await expectRejection({}, /^schedule\.cron: give one of cron, every and at, not none/);
  await expectRejection({ every: '1h', cron: '* * * * *' }, /not several/);
  await expectRejection(
    { every: '1h', overlap: 'skip', task: { ...TASK, unique: 'mine' } },
    /^schedule\.overlap: skip uses a unique key itself/,
  );

  t.equal([...sim.leader.replica.state.schedules.values()].length, 0);
});

t.test('a schedule can be shown, run, paused, resumed, changed, listed and removed', async (t) => {
  const start = Date.parse('2027-01-01T00:00:10Z');
  const sim = await VirtualCluster.open({ ...RARE_TICKS, wallStartMs: start });
  const view = await upsert(sim, { cron: '*/10 * * * *', timeZone: 'Asia/Kolkata' });
  const tenMinutes = 10 * MINUTE;
  const first = start - 10_000 + tenMinutes;
  t.match(view, {
    cron: '*/10 * * * *',
    timeZone: 'Asia/Kolkata',
    every: null,
    next: [0, 1, 2, 3, 4].map((at) => first + at * tenMinutes),
    submitted: 0,
    paused: false,
  });

  await sim.elapse(tenMinutes);
  t.same(await listTaskIds(sim), ['nightly:2027-01-01T00:10:00Z']);

  const change = (name: 'pauseSchedule' | 'resumeSchedule' | 'removeSchedule') =>
    sim.wait(sim.call(sim.leader, name, { params: { id: 'nightly' } }) as Promise<unknown>);
  t.match(await change('pauseSchedule'), { paused: true, next: [] });

  await sim.elapse(3 * tenMinutes);
  t.match(await change('resumeSchedule'), {
    paused: false,
    next: [4, 5, 6, 7, 8].map((n) => first + n * tenMinutes),
  });
  await sim.elapse(tenMinutes);
  t.same(
    await listTaskIds(sim),
    ['nightly:2027-01-01T00:10:00Z', 'nightly:2027-01-01T00:50:00Z'],
    'due times during the pause do not count as missed',
  );

  // Change the schedule, add a one-off schedule, and list both.
  await upsert(sim, { every: '1h' });
  await upsert(sim, { id: 'a', at: start + 2 * HOUR });
  const page = await sim.wait(sim.call(sim.leader, 'listSchedules', { query: { limit: 1 } }));
  t.match(page, { schedules: [{ id: 'a', at: start + 2 * HOUR, next: [start + 2 * HOUR] }] });
  t.match(
    await sim.wait(sim.call(sim.leader, 'listSchedules', { query: { cursor: page.cursor } })),
    {
      schedules: [{ id: 'nightly', every: HOUR }],
      cursor: null,
    },
  );

  await change('removeSchedule');
  await t.rejects(change('removeSchedule'), { code: 'scheduleNotFound' });

  await sim.elapse(2 * HOUR);
  t.equal((await listTaskIds(sim)).length, 3, 'the one-off ran');
  t.match(await sim.wait(sim.call(sim.leader, 'getSchedule', { params: { id: 'a' } })), {
    next: [],
    submitted: 1,
  });

  // Ask the leader's controller what it would propose 25 hours after the one-off run.
  const { state } = sim.leader.replica;
  const due = new DueSchedules(sim.leader.process.clock, silentLogger);
  const batch = due.take(state, start + 27 * HOUR);
  t.match(batch.commands, [{ type: 'removeSchedule', id: 'a' }], 'and is forgotten after a day');
  t.same(
    due.take(state, start + 27 * HOUR).commands,
    [],
    'a command in flight is not proposed again',
  );

  due.done(batch);
  t.equal(due.take(state, start + 27 * HOUR).commands.length, 1, 'until it has failed');
});

const show = (sim: VirtualCluster, id = 'nightly'): Promise<ScheduleView> =>
  sim.wait(sim.call(sim.leader, 'getSchedule', { params: { id } }));
const cancel = (sim: VirtualCluster, id: string) =>
  sim.wait(sim.call(sim.leader, 'cancelTask', { params: { id }, body: {} }));

/** The skipped runs, each as the id of its schedule and the reason. */
async function listSkips(sim: VirtualCluster): Promise<string[]> {
  const query = { type: 'schedule.skipped', limit: 1000 };
  const { events } = await sim.wait(sim.call(sim.leader, 'listAuditEvents', { query }));
  return events.map(({ id, reason }) => `${id} ${reason}`).sort();
}

/** Crashes the only manager, and starts it again after `ms`. */
async function outage(sim: VirtualCluster, ms: number): Promise<void> {
  const { leader } = sim;
  sim.crash(leader);
  await sim.elapse(ms);
  await sim.wait(sim.boot(leader));
  await sim.until(() => sim.leading !== null, 'it leads again', 60_000);
  await sim.elapse(3000);
}

const NEW_YEAR = Date.parse('2027-01-01T00:00:00Z');
const openSingle = () => VirtualCluster.open({ ...RARE_TICKS, managers: 1, wallStartMs: NEW_YEAR });

t.test('the cron patterns of other tools have the same meaning here', async (t) => {
  const sim = await openSingle();
  for (const [cron, first] of Object.entries({
    '@daily': '01-02T00:00:00',
    '@WEEKLY': '01-03T00:00:00',
    '0/5 * * * *': '01-01T00:05:00',
    '15 30 2 * * *': '01-01T02:30:15',
    '0 0 12 ? * MON': '01-04T12:00:00',
    '0 0 12 ? * FRI#3': '01-15T12:00:00',
    '0 0 12 * * 6': '01-02T12:00:00',
    '0 0 12 L * ?': '01-31T12:00:00',
    'CRON_TZ=Asia/Tokyo @midnight': '01-01T15:00:00',
  }))
    t.equal((await upsert(sim, { cron })).next[0], Date.parse(`2027-${first}Z`), cron);

  t.match(await upsert(sim, { cron: '@every 1h30m' }), { every: 90 * MINUTE });

  // `0/1` counts as a star, so the pattern also runs in the hour that Berlin repeats.
  const autumn = Date.parse('2027-10-31T00:45Z');
  t.equal(nextRun('0/30 0/1 * * *', 'Europe/Berlin', autumn), autumn + 15 * MINUTE);
});

t.test('each due time without a task has an event with its reason', async (t) => {
  const sim = await openSingle();
  await upsert(sim, { cron: '* * * * *', overlap: 'skip' });
  await upsert(sim, { id: 'rare', cron: '1 * * * *' });
  await sim.wait(sim.call(sim.leader, 'pauseSchedule', { params: { id: 'rare' } }));

  // The first run of `nightly` never ends, so the next four overlap it.
  await sim.elapse(5 * MINUTE + 1000);
  t.same(await listSkips(sim), [...Array(4).fill('nightly overlap'), 'rare paused']);
  t.match(await show(sim), { failing: true, skipped: 4 });
  t.match(await show(sim, 'rare'), { failing: false, recentOutcomes: ['paused'] });

  // Of the three due times in the outage, all but the latest count as missed.
  await outage(sim, 3 * MINUTE);
  t.equal((await listSkips(sim)).filter((text) => text === 'nightly missed').length, 2);
  t.equal(sim.leader.replica.state.schedules.failing.size, 1, 'also after a restart');
});

for (const overlap of ['skip', 'replace'] as const)
  t.test(`missed runs with overlap ${overlap} run one after another`, async (t) => {
    const sim = await openSingle();
    await upsert(sim, { cron: '@hourly', overlap, catchUp: 'all' });
    await outage(sim, 8 * HOUR);

    for (let hour = 1; hour <= 8; hour++) {
      // The waiting runs also survive a restart.
      if (hour === 4) await outage(sim, 0);
      const lastTaskId = `nightly:2027-01-01T0${hour}:00:00Z`;
      t.match(await show(sim), { lastTaskId, submitted: hour, waitingRuns: 8 - hour });
      await cancel(sim, lastTaskId);
      await sim.elapse(2000);
    }

    t.same(await listSkips(sim), []);
  });

for (const overlap of ['allow', 'skip'] as const) {
  t.test(`all of 230 missed runs are caught up, with overlap ${overlap}`, async (t) => {
    const sim = await openSingle();
    await upsert(sim, { cron: '* * * * *', overlap, catchUp: 'all' });
    await outage(sim, 230 * MINUTE);

    const ids = Array.from({ length: 230 }, (_, index) =>
      `nightly:${new Date(NEW_YEAR + (index + 1) * MINUTE).toISOString()}`.replace('.000', ''),
    );
    // With `skip`, each run waits for the end of the previous run.
    for (const id of overlap === 'skip' ? ids : []) {
      if (id === ids[120]) await outage(sim, MINUTE);
      const { state } = sim.leader.replica;
      await sim.until(() => state.tasks.size === 1, `${id} is submitted`);
      await cancel(sim, id);
    }

    await sim.elapse(MINUTE + 2000);

    // One regular run has come due since the outage.
    t.same((await listTaskIds(sim)).slice(0, -1), ids);
    t.match(await show(sim), { submitted: 231, missedRuns: 0, waitingRuns: 0 });
  });

  t.test(`a one-off run outlasts a pause and a full queue, with overlap ${overlap}`, async (t) => {
    const sim = await openSingle();
    const params = { id: 'nightly' };

    // The task `other` fills the queue.
    await sim.wait(sim.leader.replica.propose([setQueue('work', { maxPending: 1 })], 100));
    await sim.wait(sim.submit(sim.leader, { id: 'other', ...TASK }));
    await upsert(sim, { at: NEW_YEAR + MINUTE, overlap, catchUp: 'all' });

    await sim.wait(sim.call(sim.leader, 'pauseSchedule', { params }));
    await outage(sim, 48 * HOUR);
    await sim.wait(sim.call(sim.leader, 'resumeSchedule', { params }));
    await sim.elapse(MINUTE);
    t.match(await show(sim), { submitted: 0, failing: true, recentOutcomes: ['rejected'] });

    await cancel(sim, 'other');
    await sim.elapse(MINUTE);
    t.same(await listTaskIds(sim), ['nightly:2027-01-01T00:01:00Z', 'other']);
    t.same(await listSkips(sim), []);
  });
}

for (const [catchUp, overlap, isPaused] of [
  ['latest', 'allow', false],
  ['all', 'allow', false],
  ['all', 'skip', false],
  ['all', 'allow', true],
  ['all', 'skip', true],
] as const)
  t.test(`runs outlast a full queue: ${catchUp}, ${overlap}, paused: ${isPaused}`, async (t) => {
    const sim = await openSingle();
    const params = { id: 'nightly' };
    await sim.wait(sim.leader.replica.propose([setQueue('work', { maxPending: 1 })], 100));
    await sim.wait(sim.submit(sim.leader, { id: 'other', ...TASK }));
    await upsert(sim, { cron: '* * * * *', overlap, catchUp });

    // Three runs come due while the task `other` fills the queue.
    const { revision } = sim.leader.replica.state;
    await sim.elapse(3 * MINUTE + 1000);
    t.ok(sim.leader.replica.state.revision - revision < 40, 'the tries cost few log entries');
    t.match(await show(sim), { submitted: 0, failing: true });
    t.same(await listSkips(sim), catchUp === 'all' ? [] : Array(2).fill('nightly rejected'));

    // The waiting runs survive a restart. A due time within a pause adds no run.
    if (isPaused) await sim.wait(sim.call(sim.leader, 'pauseSchedule', { params }));
    await outage(sim, isPaused ? MINUTE : 1000);
    await sim.wait(sim.call(sim.leader, 'resumeSchedule', { params }));

    // Make room for one run at a time, and wait for the schedule's next try.
    await cancel(sim, 'other');
    const ids = (catchUp === 'all' ? [1, 2, 3] : [3]).map((n) => `nightly:2027-01-01T00:0${n}:00Z`);
    for (const id of ids) {
      await sim.elapse(11_000);
      await cancel(sim, id);
    }
    await sim.elapse(11_000);

    t.same(await listTaskIds(sim), [...ids, 'other']);
  });

t.test('a run expires, in its queue or before it is caught up', async (t) => {
  const sim = await openSingle();
  await upsert(sim, { cron: '@hourly', catchUp: 'all', startWithin: '2m' });

  // The run of 01:00 is too late to be submitted. That of 02:00 fails after two minutes in the
  // queue.
  await outage(sim, 2 * HOUR);
  await sim.elapse(2 * MINUTE);
  t.match(await show(sim), { submitted: 1, recentOutcomes: ['expired', 'failed'], failing: true });

  t.equal(
    (await upsert(sim, { cron: '@hourly' })).startWithin,
    null,
    'an upsert removes the expiry',
  );
});

t.test('a schedule runs on request, once for each runId, and keeps its due times', async (t) => {
  const sim = await openSingle();
  const { next } = await upsert(sim, { cron: '@daily', overlap: 'skip' });
  const run = (runId: string, id = 'nightly') =>
    sim.wait(sim.call(sim.leader, 'triggerSchedule', { params: { id }, body: { runId } }));

  t.same(await run('a'), { id: 'nightly:manual-a', existing: false });
  t.same(await run('a'), { id: 'nightly:manual-a', existing: true });
  await t.rejects(run('b'), { code: 'uniqueConflict' });
  await t.rejects(run('b', 'other'), { code: 'scheduleNotFound' });
  t.match(await show(sim), { next, submitted: 1, skipped: 0 });
});

const PATTERNS = [
  '30 2 * * *',
  '0,30 2 * * *',
  '15 3 * * *',
  '* * * * *',
  '*/30 * * * *',
  '0 * * * *',
];

for (const [night, from, to] of [
  ['spring', '2027-03-28T00:00:40Z', '2027-03-28T02:10:00Z'],
  ['autumn', '2027-10-30T23:50:40Z', '2027-10-31T02:40:00Z'],
] as const) {
  slow.test(
    `each due time runs once, while a leader dies every minute during the clock change in ${night}`,
    async (t) => {
      const start = Date.parse(from);
      const sim = await VirtualCluster.open({ ...RARE_TICKS, managers: 3, wallStartMs: start });
      for (const [index, cron] of PATTERNS.entries())
        await upsert(sim, { id: `p${index}`, cron, timeZone: 'Europe/Berlin' });

      let deaths = 0;
      while (start + sim.scheduler.nowMs < Date.parse(to)) {
        const { leader } = sim;
        // Sometimes just before the full minute, and sometimes just after.
        const now = start + sim.scheduler.nowMs;
        const nextMinute = Math.ceil((now + 1000) / MINUTE) * MINUTE;
        const offsetMs = ((deaths * 37) % 11) * 100 - 500;
        await sim.elapse(nextMinute - now + offsetMs);

        sim.crash(leader);
        deaths++;
        await sim.until(() => sim.leading !== null, 'another one leads', 60_000);
        await sim.wait(sim.boot(leader));
        await sim.elapse(10_000);
      }
      t.ok(deaths > 120, `${deaths} deaths`);

      // Stop in the middle of a minute, when no run is due.
      await sim.elapse(MINUTE + 30_000 - ((start + sim.scheduler.nowMs) % MINUTE));
      const state = sim.leader.replica.state;
      const endMs = start + sim.scheduler.nowMs;
      const expected: string[] = [];
      for (const [index, cron] of PATTERNS.entries()) {
        for (
          let next = nextRun(cron, 'Europe/Berlin', start + 15_000);
          next !== null && next < endMs;
          next = nextRun(cron, 'Europe/Berlin', next)
        )
          expected.push(`p${index}:${new Date(next).toISOString().replace('.000', '')}`);
      }

      t.equal(state.tasks.size, expected.length);
      t.same(await listTaskIds(sim), expected.sort());
      sim.checkAll();
    },
  );
}

t.test(
  'a one-time schedule is not failing if a person has cancelled its run or paused it',
  async (t) => {
    const isFailingAfter = (outcome: string, paused = false) =>
      isFailing({ dueAt: null, paused, recentOutcomes: [outcome] } as unknown as Schedule);
    t.same(
      [isFailingAfter('failed'), isFailingAfter('failed', true), isFailingAfter('cancelled')],
      [true, false, false],
    );
  },
);
