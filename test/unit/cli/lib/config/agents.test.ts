/**
 * How a command finds a local agent through its data directory, and how it avoids sending the
 * agent's token to another process on the same port.
 *
 * An agent is a manager and a worker in one process. `writeAccess` stores its address and token,
 * and `markServing` records this process as the running agent.
 */
import { once } from 'node:events';
import { chownSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  getAgentFolder,
  markServing,
  unmarkServing,
  writeAccess,
} from '../../../../../src/agent/files.ts';
import { resolveTarget } from '../../../../../src/cli/lib/command.ts';
import {
  chooseLocalAgent,
  findAgents,
  registerAgent,
  requireAccess,
  throwIfAgentStopped,
  waitForAgent,
} from '../../../../../src/cli/lib/config/agents.ts';
import { findPeers } from '../../../../../src/cli/lib/config/local-peers.ts';
import { DashboardProxy } from '../../../../../src/cli/lib/dashboard-proxy.ts';
import { freePort } from '../../../../../src/cli/lib/processes/children.ts';
import { createHttpTransport } from '../../../../../src/client/transport/http-call.ts';
import { formatToken, SECRET_LENGTH } from '../../../../../src/protocol/token.ts';
import t from '../../../../support/exact-tap.ts';

/** What an agent leaves behind if it was killed, and this process has since got its pid. */
const STALE_PROCESS = `${process.pid}-1-00000000`;
const NOBODY_UID = 65_534;

t.test(
  'the token of an agent goes to a port without TLS only while the agent serves',
  async (t) => {
    const dataDir = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
    t.teardown(() => rmSync(dataDir, { recursive: true }));
    mkdirSync(getAgentFolder(dataDir));
    const access = { address: 'http://127.0.0.1:7101', token: 'secret' };
    writeAccess(dataDir, access);

    markServing(dataDir);
    t.same(requireAccess(dataDir), access);

    unmarkServing(dataDir);
    t.throws(() => requireAccess(dataDir), /its agent is not running/, 'it has stopped');

    symlinkSync(STALE_PROCESS, join(getAgentFolder(dataDir), 'process'));
    t.throws(() => requireAccess(dataDir), /its agent is not running/, 'its process id is reused');

    // With TLS, another process cannot pose as the agent.
    writeAccess(dataDir, { ...access, address: 'https://127.0.0.1:7101' });
    t.equal(requireAccess(dataDir).token, 'secret');
  },
);

t.test('a command waits for an agent that has not even registered itself yet', async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
  t.teardown(() => rmSync(dataDir, { recursive: true }));
  process.env['XDG_CONFIG_HOME'] = dataDir;
  mkdirSync(getAgentFolder(dataDir));
  mkdirSync(join(dataDir, 'quorate/agents'), { recursive: true });
  symlinkSync('/gone', join(dataDir, `quorate/agents/${STALE_PROCESS}`));
  t.strictSame(findAgents(), [], 'a killed agent does not count if its process id is reused');

  const port = await freePort(new Set(), null);
  const address = `http://127.0.0.1:${port}`;
  let hasWaited = false;
  const waiting = waitForAgent(address, address, 60_000).then(() => {
    hasWaited = true;
  });

  registerAgent(dataDir);
  const server = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1');
  t.teardown(() => server.close());
  // A command for another address does not wait at all.
  await waitForAgent('127.0.0.1:1', address, Number.POSITIVE_INFINITY);
  await waitForAgent(dataDir, address, 200);
  t.equal(hasWaited, false, 'the port is open, but there is no token yet');

  markServing(dataDir);
  await waiting;
});

t.test('a command finds the agent that runs in its folder', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  const port = await freePort(new Set(), null);
  const address = `http://127.0.0.1:${port}`;
  await t.resolves(throwIfAgentStopped(address, folder), 'a manager may still be starting');

  // Two agents have run below this folder, and both have stopped.
  const [near, deep] = [`${folder}/jobs`, `${folder}/var/jobs`];
  for (const dataDir of [near, deep]) {
    mkdirSync(getAgentFolder(dataDir), { recursive: true });
    writeAccess(dataDir, { address: 'http+unix://socket', token: undefined });
  }
  t.equal(chooseLocalAgent(folder), undefined);
  await t.rejects(throwIfAgentStopped(address, folder), /jobs is not running/);

  const server = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1');
  t.teardown(() => server.close());
  await t.resolves(throwIfAgentStopped(address, folder), 'a stopped agent hides no cluster');

  for (const dataDir of [near, deep]) markServing(dataDir);
  t.same([chooseLocalAgent(folder), chooseLocalAgent(near)], [near, near]);

  // In the root of a project, the search goes deeper and finds both.
  writeFileSync(join(folder, 'package.json'), '{}');
  t.throws(() => chooseLocalAgent(folder), /--managers \S+jobs or --managers \S+var\/jobs$/);

  const skip = process.getuid?.() !== 0 && 'needs root';
  await t.test('but not that of another user', { skip }, async (t) => {
    chownSync(near, NOBODY_UID, NOBODY_UID);
    t.equal(chooseLocalAgent(folder), deep);
  });
});

t.test('agents in one folder need no choice only if they are one cluster', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
  t.teardown(() => rmSync(folder, { recursive: true }));

  const choose = (clusters: string[], caFingerprint: string | null) => {
    for (const [index, cluster] of clusters.entries()) {
      const dataDir = `${folder}/a${index}`;
      const [id, secret] = [`agent00${index}`, 's'.repeat(SECRET_LENGTH)];
      const token = formatToken({ role: 'admin', cluster, id, secret, caFingerprint });
      mkdirSync(getAgentFolder(dataDir), { recursive: true });
      writeAccess(dataDir, { address: `127.0.0.1:710${index}`, token });
      markServing(dataDir);
    }
    return chooseLocalAgent(folder);
  };

  const ca = 'c'.repeat(32);
  t.equal(choose(['11111111', '11111111'], ca), `${folder}/a0`);
  t.throws(() => choose(['11111111', '22222222'], ca), /several agents/);
  t.throws(() => choose(['11111111', '11111111'], null), /several agents/, 'a copied directory');
});

t.test('only managers of its own cluster stand in for the default address', async (t) => {
  const address = 'http://127.0.0.1:7101';
  // Three servers: one of the same cluster, one of another, and one that is no manager.
  const responses = [{ managers: [{ address }] }, { managers: [{ address: 'http://m:1' }] }, null];
  const candidates: string[] = [];
  for (const body of responses) {
    const server = createHttpServer((_, response) => response.end(JSON.stringify(body)));
    t.teardown(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    candidates.push(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  }

  t.same(await findPeers(address, ['http://127.0.0.1:1', ...candidates]), [candidates[0]]);
});

t.test('a running command sends nothing to whoever takes the port of its agent', async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
  t.teardown(() => rmSync(dataDir, { recursive: true }));

  let requests = 0;
  const server = createHttpServer((_, response) =>
    response.setHeader('connection', 'close').end(`${++requests}`),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  const address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  mkdirSync(getAgentFolder(dataDir));
  writeAccess(dataDir, { address, token: 'secret' });
  markServing(dataDir);
  const { credentials } = resolveTarget({ managers: dataDir, requestTimeout: '30s' });
  const transport = createHttpTransport(credentials);
  const dashboard = new DashboardProxy([address], credentials);
  await dashboard.listen(0);
  t.teardown(() => dashboard.close());

  // The transport and the dashboard each try one request, which goes out only while the agent
  // serves.
  for (const [change, expectedRequests] of [
    [unmarkServing, 0],
    [markServing, 2],
  ] as const) {
    change(dataDir);
    await transport.call(
      address,
      'whoAmI',
      { params: {}, query: {}, body: null },
      { timeoutMs: 60_000 },
    );
    const response = await fetch(dashboard.address('once'));
    await response.text();
    t.equal(requests, expectedRequests);
  }
});
