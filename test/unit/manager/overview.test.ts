/**
 * The dashboard's overview: counts of finished tasks, and problems that need attention.
 */
import t from '../../exact-tap.js';
import {
  FinishedCounts,
  STEP_MS,
  STEPS,
} from '../../../src/manager/api/handlers/overview/finished-counts.js';
import {
  utilizationPercent,
  findUnschedulable,
} from '../../../src/manager/api/handlers/overview/overview.js';
import { computeAlerts } from '../../../src/manager/api/handlers/overview/alerts.js';
import type { Overview } from '../../../src/protocol/schemas/overview.js';
import { plan } from '../../plan.js';
import { bare, Cluster, register, submit } from '../cluster/helpers.js';

const sum = (counts: readonly number[]): number => counts.reduce((all, each) => all + each, 0);

t.test(
  'finished tasks are counted per minute, whenever the overview is read, and recounted after a restart',
  async (t) => {
    const c = new Cluster();
    c.at = 1000 * STEP_MS;
    c.register('n', { capacity: { slots: 1000, cpuMillis: 0, memoryMiB: 0 } });
    const looking = new FinishedCounts();
    let ended = 0;
    const end = (state: 'succeeded' | 'failed', count: number): void => {
      for (let at = 0; at < count; at++) {
        const id = `t${++ended}`;
        c.submit(id, { maxAttempts: 1, resources: { slots: 1, cpuMillis: 0, memoryMiB: 0 } });
        c.place();
        c.report(id, state);
      }
    };
    const read = (counts: FinishedCounts) => counts.read(c.state, c.leader.finished, c.at);
    end('succeeded', 70);
    t.same(read(looking).succeeded.slice(-2), [0, 70]);
    c.wait(STEP_MS);
    end('failed', 3);
    end('succeeded', 5);
    c.leader.take();
    c.leader.durable();
    for (const counts of [looking, new FinishedCounts()]) {
      const { startAt, completeSince, succeeded, failed, cancelled } = read(counts);
      t.same(
        [succeeded.slice(-3), failed.slice(-3)],
        [
          [0, 70, 5],
          [0, 0, 3],
        ],
      );
      t.equal(startAt, c.at - (STEPS - 1) * STEP_MS);
      t.equal(completeSince, startAt);
      t.equal(sum(cancelled), 0);
    }
    for (const aheadMs of [3_600_000, -3_600_000, 0]) {
      c.apply({ type: 'setClock', downtimeMs: 0, aheadMs });
      t.same(
        looking.read(c.state, c.leader.finished, c.at + aheadMs).succeeded.slice(-2),
        [70, 5],
        'the counts follow a date correction',
      );
    }
    c.wait(STEPS * STEP_MS);
    t.equal(sum(read(looking).succeeded), 0, 'older tasks are not shown');
  },
);

t.test('problems that need attention are listed worst first', async (t) => {
  const none = Array.from({ length: STEPS }, () => 0);
  const well = {
    at: 0,
    cluster: {
      nodes: { ready: 2 },
      warnings: [],
      paused: [],
      disk: { freeBytes: 5e9, sizeBytes: 1e10 },
    } as unknown as Overview['cluster'],
    managers: [{ name: 'm1', role: 'leader', silentMs: 0 }] as unknown as Overview['managers'],
    nodes: { ids: ['a', 'b'], states: 'rr', tasks: [0, 0], utilization: [0, 0] },
    finished: {
      stepMs: STEP_MS,
      startAt: 0,
      completeSince: 0,
      succeeded: none,
      failed: none,
      cancelled: none,
    },
    queues: {
      total: 0,
      late: 0,
      pending: { backlog: 0, paused: 0, delayed: 0, blocked: 0 },
      listed: [],
    },
  };
  t.same(computeAlerts(well), []);
  const partial = { ...well.finished, completeSince: 1, failed: [...none.slice(1), 2] };
  t.match(computeAlerts({ ...well, at: 2, finished: partial }), [
    { text: '2 tasks or more failed in the last hour.' },
  ]);
  const service = (id: string, healthy: number, fields: object = {}) =>
    ({
      id,
      state: healthy < 2 ? 'degraded' : 'ready',
      counts: { desired: 2, healthy },
      blocked: null,
      rollout: { state: 'complete', failure: null },
      ...fields,
    }) as never;
  const ended = (state: string, at: number) => ({
    rollout: { state, failure: { at, version: 3, reason: 'exit code 1', instanceId: 'x:1' } },
  });
  const ofServices = (...services: never[]): string[] =>
    computeAlerts(well, undefined, services).map(({ level, text }) => `${level} ${text}`);
  t.same(
    ofServices(
      service('well', 2),
      service('new', 0, { state: 'updating' }),
      service('leaving', 0, { state: 'removing', ...ended('failed', 0) }),
      service('long-ago', 2, ended('rolledBack', -3_600_000)),
      service('back', 2, ended('rolledBack', -1000)),
      service('full', 2, { state: 'updating', blocked: 'no room' }),
      service('short', 1),
      service('broken', 0, ended('failed', -3_600_000)),
    ),
    [
      'bad Service broken has 0 of 2 instances healthy. Version 3 failed: exit code 1',
      'bad Service short has 1 of 2 instances healthy: see quorate services short.',
      'warn Service back has 2 of 2 instances healthy. Version 3 failed and was rolled back: exit code 1',
      'warn Service full has 2 of 2 instances healthy, and is blocked: no room.',
    ],
  );
  const troubled = [
    service('a', 1),
    service('b', 2, ended('rolledBack', -1000)),
    service('c', 2, { blocked: 'no room' }),
  ];
  t.same(
    computeAlerts(well, undefined, troubled).map(({ about }) => about),
    ['services/a', 'services/b', 'services/c'],
  );
  t.same(ofServices(...[...'abcdefg'].map((id) => service(id, 0))).slice(5), [
    'bad 2 more services need attention: see quorate services.',
  ]);
  const bad = computeAlerts(
    {
      ...well,
      cluster: {
        nodes: { ready: 1 },
        warnings: ['Manager m2 does not respond to the leader.', 'Tasks of x are paused.'],
        paused: [],
        disk: { freeBytes: 1e6, sizeBytes: 1e10 },
      } as never,
      managers: [{ name: 'm2', role: 'voter', silentMs: 4200 }] as never,
      nodes: { ...well.nodes, states: 'rl' },
      finished: { ...well.finished, failed: [...none.slice(3), 2, 0, 1] },
    },
    {
      listed: [
        {
          tasks: 1500,
          run: { type: 'handler', name: 'x' },
          id: 'first',
          help: 'Start a worker that has the handler x.',
        },
        { tasks: 1, run: { type: 'exec' }, id: 'a/b', help: '' },
      ],
      more: 2,
    },
  );
  t.same(
    bad.map(({ level, text }) => `${level} ${text.slice(0, 24)}`),
    [
      'bad Manager m2 has been sile',
      'bad A node is lost: b. What ',
      'bad 1,500 tasks of x can run',
      'bad Task a/b can run on no n',
      'bad Tasks of 2 more kinds ca',
      'warn Tasks of x are paused.',
      'warn The disk of this manager',
      'warn 3 tasks failed in the la',
    ],
  );
  t.match(bad[2], {
    text: '1,500 tasks of x can run on no node. Start a worker that has the handler x.',
    about: 'tasks/first',
  });
  t.equal(bad[3]?.about, 'tasks/a%2Fb');
  const node = {
    used: { cpuMillis: 500, memoryMiB: 900, slots: 0 },
    capacity: { cpuMillis: 1000, memoryMiB: 1000, slots: 0 },
  };
  const devices = { gpu: ['0', '1'] };
  t.equal(utilizationPercent({ ...node, devices, usedDevices: new Map([['gpu', 1]]) }), 90);
  t.equal(
    utilizationPercent({ ...node, devices, usedDevices: new Map([['gpu', 2]]) }),
    100,
    'the scarcest resource counts',
  );
});

t.test('tasks that fit no node, even an empty one, are reported as stuck', async (t) => {
  const { state, applyAt: apply } = bare();
  apply(
    1,
    register('n', {
      capabilities: { programs: false, handlers: ['work'] },
      capacity: { slots: 1 },
    }),
  );
  apply(
    1,
    submit('busy'),
    submit('waits'),
    submit('large', { resources: { slots: 2 } }),
    submit('a', { run: { type: 'handler', name: 'gone', input: null } }),
  );
  apply(1, submit('b', { run: { type: 'handler', name: 'gone', input: null } }));
  apply(1, { type: 'assign', pairs: plan(state, 10) });
  const gone = {
    tasks: 2,
    run: { type: 'handler' as const, name: 'gone' },
    id: 'a',
    help: 'Start a worker that has the handler gone.',
  };
  const large = {
    tasks: 1,
    run: { type: 'handler' as const, name: 'work' },
    id: 'large',
    help: /^No node is large enough: add one with at least 2 slots/,
  };
  t.match(findUnschedulable(state), { listed: [gone, large], more: 0 });
  apply(
    1,
    ...['x', 'y', 'z'].map((name) => submit(name, { run: { type: 'handler', name, input: null } })),
  );
  t.match(findUnschedulable(state), { listed: { length: 3 }, more: 2 });
  apply(1, ...['gone', 'x', 'y', 'z'].map((queue) => ({ type: 'pause' as const, queue })));
  t.match(findUnschedulable(state), { listed: [large], more: 0 }, 'paused tasks are not stuck');
});
