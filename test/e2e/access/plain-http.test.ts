/** A token for TLS must not reach an `http://` address, whichever program has the token. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { QuorateClient } from '../../../src/client/index.ts';
import { withSystemCa } from '../../../src/protocol/token.ts';
import { cli } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

t.setTimeout(300_000);

const FINGERPRINT = `_${'f'.repeat(32)}`;
const TOKEN = `quorate_admin_01234567_abcdefgh_${'s'.repeat(40)}${FINGERPRINT}`;

/** A server that answers like a manager without TLS. It records the authorization headers that it gets. */
async function startListener(t: Test) {
  const credentials: string[] = [];
  const server = createServer(({ headers }, response) => {
    if (headers.authorization !== undefined) credentials.push(headers.authorization);
    response.setHeader('content-type', 'application/json').end('{"certificates":[]}');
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

t.test('the token of init works without TLS once its fingerprint is removed', async (t) => {
  const cluster = await InProcessCluster.create(t, 1, { tokens: true });
  const token = (await cluster.init()).adminToken;
  await cluster.start(1);
  const address = cluster.addressOf(1);
  const submit = (token: string) =>
    cluster.closing(new QuorateClient({ managers: [address], token })).submit('noop', null);

  await t.rejects(submit(token + FINGERPRINT), {
    code: 'wrongScheme',
    message: /remove the last _/,
  });
  t.match(await submit(token), { existing: false });
  await t.test('from Python', NEEDS_PYTHON, async (t) => {
    t.equal(await submitFromPython(address, token + FINGERPRINT), 'wrongScheme');
    t.equal(await submitFromPython(address, token), 'ok');
  });
});
