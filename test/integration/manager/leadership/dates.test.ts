/**
 * Durations are independent of wall clocks, and dates follow the majority of them
 * (docs/decisions/cluster.md#time). Uses virtual time.
 *
 * The state stores *cluster time*, which never runs backwards. A *date* is the cluster time plus
 * the `aheadMs` of the current clock *segment*. When wall clocks are set (here with `jumpWall`),
 * the leader commits a *correction* with `setClock`. A task that is due at a date then moves in
 * cluster time, by the opposite of the change in `aheadMs`.
 */

import { serverId } from '../../../../raft/ids.ts';
import { specFromRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import { taskWithDates } from '../../../../src/cluster/queries/dates.ts';
import { taskView } from '../../../../src/cluster/queries/views.ts';
import { WallClocks } from '../../../../src/manager/leadership/wall-clocks.ts';
import { createMetrics } from '../../../../src/manager/metrics/create-metrics.ts';
import { withLinks } from '../../../../src/manager/tasks/dependencies.ts';
import { downtimeSince, toClusterTime, toWallTime } from '../../../../src/model/dates.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { nextDueMs } from '../../../../src/scheduler/timers.ts';
import { Cluster, handler, readInline, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import {
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { slow } from '../../../support/slow.ts';

const DAY_MS = 86_400_000;
const SERVERS = [1, 2, 3].map(serverId);

t.test('the date is the median of the clocks when most of them agree', async (t) => {
  const clocksAt = (...wallMs: (number | null)[]): WallClocks => {
    const clocks = new WallClocks();
    for (const [index, ms] of wallMs.entries())
      if (ms !== null) clocks.record(serverId(index + 1), ms, 1000);
    return clocks;
  };
  // The clocks are read at 1000, and the date is asked for 500 ms later.
  const date = (...wallMs: (number | null)[]): number | null =>
    clocksAt(...wallMs).date(SERVERS, 1500);

  t.equal(date(10_000, 10_010, 10_050), 10_510);
  t.equal(date(10_000, 10_100, DAY_MS), 10_600, 'one clock is wrong');
  t.equal(date(10_000, null, 10_100), 10_550, 'one clock is unknown');
  t.equal(date(10_000, null, 13_000), null, 'two clocks disagree');
  t.equal(date(10_000, 20_000, 30_000), null);
  t.equal(date(10_000, null, null), null, 'only one of three clocks is known');
  t.equal(clocksAt(10_000, 10_000, 10_000).date(SERVERS, 20_000), null, 'the readings are too old');

  t.same(clocksAt(10_000, 10_100, 10_000 - DAY_MS).findSkewed(SERVERS, 1000), [
    { server: 3, skewMs: -DAY_MS },
  ]);

  // The second reading arrives 900 ms later, but shows only 100 ms more. So the first one counts.
  const late = clocksAt(10_000);
  late.record(serverId(1), 10_100, 1900);
  t.equal(late.wallMs(serverId(1), 2000), 11_000, 'a delayed reading does not set the clock back');
});

t.test(
  'cluster times and dates are converted correctly before and after a clock change',
  async (t) => {
    const segments = [
      { startAt: 0, downtimeMs: 0, aheadMs: 5 },
      { startAt: 1000, downtimeMs: 400, aheadMs: -7 },
    ];

    t.same(
      [0, 999, 1000, 5000].map((timeMs) => toWallTime(segments, timeMs)),
      [5, 1004, 993, 4993],
    );
    t.same(
      [5, 1004, 993, 4993].map((dateMs) => toClusterTime(segments, dateMs)),
      [0, 1011, 1000, 5000],
      'a date that occurred twice maps to the later time',
    );
    t.equal(toWallTime([], 42), 42);
    t.same(
      [500, 1000].map((timeMs) => downtimeSince(segments, timeMs)),
      [400, 0],
    );
  },
);

/** A cluster with a finished task, and a function that reads the task's dates. */
async function openWithFinishedTask(limits: { taskRetentionMs: number }): Promise<{
  sim: VirtualCluster;
  readDates: (
    manager: VirtualManager,
  ) => Promise<{ submittedAt: number; finishedAt: number | null }>;
}> {
  const sim = await VirtualCluster.open({ managers: 3, limits });
  const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
  await sim.wait(sim.submit(sim.leader, { id: 'done' }));
  await sim.until(() => sim.leader.replica.state.counts.assigned === 1, 'assigned');
  await sim.wait(
    sim.report(sim.leader, 'n1', session, [succeeded('done', sim.leader.replica.state.epoch)]),
  );

  // Wait until every manager has persisted its state.
  await sim.elapse(5000);
  return {
    sim,
    readDates: (manager) => sim.wait(sim.call(manager, 'getTask', { params: { id: 'done' } })),
  };
}

async function restartAll(sim: VirtualCluster): Promise<void> {
  for (const manager of sim.managers) sim.crash(manager);
  for (const manager of sim.managers) await sim.wait(sim.boot(manager));
}

t.test(
  'after a full restart with one clock 8 days ahead, nothing is forgotten, dates are right, and that manager does not stay leader',
  async (t) => {
    for (const wrongIndex of [0, 1, 2]) {
      const { sim, readDates } = await openWithFinishedTask({ taskRetentionMs: DAY_MS });
      const before = await readDates(sim.leader);

      await restartAll(sim);
      (sim.managers[wrongIndex] as VirtualManager).process.jumpWall(8 * DAY_MS);
      await sim.until(() => sim.leading !== null, 'a leader');
      await sim.elapse(15_000);
      await sim.until(
        () => sim.leading !== null && sim.leading !== sim.managers[wrongIndex],
        'a leader whose clock is right',
      );

      t.same(await readDates(sim.leader), before);

      await sim.wait(sim.submit(sim.leader, { id: 'new' }));
      const { submittedAt } = await sim.wait(
        sim.call(sim.leader, 'getTask', { params: { id: 'new' } }),
      );
      t.ok(
        Math.abs(submittedAt - (sim.leader.process.clock.wallMs() as number)) < 2000,
        'new dates are right',
      );

      const status = await sim.wait(sim.call(sim.leader, 'getAlerts', {}));
      t.match(status.alerts, [
        { code: 'nodeLost' },
        { code: 'clockSkewed', text: /clock of manager .* 691200 s ahead/ },
        { code: 'noNodeReady', text: /no node is ready/ },
      ]);
    }
  },
);

t.test(
  'after a weekend with all managers off, nothing is forgotten early and dates are right',
  async (t) => {
    const { sim, readDates } = await openWithFinishedTask({ taskRetentionMs: 60_000 });
    const before = await readDates(sim.leader);
    await sim.wait(sim.submit(sim.leader, { id: 'waits' }));

    await restartAll(sim);
    for (const manager of sim.managers) manager.process.jumpWall(2.5 * DAY_MS);
    await sim.until(() => sim.leading !== null, 'a leader');
    await sim.elapse(20_000);

    t.same(await readDates(sim.leader), before);
    const { state } = sim.leader.replica;
    t.ok(
      Math.abs(state.nowMs - sim.leader.process.clock.wallMs()) < 25_000,
      'cluster time has advanced',
    );

    // The rest of its one-minute retention.
    await sim.until(
      () => sim.leader.replica.state.finished.index.size < sim.leader.replica.state.finishedSeq,
      'it is forgotten when its time is over',
      60_000,
    );
  },
);

t.test(
  'when most clocks are set forward or back, dates follow at once and durations do not change',
  async (t) => {
    for (const byMs of [3_600_000, -365 * DAY_MS]) {
      const { sim, readDates } = await openWithFinishedTask({ taskRetentionMs: 120_000 });
      const before = await readDates(sim.leader);
      const old = { id: 'old', runAt: sim.leader.process.clock.wallMs() + 3_600_000 };
      await sim.wait(sim.submit(sim.leader, old));
      const timeMs = sim.leader.replica.state.nowMs;
      const startedAt = sim.scheduler.nowMs;

      for (const manager of sim.managers) manager.process.jumpWall(byMs);
      await sim.elapse(10_000);
      t.equal(
        (await readDates(sim.leader)).finishedAt,
        (before.finishedAt as number) + byMs,
        'earlier dates are corrected too',
      );

      const repeated = await sim.wait(sim.submit(sim.leader, old));
      t.match(
        repeated,
        { existing: true },
        'a repeated submit is the same task after the date has changed',
      );
      t.equal(await sim.codeOf(sim.submit(sim.leader, { ...old, priority: 1 })), 'taskConflict');

      // A date that is given after the change is read by the new clock.
      const runAt = sim.leader.process.clock.wallMs() + 60_000;
      await sim.wait(sim.submit(sim.leader, { id: 'new', runAt }));
      const created = await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'new' } }));
      t.equal(created.runAt, runAt);
      const dueInMs =
        (sim.leader.replica.state.tasks.get('new' as never)?.own.runAt ?? 0) -
        sim.leader.replica.state.nowMs;
      t.ok(Math.abs(dueInMs - 60_000) < 2500, `it is due in ${dueInMs} ms`);

      const passedMs = sim.leader.replica.state.nowMs - timeMs;
      t.ok(
        Math.abs(passedMs - (sim.scheduler.nowMs - startedAt)) < 1500,
        `the cluster's time moved by ${passedMs} ms`,
      );
    }
  },
);

t.test('a leader whose monotonic clock runs twice as fast transfers leadership', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3, clockRates: { 1: 2 } });
  const hurried = sim.manager(1);
  if (sim.leading !== hurried)
    t.equal(await sim.wait(sim.leader.replica.transferTo(hurried.replica.config.serverId)), true);
  await sim.until(() => sim.leading === hurried, 'it leads');

  await sim.until(
    () => sim.leading !== null && sim.leading !== hurried,
    'another one leads',
    20_000,
  );
});

t.test(
  'the longest wait is a duration on every manager, after a date correction, with one wrong clock, and after a failover',
  async (t) => {
    for (const byMs of [3_600_000, -3_600_000]) {
      const sim = await VirtualCluster.open({ managers: 3 });
      await sim.wait(sim.submit(sim.leader, { id: 'waits' }));
      const submittedMs = sim.scheduler.nowMs;

      const check = async (when: string): Promise<void> => {
        await sim.elapse(10_000);
        for (const { replica, process } of sim.managers.filter(({ up }) => up)) {
          const page = createMetrics({
            replica,
            clock: process.clock,
            version: '1',
          } as never);
          const seconds = Number(
            (await page.scrape('quorate_tasks_longest_wait_seconds')).split(' ').at(-1),
          );
          t.ok(
            Math.abs(seconds * 1000 - (sim.scheduler.nowMs - submittedMs)) < 500,
            `${when}: ${seconds} s`,
          );
        }
      };

      for (const manager of sim.managers) manager.process.jumpWall(byMs);
      await check('the date was corrected');

      sim.managers.find((manager) => manager !== sim.leader)?.process.jumpWall(DAY_MS);
      await check('one clock is wrong');

      sim.crash(sim.leader);
      await check('the leader died');
    }
  },
);

t.test('showing the dates of a task changes nothing in the state', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 1 } });
  cluster.submit('a');
  cluster.place();
  const task = cluster.task('a');
  const before = structuredClone(task.status);

  const segments = [{ startAt: 0, downtimeMs: 0, aheadMs: 5000 }];
  const view = taskWithDates(taskView(task, readInline), segments);

  t.equal(view.attempts[0]?.assignedAt, (before.attempts[0]?.assignedAt as number) + 5000);
  t.same(task.status, before);
});

t.test('an alert says that no two clocks agree, until they do', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  /** Moves the clocks of the managers 1, 2 and 3 by one, two and three steps. */
  const alertsAfter = async (stepMs: number) => {
    for (const { id, process } of sim.managers) process.jumpWall(id * stepMs);
    await sim.elapse(10_000);
    return (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts;
  };

  t.match(await alertsAfter(60_000), [{ code: 'clockSkewed', subject: null, text: /120 s apart/ }]);
  t.same(await alertsAfter(-60_000), []);
});

t.test('a shorter retention applies only when all managers have it', async (t) => {
  const { sim, readDates } = await openWithFinishedTask({ taskRetentionMs: DAY_MS });
  /** Starts a stopped manager with a retention of one second. */
  const shorten = async (manager: VirtualManager): Promise<void> => {
    const limits = { ...manager.config.limits, taskRetentionMs: 1000 };
    Object.assign(manager.config, { limits });
    await sim.wait(sim.boot(manager));
    await sim.elapse(10_000);
  };
  const differences = async () =>
    (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts.filter(
      ({ code }) => code === 'flagsDiffer',
    );

  const first = sim.leader;
  const others = sim.followers;
  await sim.elapse(3000);

  // The others start again without a report from the first.
  for (const manager of sim.managers) sim.crash(manager);
  for (const manager of others) await shorten(manager);
  await sim.elapse(60_000);
  t.equal(await sim.codeOf(readDates(sim.leader)), 'ok', 'the failover has deleted nothing');
  t.match(await differences(), [{ subject: '--task-retention', text: /: 1d/ }]);

  await shorten(first);
  t.equal(await sim.codeOf(readDates(sim.leader)), 'taskNotFound');
  t.same(await differences(), []);

  const { settings } = sim.leader.replica.state;
  await sim.elapse(5000);
  t.equal(sim.leader.replica.state.settings, settings, 'flags are written only when they change');
});

t.test('tasks keep their dates when the clock is set, and their delays', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  const { process, replica } = sim.leader;
  const runAt = Math.round(process.clock.wallMs()) + DAY_MS;
  const dated = { id: 'a', runAt, startDeadline: runAt + DAY_MS, deadline: runAt + 2 * DAY_MS };
  await sim.wait(sim.submit(sim.leader, dated));
  await sim.wait(sim.submit(sim.leader, { id: 'b', delay: '1h' }));

  // The second jump reaches the date of `a`, but no jump shortens the delay of `b`.
  for (const [byMs, delayed] of [
    [-DAY_MS, ['b', 'a']],
    [2 * DAY_MS, ['b']],
  ] as const) {
    process.jumpWall(byMs);
    await sim.elapse(10_000);
    t.match(await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'a' } })), dated);
    t.same(
      replica.state.queues.delayed.items.map(({ id }) => id),
      delayed,
    );
    sim.checkAll();
  }
});

slow.test(
  'corrections reach a backlog in slices, and also dates that are given meanwhile',
  async (t) => {
    const cluster = new Cluster();
    const runAt = cluster.at + DAY_MS;
    const countDueAt = (at: number) =>
      [...cluster.state.tasks.values()].filter(({ own }) => own.runAt === at).length;
    cluster.apply(...Array.from({ length: 5500 }, (_, index) => submit(`t${index}`, { runAt })));

    cluster.apply({ type: 'setClock', downtimeMs: 0, aheadMs: 5000 });
    t.ok(countDueAt(runAt) > 0, 'one batch does not correct all');

    cluster.apply(
      // This one was converted before the correction.
      submit('new', { runAt }),
      { type: 'updateTask', taskId: taskId('t5499'), runAt: runAt - 5000 },
      { type: 'setClock', downtimeMs: 0, aheadMs: -3000 },
    );
    while (nextDueMs(cluster.state) === cluster.state.nowMs) cluster.apply({ type: 'tick' });
    t.equal(countDueAt(runAt + 3000), 5501);
  },
);

t.test('a finished task keeps its dates, and a retry obeys them', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  const { process, replica } = sim.leader;
  const call = (route: 'getTask' | 'cancelTask' | 'retryTask') =>
    sim.wait(sim.call(sim.leader, route, { params: { id: 'a' }, body: {} }));
  const jump = (byMs: number) => {
    process.jumpWall(byMs);
    return sim.elapse(15_000);
  };

  await jump(DAY_MS);
  const runAt = Math.round(process.clock.wallMs()) + 12_000;
  const dated = { id: 'a', runAt, deadline: runAt + 1000 };
  await sim.wait(sim.submit(sim.leader, dated));

  // The clock is set back while the task is finished, so its retry must wait for a day.
  await call('cancelTask');
  await jump(-DAY_MS);
  t.match(await call('getTask'), dated);

  await call('retryTask');
  t.match(await call('getTask'), { ...dated, pendingReason: 'scheduled' });
  t.equal(toWallTime(replica.state.clockSegments, nextDueMs(replica.state) as number), runAt);

  await call('cancelTask');
  await jump(2 * DAY_MS);
  await t.rejects(call('retryTask'), { code: 'deadlineExceeded' });
  sim.checkAll();
});

t.test('an element and an update that follow a correction get their dates', async (t) => {
  const cluster = new Cluster();
  const runAt = cluster.at + DAY_MS;
  const request = { run: handler, runAt, array: { from: 0, to: 0 } };
  cluster.submit('b', { deadline: runAt + 1 });

  cluster.apply(
    { type: 'submit', task: withLinks(specFromRequest(request, taskId('a')), request, null) },
    { type: 'setClock', downtimeMs: 0, aheadMs: -5000 },
    // `correctedMs: 0` says that this `runAt` was converted before the correction.
    { type: 'updateTask', taskId: taskId('b'), runAt, correctedMs: 0 },
  );

  t.equal(cluster.task('a:0').own.runAt, runAt + 5000);
  t.match(cluster.task('b').own, { runAt: runAt + 5000, deadline: runAt + 5001 });
});

t.test(
  'a correction moves no sleep, no maxWait, and no start time that has already passed',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('sleeps', { runAt: cluster.at });
    cluster.place();
    cluster.suspend('sleeps', [{ kind: 'sleep', name: 's', delay: DAY_MS }]);
    const unique = { key: 'k', onConflict: 'replace', maxWait: '1h' } as const;
    cluster.submit('debounced', { runAt: cluster.at + 3 * DAY_MS, unique });

    const times = () => [
      cluster.state.histories.dueAt,
      ...['sleeps', 'debounced'].map((id) => cluster.task(id).own.runAt),
    ];
    const before = times();

    for (const aheadMs of [-DAY_MS, DAY_MS]) {
      cluster.apply({ type: 'setClock', downtimeMs: 0, aheadMs });
      t.same(times(), before);
    }
  },
);
