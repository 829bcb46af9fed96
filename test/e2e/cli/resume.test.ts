/**
 * A manager that has just started responds to `/v1/cluster` before it has applied its log. After a
 * restore, that log contains the pause. A real manager is in this state only for a moment, so the
 * server in this test imitates a manager that stays behind until a request has to wait for the log.
 */

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t from '../../exact-tap.js';
import { cli } from '../cluster.js';

t.setTimeout(0);

t.test('resume reports a pause that a starting manager had not applied yet', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  t.teardown(() => void server.close());
  await once(server, 'listening');
  const address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  let hasAppliedLog = false;
  const getResponse = (path: string | undefined): object => {
    if (path === '/v1/leader') {
      const cluster = { id: 'restored', timeline: '2.a' };
      return { leader: { serverId: 1, address }, term: 1, cluster, retryWindowMs: 60_000 };
    }
    if (path === '/v1/cluster')
      return { role: 'leader', paused: hasAppliedLog ? [{ queue: null, pausedAt: 1 }] : [] };

    // Every other request is a write or a linearizable read.
    hasAppliedLog = true;
    return { paused: [] };
  };
  server.on('request', (request, response) => {
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify(getResponse(request.url)));
  });

  const { stdout } = await cli(t, ['resume'], { managers: [address] });
  t.equal(stdout, 'resumed the cluster\n');
});
