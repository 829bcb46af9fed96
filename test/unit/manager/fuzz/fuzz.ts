/** Sends hostile input to a leader and two followers by every way in, and restarts them. */

import { createTrust } from '../../../../src/client/access/trust.ts';
import type { RunningManager } from '../../../../src/manager/manager.ts';
import { nodeId, session as toSession, taskId as toTaskId } from '../../../../src/model/ids.ts';
import { RawNumber, stringifyJson } from '../../../../src/model/util/json-numbers.ts';
import type { Contract } from '../../../../src/protocol/contracts/common.ts';
import { contracts } from '../../../../src/protocol/http.ts';
import { type RouteName, routes } from '../../../../src/protocol/routes.ts';
import { bearer } from '../../../../src/protocol/token.ts';
import { WORKER_ROUTES, type WorkerRoute } from '../../../../src/protocol/worker-messages.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { WorkerKeys } from '../../../../src/worker/connection/keys.ts';
import { liveRecords } from '../../../support/cluster/live-records.ts';
import type { Test } from '../../../support/exact-tap.ts';
import { startTlsCluster } from '../../../support/manager/in-process-cluster.ts';
import { seededRandom } from '../../../support/seeded-random.ts';
import { waitUntil } from '../../../support/wait.ts';
import { HttpPort, type Input, type Port, type Reply, WebSocketPort } from './ports.ts';
import { addUnknownFields, HOSTILE, nested, type Schema, UNKNOWN_FIELD, Values } from './values.ts';

/** No backup is running, and the task has no files, so these calls fail after their validation. */
const LATER_REFUSALS: Record<string, string> = {
  takeVolumeStep: 'volumeConflict',
  readArchive: 'taskNotFound',
};

const NO_TIMEOUT = { timeout: 0 };
const NODE = { id: 'node' };
const handler = (input: unknown) => ({ type: 'handler', name: 'a', input });
const workflow = (input: unknown) => ({ tasks: [{ id: 'a', run: handler(input) }] });
const service = (input: unknown) => ({ command: ['a', input], replicas: 1 });

/** Valid bodies with `input` in each place where a client gives a JSON value. */
const withInput = (input: unknown): [RouteName, object][] => [
  ['submitTask', { run: handler(input) }],
  ['submitTask', { run: handler(input), array: { from: 0, to: 1 } }],
  ['submitWorkflow', workflow(input)],
  ['upsertSchedule', { id: 'a', every: '1h', task: { run: handler(input) } }],
  ['upsertSchedule', { id: 'b', every: '1h', workflow: workflow(input) }],
  ['apply', { schedules: { a: { every: '1h', task: { run: handler(input) } } } }],
  ['apply', { schedules: { b: { every: '1h', workflow: workflow(input) } } }],
  ['apply', { services: { a: service(input) } }],
];

/** Valid calls of these would replace the CA that the test trusts. */
const NEVER_VALID: readonly RouteName[] = ['rotateCa', 'pruneCa'];

/** `rounds` is the number of random calls of each route, by each way in. */
export async function fuzz(t: Test, seed: number, rounds: number): Promise<void> {
  const { admin, adminToken, closing, cluster, m1, managers } = await startTlsCluster(t, {
    // The node sends no heartbeats.
    lease: '10m',
  });

  // Workers can come over HTTP or a WebSocket, and clients over HTTP, to each of the managers.
  const values = new Values(seededRandom(seed));
  const { token } = await admin.tokens.create({ name: 'team', role: 'worker', queues: ['team'] });
  const keys = closing(new WorkerKeys({ token, nodeId: NODE.id, file: null }, systemClock));
  const workerTls = await keys.tls(m1.apiAddress);
  const clientTls = await createTrust(adminToken)(m1.apiAddress);
  const addresses = managers.map(({ apiAddress }) => apiAddress);
  const sockets = addresses.map((address) => closing(new WebSocketPort(address, workerTls)));
  const workers = [
    ...addresses.map((address) => closing(new HttpPort(address, workerTls))),
    ...sockets,
  ];
  const clients = addresses.map((address) =>
    closing(new HttpPort(address, clientTls, { authorization: bearer(adminToken) })),
  );

  const faults: string[] = [];
  for (const { failed } of managers) void failed.then((error) => faults.push(`${error.stack}`));
  async function call(port: Port, name: RouteName, input: Input): Promise<Reply> {
    const reply = await port.call(name, input);
    const hasFailed = /^(internal|closed)$/.test(reply.code);
    // A stack overflow is a fault too, even if it is reported as an ordinary rejection.
    const hasOverflowed = /call stack/.test(String(reply.content));
    if (hasFailed || hasOverflowed)
      faults.push(`${port.label}: ${name} ${stringifyJson(input).slice(0, 600)}: ${reply.code}`);
    return reply;
  }

  const sampleInput = (name: RouteName): Input => {
    const { params, query, body }: Contract = contracts[name];
    const sample = (schema: unknown) => (schema === null ? null : values.sample(schema as Schema));
    return { params: sample(params), query: sample(query), body: sample(body) };
  };

  const registration = () => ({
    ...NODE,
    incarnation: 'key.start',
    capacity: { cpuMillis: 1000, memoryMiB: 1000, slots: 1000 },
    capabilities: { programs: false, handlers: ['team'] },
    held: [] as object[],
  });

  /** Registers the node and gives it a new attempt. Returns valid calls that concern them. */
  async function prepareCalls(): Promise<{ [Name in WorkerRoute]: Input }> {
    const registered = await call(sockets[0] as Port, 'registerNode', { body: registration() });
    const { session } = registered.content as { session: number };

    // Only a connected node gets tasks.
    const watch = m1.replica.leadership?.watch(nodeId(NODE.id), toSession(session));
    const { id: taskId } = await admin.submit('team', null, { maxAttempts: 1 });
    const getEpoch = () => m1.replica.state.tasks.get(toTaskId(taskId))?.status.epoch ?? 0;
    await waitUntil(`an assignment after ${JSON.stringify(registered)}`, () => getEpoch() > 0);
    watch?.close();

    const attempt = () => ({ taskId, epoch: getEpoch() });
    const result = () => ({ value: 1, errors: [{ name: 'Error', message: 'no', code: 1 }] });
    const instance = { health: 'healthy', message: null, host: 'a', ports: new RawNumber('{}') };
    const items = [
      { ...attempt(), state: 'running', progress: { fraction: 0.5, message: 'half' } },
      { ...attempt(), state: 'running', progress: null, instance },
      { ...attempt(), state: 'running', progress: null, stuck: result() },
      { ...attempt(), state: 'succeeded', result: result(), postpone: { delay: 1, queue: false } },
    ];

    return {
      registerNode: { body: { ...registration(), session, held: [attempt()] } },
      getRegistration: { params: { ...NODE } },
      watchAssignments: { params: { ...NODE }, query: { session } },
      listResults: { params: { ...NODE }, query: { task: taskId, epoch: getEpoch() } },
      readArchive: { params: { ...NODE }, query: { task: taskId, epoch: getEpoch(), page: 0 } },
      readHistory: { params: { ...NODE }, query: { task: taskId, epoch: getEpoch(), from: 0 } },
      takeVolumeStep: {
        params: { ...NODE },
        body: { task: attempt().taskId, epoch: attempt().epoch, step: { type: 'beginBackup' } },
      },
      findDeletedLogs: {
        params: { ...NODE },
        body: { logs: [{ ...attempt(), isRetained: false }] },
      },
      renewLeases: { params: { ...NODE }, body: { attempts: [attempt()] } },
      reportNode: { params: { ...NODE }, body: { session, items } },
      leaveNode: { params: { ...NODE }, body: { session } },
    };
  }

  await t.test('the unknown fields of a worker are dropped', NO_TIMEOUT, async (t) => {
    const rejected: string[] = [];
    for (const port of workers)
      for (const field of [nested(4180), new RawNumber('1e999')])
        for (const [name, input] of Object.entries(await prepareCalls())) {
          const { code } = await call(port, name as RouteName, addUnknownFields(input, field));
          const accepted = LATER_REFUSALS[name] ?? 'ok';
          if (code !== accepted) rejected.push(`${port.label}: ${name}: ${code}`);
        }

    // Over HTTP, only the leader serves the stream.
    const expected = workers.slice(1, 3).map(({ label }) => `${label}: watchAssignments: noLeader`);
    t.strictSame([...new Set(rejected)], expected);
  });

  await t.test('a worker learns nothing about another node', NO_TIMEOUT, async (t) => {
    await call(clients[0] as Port, 'registerNode', { body: { ...registration(), id: 'other' } });
    const { session } = (await prepareCalls()).leaveNode.body as { session: number };
    const other = { params: { id: 'other' } };

    for (const port of workers) {
      t.equal((await port.call('getRegistration', other)).code, 'certificateUntrusted');
      t.equal(
        (await port.call('getNode', other)).code,
        port instanceof HttpPort ? 'permissionDenied' : 'invalidRequest',
      );
    }

    for (const socket of sockets)
      t.strictSame(
        (await socket.call('getRegistration', { params: NODE })).content,
        { ...NODE, session, incarnation: 'key.start' },
        'a worker finds out who has its own node',
      );
  });

  await t.test('a hostile frame at worst closes its own connection', NO_TIMEOUT, async (t) => {
    const frames = (): object[] => [
      {
        hello: true,
        cluster: { id: m1.config.clusterId, timeline: '0', proof: '' },
        node: NODE.id,
      },
      { heartbeat: { nodeId: NODE.id, session: 1, incarnation: 'a', blockedMs: 0 }, ack: 0 },
      { responseTo: 1, log: null },
      { stop: 1 },
    ];

    const codes = new Set<string>();
    for (const socket of sockets) {
      for (const name of [...HOSTILE, 'submitTask']) codes.add((await socket.call(name, {})).code);
      t.strictSame([...codes], ['invalidRequest']);

      for (let round = 0; round < rounds; round++)
        for (const frame of [...frames(), [values.pick(HOSTILE)]]) {
          values.damage(frame);
          await socket.call('none', {}, Array.isArray(frame) ? frame[0] : frame);
        }
    }
  });

  await t.test('random calls of a worker', NO_TIMEOUT, async (t) => {
    for (const port of workers)
      for (let round = 0; round < rounds; round++)
        for (const [name, valid] of Object.entries(await prepareCalls())) {
          const input = values.chance(0.8) ? valid : sampleInput(name as RouteName);
          do values.damage(input);
          while (values.chance(0.3));
          await call(port, name as RouteName, input);
        }

    t.strictSame(Object.keys(await prepareCalls()).sort(), [...WORKER_ROUTES].sort());
    t.strictSame(faults.splice(0), []);
    t.notOk(getRecords(m1).some((record) => record.includes(UNKNOWN_FIELD)));
  });

  await t.test(
    'a value that cannot be stored is rejected, wherever it is',
    NO_TIMEOUT,
    async (t) => {
      for (const port of clients) {
        for (const [name, body] of withInput('a'))
          t.equal((await call(port, name, { body })).code, 'ok', name);

        const unstorable = [
          [nested(100), /nests deeper than|expected a string/],
          [nested(50_000), /nests deeper than|expected a string/],
          [new RawNumber('1e999'), /too large for JSON/],
        ] as const;
        for (const [input, reason] of unstorable)
          for (const [name, body] of withInput(input)) {
            const { code, content } = await call(port, name, { body });
            t.match(
              `${code}: ${content}`,
              new RegExp(`^invalidRequest: .*(${reason.source})`),
              name,
            );
          }
      }
    },
  );

  await t.test('random calls of a client', NO_TIMEOUT, async (t) => {
    for (let round = 0; round < rounds; round++)
      for (const name of Object.keys(routes) as RouteName[]) {
        const examples = withInput('a').filter(([route]) => route === name);
        const input = { ...sampleInput(name) };
        if (examples.length > 0 && values.chance(0.5)) input.body = values.pick(examples)[1];
        while (values.chance(0.5)) values.damage(input);
        if (NEVER_VALID.includes(name)) input.query = { [UNKNOWN_FIELD]: 1 };
        await call(values.pick(clients), name, input);
      }

    t.strictSame(faults.splice(0), []);
  });

  await t.test('the managers start again, and have the same state', NO_TIMEOUT, async (t) => {
    await Promise.all(managers.map((manager) => manager.stop()));
    const restarted = await Promise.all(managers.map((_, index) => cluster.start(index + 1)));
    await admin.tokens.create({ name: 'after-restart', role: 'read' });

    const [first, second] = restarted as [RunningManager, RunningManager];
    let records: object[] = [];
    await waitUntil('the same revision', () => {
      if (first.replica.state.revision !== second.replica.state.revision) return false;
      records = [getRecords(first), getRecords(second)];
      return true;
    });

    t.strictSame(records[0], records[1]);
    t.strictSame(faults, []);
  });
}

const getRecords = ({ replica }: RunningManager): string[] =>
  liveRecords(replica.state).map(({ key, value }) => `${key} ${String(value)}`);
