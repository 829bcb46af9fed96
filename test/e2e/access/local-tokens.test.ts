/** Managers without tokens on macOS. The processes run on this system, and are told that it is macOS. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { WebSocket } from 'ws';
import { PREAMBLE } from '../../../src/manager/peers/frames.ts';
import { encodeJson } from '../../../src/manager/peers/handshake.ts';
import { KEY_PARAMETER, keyHeader } from '../../../src/protocol/dashboard-pages.ts';
import { routes } from '../../../src/protocol/routes.ts';
import { loginHeader } from '../../../src/protocol/token.ts';
import { WORKER_CONNECT_PATH } from '../../../src/protocol/worker-messages.ts';
import { packageRoot } from '../../../src/shared/package.ts';
import { cli, startCli, temporary, waitForExit } from '../../support/e2e/cluster.ts';
import { quoteSource, runProgram } from '../../support/e2e/program.ts';
import t from '../../support/exact-tap.ts';
import { frame } from '../../support/manager/process-helpers.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** The code with which a peer port answers a well-formed handshake from another cluster. */
async function greet(port: number, localToken?: string): Promise<string | undefined> {
  const addresses = { api: 'http://127.0.0.1:1', peer: '127.0.0.1:2' };
  const book = { timeline: { number: 1, nonce: 'a' }, nextId: 2, managers: [] };
  const hello = {
    clusterId: 'another',
    serverId: 9,
    name: 'stranger',
    start: { number: 1, nonce: 'a' },
    maxVersion: 12,
    addresses,
    book: { index: 1, text: JSON.stringify(book) },
    purpose: 'messages',
    to: 1,
    localToken,
  };
  const socket = connect(port, '127.0.0.1');
  socket.write(Buffer.concat([PREAMBLE, frame('hello', encodeJson(hello))]));

  let response = '';
  socket.on('data', (bytes) => {
    response += bytes;
  });
  await once(socket, 'close');
  return /"code":"(\w+)"/.exec(response)?.[1];
}

t.test('only those who can read the files of the managers are admitted', async (t) => {
  const home = temporary(t);
  const pretend = join(home, 'macos.cjs');
  writeFileSync(pretend, "Object.defineProperty(process, 'platform', { value: 'darwin' });");
  // With the last variable, the storage still finds the addon for this system.
  const env = {
    HOME: home,
    NODE_OPTIONS: `--require ${pretend}`,
    npm_config_platform: process.platform,
  };

  const handlers = join(home, 'handlers.mjs');
  writeFileSync(handlers, 'export default { greet: () => "hello" };');
  const args = ['dev', '--port', '31700', '--workers', '1', '--handlers', handlers];
  const dev = startCli(t, args, { env });
  await waitFor(
    'dev',
    () => dev.stdout().includes('Ctrl-C'),
    () => dev.stdout() + dev.stderr(),
  );

  const managers = dev.stdout().match(/(?<=serves )\S+/g) as string[];
  const folder = join(home, '.quorate/tokens');
  const ports = readdirSync(folder)
    .map((name) => Number(name.split('-')[1]))
    .sort();
  const locateToken = (port: unknown): string => join(folder, `127.0.0.1-${port}`);
  const readToken = (port: unknown): string => readFileSync(locateToken(port), 'utf8').trim();

  t.same(
    ports.map((port) => statSync(locateToken(port)).mode & 0o777),
    Array(6).fill(0o600),
  );
  t.match(dev.stdout(), /run --handler greet /, 'dev suggests a handler that exists');
  t.notMatch(dev.stdout(), /sleep/);
  t.match(dev.stdout(), /browser: .*run .* dashboard\n/);

  await t.test('HTTP, at the leader and through each follower', async (t) => {
    for (const [index, address] of managers.entries()) {
      const ask = async (path: string, token = ''): Promise<number> =>
        (await fetch(address + path, { headers: { authorization: `Bearer ${token}` } })).status;

      await waitFor('a refusal', async () => (await ask('/v1/tasks')) === 403, dev.stdout);
      t.equal(await ask('/v1/tasks', readToken(ports[index])), 200);
      t.equal(
        await ask('/v1/tasks', readToken(ports[(index + 1) % 3])),
        403,
        "another port's token",
      );
      t.equal(await ask('/metrics'), 200);
    }
  });

  await t.test('the WebSocket of workers', async (t) => {
    const connectWorker = async (token: string): Promise<boolean> => {
      const headers = { authorization: `Bearer ${token}` };
      const url = `ws://127.0.0.1:${ports[0]}${WORKER_CONNECT_PATH}`;
      const socket = new WebSocket(url, { headers });
      const isOpen = await once(socket, 'open').then(
        () => true,
        () => false,
      );
      socket.terminate();
      return isOpen;
    };
    t.equal(await connectWorker(readToken(ports[0])), true);
    t.equal(await connectWorker('guess'), false);
  });

  await t.test('the peer port', async (t) => {
    const port = ports[3] as number;
    t.equal(await greet(port), 'otherUser');
    t.equal(await greet(port, readToken(port)), 'wrongCluster');
  });

  await t.test('the command line, and the worker of another user', async (t) => {
    const byName = managers.map((address) => address.replace('127.0.0.1', 'localhost'));
    const run = ['run', '--quiet', '--handler', 'greet'];
    t.match(await cli(t, run, { managers: byName, env }), { code: 0, stdout: /hello/ });

    const stranger = { managers, env: { ...env, HOME: temporary(t) } };
    const worker = ['worker', '--allow', 'handlers', '--handlers', handlers];
    t.match(await cli(t, worker, stranger), { stderr: /serves only its own user/ });
  });

  await t.test('the SDK, also over its sockets and with a needless token', async (t) => {
    const program = `
      import { subscribe } from 'node:diagnostics_channel';
      import { QuorateClient } from ${quoteSource('client/index.ts')};
      let hasSocket = false;
      subscribe('http.client.request.created', ({ request }) => {
        if (request.getHeader('upgrade')) request.once('upgrade', () => (hasSocket = true));
      });
      const token = 'quorate_admin_${'0'.repeat(8)}_${'a'.repeat(8)}_${'a'.repeat(40)}';
      const client = new QuorateClient({ managers: ${JSON.stringify(managers)}, token });
      const { id } = await client.submit('greet', null);
      while (!hasSocket) await client.getTask(id);
      console.log(await client.run('greet', null));
      await client.close();`;
    t.equal(await runProgram(home, program, { env }), 'hello\n');
  });

  await t.test('Python', NEEDS_PYTHON, async (t) => {
    const program = `
import sys
from quorate.client import QuorateClient
with QuorateClient(managers=sys.argv[1:]) as client:
    sys.platform = "darwin"
    print(client.run("greet", None))`;
    const options = {
      env: { ...process.env, HOME: home, PYTHONPATH: join(packageRoot(), 'python') },
    };
    const { stdout } = await promisify(execFile)(PYTHON, ['-c', program, ...managers], options);
    t.equal(stdout, 'hello\n');
  });

  await t.test('the proxy of the dashboard', async (t) => {
    const proxy = startCli(t, ['dashboard', '--no-open'], { managers, env });
    const url = new URL(
      await waitFor('its address', () => /http\S+\n/.exec(proxy.stdout())?.[0], proxy.stderr),
    );
    const headers = { authorization: keyHeader(url.searchParams.get(KEY_PARAMETER) ?? '') };
    const login = await fetch(url.origin + routes.createLogin.path, { method: 'POST', headers });
    const { credential } = (await login.json()) as { credential: string };

    const tasks = `${url.origin}/v1/tasks`;
    t.equal(
      (await fetch(tasks, { headers: { authorization: loginHeader(credential) } })).status,
      200,
    );
    t.equal((await fetch(tasks)).status, 401);
  });

  dev.process.kill('SIGINT');
  t.match(await waitForExit('dev to end', dev), { code: 0 });
  t.same(readdirSync(folder), [], 'the tokens end with their managers');
});
