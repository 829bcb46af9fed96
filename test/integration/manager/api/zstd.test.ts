/**
 * zstd enters the log only under cluster version 12, and reaches only readers that ask for it. The
 * tests share one cluster and run in order.
 */
import { on, once } from 'node:events';
import { WebSocket } from 'ws';
import { QuorateClient } from '../../../../src/client/index.ts';
import type { EncodedPayload } from '../../../../src/model/tasks/payload.ts';
import type { ClusterVersion } from '../../../../src/model/versions.ts';
import { PAYLOADS_HEADER, ZSTD_HEADER } from '../../../../src/protocol/routes.ts';
import { SOCKETS } from '../../../../src/protocol/submit-socket.ts';
import { WORKER_CONNECT_PATH } from '../../../../src/protocol/worker-messages.ts';
import { encodeValue } from '../../../../src/shared/payload.ts';
import { Worker } from '../../../../src/worker/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';

t.setTimeout(120_000);

// biome-ignore lint/suspicious/noExplicitAny: the tests say what they expect of the JSON
type AnyJson = any;

const LARGE = { rows: Array.from({ length: 500 }, (_, n) => `row ${n} é`), price: 0.1 + 0.2 };
const BROTLI = encodeValue(LARGE) as EncodedPayload;
const ZSTD = encodeValue(LARGE, { compression: 'zstd' }) as EncodedPayload;
const OLD_READER = { [PAYLOADS_HEADER]: '1' };
const NEW_READER = { ...OLD_READER, [ZSTD_HEADER]: '1' };
const VERSION_11: ClusterVersion = { number: 11, release: '0.14.0', next: null };

const cluster = await InProcessCluster.open(t, 3);
const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
const client = cluster.closing(new QuorateClient({ managers }));
const handlers = { echo: async (input: unknown) => input };
const worker = new Worker({ managers, handlers, nodeId: 'w', dataDir: null, exec: false });
await cluster.closing(worker).start();

const taskWith = (id: string, fields: object, name = 'echo') => ({
  id,
  run: { type: 'handler', name, ...fields },
});

/** Calls a follower, which gets zstd from the leader whatever its own caller reads. */
async function curl(path: string, body?: unknown, more = {}): Promise<AnyJson> {
  const headers = { 'content-type': 'application/json', ...more };
  const write = body !== undefined && { method: 'POST', body: JSON.stringify(body) };
  const url = `${cluster.addressOf(cluster.follower)}/v1${path}`;
  return (await fetch(url, { headers, ...write })).json();
}

/** The encodings in which the input and the result of a task are stored. */
async function readEncodings(id: string): Promise<string[]> {
  await client.waitFor(id);
  const { run, result } = await curl(`/tasks/${id}`, undefined, NEW_READER);
  return [run.payload.encoding, result.payload.encoding];
}

async function connect(t: Test, manager: number, path: string) {
  const socket = new WebSocket(cluster.addressOf(manager) + path);
  t.teardown(() => socket.terminate());
  const messages = on(socket, 'message', { signal: AbortSignal.timeout(60_000) });
  await once(socket, 'open');

  /** Sends a message, and returns the first thing that `pick` finds in a later message. */
  return async (message: object, pick: (message: AnyJson) => unknown): Promise<AnyJson> => {
    socket.send(JSON.stringify(message));
    for (;;) {
      const received = JSON.parse(String((await messages.next()).value?.[0]));
      if (received.problem) throw new Error(received.problem.detail);
      const found = pick(received);
      if (found) return found;
    }
  };
}

/** Registers a worker by hand, and returns it with the assignment of the task `id`. */
async function receiveAssignment(t: Test, manager: number, id: string) {
  const exchange = await connect(t, manager, WORKER_CONNECT_PATH);
  await exchange({ hello: true }, ({ leader }) => leader);
  let calls = 0;
  const call = (name: string, input: object, pick = (message: AnyJson) => message.response) =>
    exchange({ id: ++calls, call: name, input }, pick);

  const body = {
    id,
    incarnation: id,
    held: [],
    capabilities: { programs: false, handlers: [id] },
    capacity: { slots: 1, cpuMillis: 1000, memoryMiB: 100 },
  };
  const { session } = await call('registerNode', { body });
  const assignment = await call(
    'watchAssignments',
    { params: { id }, query: { session } },
    ({ update }) => (update?.assignments ?? update?.start)?.[0],
  );
  return { assignment, session, call };
}

/** As if a backup of the previous release had been restored. */
function returnToVersion11(): void {
  for (const { replica } of cluster.running.values()) replica.state.version = VERSION_11;
}

t.test('under version 11, nothing is stored in zstd', async (t) => {
  returnToVersion11();
  for (const id of ['early-1', 'early-2']) t.same(await client.run('echo', LARGE, { id }), LARGE);
  await curl('/tasks', taskWith('early-plain', { input: LARGE }));
  for (const id of ['early-2', 'early-plain']) t.same(await readEncodings(id), ['br', 'br']);

  const refusal = { code: 'upgradeUnfinished', detail: /zstd needs cluster version 12/ };
  const tooEarly = taskWith('too-early', { payload: ZSTD });
  t.match(await curl('/tasks', tooEarly), refusal);
  t.match(await curl('/tasks/batch', [taskWith('overtaker', {}), tooEarly]), refusal);
  await t.rejects(client.getTask('overtaker'), { code: 'taskNotFound' });
});

t.test('under version 11, a result in zstd is dropped with the reason', async (t) => {
  await client.submit('foreign', null, { id: 'foreign' });
  const leader = await cluster.leads();
  const { assignment, session, call } = await receiveAssignment(t, leader, 'foreign');

  const { taskId, epoch } = assignment;
  const items = [{ taskId, epoch, state: 'succeeded', result: { payload: ZSTD } }];
  await call('reportNode', { params: { id: 'foreign' }, body: { session, items } });
  const { result } = await client.waitFor('foreign');
  t.match(result, { value: null, error: /dropped: the encoding zstd needs cluster version 12/ });
});

t.test('after the upgrade, clients, workers and managers change to zstd', async (t) => {
  await client.cluster.finishUpgrade();
  for (const id of ['late-1', 'late-2']) t.same(await client.run('echo', LARGE, { id }), LARGE);
  await curl('/tasks', taskWith('late-plain', { input: LARGE }));
  await curl('/tasks/batch', [taskWith('late-list', { input: LARGE })]);

  t.same(await readEncodings('late-1'), ['br', 'zstd'], 'the client had not heard the offer');
  for (const id of ['late-2', 'late-plain', 'late-list'])
    t.same(await readEncodings(id), ['zstd', 'zstd']);
  t.same((await client.getTask('early-2')).result?.value, LARGE, 'stored Brotli');
});

t.test('a repeated submit is recognized in the other encoding', async (t) => {
  t.match(await client.submit('echo', LARGE, { id: 'early-2' }), { existing: true });
  t.match(await curl('/tasks', taskWith('early-plain', { input: LARGE })), { existing: true });
  t.match(await curl('/tasks', taskWith('late-2', { payload: BROTLI })), { existing: true });

  const other = { ...LARGE, price: 0.3 };
  await t.rejects(client.submit('echo', other, { id: 'early-2' }), { code: 'taskConflict' });
});

t.test('over HTTP, each reader gets what it can read', async (t) => {
  t.match(await curl('/tasks/late-2'), { run: { input: LARGE }, result: { value: LARGE } });
  t.match(await curl('/tasks/late-2', undefined, NEW_READER), { run: { payload: ZSTD } });
});

t.test('a caller that decodes payloads but not zstd is refused, and changes nothing', async (t) => {
  const refusal = { code: 'invalidRequest', detail: /cannot read zstd: upgrade it to Quorate/ };
  t.match(await curl('/tasks/late-2', undefined, OLD_READER), refusal);
  t.match(await curl('/tasks', taskWith('refused', {}), OLD_READER), refusal);
  await t.rejects(client.getTask('refused'), { code: 'taskNotFound' });
  t.same(
    await curl('/leader', undefined, OLD_READER),
    await curl('/leader'),
    'it finds the leader',
  );
});

t.test('a submit socket returns a result as it is stored', async (t) => {
  const body = JSON.stringify([taskWith('late-2', { payload: ZSTD })]);
  const call = { id: 1, route: 'submitTasks', query: { wait: '1000' }, body, timeoutMs: 60_000 };

  const exchange = await connect(t, await cluster.leads(), SOCKETS.submitTasks.path);
  const { results } = JSON.parse(await exchange(call, ({ text }) => text));
  t.same(results[0].result.payload, ZSTD);
});

t.test('a worker gets inputs and results as they are stored', async (t) => {
  for (const [id, manager] of [
    ['relayed', cluster.follower],
    ['new', await cluster.leads()],
  ] as const) {
    await client.submit(id, LARGE, { id, dependsOn: ['late-2'] });
    const { assignment, call } = await receiveAssignment(t, manager, id);
    t.same(assignment.run.payload, ZSTD, `the input for ${id}`);

    const query = { task: id, epoch: assignment.epoch };
    const { results } = await call('listResults', { params: { id }, query });
    t.same(results[0].payload, ZSTD, `the result of a dependency for ${id}`);
  }
});

t.test('signals and arrays never take zstd', async (t) => {
  const array = { ...taskWith('array', {}), array: { payloads: [ZSTD] } };
  t.match(await curl('/tasks', array), { code: 'invalidRequest' });
  t.match(await curl('/tasks/new/signal', { name: 's', payload: ZSTD }), {
    code: 'invalidRequest',
  });

  await client.submit({ id: 'array', name: 'echo', array: { inputs: [LARGE, LARGE] } });
  t.equal((await client.waitFor('array')).state, 'succeeded');
});

t.test('a client goes back to Brotli if the cluster has gone back', async (t) => {
  returnToVersion11();
  t.same(await client.run('echo', LARGE, { id: 'restored' }), LARGE);
  t.same(await readEncodings('restored'), ['br', 'br']);
});
