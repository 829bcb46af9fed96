/** Commands in the instances of real programs and containers, over TLS. EXEC_MIB sets the size of a dump. */
import { execFileSync, spawn } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { QuorateClient } from '../../../src/client/index.ts';
import type { ExecOptions, ExecWriter } from '../../../src/client/services/exec.ts';
import type { ResponseOf } from '../../../src/protocol/http.ts';
import type { ExecProgress } from '../../../src/protocol/schemas/exec.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { tryReadFile } from '../../../src/shared/try-read.ts';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import {
  CommandSocket,
  readUntilClosed,
  startContainerCommand,
} from '../../../src/worker/executors/docker/command.ts';
import { CLI } from '../../support/command.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const DUMP_MIB = Number(process.env['EXEC_MIB'] ?? 8);
const WAIT = { timeout: '2m' };
const NO_TIMEOUT = { timeout: 0 };
const SERVICE = {
  command: ['sleep', '9999'],
  env: { GREETING: 'hello' },
  resources: { memory: '200MiB' },
  shutdownDelay: 0,
  stopTimeout: 0,
  update: { minHealthyTime: 0 },
};

/** Whether any process has this word in its command line. */
const isRunning = (word: string): boolean =>
  readdirSync('/proc').some((pid) => tryReadFile(`/proc/${pid}/cmdline`)?.includes(word));

/** A writer that accepts the next chunk only when `listener` has finished. */
const onOutput = (listener: (bytes: Uint8Array) => unknown): ExecWriter => ({
  write: async (bytes, done) => {
    await listener(bytes);
    done();
  },
});

/**
 * Starts a pipeline that creates a file in `folder` if it sees the end of its input. An interrupted
 * command must be killed before that, or it would take half an input for the whole. The pipeline
 * has no environment variable by which the worker could find it. `wasKilledBeforeEof` waits until
 * the pipeline is gone, and returns true if the file is missing.
 */
async function startReader({ services }: QuorateClient, folder: string) {
  const word = randomBytes(8).toString('hex');
  const script = `trap '' TERM HUP; cat | { cat; : > ${folder}/${word}; }`;
  const [stdin, stdout] = [new PassThrough(), new PassThrough()];
  const command = ['env', '-i', 'PATH=/bin', 'sh', '-c', script];
  const result = services.exec('a', command, { stdin, stdout });
  stdin.write('first');
  await Promise.race([once(stdout, 'data'), result]);

  const wasKilledBeforeEof = async (): Promise<boolean> => {
    await waitFor('the end of the command', () => !isRunning(word));
    return !readdirSync(folder).includes(word);
  };
  return { stdin, result, wasKilledBeforeEof };
}

/** What holds for the service `a`, whether it is a program or a container. */
async function checkCommands(t: Test, cluster: TestCluster, folder: string, uid: number) {
  const { client, local } = cluster;
  const sh = (script: string, options?: ExecOptions) =>
    client.services.exec('a', ['sh', '-c', script], options);
  await client.services.waitFor('a', WAIT);

  // Input, output and exit codes pass through. 137 means SIGKILL, and 126 or 127 a failed start.
  t.match(await sh('id -u; cat; echo $GREETING >&2; exit 7', { stdin: 'é' }), {
    exitCode: 7,
    stdout: `${uid}\né`,
    stderr: 'hello\n',
  });
  t.match(await sh('kill -KILL $$'), { exitCode: 137 });
  // The command exits after one byte, while most of its 4 MiB of input is still on the way.
  t.match(
    await sh('head -c 1', { stdin: 'x'.repeat(4 << 20) }),
    { exitCode: 0, stdout: 'x' },
    'unread input',
  );
  const missing = await client.services.exec('a', ['no-such-program']);
  t.match(
    [String(missing.exitCode), missing.stdout + missing.stderr],
    [/^12[67]$/, /no-such-program/],
  );

  // -T is also a flag of `services exec`. After `--` it must reach the shell, as $0.
  t.match(await cluster.cli('services', 'exec', 'a', '--', 'sh', '-c', 'echo $0; exit 9', '-T'), {
    code: 9,
    stdout: '-T\n',
  });

  // A shell stops its script after Ctrl-C only if the command dies of the signal.
  const call = cluster.startCli('services', 'exec', 'a', '--', 'sh', '-c', 'echo up; sleep 600');
  await waitFor('the command', () => call.stdout() !== '', call.stderr);
  call.process.kill('SIGINT');
  t.match(await call.done, { signal: 'SIGINT' });

  // A large stream goes through `cat`. If there are several managers, the leader dies halfway.
  const block = randomBytes(1 << 20);
  const [sent, received] = [createHash('sha1'), createHash('sha1')];
  async function* dump() {
    for (let index = 0; index < DUMP_MIB; index++) {
      if (index === DUMP_MIB / 2 && local.addresses.length > 1) await cluster.killLeader();
      block.writeUInt32BE(index);
      sent.update(block);
      yield block;
    }
  }

  const stdout = onOutput((bytes) => received.update(bytes));
  t.match(await sh('cat', { stdin: dump(), stdout }), { exitCode: 0 });
  t.equal(received.digest('hex'), sent.digest('hex'), 'each byte arrives once, also in a failover');
  t.same(await client.listAuditEvents({ type: 'node.lost' }), []);

  // Only a complete input reaches its end. Each kind of interruption kills the command first.
  const complete = await startReader(client, folder);
  complete.stdin.end();
  await complete.result;
  t.notOk(await complete.wasKilledBeforeEof(), 'a complete input ends');

  const broken = await startReader(client, folder);
  broken.stdin.destroy(new Error('the disk failed'));
  await t.rejects(broken.result, { message: 'the disk failed' });
  t.ok(await broken.wasKilledBeforeEof(), 'a broken input does not');

  const { id, token } = await client.tokens.create({
    name: 'team',
    role: 'execute',
    queues: ['a'],
  });
  const team = new QuorateClient({ managers: local.addresses, token });
  t.teardown(() => team.close());
  const revoked = await startReader(team, folder);
  await client.tokens.revoke(id);
  await t.rejects(revoked.result, { code: 'tokenInvalid' });
  t.ok(await revoked.wasKilledBeforeEof(), 'it ends with its token');

  const replaced = await startReader(client, folder);
  await client.services.restart('a');
  // A slow engine reports the death of the command long before that of its container.
  const end = await replaced.result.then(
    ({ exitCode }) => `${exitCode}`,
    ({ code }) => code,
  );
  t.match(end, /^(execInterrupted|137)$/);
  t.ok(await replaced.wasKilledBeforeEof(), 'it ends with its instance');
  await client.services.waitFor('a', WAIT);
}

async function checkWorkerDeath(t: Test, cluster: TestCluster, folder: string): Promise<void> {
  const reader = await startReader(cluster.client, folder);
  await cluster.killWorker('w1');
  t.ok(await reader.wasKilledBeforeEof(), 'it ends with its worker');
  await cluster.local.startWorker('w1').ready;
  await t.rejects(reader.result, { code: 'execInterrupted' });
}

/** The command has the same user, capabilities, control group and limits as its instance. */
async function checkLimits(t: Test, { client }: TestCluster): Promise<void> {
  const stop = new AbortController();
  const result = client.services.exec('a', ['sleep', '9998'], { signal: stop.signal });
  const id = (await client.services.listEndpoints('a'))[0]?.id;

  const read = async (seconds: number) => {
    const isWantedSleep = (pid: string) =>
      tryReadFile(`/proc/${pid}/cmdline`)?.startsWith(`sleep\0${seconds}\0`) &&
      tryReadFile(`/proc/${pid}/environ`)?.includes(`QUORATE_TASK_ID=${id}`);
    const pid = await waitFor(
      'the process',
      () => readdirSync('/proc').find(isWantedSleep) ?? false,
    );
    const [status, ...rest] = ['status', 'cgroup', 'limits'].map((name) =>
      readFileSync(`/proc/${pid}/${name}`, 'utf8'),
    );
    return [status?.match(/^(Uid|Gid|Groups|Cap\w+|NoNewPrivs):.*/gm), ...rest];
  };

  // The command is `sleep 9998`, and the instance is `sleep 9999`.
  t.same(await read(9998), await read(9999));
  stop.abort();
  await t.rejects(result, { name: 'AbortError' });
}

/** Output is complete even if the command exits while the end of its output is in the engine. */
async function checkSlowReader(t: Test, { client }: TestCluster): Promise<void> {
  // That happens only if the output just fits into the buffers between the command and the reader.
  // Their exact size is unknown, so try outputs from 1.4 MB to 2.7 MB.
  const sizes = Array.from({ length: 14 }, (_, index) => 1_400_000 + 100_000 * index);
  const readLate = async (size: number): Promise<number> => {
    let total = 0;
    const stdout = onOutput(async ({ length }) => {
      // The delay is the fault under test: it outlasts the time for which Docker keeps that output.
      if (total === 0) await sleep(systemClock, 4000);
      total += length;
    });
    await client.services.exec('a', ['head', '-c', String(size), '/dev/zero'], { stdout });
    return total;
  };
  t.same(await Promise.all(sizes.map(readLate)), sizes, 'a slow reader loses nothing');
}

/** Types into an interactive shell, on a terminal that script(1) provides. */
async function checkTerminal(t: Test, { local }: TestCluster): Promise<void> {
  const quorate = `${process.execPath} ${CLI} services exec a`;
  const line = `stty rows 30 cols 100; tty; ${quorate} -- sh; echo code $?; stty -a`;
  const terminal = spawn('script', ['-qec', line, '/dev/null'], {
    env: { ...process.env, ...environmentFor(local.addresses) },
  });
  t.teardown(() => void terminal.kill('SIGKILL'));
  let screen = '';
  terminal.stdout.on('data', (chunk) => {
    screen += chunk;
  });

  const type = (keys: string, expected: RegExp) => {
    terminal.stdin.write(keys);
    return waitFor(
      String(expected),
      () => expected.test(screen),
      () => screen,
    );
  };

  await type('', /\$ $/);
  await type('while :; do stty size; sleep 0.1; done\r', /30 100/);
  // Resize the terminal, whose path `tty` has printed in the first line.
  execFileSync('stty', ['-F', screen.split('\r')[0] as string, 'rows', '40']);
  await type('', /40 100/);
  // Press Ctrl-C, and leave. `stty -a` then shows `icanon` if the terminal is back in line mode.
  await type('\x03', /\$ $/);
  await type('exit 5\r', /icanon/);
  t.match(screen, /code 5.* icanon/s, 'a terminal has its size and Ctrl-C, and is restored');
}

/**
 * A worker kills a command through a *guard*, the Perl program command-guard.pl. If the worker is
 * not root, or is in a container itself, the guard cannot signal the command from the host. The
 * guard must then use the shell of the image.
 */
interface RestrictedGuard {
  readonly name: string;
  /** The command that runs the guard with the restriction. */
  readonly wrapper: string;
  /** Whether the command keeps the environment variable by which a guard can recognize it. */
  readonly keepsMarker: boolean;
}

const RESTRICTED_GUARDS: readonly RestrictedGuard[] = [
  {
    name: 'without root',
    // The capability dac_override lets the user nobody open the engine's socket.
    wrapper: 'setpriv --reuid 65534 --inh-caps +dac_override --ambient-caps +dac_override',
    // This guard can see the container's processes, so it must find the command by its session.
    keepsMarker: false,
  },
  {
    name: 'in its own pid namespace',
    wrapper: 'unshare --pid --fork --mount-proc',
    // This guard cannot see the container's processes, so it needs the marker.
    keepsMarker: true,
  },
];

/** Puts a `perl` on the PATH that runs the real Perl under `wrapper`, until the test ends. */
function wrapPerl(t: Test, folder: string, wrapper: string): void {
  const script = `#!/bin/sh\nexec ${wrapper} /usr/bin/perl "$@"`;
  writeFileSync(`${folder}/perl`, script, { mode: 0o755 });

  const { PATH } = process.env;
  process.env['PATH'] = `${folder}:${PATH}`;
  t.teardown(() => {
    process.env['PATH'] = PATH;
  });
}

/** Starts and kills a command as a worker would, but from this process. */
async function checkRestrictedGuard(
  t: Test,
  engine: PrivateEngine,
  folder: string,
  guard: RestrictedGuard,
): Promise<void> {
  const docker = new DockerClient(engine.socket);
  t.teardown(() => docker.close());
  const container = engine.docker('ps', '-q', '--no-trunc');
  wrapPerl(t, folder, guard.wrapper);

  // The pipeline prints a line when it starts, and creates the file `end` if its input ends.
  const pipeline = `cat | { echo; cat; : > ${folder}/end; }`;
  // `env --` keeps the environment, and `env -i` clears it.
  const command = ['env', guard.keepsMarker ? '--' : '-i', '/bin/sh', '-c', pipeline];
  const stdout = new PassThrough();
  const output = { bufferedBytes: 0, write: () => stdout.write('.') };
  const running = await startContainerCommand(
    docker,
    container,
    { command, terminal: null },
    output,
    systemClock,
  );
  await once(stdout, 'data');

  running.kill();
  t.equal(await running.exited, 137, guard.wrapper);
  await waitFor('the end of the pipeline', () => !isRunning(`${folder}/end`));
  t.notOk(readdirSync(folder).includes('end'), 'the pipeline never saw the end of its input');
}

/** A command also works through the HTTP API of a follower. */
async function checkFollower(t: Test, cluster: TestCluster): Promise<void> {
  const { client, local } = cluster;
  await client.services.waitFor('a', WAIT);
  const leader = local.addressOf(await local.leader());
  const follower = local.addresses.find((address) => address !== leader);
  const headers = { 'content-type': 'application/json' };
  const post = async (path: string, body: object) => {
    const request = { method: 'POST', headers, body: JSON.stringify(body) };
    return (await cluster.fetch(follower + path, request)).json();
  };

  const { id, instanceId } = (await post('/v1/services/a/exec', {
    command: ['cat'],
  })) as ResponseOf<'createExec'>;
  const step = { instanceId, stdin: { from: 0, data: btoa('hi'), end: true }, outputFrom: 0 };
  const read = async () => ((await post(`/v1/execs/${id}`, step)) as ExecProgress).output[0];
  t.same(await waitFor('output', read), { stream: 'stdout', data: btoa('hi') }, 'via a follower');
}

/** Creates a temporary folder that other users can enter. */
function openFolder(t: Test, mode = 0o777): string {
  const folder = temporary(t);
  chmodSync(folder, mode);
  return folder;
}

t.test(
  'programs',
  { ...NO_TIMEOUT, skip: process.platform !== 'linux' && 'needs /proc' },
  async (t) => {
    // Under root, the programs run as the user nobody.
    const uid = process.getuid?.() || 65534;
    const folder = openFolder(t);
    const cluster = await TestCluster.start(t, {
      workers: ['w1'],
      workerArgs: [
        '--allow-service-exec',
        '--exec-user',
        String(uid),
        '--volumes',
        openFolder(t, 0o755),
      ],
    });
    await cluster.client.services.upsert('a', { ...SERVICE, volumes: [{ name: 'a' }] });

    await checkFollower(t, cluster);
    await checkCommands(t, cluster, folder, uid);
    await checkLimits(t, cluster);
    await checkWorkerDeath(t, cluster, folder);
  },
);

t.test('containers', { ...NO_TIMEOUT, skip: PrivateEngine.missing() ?? false }, async (t) => {
  const folder = openFolder(t);
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--allow-service-exec', '--docker-host', engine.socket],
  });
  const { client } = cluster;
  await client.services.upsert('a', {
    ...SERVICE,
    image: IMAGE,
    user: '1000',
    volumes: [{ name: 'a', target: '/data' }],
    ulimits: { nofile: 900 },
    mounts: [
      { source: folder, target: folder, shared: true },
      { source: '/bin/stty', target: '/bin/stty', readOnly: true },
    ],
  });

  // The subtests share the service, and the first subtest waits until the service is ready.
  await t.test('input, output and interruptions', NO_TIMEOUT, (t) =>
    checkCommands(t, cluster, folder, 1000),
  );
  await t.test('a command has the limits of its instance', NO_TIMEOUT, (t) =>
    checkLimits(t, cluster),
  );
  await t.test('a slow reader', NO_TIMEOUT, (t) => checkSlowReader(t, cluster));
  await t.test('an interactive shell', NO_TIMEOUT, (t) => checkTerminal(t, cluster));
  for (const guard of RESTRICTED_GUARDS)
    await t.test(`a guard ${guard.name} kills a command`, NO_TIMEOUT, (t) =>
      checkRestrictedGuard(t, engine, folder, guard),
    );
  await t.test('the worker dies and restarts', NO_TIMEOUT, (t) =>
    checkWorkerDeath(t, cluster, folder),
  );
  await t.test('the restarted worker runs commands in the old container', NO_TIMEOUT, async (t) => {
    const adopted = await waitFor('the adopted container', () =>
      client.services.exec('a', ['id', '-u']).catch(() => null),
    );
    t.equal(adopted.stdout, '1000\n');
  });
});

// Under systemd, a new daemon answers on the same socket, so no request to the engine fails.
for (const isSocketActivated of [false, true]) {
  const name = `a command fails if the engine ${isSocketActivated ? 'restarts' : 'dies'}`;

  t.test(name, { ...NO_TIMEOUT, skip: PrivateEngine.missing() ?? false }, async (t) => {
    const engine = await PrivateEngine.start({ isSocketActivated, hasLiveRestore: true });
    t.teardown(() => engine.close());
    const docker = new DockerClient(engine.socket);
    t.teardown(() => docker.close());
    const container = engine.docker('run', '-d', '--network', 'none', IMAGE, 'sleep', '9999');

    /** Resolves when the script has printed its first line. */
    const startScript = async (script: string) => {
      const stdout = new PassThrough();
      const output = { bufferedBytes: 0, write: () => stdout.write('.') };
      const spec = { command: ['sh', '-c', script], terminal: null };
      const running = await startContainerCommand(docker, container, spec, output, systemClock);
      await once(stdout, 'data');
      return running;
    };

    // Like a restore, this command is receiving its input when the engine dies.
    const restore = await startScript('echo; cat > /dev/null');
    let isFeeding = true;
    const feed = (): void => {
      if (isFeeding) restore.write(Buffer.alloc(1 << 16), () => void setImmediate(feed));
    };
    feed();

    // Like a dump, this command has written only a part of its output by then.
    const dump = await startScript('echo; read line; echo the rest');
    const endless = await startScript('echo; sleep 9999');

    const failures = Object.entries({ restore, dump, endless }).map(([what, { exited }]) =>
      t.rejects(exited, { message: /container engine|No such exec/ }, what),
    );
    await engine.end('SIGKILL');
    await Promise.all(failures);
    isFeeding = false;
  });
}

t.test('output is complete if the engine closes with input unread', async (t) => {
  const path = join(temporary(t), 'engine');
  const server = createServer({ pauseOnConnect: true }).listen(path);
  t.teardown(() => server.close());
  const socket = connect({ path, allowHalfOpen: true });
  const [engine] = await once(server, 'connection');

  await new Promise((resolve) => socket.write('unread', resolve));
  engine.write('output');
  await once(socket, 'readable');
  engine.destroy();

  t.match(await once(socket, 'error'), [{ code: 'ECONNRESET' }]);
  t.equal(await text(readUntilClosed(socket)), 'output');
});

t.test('output is complete if input is written after the engine has closed', async (t) => {
  const path = join(temporary(t), 'engine');
  const server = createServer().listen(path);
  t.teardown(() => server.close());

  // Node.js writes a single chunk and a series of chunks in different ways.
  for (const chunks of [['late'], ['too', 'late']]) {
    const socket = new CommandSocket().connect(path);
    t.teardown(() => socket.destroy());
    const [[engine]] = await Promise.all([once(server, 'connection'), once(socket, 'connect')]);
    const output = text(readUntilClosed(socket));

    // These steps are synchronous, so the write fails before any output has been read.
    engine.write('output');
    engine.destroy();
    socket.cork();
    for (const chunk of chunks) socket.write(chunk);
    socket.end();

    t.equal(await output, 'output');
  }
});
