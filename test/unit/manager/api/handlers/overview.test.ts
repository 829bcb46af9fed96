/** The parts of the overview. queues/figures.test.ts has the whole list of alerts in a cluster. */

import { readFileSync } from 'node:fs';
import { getNodeLimit } from '../../../../../src/cluster/state/usage.ts';
import { computeServiceAlerts } from '../../../../../src/manager/alerts/services.ts';
import {
  computeFailureAlerts,
  computeUnschedulableAlerts,
} from '../../../../../src/manager/alerts/tasks.ts';
import { utilizationPercent } from '../../../../../src/manager/api/handlers/overview.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import { ALERT_KINDS } from '../../../../../src/model/alert-kinds.ts';
import { bare, register, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { toAlertQuery } from '../../../../support/manager/alert-query.ts';
import { plan } from '../../../../support/scheduler/plan.ts';
import { ServiceCluster } from '../../../../support/services/service-cluster.ts';

t.test('the documentation lists every code of an alert with its level', async (t) => {
  const rows = readFileSync('docs/operations/alerts.md', 'utf8').matchAll(
    /^### (\w+)\n\nLevel: `(\w+)`/gm,
  );
  t.same(
    [...rows].map(([, code, level]) => [code, level]),
    Object.entries(ALERT_KINDS).map(([code, { level }]) => [code, level]),
  );
});

t.test('the alert about failures says if its count is incomplete', async (t) => {
  // The count is incomplete if `completeSince` lies after `startAt`.
  const hour = { intervalMs: 1, startAt: 0, succeeded: [], failed: [2, 0, 1], cancelled: [] };
  t.match(
    [0, 1].flatMap((completeSince) => computeFailureAlerts({ ...hour, completeSince })),
    [
      { text: '3 tasks failed in the last hour.' },
      { text: '3 tasks or more failed in the last hour.' },
    ],
  );
});

/** A service that wants two instances, of which `healthy` are healthy. */
const service = (id: string, healthy: number, fields: object = {}) =>
  ({
    id,
    state: healthy < 2 ? 'degraded' : 'ready',
    counts: { desired: 2, healthy },
    blocked: null,
    rollout: { state: 'complete', failure: null },
    ...fields,
  }) as never;
/** The current time is 0, so a negative `at` lies in the past. */
const endedRollout = (state: string, at: number) => ({
  rollout: { state, failure: { at, version: 3, reason: 'exit code 1', instanceId: 'x:1' } },
});
const alertsOf = (...services: never[]): string[] =>
  computeServiceAlerts(services, 0).map(({ level, text }) => `${level} ${text}`);

t.test('services that need attention are listed worst first', async (t) => {
  t.same(
    alertsOf(
      service('well', 2),
      service('new', 0, { state: 'updating' }),
      service('leaving', 0, { state: 'removing', ...endedRollout('failed', 0) }),
      service('long-ago', 2, endedRollout('rolledBack', -3_600_000)),
      service('back', 2, endedRollout('rolledBack', -1000)),
      service('full', 2, { state: 'updating', blocked: 'no room' }),
      service('short', 1, endedRollout('rolledBack', -1000)),
      service('restarted', 2, { state: 'degraded' }),
      service('broken', 0, endedRollout('failed', -3_600_000)),
    ),
    [
      'bad Service broken has 0 of 2 instances healthy. Version 3 failed: exit code 1',
      'bad Service restarted has 2 of 2 instances healthy, but an instance was restarted just now: see quorate services restarted.',
      'bad Service short has 1 of 2 instances healthy: see quorate services short.',
      'warn Service back has 2 of 2 instances healthy. Version 3 failed and was rolled back: exit code 1',
      'warn Service full has 2 of 2 instances healthy, and is blocked: no room.',
    ],
  );
});

t.test(
  'a held update raises an alert only if an existing service has no healthy instance',
  async (t) => {
    const held = { state: 'updating', held: true, version: 2, blocked: 'a migration runs' };
    t.same(
      alertsOf(
        service('first', 0, { ...held, version: 1 }),
        service('growing', 1, held),
        service('down', 0, held),
        service('pulling', 0, { ...held, blocked: null }),
      ),
      [
        'bad Service down has 0 of 2 instances healthy, and is blocked: a migration runs.',
        'bad Service pulling has 0 of 2 instances healthy, and its update is waiting: see quorate services pulling.',
      ],
    );
  },
);

t.test('the alert of a service has a code and a link', async (t) => {
  const troubled = [
    service('a', 1),
    service('b', 2, endedRollout('rolledBack', -1000)),
    service('c', 2, { blocked: 'no room' }),
  ];
  t.same(
    computeServiceAlerts(troubled, 0).map(({ code, about }) => `${code} ${about}`),
    ['serviceDegraded services/a', 'rolloutRolledBack services/b', 'serviceBlocked services/c'],
  );
});

t.test('services beyond the first five share one alert', async (t) => {
  const sevenDown = [...'abcdefg'].map((id) => service(id, 0));
  t.same(alertsOf(...sevenDown).slice(5), [
    'bad 2 more services need attention: see quorate services.',
  ]);
});

t.test('the utilization of a node is the highest of its resources', async (t) => {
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
  const { state, applyAt } = bare();
  const nowMs = 1;
  applyAt(
    nowMs,
    register('n', {
      capabilities: { programs: false, handlers: ['work'] },
      capacity: { slots: 1 },
    }),
  );
  applyAt(
    nowMs,
    submit('busy'),
    submit('waits'),
    submit('large', { resources: { slots: 2 } }),
    submit('a', { run: { type: 'handler', name: 'gone', input: null } }),
  );
  applyAt(nowMs, submit('b', { run: { type: 'handler', name: 'gone', input: null } }));
  applyAt(nowMs, { type: 'assign', pairs: plan(state, 10) });

  const gone = {
    subject: 'a',
    text: '2 tasks of gone cannot run on any node. Start a worker that has the handler gone.',
  };
  const large = {
    about: 'tasks/large',
    text: /^Task large cannot run on any node. No node is large enough: add a node with at least 2 slots/,
  };
  t.match(computeUnschedulableAlerts(toAlertQuery(state, EVERYTHING)), [gone, large]);

  // Of five kinds of such tasks, three get an alert of their own.
  applyAt(
    nowMs,
    ...['x', 'y', 'z'].map((name) => submit(name, { run: { type: 'handler', name, input: null } })),
  );
  t.match(computeUnschedulableAlerts(toAlertQuery(state, EVERYTHING)).slice(3), [
    { subject: null, text: 'Tasks of 2 more kinds cannot run on any node.' },
  ]);

  applyAt(nowMs, ...['gone', 'x', 'y', 'z'].map((queue) => ({ type: 'pause' as const, queue })));
  t.match(
    computeUnschedulableAlerts(toAlertQuery(state, EVERYTHING)),
    [large],
    'paused tasks are not stuck',
  );
});

t.test('a registry of nodes that is nearly full raises an alert', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  cluster.state.usage.nodeBytes = 0.9 * getNodeLimit(cluster.state);

  const { alerts } = await cluster.call('getAlerts');
  t.match(alerts, [{ code: 'stateNearlyFull', text: /registry of nodes/ }]);
});
