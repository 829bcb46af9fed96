/** A token for TLS must not reach an `http://` address, whichever program has the token. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { checkPlainHttp } from '../../../src/client/access/plain-http.js';
import { QuorateClient } from '../../../src/client/index.js';
import { withSystemCa } from '../../../src/protocol/token.js';
import { cli } from '../../support/e2e/cluster.js';
import t, { type Test } from '../../support/exact-tap.js';
import { InProcessCluster } from '../../support/manager/in-process-cluster.js';
import { packageRoot } from '../../support/package-root.js';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.js';

t.setTimeout(300_000);

const FINGERPRINT = `_${'f'.repeat(32)}`;
const TOKEN = `quorate_admin_01234567_abcdefgh_${'s'.repeat(40)}${FINGERPRINT}`;

/** A server that is no manager. It records the authorization headers that it gets. */
async function startListener(t: Test) {
  const credentials: string[] = [];
  const server = createServer(({ headers }, response) => {
    if (headers.authorization !== undefined) credentials.push(headers.authorization);
    response.writeHead(404).end();
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return { address: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, credentials };
}

/** Resolves with `ok` or the code of the error. */
async function submitFromPython(address: string, token: string): Promise<string> {
  const script = `
import sys
from quorate.client import QuorateClient, QuorateError
try:
    QuorateClient(managers=[sys.argv[1]], token=sys.argv[2]).submit("noop")
    print("ok")
except QuorateError as error:
    print(error.code)`;
  const cwd = join(packageRoot(), 'python');
  const args = ['-B', '-c', script, address, token];
  return (await promisify(execFile)(PYTHON, args, { cwd })).stdout.trim();
}

for (const token of [TOKEN, withSystemCa(TOKEN)])
  t.test(`a token that ends with ${token.slice(-6)} is not sent`, async (t) => {
    const { address, credentials } = await startListener(t);

    const client = new QuorateClient({ managers: [address], token });
    t.teardown(() => client.close());
    await t.rejects(client.submit('noop', null), { code: 'wrongScheme', message: /use https:/ });

    for (const args of [['tasks'], ['worker', '--node', 'n'], ['login', address]])
      t.match(await cli(t, args, { managers: [address], env: { QUORATE_TOKEN: token } }), {
        stderr: /wrongScheme/,
      });

    await t.test('from Python', NEEDS_PYTHON, async (t) => {
      t.equal(await submitFromPython(address, token), 'wrongScheme');
    });
    t.same(credentials, []);
  });

t.test('another machine is not even asked', async (t) => {
  // The aborted signal would fail any request with another error.
  const signal = AbortSignal.abort();
  await t.rejects(checkPlainHttp('http://manager.invalid:7101', TOKEN, { signal }), {
    code: 'wrongScheme',
    message: /--insecure/,
  });
});

t.test('the token of init works for a local manager without TLS', async (t) => {
  const cluster = await InProcessCluster.create(t, 1, { tokens: true });
  const token = (await cluster.init()).adminToken + FINGERPRINT;
  await cluster.start(1);

  const client = cluster.closing(new QuorateClient({ managers: [cluster.addressOf(1)], token }));
  t.match(await client.submit('noop', null), { existing: false });
  await t.rejects(checkPlainHttp(cluster.addressOf(1), withSystemCa(token)), {
    code: 'wrongScheme',
  });
  await t.test('from Python', NEEDS_PYTHON, async (t) => {
    t.equal(await submitFromPython(cluster.addressOf(1), token), 'ok');
    t.equal(await submitFromPython(cluster.addressOf(1), withSystemCa(token)), 'wrongScheme');
  });
});

/** Answers like a manager without TLS, as the user `nobody`. Any other path returns the tokens so far. */
const OTHER_USERS_SERVER = `
  process.setuid(65534);
  const credentials = [];
  const server = require('node:http').createServer(({ url, headers }, response) => {
    if (headers.authorization) credentials.push(headers.authorization);
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify(url === '/v1/ca' ? { certificates: [] } : credentials));
  }).listen(0, '127.0.0.1', () => console.log(server.address().port));`;
const NEEDS_ROOT = {
  skip: !(process.platform === 'linux' && process.getuid?.() === 0) && 'needs root on Linux',
};

t.test("another user's port does not get the token", NEEDS_ROOT, async (t) => {
  const server = spawn(process.execPath, ['-e', OTHER_USERS_SERVER]);
  t.teardown(() => server.kill());
  const address = `http://127.0.0.1:${Number(await once(server.stdout, 'data'))}`;

  const client = new QuorateClient({ managers: [address], token: TOKEN });
  t.teardown(() => client.close());
  await t.rejects(client.submit('noop', null), { code: 'wrongScheme', message: /another user/ });
  await t.test('from Python', NEEDS_PYTHON, async (t) => {
    t.equal(await submitFromPython(address, TOKEN), 'wrongScheme');
  });
  t.same(await (await fetch(address)).json(), []);
});
