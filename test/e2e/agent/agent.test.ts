/** `quorate agent` and `quorate-cluster/agent`, and the commands of docs/operations/agent.md. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { type AgentAccess, readAccess } from '../../../src/agent/files.ts';
import { type AgentOptions, startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { getSocketPath } from '../../../src/client/transport/unix-socket.ts';
import { QuorateClient, type TaskRequest, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { skipIfDefaultPortsAreTaken } from '../../support/default-ports.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { sdkContract } from '../../support/sdk/contract.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

/** The id of a token, which has the form quorate_ROLE_CLUSTER_ID_SECRET. */
const idOf = (token: string): string => token.split('_')[3] as string;

function connect(t: Test, { address, token }: AgentAccess, options = {}): QuorateClient {
  const client = new QuorateClient({ managers: [address], token, ...options });
  t.teardown(() => client.close());
  return client;
}

/**
 * Starts agent-app.ts, which embeds an agent and prints its events. Its handler `blocks` blocks
 * until a file exists, and returns how often `onBlocked` was called. `hangs` hangs in its first
 * attempt. `steps` stores its pid, and waits for the signal `go`.
 */
function startApp(t: Test, options: AgentOptions) {
  const file = join(import.meta.dirname, 'agent-app.ts');
  const child = spawn(process.execPath, [file, JSON.stringify(options)]);
  const exited = once(child, 'close');

  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      output += text;
    });

  const kill = (signal: NodeJS.Signals = 'SIGKILL') => {
    child.kill(signal);
    return exited;
  };
  t.teardown(() => kill());
  const untilPrinted = (pattern: RegExp) =>
    waitFor(
      String(pattern),
      () => pattern.test(output),
      () => output,
    );
  return { child, exited, kill, untilPrinted, ready: () => untilPrinted(/^ready$/m) };
}

/** The TCP ports on which a process listens (proc(5)). */
function getListeningPorts(pid: number | undefined): number[] {
  const open = readdirSync(`/proc/${pid}/fd`).map((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`);
    } catch {
      return 'closed meanwhile';
    }
  });

  // Field 1 is the local address, field 3 the state (0A is LISTEN), and field 9 the socket's inode.
  return ['/proc/net/tcp', '/proc/net/tcp6']
    .filter(existsSync)
    .flatMap((table) => readFileSync(table, 'utf8').split('\n'))
    .map((line) => line.trim().split(/\s+/))
    .filter((fields) => fields[3] === '0A' && open.includes(`socket:[${fields[9]}]`))
    .map((fields) => Number.parseInt(fields[1]?.split(':')[1] ?? '', 16));
}

/** Submits one task after another, through whichever agent of `dataDirs` responds. */
function startLoad(t: Test, dataDirs: readonly string[], run: TaskRequest['run']) {
  const acknowledged: string[] = [];
  let isStopped = false;
  const submit = async (): Promise<void> => {
    for (let round = 0; !isStopped; round++) {
      const access = readAccess(dataDirs[round % dataDirs.length] as string) as AgentAccess;
      const client = connect(t, access, { requestTimeout: '1s' });
      try {
        while (!isStopped) {
          const id = `load-${acknowledged.length}`;
          await client.submit({ id, run, maxAttempts: 10, backoff: { delay: 0 } });
          acknowledged.push(id);
          // Keeps a short backlog. Without a timeout, the wait would last until the old address is back.
          await client.waitFor(acknowledged.at(-4) ?? id, { timeout: '2s' });
        }
      } catch {
        // The agent is down, or has moved. The same id is submitted again.
        await client.close();
      }
    }
  };

  const running = submit();
  const stop = () => {
    isStopped = true;
    return running;
  };
  t.teardown(stop);

  return {
    progress() {
      const target = acknowledged.length + 8;
      return waitFor('more tasks', () => acknowledged.length >= target);
    },
    /** Stops, and returns the acknowledged tasks that did not succeed exactly once. */
    async findFaults(client: QuorateClient): Promise<string[]> {
      await stop();
      const faults: string[] = [];
      for (const id of acknowledged) {
        const { attempts } = await client.waitFor(id);
        if (attempts.filter(({ outcome }) => outcome === 'succeeded').length !== 1) faults.push(id);
      }
      return faults;
    },
  };
}

const untilThreeVote = (client: QuorateClient) =>
  waitFor('three voters', async () => {
    const managers = await client.managers.list();
    return managers.filter(({ role }) => role === 'leader' || role === 'follower').length === 3;
  });

/** Three loopback addresses of this process alone, so that the default peer ports are free too. */
async function allocateAddresses(): Promise<string[]> {
  const port = await freePort(new Set(), null);
  return [1, 2, 3].map((host) => `127.${process.pid % 250}.1.${host}:${port}`);
}

t.test('the contract of the SDK holds on an embedded agent', async (t) => {
  // Longer than the path of a socket may be.
  const dataDir = join(temporary(t), 'x'.repeat(120));
  const agent = await startAgent({ dataDir, logger: silentLogger });
  t.teardown(() => agent.close());

  let workers = 0;
  await sdkContract(t, {
    createClient: (options) => (options === undefined ? agent.client : connect(t, agent, options)),
    async startWorker(options) {
      const worker = new Worker({
        managers: [agent.address],
        token: agent.token,
        nodeId: `n${++workers}`,
        dataDir: null,
        logger: silentLogger,
        ...options,
      });
      t.teardown(() => worker.close());
      await worker.start();
      return worker;
    },
    wait: (promise) => promise,
  });
});

t.test('every end of an embedded agent frees its directory', async (t) => {
  const dataDir = temporary(t);
  const options = { dataDir, logger: silentLogger, handlers: { double: (n: number) => 2 * n } };

  // Each of these failed starts must leave the directory free for the next.
  const abort = new AbortController();
  const aborted = startAgent({ ...options, signal: abort.signal });
  abort.abort(new Error('not now'));
  await t.rejects(aborted, { message: 'not now' });

  await t.rejects(startAgent({ ...options, manager: { lease: '1' } }), { code: 'invalidConfig' });
  await t.rejects(startAgent({ ...options, manager: { insecure: true } }), /unknown option/);
  const missing = new URL('./missing.js', import.meta.url);
  await t.rejects(startAgent({ dataDir, handlers: missing, logger: silentLogger }), {
    code: 'invalidConfig',
  });

  // So must a close, which may be called several times.
  const { client, close, token } = await startAgent(options);
  t.equal(await client.run('double', 21, { id: 'kept' }), 42);
  await Promise.all([close(), close()]);
  await close();
  await t.rejects(client.getTask('kept'), { code: 'shuttingDown' });

  const again = await startAgent(options);
  t.same([again.token, (await again.client.getTask('kept')).state], [token, 'succeeded']);

  const other = await again.client.tokens.create({ name: 'other', role: 'admin' });
  await again.client.tokens.revoke(idOf(token));
  await again.close();

  const renewed = await startAgent(options);
  t.teardown(() => renewed.close());
  t.notOk([token, other.token].includes(renewed.token), 'a revoked token is replaced');
  t.equal(await renewed.client.run('double', 1), 2);
});

t.test('an embedded agent works without HTTP until another process calls it', async (t) => {
  const threads: unknown[] = [];
  const onThread = (thread: unknown) => threads.push(thread);
  process.on('worker', onThread);
  t.teardown(() => process.off('worker', onThread));
  const leaseMs = 1500;
  const agent = await startAgent({
    dataDir: temporary(t),
    logger: silentLogger,
    manager: { lease: `${leaseMs}ms`, workerHeartbeat: '200ms' },
    handlers: {
      blocks: (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms),
    },
  });
  t.teardown(() => agent.close());
  const { client, token } = agent;

  // The HTTP server replaces the socket when it starts.
  const readSocket = () => statSync(getSocketPath(agent.address) as string).ino;
  const socket = readSocket();

  await client.run('blocks', 2 * leaseMs);

  await client.tokens.revoke(idOf(token));
  await waitFor('a new token', () => agent.token !== token);
  await client.run('blocks', 0);

  const metrics = await agent.metrics();
  t.match(metrics, /^quorate_nodes_lost_total 0$/m, 'a blocked handler loses no node');
  t.match(metrics, /^quorate_task_run_duration_seconds_count\{handler="blocks"\} 2$/m);
  t.match(metrics, /^quorate_http_connections 0$/m);
  t.notOk(/^(process|nodejs)_/m.test(metrics), "the metrics of the process are the application's");
  // There is one extra thread and still the first socket, until a client connects from outside.
  t.same([threads.length, readSocket()], [1, socket]);

  t.equal((await connect(t, agent).nodes.list()).length, 1);
  t.not(readSocket(), socket);
});

t.test('an agent refuses to create a cluster if that looks like a mistake', async (t) => {
  const dataDir = temporary(t);
  const [a, b, c] = await allocateAddresses();
  const start = (options: Partial<AgentOptions>) =>
    startAgent({ dataDir, name: 'a', logger: silentLogger, ...options });
  const token = (role: string) => `quorate_${role}_00000000_00000000_${'0'.repeat(40)}`;

  await t.rejects(start({ initialCluster: `a=${a},b=${b},c=${c}` }), /quorate init/);
  await t.rejects(start({ token: token('admin') }), /give --initial-cluster/);
  await t.rejects(start({ token: token('manager') }), /role admin/);

  const foreign = temporary(t);
  writeFileSync(join(foreign, 'notes.txt'), '');
  await t.rejects(start({ dataDir: foreign }), { code: 'storageOpenFailed' });
  t.same(readdirSync(foreign), ['notes.txt']);
});

t.test('an embedded agent opens no port, and leaves the process to its owner', async (t) => {
  const terminal = new Terminal(t);
  const dataDir = join(terminal.home, 'data');
  const options = { dataDir, worker: { maxBlock: '1s' } };
  let app = startApp(t, options);
  await app.ready();
  t.same(getListeningPorts(app.child.pid), []);
  const client = connect(t, readAccess(dataDir) as AgentAccess);

  t.comment('commands and the dashboard');
  t.match(await terminal.run('quorate status --managers data'), /1 ready/);
  await terminal.run('quorate login ./data');
  t.match(await terminal.run('quorate backup backup-file --json'), /backup-file/);
  const page = new URL((await terminal.run('quorate dashboard')).split('\n')[0] as string);
  t.match(await (await fetch(page)).text(), /<title>/);

  t.comment('a handler blocks');
  const { term } = await client.cluster.getLeader();
  const go = join(terminal.home, 'go');
  const blocked = client.run('blocks', go, { maxAttempts: 1 });
  await app.untilPrinted(/^blocked 1$/m);
  await client.submit('echo', 1, { id: 'meanwhile' });
  writeFileSync(go, '');
  t.same([await blocked, (await client.cluster.getLeader()).term], [1, term]);

  t.comment('the disk fails');
  // With a limit of one byte for each file, every write of the manager fails.
  const limitFiles = (size: string) =>
    execFileSync('prlimit', [`--pid=${app.child.pid}`, `--fsize=${size}:`]);
  limitFiles('1');
  const unanswered = client.submit('echo', 2);
  await app.untilPrinted(/^failed storageWriteFailed, exit code undefined$/m);
  limitFiles('unlimited');
  // A line on stdin makes the application start its agent again.
  app.child.stdin.write('\n');
  t.equal((await client.waitFor((await unanswered).id)).state, 'succeeded');

  t.comment('quorate agent cannot join, and work resumes after SIGTERM and SIGKILL');
  const { pid } = app.child;
  await client.submit('steps', null, { id: 'stepped' });
  await waitFor('the wait', async () => (await client.listCheckpoints('stepped')).length === 2);
  const command = 'quorate agent --data-dir data --allow handlers';
  await t.rejects(terminal.run(command), /is in use by another agent/);

  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    const begun = join(terminal.home, signal);
    const { id } = await client.submit('hangs', begun, { backoff: { delay: 0 } });
    await waitFor('the handler', () => existsSync(begun));
    // The second SIGTERM ends the wait for the handler.
    const again = setInterval(() => app.child.kill(signal), 100);
    t.same(await app.kill(signal), [null, signal]);
    clearInterval(again);
    app = startApp(t, options);
    t.equal((await client.waitFor(id)).state, 'succeeded');
  }
  t.equal((await client.nodes.list()).length, 1);

  await terminal.run('quorate signal stepped go 7 --managers data');
  t.same((await client.waitFor('stepped')).result?.value, [pid, 7], 'a step outlives its process');
});

t.test('three embedded copies survive kill -9 of each in turn', async (t) => {
  const terminal = new Terminal(t);
  const addresses = await allocateAddresses();
  await terminal.run('quorate init --data-dir a0 --out admin-token');
  const token = readFileSync(join(terminal.home, 'admin-token'), 'utf8');
  const initialCluster = addresses.map((address, index) => `a${index}=${address}`);
  const dataDirs = [0, 1, 2].map((index) => join(terminal.home, `a${index}`));
  const start = (index: number, credentials = {}) =>
    startApp(t, {
      dataDir: dataDirs[index] as string,
      name: `a${index}`,
      initialCluster,
      manager: { lease: '2s', workerHeartbeat: '400ms' },
      ...credentials,
    });

  const apps = [0, 1, 2].map((index) => start(index, { token }));
  await Promise.all(apps.map(({ ready }) => ready()));
  const client = connect(t, readAccess(dataDirs[0] as string) as AgentAccess);
  await untilThreeVote(client);

  // From here on, each copy has only its own token.
  await client.tokens.revoke(idOf(token));
  const load = startLoad(t, dataDirs, { type: 'handler', name: 'echo', input: 1 });
  for (const [index, app] of apps.entries()) {
    await load.progress();
    await app.kill();
    await load.progress();
    await start(index).ready();
  }

  t.same(await load.findFaults(client), []);
  const nodes = await client.nodes.list();
  t.same(nodes.map(({ id }) => id).sort(), ['a0', 'a1', 'a2']);
});

/** Starts `quorate agent`. Returns a function that sends a signal, and waits for the end. */
async function startCommand(terminal: Terminal, flags: string) {
  const { pid } = JSON.parse(await terminal.run(`quorate agent --data-dir data --json ${flags}`));
  return (signal: string) => {
    process.kill(pid, signal);
    return waitFor('the end of the agent', () => !existsSync(`/proc/${pid}`));
  };
}

t.test('commands wait for an agent that starts, and the last node stops at once', async (t) => {
  const terminal = new Terminal(t, { QUORATE_EXEC_USER: '' });
  const port = await freePort(new Set(), null);
  const starting = startCommand(terminal, `--listen 127.0.0.1:${port} --drain-timeout 1h`);

  const registry = join(terminal.home, '.config/quorate/agents');
  await waitFor('its registration', () => existsSync(registry) && readdirSync(registry).length > 0);
  t.equal(await terminal.run('quorate run -- echo hello'), 'hello\n');
  const stop = await starting;

  const access = readAccess(join(terminal.home, 'data')) as AgentAccess;
  const client = connect(t, access);
  // A node that runs only handlers cannot take an instance.
  const { address, token } = access;
  const other = new Worker({
    managers: [address],
    token,
    nodeId: 'other',
    dataDir: null,
    logger: silentLogger,
    handlers: {},
  });
  t.teardown(() => other.close());
  await other.start();

  // If the stop waited for this instance to move, it would take an hour.
  const web = {
    command: ['sleep', '3600'],
    ports: ['http'],
    shutdownDelay: '1h',
    update: { minHealthyTime: 0 },
    healthCheck: { command: ['true'] },
  };
  await client.apply({ services: { web } });
  await client.services.waitFor('web', { timeout: WAIT_MS });

  const { id } = await client.submit({ run: { type: 'exec', argv: ['sleep', '2'] } });
  // A task that is only assigned may not have reached the worker, which would then release it.
  await waitFor('the start of the task', async () =>
    ['running', 'succeeded'].includes((await client.getTask(id)).state),
  );

  await stop('SIGTERM');
  t.strictSame(readdirSync(registry), []);

  await startCommand(terminal, `--listen 127.0.0.1:${port}`);
  const { attempts } = await client.getTask(id);
  t.strictSame(
    attempts.map(({ outcome }) => outcome),
    ['succeeded'],
    'tasks are still drained',
  );
  // Not `services.waitFor`: the drain may have added an instance, which then takes an hour to stop.
  await waitFor('a healthy instance', async () =>
    (await client.services.get('web')).instances.some(({ state }) => state === 'healthy'),
  );
});

t.test(
  'the programs of an agent that is root can use volumes, but not its data',
  { skip: process.getuid?.() !== 0 && 'needs root' },
  async (t) => {
    const terminal = new Terminal(t, { QUORATE_EXEC_USER: '' });
    chmodSync(terminal.home, 0o755);
    const flags = `--listen 127.0.0.1:${await freePort(new Set(), null)}`;
    const run = (script: string) => terminal.run(`quorate run --volume files -- sh -c '${script}'`);

    let stop = await startCommand(terminal, flags);
    await run('echo kept > $QUORATE_VOLUME_FILES/note');
    t.equal(await run(`cd ${terminal.home} && ! cd data && echo closed`), 'closed\n');
    await stop('SIGTERM');

    stop = await startCommand(terminal, `${flags} --allow handlers`);
    t.equal(existsSync(join(terminal.home, 'data/volumes')), false, 'other flags do not move them');
    await stop('SIGTERM');

    await startCommand(terminal, flags);
    t.equal(await run('cat $QUORATE_VOLUME_FILES/note'), 'kept\n');
  },
);

t.test(
  'containers outlive a restart of the systemd unit, but not its stop',
  { skip: PrivateEngine.missing() ?? false },
  async (t) => {
    const unit = readFileSync(join(packageRoot(), 'deploy/systemd/quorate-agent.service'), 'utf8');
    const signalOf = (name: string) => new RegExp(`^${name}=(.+)$`, 'm').exec(unit)?.[1] as string;

    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    const terminal = new Terminal(t, { QUORATE_EXEC_USER: '' });
    const flags = `--listen 127.0.0.1:${await freePort(new Set(), null)} --docker-host ${engine.socket}`;
    let stop = await startCommand(terminal, flags);
    const client = connect(t, readAccess(join(terminal.home, 'data')) as AgentAccess);

    const web = {
      image: IMAGE,
      command: ['sleep', '3600'],
      network: 'none',
      stopTimeout: '1s',
      update: { minHealthyTime: 0 },
    };
    await client.apply({ services: { web } });
    await client.services.waitFor('web', { timeout: WAIT_MS });
    const container = engine.docker('ps', '-q');
    t.match(container, /^\w+\s*$/);

    for (const signal of [signalOf('RestartKillSignal'), 'SIGKILL']) {
      await stop(signal);
      t.equal(engine.docker('ps', '-q'), container, `it runs after ${signal}`);
      stop = await startCommand(terminal, flags);
      await terminal.run('quorate run -- true');
      await client.services.waitFor('web', { timeout: WAIT_MS });
      t.equal(engine.docker('ps', '-aq'), container, 'it is adopted');
    }

    await stop(signalOf('KillSignal'));
    t.equal(engine.docker('ps', '-aq'), '');
  },
);

t.test(
  'docs/operations/agent.md grows one agent on loopback to three with TLS, under load',
  async (t) => {
    const addresses = await allocateAddresses();
    const port = Number(addresses[0]?.split(':')[1]);
    const terminal = new Terminal(t, { QUORATE_EXEC_USER: '' });
    // The page's commands, with local directories and addresses.
    const commands = BLOCKS.filter(
      ({ page, language }) => page === 'docs/operations/agent.md' && language === 'sh',
    )
      .flatMap(({ text }) => text.trim().split('\n'))
      .map((line) =>
        line
          .replace(/--name (\w+) --data-dir \S+/, '--name $1 --data-dir $1')
          .replace(/10\.0\.0\.(\d):7101/g, (_, host) => addresses[host - 1] as string),
      );
    const [first = '', hello = '', ...growing] = commands;

    const dataDir = join(terminal.home, 'a1');
    const { pid } = JSON.parse(await terminal.run(`${first} --listen 127.0.0.1:${port} --json`));
    t.equal(await terminal.run(hello), 'hello\n');

    t.comment('it is safe by default');
    t.same(getListeningPorts(pid), [port]);
    t.equal((await fetch(`http://127.0.0.1:${port}/v1/tasks`)).status, 401);
    t.same(
      ['', 'agent', 'agent/token'].map((path) => statSync(join(dataDir, path)).mode & 0o777),
      [0o700, 0o700, 0o600],
    );
    t.not(await terminal.run('quorate run -- id -u'), '0\n');
    if (process.getuid?.() === 0)
      await t.rejects(terminal.run(`${first} --exec-user root`), /no programs as root/);
    else t.pass('programs as root are refused', { skip: 'needs root' });

    t.comment('it grows');
    const load = startLoad(t, [dataDir], { type: 'exec', argv: ['true'] });
    await terminal.run('quorate submit --id waits --delay 1h -- true');
    await load.progress();

    await terminal.stop();
    const skip = await skipIfDefaultPortsAreTaken();
    await t.test('a command says how to start the stopped agent', { skip }, async (t) => {
      await t.rejects(
        terminal.run('quorate nodes --request-timeout 100ms'),
        /quorate agent --data-dir/,
      );
    });

    for (const command of growing) {
      await terminal.run(command);
      await load.progress();
    }

    const access = readAccess(dataDir) as AgentAccess;
    t.equal(access.address, `https://${addresses[0]}`);
    const client = connect(t, access);
    await untilThreeVote(client);
    t.match(await terminal.run('quorate managers'), /a3 .*follower/);
    t.same(await load.findFaults(client), []);
    t.equal((await client.getTask('waits')).state, 'pending');
  },
);
