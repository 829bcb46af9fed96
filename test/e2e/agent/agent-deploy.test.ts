/**
 * An embedded agent must survive what deployments and bundlers do to a running application: they
 * delete its package, reinstall its dependencies, and load several copies of Quorate.
 */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import type { AgentOptions, startAgent } from '../../../src/agent/index.ts';
import { StoredFlags } from '../../../src/agent/stored-flags.ts';
import { QuorateClient } from '../../../src/index.ts';
import { formatToken, SECRET_LENGTH } from '../../../src/protocol/token.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

/** Copies the package, and returns the folder of the copy's bundle. */
function install(t: Test): string {
  const root = temporary(t);
  mkdirSync(join(root, 'dist'));
  for (const name of ['dist/lib', 'package.json'])
    cpSync(join(packageRoot(), name), join(root, name), { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), join(root, 'node_modules'));
  return join(root, 'dist/lib');
}

/** Starts an agent from the bundle in the folder `lib`. */
async function start(t: Test, lib: string, options: AgentOptions) {
  const copy: { startAgent: typeof startAgent } = createRequire(lib)(join(lib, 'agent.cjs'));
  const agent = await copy.startAgent({ logger: silentLogger, ...options });
  t.teardown(() => agent.close());
  return agent;
}

/** Hides the running agents, so that the next agent joins as if it were in another process. */
function forgetAgents(): void {
  for (const key of Object.getOwnPropertySymbols(globalThis))
    if (key.description?.startsWith('quorate.agents.')) Reflect.deleteProperty(globalThis, key);
}

t.test('agents outlive the files of their package, but not their directory', async (t) => {
  const dataDir = join(temporary(t), 'data');
  const warnings: string[] = [];
  const logger = { info() {}, error() {}, warn: (text: string) => warnings.push(text) };
  /** Starts an agent from a new copy of the package, and then deletes that copy. */
  const deploy = async (manager = {}) => {
    const lib = install(t);
    forgetAgents();
    const signal = AbortSignal.timeout(60_000);
    const handlers = { one: () => 1 };
    const agent = await start(t, lib, { dataDir, handlers, manager, logger, signal });
    rmSync(lib, { recursive: true });
    return agent;
  };

  const first = await deploy();
  const second = await deploy();
  t.match(await first.metrics(), /^quorate_tasks/m);

  // The second agent takes over the manager, although its code is gone from the disk.
  await first.close();
  t.equal(await second.client.run('one', null), 1);

  // An agent that joins with other options causes a warning that names them.
  const third = await deploy({ lease: '9s' });
  t.match(
    warnings.filter((text) => text.includes('other options')),
    [/: lease\./],
  );

  rmSync(dataDir, { recursive: true, maxRetries: 5 });
  for (const { failed } of [second, third])
    t.match(await failed, { code: 'storageWriteFailed', message: /was deleted or moved/ });
  t.equal(existsSync(dataDir), false, 'no empty cluster takes its place');
});

t.test('an agent finds its dependencies after they were moved or installed again', async (t) => {
  const dataDir = join(temporary(t), 'data');
  const [old, next] = [install(t), install(t)];
  const errors: string[] = [];
  const logger = { info() {}, warn() {}, error: (text: string) => errors.push(text) };
  const first = await start(t, old, { dataDir, logger });

  // The first agent loses its dependencies. Its metrics work once a newer copy has joined.
  rmSync(join(old, '../../node_modules'));
  const metrics = first.metrics();
  forgetAgents();
  const second = await start(t, next, { dataDir, logger, signal: AbortSignal.timeout(60_000) });
  t.match(await metrics, /^quorate_tasks/m);

  t.comment('a call arrives while npm has emptied the folder');
  const modules = join(next, '../../node_modules');
  rmSync(modules);
  mkdirSync(modules);
  await first.close();
  const client = new QuorateClient({ managers: [second.address], token: second.token });
  t.teardown(() => client.close());
  const listing = Promise.resolve(client.queues.list());

  await waitFor(
    'the failure',
    () => errors.some((text) => text.includes('HTTP server')),
    () => inspect({ listing, errors }),
  );
  rmSync(modules, { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), modules);
  await t.resolves(listing);
});

t.test('a worker has loaded its Perl programs and its Docker client when it starts', async (t) => {
  // `late` lists the files that the bundle loads on demand. The script prints whether there are
  // such files, and which of them were not loaded.
  const script = `
    const { Worker } = require('./worker.cjs');
    const options = { handlers: {}, containers: true, dockerHost: '/absent', dataDir: null };
    const worker = new Worker({ managers: ['http://127.0.0.1:1'], ...options });
    worker.start().catch(() => {});
    process.once('worker', () => worker.close().then(() => {
      const late = fs.readdirSync('.').filter((name) => /(docker|tar-stream)[.]|pl.json$/.test(name));
      console.log(late.length >= 2, late.filter((name) => !require.cache[path.resolve(name)]));
    }));`;

  const options = {
    cwd: join(packageRoot(), 'dist/lib'),
    encoding: 'utf8',
    timeout: 60_000,
  } as const;
  t.equal(spawnSync(process.execPath, ['-e', script], options).stdout, 'true []\n');
});

t.test('a client asks for its CA after the files of its package are gone', async (t) => {
  const lib = install(t);
  const copy: { QuorateClient: typeof QuorateClient } = createRequire(lib)(join(lib, 'index.cjs'));
  rmSync(lib, { recursive: true });
  const token = formatToken({
    role: 'submit',
    cluster: '0'.repeat(8),
    caFingerprint: '0'.repeat(32),
    id: 'a'.repeat(8),
    secret: 'a'.repeat(SECRET_LENGTH),
  });

  // The server only notes the attempt to connect, which shows that the client had the code for it.
  let hasConnected = false;
  const server = createServer((socket) => {
    socket.destroy();
    hasConnected = true;
    void client.close();
  }).listen(0, '127.0.0.1');
  t.teardown(() => server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;

  const client = new copy.QuorateClient({ managers: [`https://127.0.0.1:${port}`], token });
  t.teardown(() => client.close());
  await t.rejects(client.submit('one', null), /closed/);
  t.ok(hasConnected);
});

t.test('the settings of backups and retention persist until an agent changes them', async (t) => {
  const home = realpathSync(temporary(t));
  const [dataDir, backupTo] = [join(home, 'data'), join(home, 'backups')];
  const open = (manager = {}) => {
    forgetAgents();
    return start(t, join(packageRoot(), 'dist/lib'), { dataDir, manager });
  };

  // `script` is an agent without options. It takes over the manager from `old`, with the backup
  // settings that a third agent has left meanwhile.
  const old = await open({ taskRetention: '30d' });
  const script = await open();
  await (await open({ backupEvery: '1s', backupTo })).close();
  await old.close();
  await waitFor(
    'a backup by the script',
    () => existsSync(backupTo) && readdirSync(backupTo).length > 0,
  );
  await script.close();

  // A copy of the directory inherits the retention, but not the backups.
  const copy = join(home, 'copy');
  cpSync(join(dataDir, 'agent/options.json'), join(copy, 'agent/options.json'));
  t.same(new StoredFlags({}).merge(copy), { taskRetention: '30d' });

  await (await open({ backupEvery: false, taskRetention: '9d' })).close();
  t.same(new StoredFlags({}).merge(dataDir), { taskRetention: '9d' });
});

t.test('the threads of replaced handlers end, and start again when they are needed', async (t) => {
  const home = temporary(t);
  /** Starts another agent with a new version of the handler, as a reload after an edit does. */
  const edit = (version: number) => {
    const file = join(home, `${version}.mjs`);
    writeFileSync(file, `export default { version: () => ${version} };`);
    const options = { dataDir: join(home, 'data'), handlers: pathToFileURL(file) };
    return start(t, join(packageRoot(), 'dist/lib'), options);
  };

  let ended = 0;
  process.on('worker', (thread) => thread.once('exit', () => ended++));

  const first = await edit(1);
  const second = await edit(2);
  await waitFor('the end of the first thread', () => ended === 1);
  t.equal(await first.client.run('version', null), 2);

  await second.close();
  t.equal(await first.client.run('version', null), 1);
});

t.test('workers of two copies of the package handle errors and signals together', async (t) => {
  const libs = JSON.stringify([install(t), join(packageRoot(), 'dist/lib')]);
  /** Runs a process with one worker from each copy, which then executes `lastStatement`. */
  const run = (lastStatement: string) => {
    const script = `
      for (const lib of ${libs}) {
        const { Worker } = require(lib + '/worker.cjs');
        const worker = new Worker({ managers: ['http://127.0.0.1:1'], handlers: {}, dataDir: null });
        worker.start().catch(() => {});
        worker.close = async () => console.log('closed');
      }
      setImmediate(() => { ${lastStatement} });`;
    const options = { encoding: 'utf8', timeout: 60_000, killSignal: 'SIGKILL' } as const;
    return spawnSync(process.execPath, ['-e', script], options);
  };

  t.match(run('throw new Error("of the application")'), {
    status: 1,
    stderr: /of the application/,
  });
  t.match(run('process.kill(process.pid)'), { signal: 'SIGTERM', stdout: 'closed\nclosed\n' });
});

t.test(
  'a signal lets the tasks of an agent finish, unless the application handles it',
  async (t) => {
    const lib = join(packageRoot(), 'dist/lib');
    const dataDir = join(temporary(t), 'data');
    /**
     * Runs an application that begins with `prelude`. Its one task, whose id is `p` and the pid,
     * sends SIGTERM to its own process, and still uses the client during the shutdown.
     */
    const run = (prelude: string) => {
      const script = `
      let agent;
      ${prelude}
      async function signals() {
        // It returns only when the worker has begun to close.
        const { worker } = agent, { close } = worker;
        await new Promise((resolve) => {
          worker.close = (options) => (setImmediate(resolve), close.call(worker, options));
          process.kill(process.pid);
        });
        return (await agent.client.nodes.list()).length;
      }
      const handlers = { signals, echo: (value) => value };
      require('./agent.cjs').startAgent({ dataDir: process.argv[1], handlers }).then((started) => {
        agent = started;
        return agent.client.submit('signals', null, { id: 'p' + process.pid, maxAttempts: 1 });
      });`;
      const options = {
        cwd: lib,
        encoding: 'utf8',
        timeout: 60_000,
        killSignal: 'SIGKILL',
      } as const;
      return spawnSync(process.execPath, ['-e', script, dataDir], options);
    };

    const plain = run('');
    t.equal(plain.signal, 'SIGTERM');

    const withOwnHandler = run(`process.once('SIGTERM', async () => {
    console.log(await agent.client.run('echo', 'still works'));
    await agent.close();
  });`);
    t.same([withOwnHandler.status, withOwnHandler.stdout], [0, 'still works\n']);

    const { client } = await start(t, lib, { dataDir });
    for (const { pid } of [plain, withOwnHandler])
      t.equal((await client.waitFor(`p${pid}`)).state, 'succeeded');
  },
);
