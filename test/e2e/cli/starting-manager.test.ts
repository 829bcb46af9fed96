/**
 * A manager that has just started responds to `/v1/cluster` before it has applied its log. After a
 * restore, that log contains the pause. A real manager is in this state only for a moment, so the
 * server in this test imitates a manager that stays behind until a request has to wait for the log.
 */

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';

t.setTimeout(0);

const PROBLEM = { code: 'backupOverdue', level: 'bad', subject: null, text: 'No recent backup.' };

/**
 * Returns the address of a manager whose log contains a pause and the cause of a problem. The
 * manager appends the body of each request to `bodies`.
 */
async function startManager(t: Test, bodies: string[] = []): Promise<string> {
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
    if (path === '/v1/cluster') {
      const paused = hasAppliedLog ? [{ queue: null, pausedAt: 1 }] : [];
      const revision = hasAppliedLog ? 2 : 0;
      const clusterVersion = { number: hasAppliedLog ? 7 : 1 };
      return { role: 'leader', managers: [], paused, revision, clusterVersion };
    }
    if (path === '/v1/managers') return { managers: [{ api: address }] };
    if (path?.startsWith('/v1/alerts')) return { alerts: hasAppliedLog ? [PROBLEM] : [] };

    // Every other request is a write or a linearizable read.
    hasAppliedLog = true;
    return { paused: [], queues: [], changes: [], cursor: null };
  };
  server.on('request', async (request, response) => {
    bodies.push(await text(request));
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify(getResponse(request.url)));
  });

  return address;
}

t.test('resume reports a pause that a starting manager had not applied yet', async (t) => {
  const { stdout } = await cli(t, ['resume'], { managers: [await startManager(t)] });
  t.equal(stdout, 'resumed the cluster\n');
});

t.test('status --check finds a problem that a starting manager had not applied yet', async (t) => {
  const managers = [await startManager(t)];
  const { code, stdout } = await cli(t, ['status', '--check', '--json'], { managers });
  t.same([code, JSON.parse(stdout).alerts], [1, [PROBLEM]]);
});

t.test('apply does not mistake a new cluster for a cluster of an old version', async (t) => {
  const variable = `\${cluster.managers}`;
  const file = join(temporary(t), 'services.yaml');
  writeFileSync(file, `services: { a: { run: [sleep, '9'], env: { MANAGERS: '${variable}' } } }`);

  const bodies: string[] = [];
  const { code } = await cli(t, ['apply', file], { managers: [await startManager(t, bodies)] });
  t.equal(code, 0);
  t.ok(bodies.join().includes(variable), 'the leader will fill in the addresses');
});
