/**
 * Whole managers on real sockets and disks, while they stop, move, are replaced or fail.
 *
 * Managers are named by their ids. `cluster.at(id)` is the running manager, `leads()` waits for the
 * id of a leader, and `ask` repeats a call until its last argument accepts the response.
 */
import { mkdtemp, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import type { RunningManager } from '../../../src/manager/manager.ts';
import { openManager } from '../../../src/manager/open.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { WorkerKeys } from '../../../src/worker/connection/keys.ts';
import { createDialer } from '../../../src/worker/connection/websocket.ts';
import { StorageError } from '../../../storage/storage.ts';
import t from '../../support/exact-tap.ts';
import {
  CALL_MS,
  EMPTY_INPUT,
  InProcessCluster,
  tasks,
} from '../../support/manager/in-process-cluster.ts';
import { freePort, memoryLogger } from '../../support/manager/process-helpers.ts';
import { waitUntil } from '../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  'three managers: any address serves requests, one that was down gets a snapshot, and a leader that stops is replaced',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 3, { logRetentionBytes: '10000' });
    const { follower } = cluster;

    const results = await cluster.submit(follower, tasks('forwarded', 3));
    t.ok(
      results.every((result) => result.error === null && result.state === 'pending'),
      'a follower forwards writes',
    );

    const input = { params: { id: 'forwarded-2' }, query: {}, body: null };
    const read = await cluster.ask(follower, 'getTask', input, ({ id }) => id === 'forwarded-2');
    t.match(read, { id: 'forwarded-2' }, 'and answers reads itself, its own writes included');

    const leaderInfo = await cluster.ask(
      follower,
      'getLeader',
      EMPTY_INPUT,
      ({ leader }) => leader !== null && leader.serverId === cluster.leader,
    );
    t.equal(
      leaderInfo.leader?.address,
      cluster.at(leaderInfo.leader?.serverId as number).apiAddress,
    );

    // While the follower is down, 1,000 tasks join the first 3, and the log is compacted.
    const { lastIndex } = cluster.at(follower).replica.status();
    await cluster.stop(follower);
    for (let round = 0; round < 5; round += 1)
      await cluster.submit(await cluster.leads(), tasks(`away${round}`, 200, 'x'.repeat(200)));
    const firstIndex = (id: number | null): number =>
      id === null ? 0 : cluster.at(id).replica.status().firstIndex;
    await waitUntil(
      'the log is compacted beyond what the absent one has',
      () => firstIndex(cluster.leader) > lastIndex + 1,
    );

    const back = await cluster.start(follower);
    await waitUntil('it has caught up', () => back.replica.state.tasks.size === 1003);
    t.ok(back.replica.stats.snapshots.installed > 0, 'it caught up by a snapshot');

    // The leader stops, and the other two continue.
    const old = await cluster.leads();
    await cluster.stop(old);
    await waitUntil('another one leads', () => cluster.leader !== null && cluster.leader !== old);
    await cluster.submit(await cluster.leads(), tasks('after', 2));
    const last = await cluster.leads();
    await waitUntil('nothing was lost', () => cluster.at(last).replica.state.tasks.size === 1005);

    let text = '';
    const hasOnePeer = async (): Promise<boolean> => {
      text = await (await fetch(`${cluster.at(last).apiAddress}/metrics`)).text();
      return /quorate_peers_connected 1\n/.test(text);
    };
    await waitUntil(() => `one peer linked: ${text}`, hasOnePeer);
    t.match(text, /quorate_peer_messages_total\{direction="received"\} [1-9]/);

    // A second manager stops, which leaves no quorum.
    await cluster.stop([...cluster.running.keys()].find((id) => id !== last) as number);
    await waitUntil(
      'alone it is not ready, and says so',
      async () => (await fetch(`${cluster.at(last).apiAddress}/readyz`)).status === 503,
    );
    t.equal((await fetch(`${cluster.at(last).apiAddress}/healthz`)).status, 200);

    await waitUntil('alone it steps down', () => !cluster.at(last).replica.isLeader);
    const refused = await cluster.call.call(
      cluster.at(last).apiAddress,
      'submitTasks',
      { params: {}, query: {}, body: tasks('none', 1) },
      { timeoutMs: CALL_MS },
    );
    t.match(refused, {
      kind: 'rejected',
      problem: { code: 'noLeader', status: 503 },
    });
    await cluster.close();
  },
);

t.test(
  'an empty manager bootstraps no new cluster once a worker or client has asked it for an existing one',
  async (t) => {
    const ports = await Promise.all([freePort(), freePort(), freePort()]);
    const directory = await mkdtemp(join(tmpdir(), 'quorate-asked-'));
    const transport = createHttpTransport();
    let stop = (): void => {};
    const stopped = new Promise<void>((resolve) => {
      stop = resolve;
    });

    /** Resolves when the manager has become a member, or with null if it is stopped before that. */
    const start = async (index: number): Promise<RunningManager | null> =>
      openManager(
        {
          name: `m${index}`,
          dataDir: join(directory, `${index}`),
          initialCluster: ports.map((port, other) => `m${other}=127.0.0.1:${port}`),
          listenPeer: `127.0.0.1:${await freePort()}`,
        },
        { logger: () => silentLogger, stop: stopped },
      );
    const getAddress = (index: number): string => `http://127.0.0.1:${ports[index]}`;
    const sendRequest = (index: number) =>
      transport.call(getAddress(index), 'getManager', EMPTY_INPUT, { timeoutMs: 1000 });

    const managers = [start(0), start(1)];
    t.teardown(async () => {
      stop();
      for (const manager of await Promise.all(managers)) await manager?.stop();
      await transport.close();
      await rm(directory, { recursive: true, force: true });
    });
    await waitUntil(
      'two of them to wait',
      async () => (await sendRequest(0)).kind === 'ok' && (await sendRequest(1)).kind === 'ok',
    );

    // A worker asks m0 for the cluster `older`, and a client asks m1.
    const keys = new WorkerKeys({ nodeId: 'n', token: null, file: null }, systemClock);
    t.teardown(() => keys.close());
    const rejected = await new Promise<string>((resolve) => {
      createDialer(keys)(
        getAddress(0),
        { onOpen: () => resolve('opened'), onText: () => {}, onClosed: resolve },
        'older',
      );
    });
    t.match(rejected, /^notBootstrapped: /, 'a worker gets no connection, and is told why');

    await transport.call(
      getAddress(1),
      'getLeader',
      { params: {}, query: { cluster: 'older' }, body: null },
      { timeoutMs: 1000 },
    );

    // With the third manager, they would normally bootstrap. Wait for the expected refusal or for a
    // sign that they go ahead, so that a failure shows at once.
    managers.push(start(2));
    for (const index of [0, 1]) {
      let reply = '';
      await waitUntil(
        () => `m${index} to say why it waits: ${reply}`,
        async () => {
          reply = JSON.stringify(await sendRequest(index));
          return /asked this manager for|must first record|"clusterId":"/.test(reply);
        },
      );
      t.match(
        reply,
        /a worker or client asked this manager for cluster older, so that cluster exists/,
      );
    }

    stop();
    t.same(await Promise.all(managers), [null, null, null], 'no manager has become a member');
  },
);

t.test(
  'an empty disk takes over the name of a silent manager; the old disk learns that it was removed, and keeps its data',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 3, { replaceAfter: '300ms' });
    const { follower } = cluster;
    const old = `${cluster.directoryOf(follower)}.old`;
    await cluster.submit(await cluster.leads(), tasks('a', 3));

    await cluster.stop(follower);
    await rename(cluster.directoryOf(follower), old);
    const fresh = await cluster.start(follower);
    t.equal(fresh.config.serverId, 4, 'it gets a new server id');

    const allVote = async (): Promise<boolean> => {
      const { managers } = await cluster.ask(follower, 'listManagers', EMPTY_INPUT, () => true);
      return (
        managers.length === 3 &&
        managers.every(({ role }) => role === 'follower' || role === 'leader')
      );
    };
    await waitUntil('it has caught up and votes, and the old server is out', allVote);
    await waitUntil('it holds everything', () => fresh.replica.state.tasks.size === 3);

    // The old disk returns in place of the new one.
    const logger = memoryLogger();
    await cluster.stop(follower);
    const back = await cluster.start(follower, { dataDir: old }, { logger: () => logger });
    t.match(await back.failed, {
      code: 'managerRemoved',
      message: new RegExp(`manager m${follower} is no longer a member .* belongs to another disk`),
    });

    await back.stop();
    await cluster.start(follower);
    await cluster.submit(await cluster.leads(), tasks('b', 3));
    await waitUntil(
      'its successor continues',
      () => cluster.at(follower).replica.state.tasks.size === 6,
    );
    await cluster.close();
  },
);

t.test(
  'a running manager that is removed learns of it and stops, and the others continue',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 3);
    const { follower } = cluster;
    const removed = cluster.at(follower);

    await cluster.ask(
      await cluster.leads(),
      'removeManager',
      { params: { id: `m${follower}` }, query: {}, body: null },
      () => true,
    );
    t.match(await removed.failed, { code: 'managerRemoved', message: /it was removed/ });

    cluster.running.delete(follower);
    await cluster.submit(await cluster.leads(), tasks('after', 3));
    t.equal(cluster.at(cluster.leader as number).replica.status().configuration.voters.length, 2);
    await cluster.close();
  },
);

t.test('managers find each other after one, or all three, have changed address', async () => {
  const cluster = await InProcessCluster.open(t, 3);
  const { follower } = cluster;

  await cluster.stop(follower);
  const api = await freePort();
  await cluster.start(follower, {
    listen: `127.0.0.1:${api}`,
    advertise: `127.0.0.1:${api}`,
    listenPeer: `127.0.0.1:${await freePort()}`,
  });

  const address = `http://127.0.0.1:${api}`;
  await waitUntil('the address book has its new address', () =>
    cluster
      .at(cluster.leader ?? follower)
      .replica.members.managers.some((entry) => entry.api === address),
  );

  // Now all three move at once, and only --initial-cluster has the new addresses.
  for (const id of [1, 2, 3]) await cluster.stop(id);
  const ports = await Promise.all(
    [1, 2, 3].map(async () => ({ api: await freePort(), peer: await freePort() })),
  );
  const initialCluster = ports.map((port, index) => `m${index + 1}=127.0.0.1:${port.api}`);
  await Promise.all(
    ports.map((port, index) =>
      cluster.start(index + 1, { initialCluster, listenPeer: `127.0.0.1:${port.peer}` }),
    ),
  );
  await cluster.leads();

  const areAllKnown = (): boolean =>
    ports.every((port) =>
      cluster
        .at(1)
        .replica.members.managers.some((entry) => entry.api === `http://127.0.0.1:${port.api}`),
    );
  await waitUntil('the address book has all the new addresses', areAllKnown);
  await cluster.close();
});

t.test(
  'when its disk fails, a manager stops, reports why, and acknowledges nothing more',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 1);
    const manager = cluster.at(1);
    await cluster.submit(1, tasks('safe', 1));

    const broken = new StorageError('storageWriteFailed', 'the disk is gone');
    manager.replica.storagePort.write = () => Promise.reject(broken);
    const result = await cluster.call.call(
      manager.apiAddress,
      'submitTasks',
      { params: {}, query: {}, body: tasks('lost', 1) },
      { timeoutMs: CALL_MS },
    );

    t.not(result.kind, 'ok', 'a failed write is not acknowledged');
    t.equal(await manager.failed, broken);
    await t.rejects(
      fetch(`${manager.apiAddress}/healthz`),
      { message: 'fetch failed' },
      'it no longer serves requests',
    );
    await manager.stop();

    await cluster.start(1);
    await waitUntil('started again, on a disk that works', () => cluster.leader === 1);
    t.ok(cluster.at(1).replica.state.tasks.has('safe-0' as never), 'acknowledged tasks survive');
    await cluster.close();
  },
);

t.test('a manager that was stopped leaves nothing behind', async (t) => {
  const listResources = (): string[] =>
    process
      .getActiveResourcesInfo()
      .filter((what) => /TCP|Timeout|FS|Histogram/.test(what))
      .sort();
  const before = listResources();

  const cluster = await InProcessCluster.open(t, 3);
  await cluster.submit(cluster.follower, tasks('a', 5));
  await cluster.close();

  await waitUntil(
    `no sockets and timers beyond ${before.join(', ')}`,
    () => listResources().length <= before.length,
  );
  t.pass();
});
