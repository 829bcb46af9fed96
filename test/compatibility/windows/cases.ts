/** Uses the published bundle and command on Windows. It needs nothing but Node.js, and no Wine. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { get } from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { Worker as Thread } from 'node:worker_threads';
import { QuorateClient, Worker } from 'quorate-cluster';
import { startAgent } from 'quorate-cluster/agent';
import { createTestCluster } from 'quorate-cluster/testing';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { openDirectory } from '../../../storage/directory.ts';
import { replaceFileSync } from '../../../storage/files.ts';
import { PositionFile } from '../../../storage/position-file.ts';
import { lockFolder } from '../../../system/folder-lock.ts';
import { CLI } from '../../support/command.ts';
import handlers from './handlers.ts';

assert.equal(process.platform, 'win32');
const HANDLERS = join(import.meta.dirname, 'handlers.ts');
/** A test has no console in which to press Ctrl-C, so input on stdin raises the same event. */
const CTRL_C = `--import=data:text/javascript,process.stdin.on('data',()=>process.emit('SIGINT')).unref?.()`;

const root = fs.mkdtempSync(join(tmpdir(), 'quorate Zoë '));
process.chdir(root);
process.env['XDG_CONFIG_HOME'] = process.env['XDG_STATE_HOME'] = root;
const manager = { maxReserveBytes: '0' };

function start(t: TestContext, ...args: string[]) {
  const child = spawn(process.execPath, args);
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text) => {
      output += text;
    });
  const ended = once(child, 'close').then(([code]) => ({ code, output }));
  t.after(() => child.kill() && ended);

  const waitFor = async (pattern: RegExp): Promise<RegExpExecArray> => {
    for (let waitedMs = 0; waitedMs < 120_000 && child.exitCode === null; waitedMs += 50) {
      const match = pattern.exec(output);
      if (match !== null) return match;
      await pause(50);
    }
    assert.fail(`${pattern} was not printed, only: ${output}`);
  };
  return { child, ended, waitFor };
}

async function expectCommand(t: TestContext, line: string, pattern: RegExp, exitCode = 0) {
  const { code, output } = await start(t, CLI, ...line.split(' ')).ended;
  assert.match(output, pattern);
  assert.equal(code, exitCode, output);
}

await test('a write of the position file fails if its sync does', async (t) => {
  const file = await PositionFile.create(await openDirectory('position'), Buffer.from('id'));
  await file.writeSlot(0, Buffer.from('slot'));

  t.mock.method(fs, 'fdatasync', (_: number, done: (error: Error) => void) =>
    done(new Error('no sync')),
  );
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
    file.close();
  });

  await assert.rejects(file.writeSlot(1, Buffer.from('slot')), /no sync/);
});

await test('a file is replaced although a reader has it open for a moment', async () => {
  replaceFileSync('file', 'old');
  const reader = `const fs = require('fs'), file = fs.openSync('file');
    require('worker_threads').parentPort.postMessage('open');
    while (!fs.existsSync('file.next') && fs.readFileSync('file', 'utf8') === 'old');
    setTimeout(() => fs.closeSync(file), 100);`;
  await once(new Thread(reader, { eval: true }), 'message');

  replaceFileSync('file', 'new');
  assert.equal(fs.readFileSync('file', 'utf8'), 'new');
});

await test('one contender gets a lock, and another after its release', async () => {
  for (const _round of [1, 2]) {
    const locks = await Promise.all([1, 2, 3].map(() => lockFolder('lock')));
    assert.equal(locks.filter((lock) => lock !== null).length, 1);
    for (const lock of locks) await lock?.release();
  }
});

await test('the test cluster runs a handler', async (t) => {
  const cluster = await createTestCluster({ handlers });
  t.after(() => cluster.close());
  assert.equal(await cluster.client.run('greet', 'test'), 'hello test');
});

await test('startAgent keeps tasks and logs through a restart, and commands reach it', async (t) => {
  const first = await startAgent({ dataDir: './jobs', handlers, manager });
  t.after(() => first.close());
  await first.client.run('greet', 'you', { id: 'a:1', logRetention: '1h' });
  await first.close();

  const inThreads = { handlers: new URL('handlers.ts', import.meta.url), worker: { threads: 1 } };
  const agent = await startAgent({ dataDir: './jobs', manager, ...inThreads });
  t.after(() => agent.close());
  assert.equal(await agent.client.run('greet', 'thread'), 'hello thread');

  await expectCommand(t, 'logs a:1 --managers .\\jobs', /greeting you/);
  assert.match(fs.readdirSync('jobs/agent/logs').join(), /a%3A1/);
  assert.match(
    (await start(t, CLI, 'tasks', '--managers', join(root, 'jobs')).ended).output,
    /a:1 +succeeded/,
  );
  await expectCommand(t, 'agent --data-dir jobs', /storageLocked/, 1);

  const [url] = await start(t, CLI, 'dashboard', '--managers', 'jobs').waitFor(/http:\/\/127\S+/);
  // Under Wine 8.0, `fetch` cannot connect.
  const [page] = await once(get(url, { agent: false }), 'response');
  assert.match((await page.toArray()).join(''), /<title>/);

  await expectCommand(t, 'backup jobs.backup --managers jobs', /jobs\.backup/);
  await agent.close();
  await expectCommand(t, 'restore jobs.backup --data-dir restored', /restored/);
  const restored = await startAgent({ dataDir: 'restored', handlers, manager });
  t.after(() => restored.close());
  assert.equal((await restored.client.getTask('a:1')).state, 'succeeded');
});

await test('the pipes of an agent send nothing to a client without their secret', async (t) => {
  const agent = await startAgent({ dataDir: 'private', handlers, manager });
  t.after(() => agent.close());

  for (const file of ['api.sock', 'lock/pipe']) {
    const [name = ''] = fs.readFileSync(`private/agent/${file}`, 'utf8').split('\n');
    const socket = connect(name);
    await once(socket, 'connect');
    socket.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n');
    for await (const bytes of socket) assert.fail(`${file} sent ${bytes}`);
  }
});

await test('a second startAgent joins, and continues a task when the first is killed', async (t) => {
  const holder = start(t, join(import.meta.dirname, 'holder.ts'), 'shared');
  await holder.waitFor(/^ready/m);

  const agent = await startAgent({ dataDir: 'shared', handlers });
  t.after(() => agent.close());
  const { client } = agent;
  assert.equal((await client.nodes.list()).length, 2);
  assert.match(await agent.metrics(), /^quorate_/m);
  const name = 'x'.repeat(200_000);
  assert.equal(await client.run('greet', name), `hello ${name}`);

  holder.child.kill();
  await holder.ended;
  await client.signal('suspended', 'go');
  assert.deepEqual(await client.run('resume', null, { id: 'suspended' }), [
    holder.child.pid,
    process.pid,
  ]);
});

await test('quorate dev serves commands and a Worker, survives its leader, and stops cleanly', async (t) => {
  const port = await freePort(new Set(), null);
  const dev = start(t, CTRL_C, CLI, 'dev', '--workers', '1', '--port', String(port));
  const [, addresses = ''] = await dev.waitFor(/\$env:QUORATE_MANAGERS = '(.+)'/);
  const at = `--managers ${addresses}`;

  await expectCommand(t, `status ${at}`, /leader/);
  await expectCommand(t, `run --handler echo --input "hi" ${at}`, /hi/);
  await expectCommand(t, `submit --id program ${at} -- echo`, /program/);
  await expectCommand(t, `explain program ${at}`, /not on Windows/);
  await expectCommand(t, `cancel program ${at}`, /cancelled/);

  fs.writeFileSync('queues.yaml', 'queues:\r\n  mail:\r\n    concurrency: 2\r\n');
  await expectCommand(t, `apply .\\queues.yaml ${at}`, /mail/);

  const managers = addresses.split(',');
  const client = new QuorateClient({ managers, handlers });
  const worker = new Worker({ managers, handlers });
  t.after(() => Promise.all([client.close(), worker.close()]));
  await worker.start();

  const { leader } = await client.cluster.get();
  const [, pid] = await dev.waitFor(new RegExp(`manager ${leader} +serves .* pid (\\d+)`));
  process.kill(Number(pid));
  assert.equal(await client.run('greet', 'again'), 'hello again');
  await worker.close();

  const [, data = ''] = await dev.waitFor(/data in (.+)/);
  dev.child.stdin.end('\n');
  const { code, output } = await dev.ended;
  assert.match(output, /all 4 processes ended$/m);
  assert.deepEqual([code, fs.existsSync(data)], [0, false]);
});

await test('commands find a quorate agent with TLS, which runs handlers', async (t) => {
  const listen = `127.0.0.1:${await freePort(new Set(), null)}`;
  const agent = start(
    t,
    CLI,
    'agent',
    '--data-dir',
    'data',
    '--listen',
    listen,
    '--tls',
    '--handlers',
    HANDLERS,
    '--json',
  );
  await agent.waitFor(/"event":"ready"/);
  await expectCommand(t, 'run --handler greet --input "agent"', /hello agent/);
});

await test('programs and containers are refused by name', async (t) => {
  await expectCommand(t, 'worker --allow exec', /--allow exec: programs need Linux/, 2);
  await expectCommand(t, 'agent --data-dir no --allow container', /containers need Linux/, 2);
  for (const option of ['exec', 'containers'])
    assert.throws(() => new Worker({ managers: ['http://127.0.0.1:4'], [option]: true }), {
      code: 'invalidConfig',
      message: new RegExp(`^${option}: \\w+ need Linux`),
    });
});
