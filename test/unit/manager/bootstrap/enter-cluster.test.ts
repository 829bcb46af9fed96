/** A manager with a blank disk must close its transport, however its wait for a cluster ends. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import { HttpTransport } from '../../../../src/client/transport/transport.ts';
import { formatToken, SECRET_LENGTH } from '../../../../src/protocol/token.ts';
import t from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';

const TOKEN = formatToken({
  role: 'manager',
  cluster: '0'.repeat(8),
  id: 'a'.repeat(8),
  secret: 'a'.repeat(SECRET_LENGTH),
  caFingerprint: '0'.repeat(32),
});

t.test('the transport is closed if the port of the API is taken', async (t) => {
  const cluster = await InProcessCluster.create(t, 3);
  const otherProgram = cluster.closing(createServer((socket) => socket.destroy()));
  await once(otherProgram.listen(cluster.portsOf(1).api, '127.0.0.1'), 'listening');
  const listCloses = t.capture(HttpTransport.prototype, 'close', HttpTransport.prototype.close);

  await t.rejects(cluster.start(1), { code: 'addressInUse' });
  t.equal(listCloses().length, 1);
});

t.test('the transport is closed if the manager stops before it finds its cluster', async (t) => {
  const cluster = await InProcessCluster.create(t, 3, { tls: true });
  const listCloses = t.capture(HttpTransport.prototype, 'close', HttpTransport.prototype.close);

  const starting = cluster.start(1, {}, { token: () => TOKEN, stop: Promise.resolve() });
  await t.rejects(starting, { message: /was stopped before it had joined/ });

  // The two other managers are asked for the cluster's CA, each through a further transport.
  t.equal(listCloses().length, 3);
});
