/** Node.js keeps the trusted CAs for each thread, and all our threads must trust those of the program. */
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { withSystemCa } from '../../../src/protocol/token.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { quoteSource, runProgram } from '../../support/e2e/program.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { createServerCertificate, startProxyWith } from '../../support/manager/tls-proxy.ts';

t.setTimeout(0);

const certificate = createServerCertificate();
const TRUST_CA = `
  import { setDefaultCACertificates } from 'node:tls';
  setDefaultCACertificates([${JSON.stringify(certificate.ca)}]);`;

/** The variable with which Linux has the CA in its store. */
function addToSystem(folder: string): NodeJS.ProcessEnv {
  writeFileSync(join(folder, 'ca.pem'), certificate.ca);
  return { SSL_CERT_FILE: join(folder, 'ca.pem') };
}

/** Starts an HTTPS server that notes its requests, and answers them with an empty response. */
async function startServer(t: Test): Promise<{ url: string; requests: string[] }> {
  const requests: string[] = [];
  const server = createServer(certificate, (request, response) => {
    requests.push(`${request.method} ${request.url}`);
    response.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  return { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}`, requests };
}

const runTask = (connection: object, handlers: string, input: unknown = null): string => `
  import { QuorateClient } from ${quoteSource('client/index.ts')};
  import { Worker } from ${quoteSource('worker/index.ts')};
  const connection = ${JSON.stringify(connection)};
  await using worker = new Worker({ ...connection, dataDir: null, ${handlers} });
  await using client = new QuorateClient(connection);
  await worker.start();
  console.log(await client.run('job', ${JSON.stringify(input)}, { maxAttempts: 1 }));`;

t.test("a worker's connection, and its handlers in threads", async (t) => {
  const folder = temporary(t);
  const cluster = await InProcessCluster.open(t, 1);
  const managers = [await startProxyWith(t, cluster.portsOf(1).api, certificate)];
  writeFileSync(
    join(folder, 'jobs.mjs'),
    'export default { job: async (url) => (await fetch(url)).status };',
  );

  const handlers = "handlers: new URL('./jobs.mjs', import.meta.url), threads: 1";
  const program = TRUST_CA + runTask({ managers }, handlers, (await startServer(t)).url);
  t.equal(await runProgram(folder, program), '200\n');
});

t.test("an agent's manager", async (t) => {
  const folder = temporary(t);
  const { url, requests } = await startServer(t);
  const program = `${TRUST_CA}
    import { startAgent } from ${quoteSource('agent/index.ts')};
    await using agent = await startAgent({ dataDir: ${JSON.stringify(join(folder, 'data'))}, handlers: {} });
    await agent.client.channels.upsert('ops', { format: 'ntfy', url: '${url}/ops' });
    await agent.client.channels.test('ops');`;

  t.equal(await runProgram(folder, program), '');
  t.ok(requests.includes('POST /ops'));
});

t.test('the store for backups, with --use-system-ca', NEEDS_LINUX, async (t) => {
  const folder = temporary(t);
  const { url, requests } = await startServer(t);
  const program = `
    import { ThreadedStore } from ${quoteSource('backups/threaded-store.ts')};
    const address = { to: 's3://bucket/prefix', endpoint: '${url}', region: 'local' };
    const store = await ThreadedStore.open(address, { accessKeyId: 'a', secretAccessKey: 'b' }, { maxAttempts: 1 });
    await store.get('key');
    process.exit();`;

  const env = { ...addToSystem(folder), NODE_OPTIONS: '--use-system-ca' };
  t.equal(await runProgram(folder, program, { env }), '');
  t.match(requests, [/^GET .*key/]);
});

t.test("a token from --system-ca trusts the system's store", NEEDS_LINUX, async (t) => {
  const folder = temporary(t);
  const port = await freePort();
  const cluster = await InProcessCluster.create(t, 1, { tls: true });
  const { adminToken } = await cluster.init();
  await cluster.start(1, { listenProxy: `127.0.0.1:${port}` });
  await cluster.leads();

  const managers = [await startProxyWith(t, port, certificate)];
  const program = runTask(
    { managers, token: withSystemCa(adminToken) },
    'handlers: { job: () => 1 }',
  );
  t.equal(await runProgram(folder, program, { env: addToSystem(folder) }), '1\n');
  t.match(await runProgram(folder, program), /failed: .*certificateUntrusted/s);
});
