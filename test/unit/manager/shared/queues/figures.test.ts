/**
 * What the leader says about queues: what holds them back, their activity, and their alerts.
 *
 * The only node sends no heartbeats, so it is lost after 6 s unless a test sets a longer lease. A
 * queue is *late* once its tasks have waited, or are expected to wait, for over 30 s.
 */

import { computeWorkflowAlerts } from '../../../../../src/manager/alerts/workflows.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { QueueOptions } from '../../../../../src/protocol/schemas/queues.ts';
import type { TaskRequest } from '../../../../../src/protocol/schemas/task-requests.ts';
import t from '../../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';
import { slow } from '../../../../support/slow.ts';

const ANN = { caller: { name: 'ann', role: 'admin' } } as never;
/** The context of a caller whose token is limited to these queues. */
const team = (...queues: string[]) => ({ caller: { name: 'team', role: 'read', queues } }) as never;
const sum = (counts: readonly number[]): number =>
  counts.reduce((total, count) => total + count, 0);

/** Starts a cluster with one node, and returns shortcuts for calls to its leader. */
async function open({ slots = 1, managers = 1, timing = {} }) {
  const sim = await VirtualCluster.open({ managers, timing });
  const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots }));
  const call: typeof sim.call = (...args) => sim.wait(sim.call(...args) as never) as never;
  return {
    sim,
    call,
    session,
    set: (id: string, body: QueueOptions) =>
      call(sim.leader, 'updateQueue', { params: { id }, body }),
    /** Submits `count` tasks, with the ids `QUEUE-0`, `QUEUE-1` and so on. */
    submit: (queue: string, count: number, more: Partial<TaskRequest> = {}) =>
      sim.wait(
        Promise.all(
          Array.from({ length: count }, (_, index) =>
            sim.submit(sim.leader, { id: `${queue}-${index}`, queue, ...more }),
          ),
        ),
      ),
    /** Reports the end of an assigned task. */
    end(id: string, state: 'succeeded' | 'failed') {
      const epoch = sim.leader.replica.state.tasks.get(taskId(id))?.status.epoch ?? 0;
      const item = { ...(succeeded(id, epoch) as object), state };
      return sim.wait(sim.report(sim.leader, 'n', session, [item]));
    },
    view: (id: string) => call(sim.leader, 'getQueue', { params: { id } }),
    overview: () => call(sim.leader, 'getOverview', {}),
  };
}

t.test(
  'each queue names the limit that holds it back, and not a limit that is merely set',
  async (t) => {
    const { sim, call, set, submit, view } = await open({ slots: 5 });
    const cases: [
      queue: string,
      settings: QueueOptions,
      task: Partial<TaskRequest>,
      bottleneck: string | null,
    ][] = [
      ['rate', { concurrency: 9, rateLimit: { max: 1, per: '1m' } }, {}, 'rate limit: 1 a minute'],
      [
        'narrow',
        { concurrency: 1, rateLimit: { max: 9, per: '1m' } },
        {},
        'concurrency limit: 1 at a time',
      ],
      [
        'tenants',
        { perGroup: { rateLimit: { max: 1, per: '90s' } } },
        { group: 'g' },
        'limit for each group: 1 every 90s',
      ],
      ['ordered', { ordered: true }, { group: 'g' }, 'order: one task at a time in each group'],
      ['crowded', { rateLimit: { max: 9, per: '1m', burst: 9 } }, {}, 'no node has room'],
      ['huge', { concurrency: 1 }, { resources: { slots: 99 } }, 'no node can run its tasks'],
      ['later', { concurrency: 1 }, { delay: '3d' }, null],
    ];

    // The cases share five slots. The first four take one each, and `crowded` takes the last.
    for (const [name, settings, options, detail] of cases) {
      await set(name, settings);
      await submit(name, 3, options);
      t.equal((await view(name)).bottleneck?.detail ?? null, detail, name);
    }

    await call(sim.leader, 'pause', { body: {} });
    t.equal((await view('rate')).bottleneck?.code, 'clusterPaused');
  },
);

t.test(
  'a rate limit is named only until it allows a start for which no node has room',
  async (t) => {
    const { sim, set, submit, view } = await open({ slots: 1 });
    await set('mail', { rateLimit: { max: 1, per: 200 } });
    await submit('mail', 3);

    t.match(await view('mail'), {
      pendingReasons: { limit: 2 },
      bottleneck: { code: 'rateLimit' },
    });

    // The limit allows the next start after 200 ms, but the only slot is still taken.
    await sim.elapse(400);
    t.match(await view('mail'), {
      pendingReasons: { capacity: 2 },
      bottleneck: { code: 'capacity' },
    });
  },
);

t.test('the overview splits the pending tasks, and names late and paused queues', async (t) => {
  const { sim, call, set, submit, overview } = await open({ slots: 1 });
  await set('mail', { rateLimit: { max: 1, per: '1m' }, maxPending: 3 });
  await submit('mail', 1, { id: 'first' });
  await submit('mail', 3);
  await submit('billing', 7, { delay: '3d' });
  await submit('after', 2, { dependsOn: ['first'] });
  await submit('reports', 5);
  for (let index = 0; index < 12; index++) await set(`idle-${index}`, { weight: 2 });

  // The overview is cached, and must show the pause nevertheless.
  await overview();
  await call(sim.leader, 'pause', { body: { queue: 'reports' } }, ANN);
  const { queues, alerts } = await overview();

  t.match(queues, {
    total: 16,
    late: 1,
    pending: { backlog: 3, paused: 5, delayed: 7, blocked: 2 },
    delayed: { scheduled: 7, backoff: 0, suspended: 0 },
  });
  t.same(queues?.listed.map(({ name }) => name).slice(0, 4), [
    'mail',
    'reports',
    'billing',
    'after',
  ]);
  t.equal(queues?.listed.length, 10);
  t.match(alerts, [
    {
      text: /^Queue mail is late \(rate limit: 1 a minute\): 3 tasks are waiting/,
      about: 'queues/mail',
    },
    {
      text: 'Queue mail is full with 3 pending tasks, so new tasks are rejected.',
      about: 'queues/mail',
    },
    { text: 'Queue reports is paused, and 5 tasks are waiting.', about: 'queues/reports' },
  ]);
  t.equal(alerts.length, 3);

  for (let index = 0; index < 12; index++) {
    await submit(`busy-${index}`, 1);
    await call(sim.leader, 'pause', { body: { queue: `idle-${index}` } });
  }
  t.equal((await overview()).queues?.late, 1, 'a short wait is not late');

  await sim.elapse(31_000);

  // Thirteen queues are late and thirteen are paused. Three of each get their own alert.
  const texts = (await overview()).alerts.map(({ text }) => text);
  t.ok(texts.includes('10 more queues are late.'), texts.join('\n'));
  t.ok(texts.includes('10 more queues are paused.'));
});

t.test('figures ignore retention, agree with each other, and survive a failover', async (t) => {
  const { sim, call, session, set, submit, view } = await open({ slots: 4, managers: 3 });
  await set('gone', { retention: { succeeded: 0 } });
  await submit('gone', 1);
  await submit('kept', 3, { maxAttempts: 1 });

  const items = ['gone-0', 'kept-0', 'kept-1', 'kept-2'].map((id) => ({
    ...(succeeded(id, sim.leader.replica.state.tasks.get(taskId(id))?.status.epoch ?? 0) as object),
    state: id === 'kept-2' ? 'failed' : 'succeeded',
  }));
  await sim.wait(sim.report(sim.leader, 'n', session, items));
  await call(sim.leader, 'pause', { body: { queue: 'kept' } }, ANN);

  // A purged task leaves the counts, but stays in the recent activity.
  await sim.until(() => !sim.leader.replica.state.finished.byQueue.has('gone'), 'a purge', 120_000);
  t.match(await view('gone'), { counts: { succeeded: 0 }, recent: { started: 1, succeeded: 1 } });
  t.match((await view('kept')).recent, { started: 3, failed: 1, failureRate: 1 / 3 });

  // A new leader has the same figures.
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'a new leader');
  const { recent, bottleneck } = await view('kept');
  t.match(recent, { started: 3, succeeded: 2, failureRate: 1 / 3 });
  const gone = await call(sim.leader, 'getThroughput', { query: { queue: 'gone' } });
  t.equal(sum(gone.succeeded), 1, 'the chart has the purged task');
  t.equal(sum((await call(sim.leader, 'getOverview', {})).finished.succeeded), 3);

  // The explanation of a task and every range of the chart agree with those figures.
  await submit('kept', 1, { id: 'waiting' });
  t.same((await call(sim.leader, 'explainTask', { params: { id: 'waiting' } })).recentWaits, {
    count: 3,
    meanMs: recent?.meanWaitMs,
    maxMs: recent?.maxWaitMs,
  });
  t.equal(bottleneck?.detail, 'paused');

  for (const range of ['15m', '1h', '6h', '24h']) {
    const history = await call(sim.leader, 'getThroughput', { query: { queue: 'kept', range } });
    t.same([sum(history.succeeded), sum(history.failed)], [2, 1], range);
  }
  const other = await call(sim.leader, 'getThroughput', { query: { queue: 'other' } });
  t.equal(sum(other.succeeded), 0);
});

t.test('all alerts are in one list, worst first, also without a leader', async (t) => {
  const { sim, call, submit, end, overview } = await open({ slots: 1, managers: 3 });
  const list = async (manager = sim.leader, context = {}) =>
    (await call(manager, 'getAlerts', {}, context)).alerts.map(
      ({ level, code, subject }) => `${level} ${code} ${subject}`,
    );
  t.same(await list(), []);

  // Cause alerts of several kinds: a failed task, a dead follower, and a task that fits no node.
  await submit('mail', 2, { maxAttempts: 1 });
  await end('mail-0', 'failed');

  const { leader } = sim;
  const [silent, last] = sim.managers.filter((manager) => manager !== leader);
  if (silent === undefined || last === undefined) throw new Error('a follower is missing');
  sim.crash(silent);
  await submit('late', 1, { resources: { slots: 9 } });
  t.ok((await list()).includes('bad taskUnschedulable late-0'));

  await end('mail-1', 'succeeded');
  await sim.elapse(31_000);
  const ofManager = `bad managerSilent ${silent.config.name}`;
  const ofState = [
    'bad nodeLost n',
    'warn noNodeReady null',
    'warn queueLate late',
    'warn tasksFailed null',
  ];
  t.same(await list(), [ofManager, ...ofState]);
  t.same((await overview()).alerts, (await call(leader, 'getAlerts', {})).alerts);
  t.same(await list(leader, team('other')), [ofManager]);

  sim.crash(leader);
  await sim.until(() => last.replica.status().leader === 0, 'no leader');
  t.same(await list(last), ['bad noLeader null', ...ofState]);
});

t.test('the overview and the list order queues by urgency', async (t) => {
  const { sim, call, set, submit, end, overview } = await open({ slots: 9 });
  await set('a-idle', { weight: 2 });
  await submit('b-waiting', 9, { delay: '3d' });
  await submit('c-busy', 1);
  await submit('d-busier', 2);
  await call(sim.leader, 'pause', { body: { queue: 'e-paused' } });
  await submit('e-paused', 1);
  await submit('f-failing', 1, { maxAttempts: 1 });
  await end('f-failing-0', 'failed');
  await set('g-full', { maxPending: 1 });
  await submit('g-full', 1, { delay: '3d' });
  await set('h-late', { rateLimit: { max: 1, per: '1m' } });
  await submit('h-late', 3);

  const initials = (queues: readonly { name: string }[]) =>
    queues.map(({ name }) => name[0]).join('');
  const list = async (query: object, context = {}) =>
    initials((await call(sim.leader, 'listQueues', { query }, context)).queues);

  t.equal(initials((await overview()).queues.listed), 'hgfedcba');
  t.equal(await list({ order: 'urgency' }), 'hgfedcba');
  t.equal(await list({ order: 'urgency', limit: 3 }), 'hgf');
  t.equal(await list({ order: 'urgency' }, team('a-*', 'e-*')), 'ea');
  t.equal(await list({}), 'abcdefgh');

  const { cursor } = await call(sim.leader, 'listQueues', { query: { limit: 1 } });
  await t.rejects(list({ order: 'urgency', cursor }), { code: 'invalidRequest' });
});

t.test(
  'a failed workflow needs attention for an hour, or until it is retried or deleted',
  async (t) => {
    const { sim, call, end } = await open({ slots: 9 });
    const member = (id: string, queue: string, more = {}) => ({
      id,
      queue,
      maxAttempts: 1,
      run: { type: 'handler', name: 'work' },
      ...more,
    });
    /** Submits a workflow, and fails its task `failing`. */
    const fail = async (
      id: string,
      tasks: object[] = [member('a', 'own')],
      failing = `${id}:a`,
    ) => {
      await call(sim.leader, 'submitWorkflow', { body: { id, tasks } });
      await sim.elapse(100);
      await end(failing, 'failed');
    };
    const links = async (context = {}) => {
      // The overview is cached for half a second.
      await sim.elapse(600);
      const { alerts } = await call(sim.leader, 'getOverview', {}, context);
      return alerts.flatMap(({ about }) => (about?.startsWith('workflows') ? about : []));
    };

    await fail('first');
    await fail('nested', [member('a', 'own', { array: { from: 0, to: 0 } })], 'nested:a:0');
    await fail('shared', [member('a', 'own'), member('b', 'other', { dependsOn: ['a'] })]);

    const all = ['workflows/shared', 'workflows/nested', 'workflows/first'];
    t.same(await links(), all, 'newest first, and not the array within one');
    t.same(await links(team('own')), all.slice(1), 'a team does not see one that has other queues');
    t.same(await links(team('other')), []);

    // Workflows beyond the newest three share one alert.
    await fail('last');
    t.same(await links(), ['workflows/last', ...all.slice(0, 2), 'workflows?state=failed']);

    await call(sim.leader, 'retryTask', { params: { id: 'shared' }, body: {} });
    await call(sim.leader, 'deleteTask', { params: { id: 'nested' } });
    t.same(await links(), ['workflows/last', 'workflows/first']);

    const { state, finished } = sim.leader.replica;
    const after = (ms: number) =>
      computeWorkflowAlerts(finished, {
        state,
        scope: EVERYTHING,
        nowMs: sim.leader.replica.clusterMs() + ms,
      });
    t.equal(after(59 * 60_000)[0]?.text, 'Workflow last failed 59 min ago.');
    t.same(after(60 * 60_000), []);
  },
);

t.test(
  'the history of a queue survives a failover, and begins again after a full restart',
  async (t) => {
    const { sim, call, set, submit, end } = await open({
      slots: 9,
      managers: 3,
      timing: { leaseMs: 600_000 },
    });
    const read = () =>
      call(sim.leader, 'getQueueHistory', { params: { id: 'mail' }, query: { range: '15m' } });

    await set('mail', { concurrency: 1 });
    await submit('mail', 4);
    await sim.elapse(21_000);
    await end('mail-0', 'succeeded');
    await sim.elapse(21_000);

    // The backlog was unknown, then 3, then 2. mail-0 has run for 21 s, while mail-1 has waited.
    const before = await read();
    t.same([...new Set(before.backlog)], [null, 3, 2]);
    for (const means of [before.meanWaitMs, before.meanRunMs])
      t.equal(Math.floor(Math.max(...means.map(Number)) / 1000), 21);

    const old = sim.leader;
    sim.crash(old);
    await sim.until(() => sim.leading !== null, 'a new leader');

    const after = await read();
    // The history has 90 intervals, and has moved on by `shift` of them during the failover.
    const shift = (after.startAt - before.startAt) / before.intervalMs;
    t.equal(after.recordedSince, before.recordedSince);
    for (const name of ['backlog', 'meanWaitMs', 'meanRunMs'] as const)
      t.same(after[name].slice(0, 90 - shift), before[name].slice(shift), name);

    // The history is only in memory, so a restart of all managers loses it.
    for (const manager of sim.managers) if (manager.up) sim.crash(manager);
    await sim.elapse(120_000);
    for (const manager of sim.managers) await sim.wait(sim.boot(manager));
    await sim.until(() => sim.leading !== null, 'a leader');
    await sim.elapse(3000);

    const restarted = await read();
    t.ok(restarted.recordedSince > before.recordedSince + 120_000);
    t.same([...new Set(restarted.backlog.slice(0, -2))], [null], 'the downtime is a gap');
  },
);

t.test('a failing queue is shown only to its team, and still after a failover', async (t) => {
  const { sim, call, submit, end } = await open({
    slots: 20,
    managers: 3,
    timing: { leaseMs: 600_000 },
  });
  await submit('pay', 12, { backoff: { delay: '1h' } });
  await sim.elapse(500);
  for (let index = 0; index < 12; index++) await end(`pay-${index}`, 'failed');
  await sim.elapse(31_000);

  const old = sim.leader;
  sim.crash(old);
  await sim.elapse(5000);

  const read = async (caller: never) => {
    const { alerts, queues } = await call(sim.leader, 'getOverview', {}, caller);
    const query = { state: 'retrying' } as const;
    const { groups } = await call(sim.leader, 'listFailures', { query }, caller);
    const { tasks } = await call(sim.leader, 'listTasks', { query }, caller);
    const failing = alerts
      .filter(({ code }) => code === 'queueFailing')
      .map(({ subject }) => subject);
    return {
      failing,
      retrying: queues.retrying?.total,
      groups: groups.length,
      tasks: tasks.length,
    };
  };

  t.same(await read(team('pay')), { failing: ['pay'], retrying: 12, groups: 1, tasks: 12 });
  t.same(await read(team('other')), { failing: [], retrying: 0, groups: 0, tasks: 0 });
});

t.test('the groups of a queue show who waits, and for which tasks', async (t) => {
  const { sim, call, set, end } = await open({
    slots: 9,
    managers: 1,
    timing: { leaseMs: 600_000 },
  });
  await set('hook', { perGroup: { concurrency: 2 } });
  const send = async (group: string, count: number) => {
    for (let index = 0; index < count; index++)
      await sim.wait(
        sim.submit(sim.leader, {
          id: `${group}-${index}`,
          queue: 'hook',
          group,
          backoff: { delay: '1h' },
        }),
      );
    await sim.elapse(500);
  };

  await send('stuck', 5);
  await sim.elapse(31_000);
  await send('large', 9);
  await send('flaky', 1);
  await end('flaky-0', 'failed');

  const list = async (query = {}) =>
    (await call(sim.leader, 'listGroups', { params: { id: 'hook' }, query })).groups;
  t.match(await list(), [
    {
      name: 'stuck',
      running: 2,
      backlog: 3,
      bottleneck: { code: 'concurrency' },
      runningTasks: [{ id: 'stuck-0' }, { id: 'stuck-1' }],
    },
    { name: 'large', running: 2, backlog: 7 },
    { name: 'flaky', pending: 1, backlog: 0, retrying: 1, bottleneck: null },
  ]);
  t.match(await list({ limit: 1 }), [{ name: 'stuck' }]);
  t.match(await list({ order: 'backlog', limit: 1 }), [{ name: 'large' }]);
  t.match(await list({ group: 'unknown' }), [{ name: 'unknown', pending: 0, running: 0 }]);

  const { alerts } = await call(sim.leader, 'getAlerts', {});
  t.match(
    alerts.find(({ code }) => code === 'queueLate')?.text,
    / See the groups that are held back.*: quorate queues hook --groups$/,
  );

  await set('hook', { ordered: true });
  t.match(await list({ group: 'stuck' }), [{ bottleneck: { code: 'ordered', taskId: 'stuck-0' } }]);
});

slow.test('a list of many groups lets other work run, and finds the one at the end', async (t) => {
  const { sim, call } = await open({ slots: 1, managers: 1, timing: { leaseMs: 600_000 } });
  await call(sim.leader, 'pause', { body: { queue: 'hook' } });
  const run = { type: 'handler', name: 'hook' } as const;
  for (let from = 0; from < 100_000; from += 5000) {
    const body = Array.from({ length: 5000 }, (_, index) => ({ run, group: `g${from + index}` }));
    await call(sim.leader, 'submitTasks', { body });
  }
  await call(sim.leader, 'submitTask', { body: { run, group: 'g99999' } });

  const { work } = sim.leader.replica;
  const resume = work.resume.bind(work);
  let pauses = 0;
  work.resume = (...args) => {
    pauses++;
    return resume(...args);
  };

  const query = { order: 'backlog', limit: 1 } as const;
  const found = await call(sim.leader, 'listGroups', { params: { id: 'hook' }, query });
  t.match(found, { total: 100_000, groups: [{ name: 'g99999', backlog: 2 }] });
  t.ok(pauses >= 30, `it paused ${pauses} times`);
});

t.test('a cluster without a worker raises noNodeReady only for a task that is due', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  const hasAlert = async (): Promise<boolean> => {
    const { alerts } = await sim.wait(sim.call(sim.leader, 'getAlerts', {}));
    return alerts.some(({ code }) => code === 'noNodeReady');
  };

  await sim.wait(sim.call(sim.leader, 'pause', { body: { queue: 'held' } }));
  await sim.wait(sim.submit(sim.leader, { id: 'paused', queue: 'held' }));
  await sim.wait(sim.submit(sim.leader, { id: 'delayed', delay: 60_000 }));
  await sim.elapse(50_000);
  t.notOk(await hasAlert());

  await sim.elapse(20_000);
  t.ok(await hasAlert());
});
