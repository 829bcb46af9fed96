/** What clients and workers do when managers fall silent, die and return. */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { QuorateClient } from '../../../src/client/index.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { startProxy } from '../../support/e2e/proxy.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const run = promisify(execFile);
const { client, local } = await TestCluster.start(t, { managers: 3, workers: [] });
const getProcess = (serverId: number) => must(local.managers.get(serverId), 'the manager exists');
const findFollower = async (): Promise<number> => ((await local.leader()) % 3) + 1;
const getTerm = async (): Promise<number> => (await waitFor('a leader', () => local.view())).term;

const runPython = (statement: string, address: string) =>
  run(PYTHON, ['-Bc', `import asyncio, sys\nfrom quorate.client import *\n${statement}`, address], {
    cwd: join(packageRoot(), 'python'),
  });

/** Each of these pauses the schedule with the first call of a new client. */
const CLIENTS: Record<string, (address: string) => Promise<unknown>> = {
  TypeScript: async (address) => {
    const proxied = new QuorateClient({ managers: [address] });
    await proxied.schedules.pause('report').finally(() => proxied.close());
  },
  'the command': (address) => cli(t, ['schedules', 'pause', 'report'], { managers: [address] }),
  Python: (address) =>
    runPython('QuorateClient(sys.argv[1], "").pause_schedule("report")', address),
  'Python with asyncio': (address) =>
    runPython('asyncio.run(AsyncQuorateClient(sys.argv[1], "").pause_schedule("report"))', address),
};

await client.schedules.upsert('report', {
  every: '1d',
  task: { run: { type: 'exec', argv: ['true'] } },
});
const isPaused = async () => (await client.schedules.get('report')).paused;

for (const [name, pause] of Object.entries(CLIENTS)) {
  const options = name.startsWith('Python') ? NEEDS_PYTHON : {};
  await t.test(`a late request from ${name} undoes no later call`, options, async (t) => {
    const proxy = await startProxy(t, local.addressOf(await findFollower()), local.credentials);
    const captured = proxy.captureRequest(/pause$/);
    await pause(proxy.address);
    t.equal(await isPaused(), true, 'the client has repeated its call');
    await client.schedules.resume('report');

    const deliver = await captured;
    await deliver();
    t.equal(await isPaused(), false, 'through a follower in the same term');

    const term = await getTerm();
    await client.managers.transferLeadership(
      must(local.places[(await findFollower()) - 1], 'the manager exists').name,
    );
    await waitFor('the next term', async () => (await getTerm()) > term);
    const response = await waitFor('an answer from the new leader', async () => {
      const answer = await deliver();
      return answer.status !== 503 && answer;
    });
    t.match(await response.json(), { code: 'wrongTerm' });
    t.equal(await isPaused(), false, 'at a leader that has not seen the repeat');
  });
}

await t.test('a silent manager does not keep a script from ending', async (t) => {
  const silent = getProcess(await findFollower());
  silent.signal('SIGSTOP');
  t.teardown(() => silent.signal('SIGCONT'));

  // The probe of the silent manager would keep the process running until it has closed its socket.
  const script = `
    import { QuorateClient } from '${import.meta.resolve('../../../src/client/index.ts')}';
    import { Socket } from 'node:net';
    const sockets = [];
    const { connect } = Socket.prototype;
    Socket.prototype.connect = function (...args) {
      sockets.push(this);
      return connect.apply(this, args);
    };
    const client = new QuorateClient(JSON.parse(process.argv[1]));
    await client.submit({ run: { type: 'exec', argv: ['true'] } });
    process.on('exit', () => console.log(sockets.some((socket) => !socket.destroyed && socket.bytesRead === 0)));`;
  const options = JSON.stringify({ managers: local.addresses, ...local.credentials });
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', script, options]);
  t.equal(stdout, 'true\n', 'the script has ended while its probe was still open');
});

await t.test('a restarted worker returns although its only given manager is dead', async (t) => {
  const args = [
    'worker',
    '--node',
    'w',
    '--data-dir',
    temporary(t),
    '--managers',
    local.addressOf(1),
    ...local.tlsArgs('worker'),
  ];
  const registerAndStop = async (): Promise<void> => {
    const worker = startCli(t, args);
    await waitFor('the registration', () => /\bregistered\b/.test(worker.stderr()), worker.stderr);
    worker.process.kill('SIGTERM');
    t.equal((await worker.done).code, 0);
  };

  await registerAndStop();
  await local.kill(getProcess(1));
  await registerAndStop();
});

await t.test('a flipped bit in the file start is reported as damage', async (t) => {
  await local.kill(getProcess(1));
  const path = join(must(local.places[0], 'the manager exists').directory, 'start');
  writeFileSync(
    path,
    readFileSync(path).map((byte, index) => (index === 20 ? byte ^ 1 : byte)),
  );

  for (const start of ['the first start', 'the next start']) {
    const manager = local.startManager(1);
    await local.stopsItself(manager);
    t.match(manager.lastLines(1), /start was damaged.*--rejoin/, start);
    t.notMatch(manager.lastLines(1), /old copy|another copy/);
  }
});
