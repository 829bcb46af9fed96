/** Several calls of `startAgent` on one directory: docs/operations/agent.md#several-processes. */
import cluster from 'node:cluster';
import { once } from 'node:events';
import {
  appendFileSync,
  chownSync,
  existsSync,
  readlinkSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { join } from 'node:path';
import { type AgentAccess, readAccess } from '../../../src/agent/files.ts';
import { type AgentOptions, startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { defineHandlers } from '../../../src/worker/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import type { Commands } from './joining-app.ts';

t.setTimeout(600_000);

/**
 * Starts joining-app.ts, which embeds an agent, as a worker of node:cluster. `ask` calls one of its
 * commands: 'node' waits for its start, and returns its node id. Its handler `append` adds text to
 * a file in the volume `notes`, and returns the whole file.
 */
function startApp(t: Test, options: AgentOptions) {
  const exec = join(import.meta.dirname, 'joining-app.ts');
  cluster.setupPrimary({ exec, execArgv: [], args: [JSON.stringify(options)] });
  const child = cluster.fork().process;
  const exited = once(child, 'exit');
  const receive = () =>
    Promise.race([once(child, 'message'), exited.then(() => [{ error: 'the process ended' }])]);
  const listening = receive();
  const kill = () => child.kill('SIGKILL') && exited;
  t.teardown(kill);

  async function ask<Name extends keyof Commands>(name: Name) {
    await listening;
    child.send(name);
    const [{ value, error }] = await receive();
    if (error !== undefined) throw new Error(error);
    return value as Awaited<ReturnType<Commands[Name]>>;
  }
  return { child, exited, kill, ask };
}
type App = ReturnType<typeof startApp>;

/** The pid of the holder, which is the process that runs the directory's manager. */
const readHolder = (dataDir: string): number =>
  Number.parseInt(readlinkSync(join(dataDir, 'agent/process')), 10);

t.test('processes that share a directory succeed each other under load', async (t) => {
  // The path is longer than the path of a socket may be.
  const dataDir = join(temporary(t), 'x'.repeat(120));
  const options = { dataDir, name: 'app', manager: { lease: '2s', workerHeartbeat: '400ms' } };
  const apps = new Set([1, 2, 3].map(() => startApp(t, options)));
  const askAll = <Name extends keyof Commands>(name: Name) =>
    Promise.all([...apps].map((app) => app.ask(name)));
  t.same((await askAll('node')).sort(), ['app', 'app-2', 'app-3']);

  const { address, token } = readAccess(dataDir) as AgentAccess;
  const client = new QuorateClient({ managers: [address], token });
  t.teardown(() => client.close());
  const append = (text: string) => client.run('append', text, { volumes: [{ name: 'notes' }] });

  const acknowledged = new Set<string>();
  /** Waits until every process has submitted more tasks, and records their ids. */
  const progress = async (): Promise<void> => {
    for (const app of apps) {
      const target = (await app.ask('acknowledged')).length + 6;
      await waitFor('more tasks', async () => (await app.ask('acknowledged')).length >= target);
    }
    for (const id of (await askAll('acknowledged')).flat()) acknowledged.add(id);
  };
  /** Removes the holder from `apps`, and returns it. */
  const takeHolder = (): App => {
    const holder = [...apps].find(({ child }) => child.pid === readHolder(dataDir)) as App;
    apps.delete(holder);
    return holder;
  };

  t.equal(await append('a'), 'a');
  await askAll('startLoad');
  await progress();

  t.comment('the text ! kills the holder, and the other two processes race to replace it');
  const { exited } = takeHolder();
  const interrupted = append('!');
  await exited;
  // A scrape during the takeover is answered, but has no figures of tasks until the manager leads.
  for (const text of await askAll('metrics')) t.match(text, /^quorate_build_info\{/m);
  await progress();
  for (const text of await askAll('metrics')) t.match(text, /^quorate_tasks\{state="succeeded"\}/m);
  // Both the killed attempt and its repetition have appended the text.
  t.equal(await interrupted, 'a!!', 'the volumes follow the manager');

  t.comment('an orderly end');
  const leaving = takeHolder();
  await leaving.ask('stopLoad');
  await leaving.ask('close');
  await progress();
  t.equal(await append('c'), 'a!!c');
  await askAll('stopLoad');

  const tasks = await Promise.all([...acknowledged].map((id) => client.waitFor(id)));
  const successes = tasks.map(
    ({ attempts }) => attempts.filter(({ outcome }) => outcome === 'succeeded').length,
  );
  t.same([...new Set(successes)], [1], 'each acknowledged task succeeded once');
});

t.test('the volumes go to the process that has the handler, but not during a task', async (t) => {
  const home = temporary(t);
  const dataDir = join(home, 'data');
  const options = { volumes: [{ name: 'notes' }], maxAttempts: 1 };
  let finish = null as (() => void) | null;
  const handlers = defineHandlers({
    async hold(_, { volumes }) {
      await new Promise<void>((resolve) => {
        finish = resolve;
      });
      appendFileSync(join(volumes['notes'] as string, 'file'), 'b');
    },
  });

  const worker = { volumes: join(home, 'chosen') };
  const { client, close } = await startAgent({ dataDir, handlers, worker } as AgentOptions);
  t.teardown(() => close());
  await startApp(t, { dataDir }).ask('node');
  const append = (text: string) =>
    client.run('append', text, { ...options, signal: AbortSignal.timeout(60_000) });

  t.equal(await append('a'), 'a');

  // While `hold` uses the volume in this process, `append` must wait in the other process.
  const holding = client.run('hold', null, options);
  await waitFor('the handler', () => finish !== null);
  const appending = append('c');
  await waitFor(
    'the first process to stop offering the volume',
    async () => (await client.volumes.list())[0]?.state === 'missing',
  );

  finish?.();
  await holding;
  t.equal(await appending, 'abc');

  await client.volumes.delete('notes');
  await waitFor('the deletion', () => !existsSync(join(worker.volumes, 'notes')));
});

t.test('a long task keeps only its own volume, which later joins another', async (t) => {
  const dataDir = join(temporary(t), 'data');
  let finish = null as (() => void) | null;
  const handlers = defineHandlers({
    hold: () =>
      new Promise<void>((resolve) => {
        finish = resolve;
      }),
    write: (_, { volumes }) => appendFileSync(join(volumes['notes'] as string, 'file'), 'w'),
  });

  const { client, close } = await startAgent({ dataDir, handlers } as AgentOptions);
  t.teardown(() => close({ timeout: 0 }));
  const run = (handler: string, ...names: string[]) =>
    client.run(handler, 'a', {
      volumes: names.map((name) => ({ name })),
      maxAttempts: 1,
      signal: AbortSignal.timeout(60_000),
    });

  await run('write', 'notes');
  const holding = run('hold', 'long');
  await waitFor('the handler', () => finish !== null);

  // `notes` moves to the new process, while `long` stays in use here.
  await startApp(t, { dataDir }).ask('node');
  t.equal(await run('append', 'notes'), 'wa');

  const both = run('append', 'notes', 'long');
  finish?.();
  await holding;
  t.equal(await both, 'waa');
});

t.test('an agent with TLS is joined, but not at another address or by another user', async (t) => {
  const dataDir = temporary(t);
  const listen = `127.${process.pid % 250}.2.1:${await freePort(new Set(), null)}`;
  const options = { dataDir, listen, manager: { tls: true } };
  const first = startApp(t, options);
  await first.ask('node');

  await t.rejects(startAgent({ dataDir }), { code: 'storageLocked', message: /the same name/ });
  const folder = join(dataDir, 'agent');
  t.equal(statSync(folder).mode & 0o777, 0o700, 'other users cannot reach the lock');
  await t.test('root', { skip: process.getuid?.() !== 0 && 'needs root' }, async (t) => {
    // 65534 is the user nobody.
    chownSync(folder, 65_534, 65_534);
    await t.rejects(startAgent(options), { code: 'storageLocked', message: /only that user/ });
    chownSync(folder, 0, 0);
  });

  const agent = await startAgent({ ...options, logger: silentLogger, handlers: { one: () => 1 } });
  t.teardown(() => agent.close());

  // An agent that has joined follows a new token, and survives the death of the first agent.
  const { token, client } = agent;
  await client.tokens.create({ name: 'other', role: 'admin' });
  const tokenId = token.split('_')[3] as string;
  await client.tokens.revoke(tokenId);
  await waitFor('the new token of the first', () => agent.token !== token);
  t.equal(await client.run('one', null), 1);

  await first.kill();
  t.equal(await client.run('one', null), 1);
});

t.test('within a process, a newer handler replaces the older until it is closed', async (t) => {
  const home = temporary(t);
  const dataDir = join(home, 'data');
  const copy: { startAgent: typeof startAgent } = await import(
    join(packageRoot(), 'dist/lib/agent.js')
  );

  let hanging = 0;
  /** Starts an agent whose handlers return `version`. `from` chooses the copy of the package. */
  const start = async (version: number, more: Partial<AgentOptions> = {}, from = startAgent) => {
    const handlers = defineHandlers({
      version: () => version,
      [`only${version}`]: () => version,
      async hangsIn3(_, { signal }) {
        if (version !== 3) return version;
        hanging++;
        await once(signal, 'abort');
        throw signal.reason;
      },
    });
    const agent = await from({ dataDir, logger: silentLogger, handlers, ...more } as AgentOptions);
    t.teardown(() => agent.close());
    return agent;
  };

  // Of three simultaneous starts, one is invalid. The other two share their handlers.
  const failing = t.rejects(start(0, { manager: { lease: '1' } }), { code: 'invalidConfig' });
  const [first, second] = await Promise.all([start(1), start(2, {}, copy.startAgent), failing]);
  t.same([await first.client.run('version', 0), await second.client.run('only1', 0)], [2, 1]);

  // Invalid calls leave the running agents alone.
  await t.rejects(start(9, { listen: '127.0.0.1:1' }), { code: 'storageLocked' });
  await t.rejects(start(9, { handlers: { bad: 1 as never } }), { code: 'invalidRequest' });
  await t.rejects(second.close({ timeout: 'soon' }), RangeError);

  t.comment('the newest closes');
  symlinkSync(dataDir, join(home, 'link'));
  const third = await start(3, { dataDir: join(home, 'link'), worker: { capacity: { slots: 3 } } });
  t.equal(first.worker.slots, 3);
  // The task hangs in version 3, and then runs in version 2 without waiting for its backoff.
  const released = first.client.run('hangsIn3', 0, { backoff: { delay: '1h' } });
  await waitFor('the handler', () => hanging === 1);
  await third.close({ timeout: 0 });
  t.equal(await released, 2);

  t.comment('the oldest closes');
  await first.close();
  await t.rejects(first.client.nodes.list(), { code: 'shuttingDown' });
  const nodes = await second.client.nodes.list();
  t.same(
    nodes.map(({ capabilities }) => capabilities?.handlers.toSorted()),
    [['hangsIn3', 'only2', 'version']],
  );

  t.comment('one starts while the last closes');
  const [, fourth] = await Promise.all([second.close(), start(4)]);
  t.equal(await fourth.client.run('version', 0), 4);
  await t.rejects(second.metrics(), { code: 'shuttingDown' });
});
