/** The manager of an agent keeps running when handlers crash and when tokens are revoked. */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type AgentAccess, readAccess } from '../../../src/agent/files.ts';
import { startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../../src/index.ts';
import { parseToken } from '../../../src/protocol/token.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { tryReadFile } from '../../../src/shared/try-read.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

/** A module of handlers that misbehave. It fails to load while the file `broken` exists. */
const HANDLERS = `
import { existsSync, writeFileSync } from 'node:fs';
if (existsSync('broken')) throw new Error('the database is down');
process.send('ready');
setInterval(() => {}, 1000);
export default {
  pid: () => process.pid,
  leaks() { for (const all = []; ; ) all.push(new Array(1e6).fill(1.5)); },
  exits: () => process.exit(0),
  blocks() { writeFileSync('blocked', ''); Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0); },
};`;

const idOf = (token: string | undefined): string => parseToken(token ?? '')?.id as string;
/** Whether a process is gone, or is a zombie. */
const hasEnded = (pid: unknown): boolean => /^$|\) Z /.test(tryReadFile(`/proc/${pid}/stat`) ?? '');

function connect(t: Test, { address, token }: AgentAccess): QuorateClient {
  const client = new QuorateClient({ managers: [address], token });
  t.teardown(() => client.close());
  return client;
}

t.test('handlers end only their own process, which does not outlive its agent', async (t) => {
  const terminal = new Terminal(t, { NODE_OPTIONS: '--max-old-space-size=200' });
  const at = (name: string): string => join(terminal.home, name);
  const command = `quorate agent --data-dir data --json --allow handlers --handlers jobs.mjs --listen 127.0.0.1:${await freePort(new Set(), null)}`;

  // A single agent whose handlers cannot be loaded does not start.
  writeFileSync(at('jobs.mjs'), HANDLERS);
  writeFileSync(at('broken'), '');
  await t.rejects(terminal.run(command), /exited with 2:.*\[invalidHandlers\].*database is down/s);

  rmSync(at('broken'));
  const { pid } = JSON.parse(await terminal.run(command));
  const { address, token } = readAccess(at('data')) as AgentAccess;
  // The test takes a token of its own, because it will revoke the agent's token.
  const created = await connect(t, { address, token }).tokens.create({
    name: 'own',
    role: 'admin',
  });
  const client = connect(t, { address, token: created.token });
  const { term } = await client.cluster.getLeader();

  // These handlers end the worker's process. The manager lives on, in the same Raft term.
  for (const name of ['leaks', 'exits']) {
    const { id } = await client.submit(name, null, { maxAttempts: 1, backoff: { delay: 0 } });
    t.equal((await client.waitFor(id)).state, 'failed', name);
  }

  const workerPid = await client.run('pid', null);
  t.same([hasEnded(pid), (await client.cluster.getLeader()).term], [false, term]);

  process.kill(workerPid as number, 'SIGTERM');
  t.equal(await client.run('pid', null), workerPid, 'only its agent stops the worker');

  // The agent replaces its revoked token.
  await client.tokens.revoke(idOf(token));
  await waitFor('a new token', () => readAccess(at('data'))?.token !== token);
  t.match(await terminal.run('quorate tokens'), /agent-/);

  // Even a worker whose thread is blocked ends with its agent.
  await client.submit('blocks', null);
  await waitFor('the handler', () => existsSync(at('blocked')));
  process.kill(pid, 'SIGKILL');
  await waitFor('the end of its worker', () => hasEnded(workerPid));
});

t.test(
  'three agents keep voting through revocations, and a removed agent loses its token',
  async (t) => {
    const terminal = new Terminal(t);
    const at = (name: string): string => join(terminal.home, name);
    const port = await freePort(new Set(), null);
    // The pid in the loopback addresses keeps parallel test runs apart.
    const initialCluster = ['a', 'b', 'c'].map(
      (name, index) => `${name}=127.${process.pid % 250}.2.${index + 1}:${port}`,
    );
    await terminal.run('quorate init --data-dir a --out admin-token');
    const token = readFileSync(at('admin-token'), 'utf8').trim();

    // The handler `hold` keeps a task running until the test calls `release`.
    let release: (() => void) | undefined;
    const hold = () =>
      new Promise<void>((resolve) => {
        release = resolve;
      });
    const start = async (name: string, credentials = {}) => {
      const handlers = { [name]: () => name, [`hold-${name}`]: hold };
      const agent = await startAgent({
        dataDir: at(name),
        name,
        initialCluster,
        handlers,
        manager: { lease: '60s' },
        logger: silentLogger,
        ...credentials,
      });
      t.teardown(() => agent.close());
      return agent;
    };

    const a = await start('a', { token });
    let b = await start('b', { token });
    const admin = connect(t, { address: a.address, token });
    const listAgentTokens = async () =>
      (await admin.tokens.list()).filter(({ name }) => name.startsWith('agent-'));

    t.comment('an agent whose handlers cannot be loaded votes, and tries again');
    writeFileSync(at('jobs.mjs'), HANDLERS);
    writeFileSync(at('broken'), '');
    const { pid } = JSON.parse(
      await terminal.run(
        `quorate agent --name c --lease 60s --data-dir c --json --allow handlers --handlers jobs.mjs --token-file admin-token --initial-cluster ${initialCluster}`,
      ),
    );
    await waitFor('three voters', async () =>
      (await admin.managers.list()).every(({ role }) => /leader|follower/.test(role)),
    );
    rmSync(at('broken'));
    const workerPid = await admin.run('pid', null);

    t.comment('all tokens are revoked, one of them while its agent is stopped');
    await b.close();
    const held = await admin.submit('hold-a', null);
    await waitFor('the handler', () => release !== undefined);

    const readKeys = () =>
      ['a', 'c'].map((name) => readFileSync(at(`${name}/agent/keys.json`), 'utf8'));
    const revokedKeys = readKeys();
    const revoked = a.token;
    for (const { id } of await listAgentTokens()) await admin.tokens.revoke(id);

    b = await start('b');
    await waitFor('new certificates', () =>
      readKeys().every((keys) => !revokedKeys.includes(keys)),
    );
    t.not(a.token, revoked);

    release?.();
    t.match((await admin.waitFor(held.id)).attempts, [{ outcome: 'succeeded' }]);
    await t.rejects(connect(t, { address: a.address, token: revoked }).tokens.whoAmI(), {
      code: 'tokenInvalid',
    });
    t.same(
      [
        await a.client.run('b', undefined),
        await b.client.run('a', undefined),
        await admin.run('pid', null),
      ],
      ['b', 'a', workerPid],
    );

    t.comment('an agent that has lost its files keeps its node, and its old token ends');
    await b.close();
    rmSync(at('b/agent'), { recursive: true });
    b = await start('b');
    t.same((await admin.nodes.list()).map(({ id }) => id).sort(), ['a', 'b', 'c']);
    t.equal((await listAgentTokens()).length, 3);

    t.comment('an agent is removed');
    const removed = connect(t, { address: a.address, token: readAccess(at('c'))?.token });
    await removed.tokens.whoAmI();
    await admin.managers.delete('c');
    await waitFor('the revocation', async () => (await listAgentTokens()).length === 2);
    await t.rejects(removed.tokens.whoAmI(), { code: 'tokenInvalid' });
    await waitFor('the end of both processes', () => hasEnded(pid) && hasEnded(workerPid));
  },
);
