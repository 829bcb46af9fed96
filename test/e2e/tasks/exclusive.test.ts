/**
 * Exclusive tasks on real processes. Every attempt appends its epoch to a file until it is killed.
 *
 * Two attempts of an exclusive task must never run at once. A later attempt has a higher epoch, so
 * the numbers in the file must never fall. A watchdog process kills an attempt whose lease has run
 * out, even if its worker is frozen. The tests freeze a worker by sending SIGSTOP to its process
 * group, which is its negated pid.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import { Links } from '../../chaos/links.ts';
import { CLI } from '../../support/command.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { childrenOf } from '../../support/e2e/children.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
// The tests mostly wait for leases to run out.
t.jobs = 3;

const NO_NAMESPACES = spawnSync('unshare', ['--net', 'true']).status !== 0 && 'needs root';
/** Shorter than the lease of the tasks, so that tasks which are not exclusive would overlap. */
const NODE_LEASE = ['--lease', '3s', '--worker-heartbeat', '500ms'];
/**
 * Appends the epoch to the file `$0` ten times a second, and ignores the stop signal. The output of
 * `seq` fills the pipes to a frozen worker.
 */
const APPEND = `trap '' TERM; (while :; do echo $QUORATE_EPOCH >> $0; sleep 0.1; done) &
  while :; do seq 5000; sleep 0.2; done`;

/** The file that the attempts of one task append to. */
class Journal {
  readonly folder: string;
  readonly #path: string;

  constructor(t: Test) {
    this.folder = temporary(t);
    this.#path = join(this.folder, 'epochs');
    chmodSync(this.folder, 0o777);
  }

  get argv(): string[] {
    return ['sh', '-c', APPEND, this.#path];
  }

  get epochs(): number[] {
    return existsSync(this.#path)
      ? readFileSync(this.#path, 'utf8').split('\n').slice(0, -1).map(Number)
      : [];
  }

  get newest(): number {
    return Math.max(0, ...this.epochs);
  }

  /**
   * Waits until a newer attempt has written for a while. After an `await` that attempt may have
   * begun already, so read `newest` before it.
   */
  async untilNextAttempt(newest = this.newest): Promise<void> {
    await waitFor(
      'another attempt',
      () => this.epochs.filter((epoch) => epoch > newest).length >= 8,
    );
  }

  /** How often an older attempt has written after a newer attempt. This must never happen. */
  get overlaps(): number {
    return this.epochs.filter((epoch, line, all) => epoch < (all[line - 1] ?? 0)).length;
  }
}

/** An exclusive task that runs only on workers that have its id as a label. */
const toRequest = (id: string, run: TaskRequest['run']): TaskRequest => ({
  id,
  run,
  exclusive: true,
  leaseDuration: '5s',
  stopTimeout: '1h',
  constraints: [{ label: id, operator: 'exists' }],
});

/** Starts a worker in a network of its own. Returns the pid of its only link to the managers. */
async function startBehindRelay(t: Test, { local }: TestCluster, node: string): Promise<number> {
  const folder = temporary(t);
  const ports = local.addresses.map((address) => new URL(address).port);
  // The relay reaches the managers through Unix sockets, which work across network namespaces.
  for (const port of ports) {
    const server = createServer((near) =>
      pipeline(near, connect(Number(port), '127.0.0.1'), near, () => {}),
    ).listen(join(folder, port));
    t.teardown(() => void server.close());
  }

  const command = [process.execPath, join(import.meta.dirname, 'relay.ts'), folder, ...ports];
  const relay = spawn('unshare', [
    '--net',
    'sh',
    '-c',
    'ip link set lo up; exec "$@"',
    'sh',
    ...command,
  ]);
  await once(relay.stdout, 'data');

  const worker = spawn(
    'nsenter',
    [
      ...['--net', '--target', String(relay.pid), process.execPath, CLI, 'worker'],
      ...['--node', node, '--label', `${node}=`, '--managers', local.addresses.join(',')],
      ...['--data-dir', folder, '--exec-user', 'root', ...local.tlsArgs('worker')],
    ],
    { stdio: 'ignore' },
  );
  t.teardown(() => {
    for (const child of [worker, relay]) child.kill('SIGKILL');
  });
  return relay.pid as number;
}

t.test(
  'a recovered cluster waits for attempts that it does not know',
  { timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client, local } = cluster;
    const journal = new Journal(t);
    const args = ['--allow', 'exec', '--label', 'old=', '--drain-timeout', '0s'];
    const { directory } = local.places[0] as { readonly directory: string };
    const copy = join(temporary(t), 'copy');

    // The copy of the manager's disk has the task, but not its first attempt.
    await client.submit({
      ...toRequest('old', { type: 'exec', argv: journal.argv }),
      leaseDuration: '15s',
    });
    await cluster.killLeader();
    cpSync(directory, copy, { recursive: true, filter: (path) => !path.endsWith('.sock') });
    await cluster.restart(1);

    const first = local.startWorker('first', args);
    await journal.untilNextAttempt();

    process.kill(-first.pid, 'SIGSTOP');
    await cluster.killLeader();
    rmSync(directory, { recursive: true });
    cpSync(copy, directory, { recursive: true });
    t.match(await cluster.cli('recover', '--data-dir', directory, '--yes'), { code: 0 });
    await cluster.restart(1);
    const second = local.startWorker('second', args);
    await journal.untilNextAttempt();
    t.equal(journal.overlaps, 0);

    // An orderly stop would wait for the attempt, which ignores its signal.
    const watchdogs = childrenOf(second.pid, 'quorate-watchdog');
    for (const worker of [first, second]) await local.kill(worker);
    for (const pid of watchdogs) process.kill(pid, 'SIGTERM');
  },
);

t.test('cut links', { timeout: 0, skip: NO_NAMESPACES }, async (t) => {
  const links = new Links();
  t.teardown(() => links.close());
  const cluster = await TestCluster.start(t, {
    workers: [],
    managerArgs: NODE_LEASE,
    wire: (places) => links.lay(places),
  });
  const { client, local } = cluster;
  const journal = new Journal(t);
  const relay = await startBehindRelay(t, cluster, 'cut');

  const flags = ['--exclusive', '--lease-duration', '5s', '--id', 'cut', '--constraint', 'cut'];
  t.match(await cluster.cli('submit', ...flags, '--', ...journal.argv), { code: 0 });
  await journal.untilNextAttempt(0);
  await local.startWorker('other', ['--allow', 'exec', '--label', 'cut=']).ready;

  process.kill(relay, 'SIGSTOP');
  await journal.untilNextAttempt();
  t.equal(journal.overlaps, 0, 'a worker that is cut off');

  // The managers lose each other, and so their quorum. The worker still reaches every manager.
  for (const { serverId } of local.places) links.cut(serverId);
  const worker = local.workers.get('other') as Child;
  await waitFor('the end of the lease', () => worker.lastLines(20).includes('not renewed'));

  links.heal();
  await journal.untilNextAttempt();
  t.equal(journal.overlaps, 0, 'no quorum');
  t.match((await client.getTask('cut')).attempts.slice(0, 2), [
    { outcome: 'lost' },
    { outcome: 'lost' },
  ]);

  await client.cancel('cut');
  await client.waitFor('cut');
});

t.test(
  'a lease outlasts a handler that blocks, even across a restart',
  { timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const { client, local } = cluster;
    const journal = new Journal(t);
    const [handlers, blocked] = [
      join(journal.folder, 'block.mjs'),
      join(journal.folder, 'blocked'),
    ];
    writeFileSync(
      handlers,
      `import { execSync } from 'node:child_process';
     const block = () => void execSync('touch ${blocked}; while [ -e ${blocked} ]; do sleep 0.1; done');
     export default { block };`,
    );
    const args = ['--allow', 'exec', '--handlers', handlers, '--label', 'kept='];
    const worker = local.startWorker('blocked', [...args, '--slots', '2']);
    await worker.ready;

    const request = toRequest('kept', { type: 'exec', argv: journal.argv });
    // The manager must restart within the lease, even on a busy machine.
    await client.submit({ ...request, leaseDuration: '30s', stopTimeout: 0 });
    await journal.untilNextAttempt(0);

    await client.submit({ id: 'block', run: { type: 'handler', name: 'block' } });
    await waitFor('the block', () => existsSync(blocked));
    await cluster.killLeader();
    // A line takes at least 100 ms, so these outlast the lease and one more renewal.
    const lines = journal.epochs.length + 390;
    await cluster.restart(1);
    await waitFor(
      'lines beyond the lease',
      () => journal.epochs.length > lines,
      () => worker.lastLines(20),
      270_000,
    );

    rmSync(blocked);
    await client.waitFor('block');
    t.match(await client.getTask('kept'), { state: 'running', attempt: 1 });
    t.notMatch(worker.lastLines(20), /not renewed/);
    await client.cancel('kept');
    await client.waitFor('kept');
  },
);

t.test('workers that cannot kill their attempts', { timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], managerArgs: NODE_LEASE });
  const { client, local } = cluster;

  const startWorker = async (node: string, id: string, args: string[]): Promise<Child> => {
    const worker = local.startWorker(node, ['--label', `${id}=`, '--drain-timeout', '0s', ...args]);
    await worker.ready;
    return worker;
  };
  const end = async (id: string): Promise<void> => {
    await client.cancel(id, { force: true });
    await client.waitFor(id);
  };
  t.jobs = 3;

  for (const isolation of ['namespace', 'tree']) {
    const skip = isolation === 'namespace' && NO_NAMESPACES;
    void t.test(`programs in a ${isolation}`, { timeout: 0, skip }, async (t) => {
      const [id, journal] = [isolation, new Journal(t)];
      const args = ['--allow', 'exec', '--isolation', isolation];
      const first = await startWorker(`${id}-1`, id, args);
      await client.submit(toRequest(id, { type: 'exec', argv: journal.argv }));
      await journal.untilNextAttempt(0);
      const second = await startWorker(`${id}-2`, id, args);

      process.kill(-first.pid, 'SIGSTOP');
      await journal.untilNextAttempt();
      t.equal(journal.overlaps, 0, 'a frozen worker');

      await local.kill(first);
      await local.kill(second);
      const killed = journal.newest;
      const third = await startWorker(`${id}-2`, id, args);
      await journal.untilNextAttempt(killed);
      t.equal(journal.overlaps, 0, 'a killed worker that registers again');

      for (const pid of childrenOf(third.pid, 'quorate-supervisor')) process.kill(pid, 'SIGKILL');
      await journal.untilNextAttempt();
      t.equal(journal.overlaps, 0, 'a killed supervisor');

      await end(id);
      await waitFor('no watchdog', () => childrenOf(third.pid, 'quorate-watchdog').length === 0);
    });
  }

  void t.test('containers', { timeout: 0, skip: PrivateEngine.missing() ?? false }, async (t) => {
    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    const [id, journal] = ['container', new Journal(t)];
    const args = ['--allow', 'container', '--docker-host', engine.socket];
    const first = await startWorker('container-1', id, args);
    const mounts = [{ source: journal.folder, target: journal.folder }];
    const run = { type: 'container', image: IMAGE, network: 'none', mounts } as const;

    await client.submit({ ...toRequest(id, { ...run, command: ['id'] }), id: 'short' });
    t.match(await client.waitFor('short'), { state: 'succeeded' });

    await client.submit(toRequest(id, { ...run, command: journal.argv }));
    await journal.untilNextAttempt(0);
    const second = await startWorker('container-2', id, args);

    process.kill(-first.pid, 'SIGSTOP');
    await journal.untilNextAttempt();
    t.equal(journal.overlaps, 0, 'a frozen worker');

    await local.kill(first);
    process.kill(-second.pid, 'SIGSTOP');
    await engine.end('SIGKILL');
    await end(id);
    const ended = journal.newest;
    await startWorker('container-3', 'after', ['--allow', 'exec']);
    await client.submit(toRequest('after', { type: 'exec', argv: journal.argv }));
    await journal.untilNextAttempt(ended);
    t.equal(journal.overlaps, 0, 'a frozen worker whose engine has crashed');

    await engine.begin();
    await local.kill(second);
    await end('after');
  });

  void t.test('what cannot be exclusive is rejected', { timeout: 0 }, async (t) => {
    const run: TaskRequest['run'] = { type: 'exec', argv: ['true'] };
    for (const [options, message] of [
      [{ run: { type: 'handler', name: 'a' }, exclusive: true }, /only programs and containers/],
      [{ run, exclusive: true, leaseDuration: 10 }, /leaseDuration: 10ms .* from 1s to 10m/],
      [{ run, exclusive: true, leaseDuration: '1h' }, /leaseDuration: 1h .* from 1s to 10m/],
      [{ run, leaseDuration: '1m' }, /set exclusive too/],
    ] satisfies [TaskRequest, RegExp][])
      await t.rejects(client.submit(options), { code: 'invalidRequest', message });

    await startWorker('group', 'group', ['--allow', 'exec', '--isolation', 'group']);
    await client.submit({ ...toRequest('group', run), maxAttempts: 1 });
    t.match((await client.waitFor('group')).result?.error, /^exclusiveUnsupported/);
  });
});

const NEEDS_ENGINE = { timeout: 0, skip: PrivateEngine.missing() ?? false };
t.test('a container ends when systemd kills the processes of its unit', NEEDS_ENGINE, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
  const runtime = temporary(t);

  for (const id of ['worker', 'agent']) {
    const unit = readFileSync(join(packageRoot(), `deploy/systemd/quorate-${id}.service`), 'utf8');
    const getSetting = (name: string) => unit.split(`\n${name}=`)[1]?.split('\n')[0] ?? '';
    const directory = join(runtime, getSetting('RuntimeDirectory'));
    mkdirSync(directory);
    process.env['RUNTIME_DIRECTORY'] = directory;
    const args = ['--allow', 'container', '--docker-host', engine.socket, '--label', `${id}=`];
    const worker = local.startWorker(id, args);
    delete process.env['RUNTIME_DIRECTORY'];

    const request = (...command: string[]): TaskRequest => ({
      ...toRequest(id, { type: 'container', image: IMAGE, network: 'none', command }),
      leaseDuration: '10m',
    });
    await client.waitFor((await client.submit({ ...request('id'), id: `${id}-short` })).id);
    await waitFor('no script of a finished attempt', () => readdirSync(directory).length === 0);
    await client.submit(request('sleep', '999'));
    await waitFor('the container', () => engine.docker('ps', '-q') !== '');

    // Kill the worker and its helpers, as systemd would. The container survives that.
    const helpers = childrenOf(worker.pid, 'quorate-');
    await local.kill(worker);
    spawnSync('sh', ['-c', `kill -KILL ${helpers.join(' ')}`]);
    t.not(engine.docker('ps', '-q'), '');
    // Run the unit's cleanup as systemd would: without its prefix, and with %t and $$ expanded.
    const command = getSetting('ExecStopPost')
      .slice(1)
      .replace('%t', runtime)
      .replaceAll('$$', '$');
    await once(spawn('sh', ['-c', command], { stdio: 'ignore' }), 'exit');
    t.equal(engine.docker('ps', '-q'), '', id);
  }
});
