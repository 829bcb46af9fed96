/** What operators learn about nodes and schedules: failures, lists, and alerts that link to them. */

import { listTrouble } from '../../../../../../src/manager/alerts/nodes.ts';
import { computeScheduleAlerts } from '../../../../../../src/manager/alerts/schedules.ts';
import {
  formatNodePosition,
  selectNodes,
} from '../../../../../../src/manager/api/handlers/nodes/list.ts';
import { NodeFailures } from '../../../../../../src/manager/leadership/nodes/failures.ts';
import { toScope } from '../../../../../../src/model/access/scope.ts';
import { nodeId, type TaskId } from '../../../../../../src/model/ids.ts';
import { NODE_ORDERS } from '../../../../../../src/model/nodes/sort-order.ts';
import { createTestCluster } from '../../../../../../src/testing/index.ts';
import { Cluster } from '../../../../../support/cluster/replicas.ts';
import t from '../../../../../support/exact-tap.ts';
import { toAlertQuery } from '../../../../../support/manager/alert-query.ts';

t.test('a broken node has its failures and an alert, though no task has failed', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const { client } = cluster;

  // `resize` fails only on node b, and its retries succeed elsewhere. `other` is for the last step.
  const other = () => Promise.reject(new Error('other'));
  for (const [name, zone] of Object.entries({ a: 'east', b: 'West', c: 'east' })) {
    const resize = async () => {
      if (name === 'b') throw new Error('write failed', { cause: new Error('ENOSPC') });
      await cluster.sleep('1s');
    };
    await cluster.startWorker({ nodeId: name, labels: { zone }, handlers: { resize, other } });
  }

  for (let round = 0; round < 6; round++) {
    await Promise.all(Array.from({ length: 9 }, () => client.submit('resize', null)));
    await cluster.advance('5s');
  }
  await cluster.advance('10s');
  t.same(await client.listTasks({ state: 'failed' }), []);

  const broken = await client.nodes.get('b');
  t.match(broken, { degraded: ['handler resize'], failureRates: [{ work: 'handler resize' }] });
  t.ok((broken.recentFailures ?? 0) >= 3);
  t.equal(broken.lastFailures?.length, Math.min(10, broken.recentFailures ?? 0));
  t.equal(broken.lastFailures?.[0]?.error, 'Error: write failed, caused by Error: ENOSPC');
  t.ok(Math.abs((broken.lastFailures?.[0]?.at ?? 0) - Number(cluster.now())) < 60_000, 'a date');

  const { alerts, nodes } = await client.cluster.getOverview();
  t.same(nodes.degraded, ['b']);
  t.same(
    alerts.map(({ level, about }) => [level, about]),
    [['bad', 'nodes/b']],
  );

  // Lists can be sorted and searched. 'bca' means the nodes b, c and a, in this order.
  const list = async (filter: Parameters<typeof client.nodes.list>[0]) =>
    (await client.nodes.list(filter)).map(({ id }) => id).join('');
  await client.nodes.drain('c');
  t.equal(await list({ order: '-state' }), 'bca');
  t.equal(await list({ order: 'failures' }), 'acb');
  t.equal(await list({ order: '-id' }), 'cba');
  t.equal(await list({ text: 'degraded' }), 'b');
  t.equal(await list({ text: 'ZONE=west' }), 'b');
  t.equal(await list({ text: 'east draining' }), 'c');
  await t.rejects(list({ order: 'size' as never }), { code: 'invalidRequest' });

  // After 15 minutes no failure is recent, but each handler's last error is still known.
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['West'] }];
  await client.run('other', null, { maxAttempts: 1, constraints }).catch(() => {});
  await cluster.advance('16m');
  t.match(await client.nodes.get('b'), {
    recentFailures: 0,
    lastFailures: { 0: { error: 'Error: other' } },
    failureRates: [{ lastError: /ENOSPC/ }],
  });
});

t.test('in every order, the pages of a list have each node once', async (t) => {
  const cluster = new Cluster();
  for (let index = 0; index < 7; index++) cluster.register(`n:${index}`);
  const countFailures = ({ id }: { id: string }) => Number(id.at(-1)) % 3;
  const select = (order: (typeof NODE_ORDERS)[number], after: string | null) =>
    selectNodes(
      cluster.state.nodes.values(),
      { order, after },
      countFailures,
      cluster.at,
      () => false,
    );

  for (const order of NODE_ORDERS) {
    const seen: string[] = [];
    let { rows } = select(order, null);
    // Take one node per page. The bound ends the loop if the position does not advance.
    while (rows[0] !== undefined && seen.length < 10) {
      seen.push(rows[0].id);
      ({ rows } = select(order, formatNodePosition(rows[0])));
    }

    t.same(
      seen,
      select(order, null).rows.map(({ id }) => id),
      order,
    );
  }

  // A position is `n`, the number by which the list is sorted, a colon, and the id of a node.
  t.match(select('id', 'n0:n:5'), { total: 7, rows: [{ id: 'n:6' }] });
  t.throws(() => select('id', 'nx:a'), { code: 'invalidRequest' });
});

t.test('the failures of a node are counted for 15 minutes, and ten are kept', async (t) => {
  const failures = new NodeFailures();
  const cluster = new Cluster();
  cluster.register('n');
  const { nodes } = cluster.state;
  const node = nodeId('n');

  for (let minute = 0; minute < 40; minute++)
    for (const taskId of [`a${minute}`, `b${minute}`] as TaskId[])
      failures.add(
        {
          type: 'attemptFailed',
          nodeId: node,
          taskId,
          queue: 'q',
          work: '',
          outcome: 'lost',
          reason: null,
        },
        { nodes, nowMs: minute * 60_000 },
      );

  // Each minute up to 39 has two failures. At minute 53, only those of minute 39 still count.
  t.same(
    [39, 53, 54].map((minute) => failures.count(node, minute * 60_000)),
    [30, 2, 0],
  );
  t.match(failures.last(node), { length: 10, 0: { taskId: 'b39' } });

  failures.remove(node);
  t.same(failures.last(node), []);
});

t.test('failing schedules are listed and named until they succeed', async (t) => {
  let isBroken = true;
  const sync = () => {
    if (isBroken) throw new Error('refused');
  };
  const cluster = await createTestCluster({ handlers: { sync, ping: () => {} } });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const add = (id: string, name: 'sync' | 'ping') =>
    client.schedules.upsert(id, { every: '10s', task: { name, maxAttempts: 1 } });
  const alerts = async () =>
    (await client.cluster.getOverview()).alerts.filter(({ about }) =>
      about?.startsWith('schedules'),
    );

  await add('crm:eu', 'sync');
  await add('well', 'ping');
  await cluster.advance('25s');
  t.same(await alerts(), [
    {
      code: 'scheduleFailing',
      subject: 'crm:eu',
      level: 'bad',
      text: 'Schedule crm:eu is failing: its last 2 runs failed.',
      about: 'schedules/crm%3Aeu',
    },
  ]);
  t.same(
    (await client.schedules.list({ failing: true })).map(({ id }) => id),
    ['crm:eu'],
  );

  for (const id of ['a', 'b', 'c']) await add(id, 'sync');
  await cluster.advance('15s');
  t.match(await alerts(), [{ text: '4 schedules are failing.', about: 'schedules?failing=true' }]);

  isBroken = false;
  await cluster.advance('15s');
  t.same(await alerts(), []);
});

t.test('a token that is limited to queues gets no alert about others', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { queue: 'mail' });
  cluster.place();

  // Plant a stuck task, a degraded node and a failing schedule.
  const [node] = cluster.state.nodes.values();
  for (const task of node?.assigned.values() ?? []) Object.assign(task.status, { stuckAt: 1 });
  if (node !== undefined) node.failureRates = [{ work: 'handler x', isDegraded: true } as never];
  const task = { options: { queue: 'images' }, run: { type: 'handler', name: 'x' } };
  cluster.state.schedules.failing.add({ id: 's', task, recentOutcomes: ['overlap'] } as never);

  const listAlertLinks = (scope?: string[]) =>
    [
      ...listTrouble(toAlertQuery(cluster.state, toScope(scope))),
      ...computeScheduleAlerts(toAlertQuery(cluster.state, toScope(scope))),
    ].map(({ about }) => about);
  t.same(listAlertLinks(), ['nodes/n', 'tasks/a', 'schedules/s']);
  t.same(listAlertLinks(['mail']), ['tasks/a']);
  t.same(listAlertLinks(['images']), ['schedules/s']);
  t.same(listTrouble(toAlertQuery(cluster.state, ['images'])), []);
});
