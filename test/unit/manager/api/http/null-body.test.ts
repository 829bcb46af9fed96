import { routes } from '../../../../../src/protocol/routes.ts';
import t from '../../../../support/exact-tap.ts';
import { InProcessCluster, tasks } from '../../../../support/manager/in-process-cluster.ts';

t.test('every route refuses the body null', async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  await cluster.submit(1, tasks('first', 1));
  const send = (method: string, path: string, body: string) =>
    fetch(cluster.addressOf(1) + path.replaceAll(/:\w+/g, 'x'), {
      method,
      headers: { 'content-type': 'application/json' },
      body,
    });

  for (const { method, path } of Object.values(routes)) {
    if (method === 'GET') continue;
    const response = await send(method, path, ' null\n');
    t.match(await response.json(), { status: 400, detail: /body: is null/ }, `${method} ${path}`);
  }
  const { paused } = cluster.at(1).replica.state;
  t.equal(paused.size, 0);

  t.equal((await send('POST', '/v1/pause', '')).status, 200, 'a missing body still counts as {}');
  t.equal(paused.size, 1);
});
