/** What another user of the machine gets from managers without tokens. */

import { execFile, execFileSync } from 'node:child_process';
import { promisify } from 'node:util';
import { PREAMBLE } from '../../../src/manager/peers/frames.ts';
import { encodeJson } from '../../../src/manager/peers/handshake.ts';
import { SOCKETS } from '../../../src/protocol/submit-socket.ts';
import { WORKER_CONNECT_PATH } from '../../../src/protocol/worker-messages.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import { isLinux } from '../../../system/platform.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster, tasks } from '../../support/manager/in-process-cluster.ts';
import { frame } from '../../support/manager/process-helpers.ts';
import { waitUntil } from '../../support/wait.ts';

t.setTimeout(300_000);

const NOBODY = 65534;
const NEEDS_ROOT = { skip: !(isLinux && process.getuid?.() === 0) && 'needs root on Linux' };

/** Sends each message on a connection of its own, and prints the beginning of each response. */
const CALLER = `
  const { port, messages, hangsUp } = JSON.parse(process.argv[1]);
  process.setuid(${NOBODY});
  const send = (message) => new Promise((resolve) => {
    const socket = require('node:net').connect(port, '127.0.0.1');
    const end = (text) => { socket.destroy(); resolve(text); };
    socket.write(message, 'latin1', () => hangsUp && end(''));
    socket.on('data', (bytes) => bytes.length > 20 && end(bytes.toString('latin1')));
  });
  Promise.all(messages.map(send)).then((responses) => console.log(JSON.stringify(responses)));`;

async function sendAsNobody(port: number, messages: string[], hangsUp = false): Promise<string[]> {
  const input = JSON.stringify({ port, messages, hangsUp });
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', CALLER, input]);
  return JSON.parse(stdout);
}

const request = (line: string, headers = '', body = ''): string =>
  `${line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${body.length}\r\n${headers}\r\n${body}`;
const submit = (id: string): string =>
  request(
    'POST /v1/tasks',
    'content-type: application/json\r\n',
    JSON.stringify({ id, run: { type: 'handler', name: 'noop' } }),
  );
const upgrade = (path: string): string =>
  request(
    `GET ${path}`,
    'connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n',
  );
const toStatus = (response: string): number => Number(response.split(' ')[1]);

const PRIVATE = [
  submit('from-nobody'),
  request('GET /v1/tasks'),
  upgrade(WORKER_CONNECT_PATH),
  upgrade(SOCKETS.submitTasks.path),
  upgrade(SOCKETS.getTask.path),
];
const OPEN = ['/healthz', '/readyz', '/metrics', '/v1/prometheus/targets', '/v1/discovery/traefik'];

/** A well-formed handshake of a manager that the cluster does not know. */
function createHello(cluster: InProcessCluster): string {
  const { config, replica } = cluster.at(1);
  const hello = {
    clusterId: 'another',
    serverId: 9,
    name: 'stranger',
    start: { number: 1, nonce: 'a' },
    maxVersion: 12,
    addresses: config.at,
    book: replica.members.known,
    purpose: 'messages',
    to: 1,
  };
  return Buffer.concat([PREAMBLE, frame('hello', encodeJson(hello))]).toString('latin1');
}

async function greetAsNobody(cluster: InProcessCluster): Promise<string | undefined> {
  const [response = ''] = await sendAsNobody(cluster.portsOf(1).peer, [createHello(cluster)]);
  return /"code":"(\w+)"/.exec(response)?.[1];
}

t.test('every manager refuses another user, also after a failover', NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  t.equal(await greetAsNobody(cluster), 'otherUser');

  const checkManagers = async (tag: string): Promise<void> => {
    for (const id of cluster.running.keys()) {
      t.match(await cluster.submit(id, tasks(`${tag}-${id}`, 1)), [{ error: null }]);
      const responses = await sendAsNobody(cluster.portsOf(id).api, PRIVATE);
      t.same(responses.map(toStatus), [403, 403, 403, 403, 403], `manager ${id}`);
      t.match(responses[0], /the user 65534.*--tokens/);
    }
  };
  await checkManagers('before');
  await cluster.stop(await cluster.leads());
  await checkManagers('after');
});

t.test('monitoring stays open, and hanging up does not pass for root', NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const { api } = cluster.portsOf(1);
  await cluster.submit(1, tasks('first', 1));

  const requests = OPEN.map((path) => request(`GET ${path}`));
  t.same((await sendAsNobody(api, requests)).map(toStatus), [200, 200, 200, 200, 200]);

  const submits = Array.from({ length: 50 }, (_, index) => submit(`hung-up-${index}`));
  await sendAsNobody(api, submits, true);
  await cluster.submit(1, tasks('last', 1));
  t.equal(cluster.at(1).replica.state.counts.pending, 2);
});

t.test('a peer that has hung up is not taken for another user', NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.create(t, 1);
  const lines: string[] = [];
  const logger: Logger = {
    log: (...record) => lines.push(JSON.stringify(record)),
    child: () => logger,
  };
  await cluster.start(1, {}, { logger: () => logger });

  // This process is blocked meanwhile, so the manager finds a connection that is already closed.
  const hello = createHello(cluster);
  const input = { port: cluster.portsOf(1).peer, messages: [hello], hangsUp: true };
  const asOwner = CALLER.replace(/process\.setuid.*/, '');
  execFileSync(process.execPath, ['-e', asOwner, JSON.stringify(input)]);

  // Connections are looked up in their order, and only the first rejection of a kind is logged.
  t.equal(await greetAsNobody(cluster), 'otherUser');
  t.match(
    lines.filter((line) => line.includes('otherUser')),
    [/the user 65534/],
  );
});

t.test("a burst of the owner's connections is admitted", NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const call = async (): Promise<number> => {
    const headers = { connection: 'close' };
    const response = await fetch(`${cluster.addressOf(1)}/v1/whoami`, { headers });
    await response.arrayBuffer();
    return response.status;
  };
  t.equal(await call(), 200);
  t.notOk((await Promise.all(Array.from({ length: 400 }, call))).includes(403));
});

t.test('--insecure admits everybody', NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.open(t, 1, { insecure: true });
  await cluster.submit(1, tasks('first', 1));
  const responses = await sendAsNobody(cluster.portsOf(1).api, PRIVATE);
  t.same(responses.map(toStatus), [200, 200, 101, 101, 101]);
  t.equal(await greetAsNobody(cluster), 'wrongCluster');
});

t.test('--tokens opens the API to other users, but not the peer port', NEEDS_ROOT, async (t) => {
  const cluster = await InProcessCluster.create(t, 1, { tokens: true });
  const { adminToken } = await cluster.init();
  await cluster.start(1);
  await waitUntil('the first token', () => cluster.at(1).replica.state.access.tokens.size > 0);

  const list = request('GET /v1/tasks', `authorization: Bearer ${adminToken}\r\n`);
  t.same((await sendAsNobody(cluster.portsOf(1).api, [list])).map(toStatus), [200]);
  t.equal(await greetAsNobody(cluster), 'otherUser');
});
