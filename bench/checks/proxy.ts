/**
 * Three managers behind one process of nginx, which has the block of docs/operations/setup.md#behind-one-url and
 * Debian's 768 connections. One client holds many `run` calls, callers without a token send bodies,
 * and every 17th task of a backlog misses the same deadline. Exits with 1 after an election or a
 * failed call. With `--failover` the leader is then killed, before the remaining runs finish.
 * `node bench/checks/proxy.ts [--backlog 34000] [--waits 5000] [--strangers 16] [--failover]`
 */
import { randomBytes } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import type { Child } from '../../src/cli/lib/processes/children.ts';
import { QuorateClient, Worker } from '../../src/index.ts';
import { withSystemCa } from '../../src/protocol/token.ts';
import { silentLogger } from '../../src/shared/logger.ts';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { end, freePorts, Remote, temporary, waitFor } from '../../test/support/processes.ts';
import { number, printTable, progress } from '../../test/support/report.ts';
import { longPasses } from '../support/long-passes.ts';
import { startNginx } from '../support/nginx.ts';
import { findCommand } from '../support/package.ts';
import { findProgram } from '../support/programs.ts';

const { values } = parseArgs({
  options: {
    backlog: { type: 'string', default: '34000' },
    waits: { type: 'string', default: '5000' },
    strangers: { type: 'string', default: '16' },
    /** The time from the first submit to the deadline. */
    seconds: { type: 'string', default: '15' },
    failover: { type: 'boolean', default: false },
  },
});
const [backlog, waits] = [Number(values.backlog), Number(values.waits)];
const directory = temporary('proxy');
const passes = join(directory, 'passes');
const [port, ...upstreams] = await freePorts(4);
const address = `http://127.0.0.1:${port}`;

const sockets: Socket[] = [];
subscribe('net.client.socket', (message) => sockets.push((message as { socket: Socket }).socket));
const countConnections = (): number =>
  sockets.filter((socket) => !socket.destroyed && socket.remotePort === port).length;

const cluster = await LocalCluster.start({
  managers: 3,
  workers: [],
  directory,
  mainOf: () => findCommand(packageRoot()),
  argsOf: (id) => ['--listen-proxy', `127.0.0.1:${upstreams[id - 1]}`],
  nodeArgs: ['--import', findProgram('long-passes.ts')],
  env: { LONG_PASSES: passes },
});
const admin = cluster.client;
const nginx = startNginx(directory, port as number, upstreams);
const strangers = new Remote<object, number>(process.execPath, [findProgram('strangers.ts')]);

const createToken = async (role: 'submit' | 'worker') =>
  (await admin.tokens.create({ name: `bench-${role}`, role })).token;
const client = new QuorateClient({
  managers: [address],
  token: withSystemCa(await createToken('submit')),
});
const worker = new Worker({
  managers: cluster.addresses,
  token: await createToken('worker'),
  dataDir: join(directory, 'worker'),
  capacity: { slots: 200 },
  logger: silentLogger,
  handlers: { now: () => Date.now() },
});

const failures: string[] = [];
const onFailure = (error: Error): void => void failures.push(error.message);

try {
  await worker.start();
  await admin.queues.pause('held');
  const before = await admin.cluster.get();
  const deadline = Date.now() + 1000 * Number(values.seconds);

  progress('the backlog and the waits');
  await admin.submitMany(
    Array.from({ length: backlog }, (_, index) => ({
      run: { type: 'handler', name: 'nobody', input: randomBytes(768).toString('base64') },
      ...(index % 17 === 0 && { deadline }),
    })),
  );
  const runs = Array.from({ length: waits }, () =>
    client.run('now', null, { queue: 'held' }).catch(onFailure),
  );
  const countTasks = async () => (await admin.cluster.get()).tasks;
  await waitFor(
    'the runs',
    async () => (await countTasks()).pending === backlog + waits || null,
    deadline - Date.now(),
  );
  await sleep(Math.max(0, deadline - 3000 - Date.now()));
  const connections = countConnections();

  progress('the strangers and the deadline');
  const refused = strangers.ask({
    address,
    callers: Number(values.strangers),
    until: deadline + 5000,
  });

  const overdue = Math.ceil(backlog / 17);
  const expired = waitFor(
    'the overdue tasks',
    async () => ((await countTasks()).failed === overdue ? Date.now() : null),
    60_000,
  );

  const delays: number[] = [];
  while (Date.now() < deadline + 5000)
    // With a signal, the result comes through the wait set.
    await client
      .run('now', null, { delay: 100, signal: new AbortController().signal })
      .then((endedAt) => delays.push(Date.now() - Number(endedAt)), onFailure);
  const expiredAt = await expired;
  const blocked = [...cluster.managers.values()]
    .flatMap(({ pid }) => longPasses(passes, pid))
    .filter(({ at }) => at >= deadline);

  const countElections = async () => (await admin.cluster.get()).term - before.term;
  let elections = await countElections();
  if (values.failover) await cluster.kill(cluster.managers.get(await cluster.leader()) as Child);
  await admin.queues.resume('held');
  await Promise.all(runs);
  if (!values.failover) elections = await countElections();

  printTable(
    `${waits} waits and a backlog of ${backlog} tasks behind nginx`,
    ['', ''],
    [
      ['elections', String(elections)],
      ['failed calls', `${failures.length} ${failures[0] ?? ''}`],
      ['connections of the waiting client', String(connections)],
      ['requests without a token', number(await refused)],
      [`slowest of ${delays.length} results after its handler, ms`, number(Math.max(...delays))],
      ['until all overdue tasks have failed, ms', number(expiredAt - deadline)],
      [
        'most CPU in a pass of over 50 ms, ms',
        number(Math.max(0, ...blocked.map(({ cpuMs }) => cpuMs))),
      ],
    ],
  );
  if (elections + failures.length > 0) process.exitCode = 1;
} finally {
  await client.close();
  await worker.close();
  await Promise.all([strangers.end(), end(nginx), cluster.close()]);
}
