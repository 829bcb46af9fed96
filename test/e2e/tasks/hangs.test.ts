/**
 * Handlers that hang in a native call, in a program or at a breakpoint (hanging-app.ts). Several
 * tests show that a worker survives, so their programs take real time. A slow machine only makes
 * those blocks longer.
 */
import { spawn, spawnSync } from 'node:child_process';
import { on, once } from 'node:events';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { WebSocket } from 'ws';
import type { Alert } from '../../../src/model/alert.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { tryReadFile } from '../../../src/shared/try-read.ts';
import { isAlive, readProcessKey } from '../../../src/worker/resources/processes.ts';
import { CLI } from '../../support/command.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { packageRoot } from '../../support/package-root.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const APP = join(import.meta.dirname, 'hanging-app.ts');
const SHORT = { timeout: 500, stopTimeout: 100, maxAttempts: 1 };
const LONG = { timeout: '1h', maxAttempts: 1 };
/** Twice as long as a native call can last under `SHORT`, or under the application's `maxBlock`. */
const TOO_LONG_SECONDS = 4;
const HUNG = /a native call.* has blocked the worker's main loop.* timeout, or maxBlock/;

function startApp(t: Test, [command = '', ...args]: string[], env: Record<string, string> = {}) {
  const child = spawn(command, args, { cwd: temporary(t), env: { ...process.env, ...env } });
  t.teardown(() => void child.kill('SIGKILL'));

  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      output += text;
    });
  const getOutput = () => output;
  const untilPrinted = (pattern: RegExp) =>
    waitFor(String(pattern), () => pattern.exec(output), getOutput);
  const untilEnded = () => waitFor('its end', () => child.signalCode ?? child.exitCode, getOutput);
  return { child, getOutput, untilPrinted, untilEnded };
}

/** Starts a cluster whose only worker is this command. */
async function start(t: Test, command = [process.execPath, APP], ready = /^ready$/m) {
  const plainText = 'the application has no token';
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [], plainText });
  const app = startApp(t, command, environmentFor(local.addresses));
  await app.untilPrinted(ready);

  const waitForEnd = (id: string) => client.waitFor(id, { timeout: WAIT_MS });
  return { client, app, waitForEnd };
}

/** A program that runs until `release` is called, or until the test has ended. */
function createProgram(t: Test) {
  const file = join(temporary(t), 'pid');
  const readPid = () => tryReadFile(file)?.trim();
  return {
    command: `sh -c 'echo $$ > ${file}; while [ -e ${file} ]; do sleep 0.05; done'`,
    /** A command that waits until the program has started. */
    awaitStart: `until [ -s ${file} ]; do sleep 0.05; done`,
    untilStarted: () => waitFor('the program', () => readPid() || null),
    release: () => rmSync(file),
  };
}

t.test('a native call that outlasts its timeout ends the worker, and the attempt', async (t) => {
  const { client, app, waitForEnd } = await start(t);
  // The limit of a handler that has ended must not protect the next handler.
  await client.run('execSync', 'true', LONG);

  const { id } = await client.submit('execSync', createProgram(t).command, SHORT);

  t.equal(await app.untilEnded(), 'SIGKILL');
  await app.untilPrinted(HUNG);
  t.match(await waitForEnd(id), { state: 'failed', attempts: [{ outcome: 'lost' }] });
});

const hasPython = spawnSync('python3', ['--version']).status === 0;

t.test(
  'a handler in another process does not protect a native call',
  { skip: !hasPython && 'needs python3' },
  async (t) => {
    const file = join(temporary(t), 'tasks.py');
    const code = 'import os, quorate\n@quorate.handler\ndef system(line, _): os.system(line)\n';
    writeFileSync(file, code);
    const { client, app } = await start(t, [process.execPath, APP, pathToFileURL(file).href]);
    const beside = createProgram(t);
    await client.submit('system', beside.command);
    await beside.untilStarted();

    await client.submit('execSync', createProgram(t).command, SHORT);

    t.equal(await app.untilEnded(), 'SIGKILL');
  },
);

const UNSHARE = ['unshare', '--map-root-user', '--pid', '--kill-child'];
const hasNamespaces = spawnSync('env', [...UNSHARE, 'true']).status === 0;

t.test(
  'maxBlock ends a worker that is the first process of a container',
  { skip: !hasNamespaces && 'needs namespaces' },
  async (t) => {
    const { client, app } = await start(t, [...UNSHARE, process.execPath, APP]);

    await client.submit('execSync', createProgram(t).command);

    t.equal(await app.untilEnded(), 1);
    await app.untilPrinted(HUNG);
  },
);

t.test('a long native call within its timeout is safe beside a shorter timeout', async (t) => {
  const { client, app, waitForEnd } = await start(t);
  const beside = createProgram(t);
  await client.submit('spawn', beside.command, SHORT);
  await beside.untilStarted();

  const { id } = await client.submit('execSync', `sleep ${TOO_LONG_SECONDS}`, LONG);

  t.match(await waitForEnd(id), { state: 'succeeded' });
  t.notMatch(app.getOutput(), HUNG);
});

t.test('the application may block while no handler is running', async (t) => {
  const { client, app } = await start(t);
  await client.run('execSync', 'true');
  const file = join(temporary(t), 'done');

  app.child.stdin.write(`sleep ${TOO_LONG_SECONDS}; touch ${file}`);
  await waitFor('the end of the block', () => existsSync(file));

  t.equal(await client.run('execSync', 'true', { startDeadline: Date.now() + WAIT_MS }), null);
  t.notMatch(app.getOutput(), HUNG);
});

t.test('the time for which a worker was frozen does not count', async (t) => {
  const { client, app, waitForEnd } = await start(t);
  const program = createProgram(t);
  const options = { timeout: '7s', stopTimeout: 0, maxAttempts: 1 };
  const { id } = await client.submit('execSync', program.command, options);
  await program.untilStarted();
  await waitFor('the block', async () => (await client.nodes.list())[0]?.busyMs || null);

  app.child.kill('SIGSTOP');
  await sleep(systemClock, 8000);
  app.child.kill('SIGCONT');
  // The connection thread gets the time to judge the block.
  await sleep(systemClock, 300);
  program.release();

  await waitForEnd(id);
  await client.run('execSync', 'true', { startDeadline: Date.now() + WAIT_MS });
  t.notMatch(app.getOutput(), HUNG);
});

t.test('an application that embeds an agent is told, and lives on', async (t) => {
  const program = createProgram(t);
  const app = startApp(t, [process.execPath, APP, '--agent', program.command]);

  await app.untilPrinted(HUNG);
  program.release();

  await app.untilPrinted(/returned/);
  t.match(app.getOutput(), /no task can run until that call returns/);
});

t.test('with --inspect, neither a breakpoint nor a native call ends the worker', async (t) => {
  const { client, app, waitForEnd } = await start(t, [process.execPath, '--inspect=0', APP]);
  const [url] = await app.untilPrinted(/ws:\S+/);
  const socket = new WebSocket(url);
  t.teardown(() => socket.terminate());
  await once(socket, 'open');
  const messages = on(socket, 'message', { signal: AbortSignal.timeout(WAIT_MS) });
  const receive = async (text: string) => {
    while (!String((await messages.next()).value).includes(text));
  };
  socket.send('{"id":1,"method":"Debugger.enable"}');
  await receive('"debuggerId"');

  const paused = await client.submit('breakpoint', null, SHORT);
  await receive('"Debugger.paused"');
  await sleep(systemClock, TOO_LONG_SECONDS * 1000);
  socket.send('{"id":2,"method":"Debugger.resume"}');
  await waitForEnd(paused.id);
  t.notMatch(app.getOutput(), /blocked/);

  // Like an embedded agent, this worker stays blocked, so a person has to be told.
  const program = createProgram(t);
  const blocked = await client.submit('execSync', program.command, SHORT);
  const isAboutTask = ({ code, subject }: Alert) => code === 'taskStuck' && subject === blocked.id;
  await waitFor('the alert', async () =>
    (await client.cluster.getOverview()).alerts.some(isAboutTask),
  );
  program.release();
  t.match(await waitForEnd(blocked.id), { attempts: [{ outcome: 'timedOut' }] });
  t.notMatch(app.getOutput(), /blocked/);
});

t.test('a thread that is ended takes only its own programs with it', NEEDS_LINUX, async (t) => {
  const command = [process.execPath, '--max-old-space-size=200', APP, '--threads'];
  const { client, waitForEnd } = await start(t, command);
  const spared = createProgram(t);
  const beside = await client.submit('spawn', spared.command, LONG);
  await spared.untilStarted();

  type Program = ReturnType<typeof createProgram>;
  const cases: [name: string, handler: string, toCommand: (program: Program) => string][] = [
    ['an awaited program', 'spawn', ({ command }) => command],
    ['a program inside execSync', 'execSync', ({ command }) => command],
    ['a grandchild with its own environment', 'execSyncWithoutEnv', (p) => `${p.command}; true`],
    ['a program that has left its parent', 'execSync', (p) => `(${p.command} &); sleep 90`],
  ];
  for (const [name, handler, toCommand] of cases) {
    const program = createProgram(t);
    const { id } = await client.submit(handler, toCommand(program), { stopTimeout: 100 });
    const key = readProcessKey(await program.untilStarted());

    await client.cancel(id);

    t.match(await waitForEnd(id), { state: 'cancelled' }, name);
    await waitFor(`the end of ${name}`, () => !isAlive(key));
  }

  const orphan = createProgram(t);
  const input = `${orphan.command} & ${orphan.awaitStart}`;
  const { id } = await client.submit('outOfMemory', input, LONG);
  const pid = await orphan.untilStarted();
  t.match(await waitForEnd(id), { result: { error: /memory/ } });
  await waitFor('the end of the program of a crashed thread', () => readProcessKey(pid) === '');

  t.not(readProcessKey(await spared.untilStarted()), '');
  spared.release();
  t.match(await waitForEnd(beside.id), { result: { value: [0, null] } });
});

t.test('a thread that is ended spares the daemons of earlier attempts', NEEDS_LINUX, async (t) => {
  const { client, waitForEnd } = await start(t, [process.execPath, APP, '--threads']);
  const [daemon, orphan] = [createProgram(t), createProgram(t)];
  const [browser, helper] = [createProgram(t), createProgram(t)];
  const leave = (command: string, options: object) => client.run('leave', { command, options });
  await leave(daemon.command, { detached: true, stdio: 'ignore' });
  await client.run('execSync', `${orphan.command} &`);
  await leave(browser.command, { detached: true, stdio: 'pipe' });
  await leave(helper.command, { stdio: 'ignore' });
  const pids = await Promise.all([daemon, orphan, browser, helper].map((p) => p.untilStarted()));
  const listAlive = () => pids.filter((pid) => readProcessKey(pid) !== '');

  const hanging = createProgram(t);
  const { id } = await client.submit('execSync', hanging.command, { stopTimeout: 100 });
  await hanging.untilStarted();
  await client.cancel(id);
  await waitForEnd(id);

  await waitFor('the end of the browser and the helper', () => listAlive().length <= 2);
  t.same(listAlive(), pids.slice(0, 2));
});

/** The command of a worker with one thread, whose module of `--import` runs this code. */
const withPreload = (code: string, module = APP): string[] => [
  process.execPath,
  `--import=data:text/javascript,globalThis.preloaded=1;${code}`,
  ...[CLI, 'worker', '--handlers', module, '--threads', '1', '--data-dir', 'data'],
];
const OPEN_PORT = 'process.getBuiltinModule("net").createServer().listen("socket")';

t.test('threads load the modules of --import, unless such a module fails there', async (t) => {
  const cases = [
    { code: '', isPreloaded: true },
    // A thread may not change the directory.
    { code: 'process.chdir(".")', isPreloaded: false },
    { code: OPEN_PORT, isPreloaded: false },
    { code: `${OPEN_PORT}.on("error", () => process.exit(1))`, isPreloaded: false },
  ];
  for (const { code, isPreloaded } of cases) {
    const { client, app } = await start(t, withPreload(code), /is registered/);

    t.same(await client.run('describeThread'), { script: 'string', isPreloaded }, code);
    t.equal(app.getOutput().includes('isMainThread'), !isPreloaded);
  }
});

t.test('new threads skip a module of --import that opens its port late', async (t) => {
  const code = `new Promise((resolve) => { globalThis.finishSetup = resolve }).then(() => ${OPEN_PORT});
    if (process.getBuiltinModule("worker_threads").isMainThread) finishSetup()`;
  const { client, app } = await start(t, withPreload(code), /is registered/);

  t.equal(await client.run('finishSetup', null, { maxAttempts: 2 }), 'done');
  await app.untilPrinted(/EADDRINUSE.*isMainThread/);
});

for (const event of ['unhandledRejection', 'uncaughtException'])
  t.test(`a listener of --import for ${event} does not hide a failure in a thread`, async (t) => {
    const code = `process.on("${event}", () => process.exit(1))`;
    const { client } = await start(t, withPreload(code), /is registered/);

    await t.rejects(client.run('forgetAwait', null, { maxAttempts: 1 }), { message: /not sent/ });
  });

t.test('if the handlers need a module that fails in a thread, both errors are shown', async (t) => {
  const module = join(temporary(t), 'handlers.mjs');
  writeFileSync(module, `preloaded;\nexport { default } from '${pathToFileURL(APP)}';`);

  await start(t, withPreload(OPEN_PORT, module), /EADDRINUSE.*--import.*preloaded is not defined/);
});

t.test("an agent's manager skips the --import of NODE_OPTIONS if it can", async (t) => {
  const script = `import { startAgent } from '${pathToFileURL(join(packageRoot(), 'dist/lib/agent.js'))}';
    await startAgent({ dataDir: 'data', handlers: { idle() {} } });
    console.log('started');`;
  const file = join(temporary(t), 'app.mjs');
  writeFileSync(file, script);
  const startAgent = async (NODE_OPTIONS: string) => {
    const app = startApp(t, [process.execPath, file], { NODE_OPTIONS });
    await app.untilPrinted(/^started$/m);
    return app.getOutput();
  };
  const code = 'process.getBuiltinModule("fs").writeSync(1, "preloaded\\n")';
  const preload = `--import=data:text/javascript,${encodeURIComponent(code)}`;

  t.same((await startAgent(preload)).match(/preloaded/g), ['preloaded']);
  t.match(await startAgent(`${preload} --use-openssl-ca`), /started/);
});
