import { mkdtemp, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createHttpTransport } from '../../../../src/client/http-call.js';
import type { RunningManager } from '../../../../src/manager/manager.js';
import { openManager } from '../../../../src/manager/open.js';
import { systemClock } from '../../../../src/shared/clock.js';
import { silentLogger } from '../../../../src/shared/logger.js';
import { WorkerKeys } from '../../../../src/worker/connection/keys.js';
import { createDialer } from '../../../../src/worker/connection/websocket.js';
import { StorageError } from '../../../../storage/storage.js';
import t from '../../../exact-tap.js';
import { CALL_MS, EMPTY_INPUT, InProcessCluster, tasks } from '../in-process.js';
import { freePort, memoryLogger, until } from '../process-helpers.js';

t.setTimeout(300_000);

t.test(
  'three managers: any address serves requests, one that was down gets a snapshot, and a leader that stops is replaced',
  async (t) => {
    const trio = await InProcessCluster.open(t, 3, { logRetentionBytes: '10000' });
    const { follower } = trio;
    const results = await trio.submit(follower, tasks('forwarded', 3));
    t.ok(
      results.every((result) => result.error === null && result.state === 'pending'),
      'a follower forwards writes',
    );
    const input = { params: { id: 'forwarded-2' }, query: {}, body: null };
    const read = await trio.ask(follower, 'getTask', input, ({ id }) => id === 'forwarded-2');
    t.match(read, { id: 'forwarded-2' }, 'and answers reads itself, its own writes included');
    const where = await trio.ask(
      follower,
      'getLeader',
      EMPTY_INPUT,
      ({ leader }) => leader !== null && leader.serverId === trio.leader,
    );
    t.equal(where.leader?.address, trio.at(where.leader?.serverId as number).apiAddress);

    const { lastIndex } = trio.at(follower).replica.status();
    await trio.stop(follower);
    for (let round = 0; round < 5; round += 1)
      await trio.submit(await trio.leads(), tasks(`away${round}`, 200, 'x'.repeat(200)));
    const firstIndex = (id: number | null): number =>
      id === null ? 0 : trio.at(id).replica.status().firstIndex;
    await until(
      () => firstIndex(trio.leader) > lastIndex + 1,
      'the log is compacted beyond what the absent one has',
    );
    const back = await trio.start(follower);
    await until(() => back.replica.state.tasks.size === 1003, 'it has caught up');
    t.ok(back.replica.stats.snapshots.installed > 0, 'it caught up by a snapshot');

    const old = await trio.leads();
    await trio.stop(old);
    await until(() => trio.leader !== null && trio.leader !== old, 'another one leads');
    await trio.submit(await trio.leads(), tasks('after', 2));
    const last = await trio.leads();
    await until(() => trio.at(last).replica.state.tasks.size === 1005, 'nothing was lost');
    let text = '';
    const linked = async (): Promise<boolean> => {
      text = await (await fetch(`${trio.at(last).apiAddress}/metrics`)).text();
      return /quorate_peers_connected 1\n/.test(text);
    };
    await until(linked, () => `one peer linked: ${text}`);
    t.match(text, /quorate_peer_messages_total\{direction="received"\} [1-9]/);

    await trio.stop([...trio.running.keys()].find((id) => id !== last) as number);
    await until(
      async () => (await fetch(`${trio.at(last).apiAddress}/readyz`)).status === 503,
      'alone it is not ready, and says so',
    );
    t.equal((await fetch(`${trio.at(last).apiAddress}/healthz`)).status, 200);
    await until(() => !trio.at(last).replica.isLeader, 'alone it steps down');
    t.match(
      await trio.call.call(
        trio.at(last).apiAddress,
        'submitTasks',
        { params: {}, query: {}, body: tasks('none', 1) },
        { timeoutMs: CALL_MS },
      ),
      {
        kind: 'rejected',
        problem: { code: 'noLeader', status: 503 },
      },
    );
    await trio.close();
  },
);

t.test(
  'an empty manager bootstraps no new cluster once a worker or client has asked it for an existing one',
  async (t) => {
    const ports = await Promise.all([freePort(), freePort(), freePort()]);
    const directory = await mkdtemp(join(tmpdir(), 'quorate-asked-'));
    const call = createHttpTransport();
    let stop = (): void => {};
    const stopped = new Promise<void>((resolve) => {
      stop = resolve;
    });
    const start = async (at: number): Promise<RunningManager | null> =>
      openManager(
        {
          name: `m${at}`,
          dataDir: join(directory, `${at}`),
          initialCluster: ports.map((port, other) => `m${other}=127.0.0.1:${port}`),
          listenPeer: `127.0.0.1:${await freePort()}`,
        },
        { logger: () => silentLogger, stop: stopped },
      );
    const getAddress = (at: number): string => `http://127.0.0.1:${ports[at]}`;
    const sendRequest = (at: number) =>
      call.call(getAddress(at), 'getManager', EMPTY_INPUT, { timeoutMs: 1000 });
    const managers = [start(0), start(1)];
    t.teardown(async () => {
      stop();
      for (const manager of await Promise.all(managers)) await manager?.stop();
      await call.close();
      await rm(directory, { recursive: true, force: true });
    });
    await until(
      async () => (await sendRequest(0)).kind === 'ok' && (await sendRequest(1)).kind === 'ok',
      'two of them to wait',
    );
    const keys = new WorkerKeys({ nodeId: 'n', token: null, file: null }, systemClock);
    t.teardown(() => keys.close());
    const rejected = await new Promise<string>((resolve) => {
      createDialer(keys)(
        getAddress(0),
        { onOpen: () => resolve('opened'), onText: () => {}, onClosed: resolve },
        'older',
      );
    });
    t.match(rejected, /^notBootstrapped: /, 'a worker gets no line, and is told why');
    await call.call(
      getAddress(1),
      'getLeader',
      { params: {}, query: { cluster: 'older' }, body: null },
      { timeoutMs: 1000 },
    );
    managers.push(start(2));
    for (const at of [0, 1]) {
      let reply = '';
      await until(
        async () => {
          reply = JSON.stringify(await sendRequest(at));
          return /asked this manager for|must first record|"clusterId":"/.test(reply);
        },
        () => `m${at} to say why it waits: ${reply}`,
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
    const trio = await InProcessCluster.open(t, 3, { replaceAfter: '300ms' });
    const { follower } = trio;
    const old = `${trio.directoryOf(follower)}.old`;
    await trio.submit(await trio.leads(), tasks('a', 3));
    await trio.stop(follower);
    await rename(trio.directoryOf(follower), old);
    const fresh = await trio.start(follower);
    t.equal(fresh.config.serverId, 4, 'it gets a new server id');
    const votes = async (): Promise<boolean> => {
      const { managers } = await trio.ask(follower, 'listManagers', EMPTY_INPUT, () => true);
      return (
        managers.length === 3 &&
        managers.every(({ role }) => role === 'follower' || role === 'leader')
      );
    };
    await until(votes, 'it has caught up and votes, and the old server is out');
    await until(() => fresh.replica.state.tasks.size === 3, 'it holds everything');

    const logger = memoryLogger();
    await trio.stop(follower);
    const back = await trio.start(follower, { dataDir: old }, { logger: () => logger });
    t.match(await back.failed, {
      code: 'managerRemoved',
      message: new RegExp(`manager m${follower} is no longer a member .* belongs to another disk`),
    });
    await back.stop();
    await trio.start(follower);
    await trio.submit(await trio.leads(), tasks('b', 3));
    await until(() => trio.at(follower).replica.state.tasks.size === 6, 'its successor continues');
    await trio.close();
  },
);

t.test(
  'a running manager that is removed learns of it and stops, and the others continue',
  async (t) => {
    const trio = await InProcessCluster.open(t, 3);
    const { follower } = trio;
    const removed = trio.at(follower);
    await trio.ask(
      await trio.leads(),
      'removeManager',
      { params: { id: `m${follower}` }, query: {}, body: null },
      () => true,
    );
    t.match(await removed.failed, { code: 'managerRemoved', message: /it was removed/ });
    trio.running.delete(follower);
    await trio.submit(await trio.leads(), tasks('after', 3));
    t.equal(trio.at(trio.leader as number).replica.status().configuration.voters.length, 2);
    await trio.close();
  },
);

t.test('managers find each other after one, or all three, have changed address', async () => {
  const trio = await InProcessCluster.open(t, 3);
  const { follower } = trio;
  await trio.stop(follower);
  const api = await freePort();
  await trio.start(follower, {
    listen: `127.0.0.1:${api}`,
    advertise: `127.0.0.1:${api}`,
    listenPeer: `127.0.0.1:${await freePort()}`,
  });
  const address = `http://127.0.0.1:${api}`;
  await until(
    () =>
      trio
        .at(trio.leader ?? follower)
        .replica.members.managers.some((entry) => entry.api === address),
    'the address book has its new address',
  );

  for (const id of [1, 2, 3]) await trio.stop(id);
  const ports = await Promise.all(
    [1, 2, 3].map(async () => ({ api: await freePort(), peer: await freePort() })),
  );
  const expect = ports.map((port, at) => `m${at + 1}=127.0.0.1:${port.api}`);
  await Promise.all(
    ports.map((port, at) =>
      trio.start(at + 1, { initialCluster: expect, listenPeer: `127.0.0.1:${port.peer}` }),
    ),
  );
  await trio.leads();
  const known = (): boolean =>
    ports.every((port) =>
      trio
        .at(1)
        .replica.members.managers.some((entry) => entry.api === `http://127.0.0.1:${port.api}`),
    );
  await until(known, 'the address book has all the new addresses');
  await trio.close();
});

t.test(
  'when its disk fails, a manager stops, reports why, and acknowledges nothing more',
  async (t) => {
    const trio = await InProcessCluster.open(t, 1);
    const manager = trio.at(1);
    await trio.submit(1, tasks('safe', 1));
    const broken = new StorageError('storageWriteFailed', 'the disk is gone');
    manager.replica.storagePort.write = () => Promise.reject(broken);
    const result = await trio.call.call(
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

    await trio.start(1);
    await until(() => trio.leader === 1, 'started again, on a disk that works');
    t.ok(trio.at(1).replica.state.tasks.has('safe-0' as never), 'acknowledged tasks survive');
    await trio.close();
  },
);

t.test('a manager that was stopped leaves nothing behind', async (t) => {
  const count = (): string[] =>
    process
      .getActiveResourcesInfo()
      .filter((what) => /TCP|Timeout|FS|Histogram/.test(what))
      .sort();
  const before = count();
  const trio = await InProcessCluster.open(t, 3);
  await trio.submit(trio.follower, tasks('a', 5));
  await trio.close();
  await until(
    () => count().length <= before.length,
    `no sockets and timers beyond ${before.join(', ')}`,
  );
  t.pass();
});
