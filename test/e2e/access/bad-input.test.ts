/**
 * A real manager meets invalid requests, false reports, strangers on its peer port, taken ports and
 * a jumping clock. It must refuse clearly, keep running, and keep its data.
 */
import { request as httpRequest } from 'node:http';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import type { RunningManager } from '../../../src/manager/manager.ts';
import type { ManagerOptions } from '../../../src/manager/options.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import type { ClusterView } from '../../../src/protocol/schemas/cluster.ts';
import type { NodeView } from '../../../src/protocol/schemas/nodes.ts';
import type { SubmitResult } from '../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import type {
  AssignmentUpdate,
  RegisterResponse,
  ReportsResponse,
} from '../../../src/protocol/schemas/workers.ts';
import { type Clock, systemClock } from '../../../src/shared/clock.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { InProcessCluster, startManager } from '../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../support/wait.ts';

t.setTimeout(300_000);

interface Reply {
  readonly status: number;
  readonly body: unknown;
}

/** Sends the path exactly as given. An object goes as JSON, and a JSON response is parsed. */
function send(
  base: string,
  method: string,
  path: string,
  body?: string | Buffer | object,
  headers: Record<string, string> = {},
): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const bytes =
      body === undefined || typeof body === 'string' || Buffer.isBuffer(body)
        ? body
        : JSON.stringify(body);
    const request = httpRequest(
      base,
      {
        method,
        path,
        agent: false,
        headers: {
          ...(bytes === undefined ? {} : { 'content-type': 'application/json' }),
          ...headers,
        },
      },
      (response) => {
        const chunks: Buffer[] = [];
        response.on('data', (chunk: Buffer) => chunks.push(chunk)).on('error', reject);
        response.on('end', () => {
          const text = Buffer.concat(chunks).toString();
          const json =
            /json/.test(response.headers['content-type'] ?? '') &&
            !/ndjson/.test(response.headers['content-type'] ?? '');
          resolve({ status: response.statusCode ?? 0, body: json ? JSON.parse(text) : text });
        });
      },
    );
    request.on('error', reject);
    request.end(bytes);
  });
}

interface ManagerSetup {
  readonly options: ManagerOptions;
  readonly api: number;
  readonly peer: number;
  readonly directory: string;
}

/** Chooses a directory, ports and options for a manager, without starting it. */
async function prepareManager(t: Test): Promise<ManagerSetup> {
  const cluster = await InProcessCluster.create(t);
  return { ...cluster.portsOf(1), directory: cluster.root, options: cluster.flagsOf(1) };
}

const TASK = { run: { type: 'handler', name: 'noop' } };
const CAPACITY = { cpuMillis: 4000, memoryMiB: 1024, slots: 10 };
const RESULT = {
  exitCode: 0,
  signal: null,
  output: '',
  outputTruncated: false,
  outputOffset: 0,
  outputSegments: [],
  outputBase64: null,
  value: 1,
  error: null,
  errors: [],
  nonRetryable: false,
};

async function submitTask(base: string, id: string): Promise<void> {
  const { status, body } = await send(base, 'POST', '/v1/tasks', { ...TASK, id });
  if (status !== 200) throw new Error(JSON.stringify(body));
}

async function waitUntilLeader(manager: RunningManager): Promise<void> {
  await waitUntil(
    'it leads',
    async () => (await send(manager.apiAddress, 'GET', '/readyz')).status === 200,
  );
}

t.test('invalid requests', async (t) => {
  const { options } = await prepareManager(t);
  const manager = await startManager({ ...options, maxBodyBytes: String(4 << 20) });
  t.teardown(() => manager.stop());
  await waitUntilLeader(manager);
  const base = manager.apiAddress;
  await submitTask(base, 'before');

  const deep = `${'{"a":'.repeat(5000)}1${'}'.repeat(5000)}`;
  const node = { id: 'n', capacity: CAPACITY, incarnation: 'i', held: [] };
  // Each row has a request and the error that it must get. An empty string means no body.
  const cases: [
    name: string,
    method: string,
    path: string,
    body: string | Buffer | object,
    status: number,
    code: string,
    detail: RegExp,
  ][] = [
    [
      'malformed JSON',
      'POST',
      '/v1/tasks',
      '{"run":{"type":"handler","name":"x"}',
      400,
      'invalidRequest',
      /not JSON/,
    ],
    [
      'no JSON at all',
      'POST',
      '/v1/tasks',
      Buffer.from([0, 255, 254, 1]),
      400,
      'invalidRequest',
      /not JSON/,
    ],
    [
      'an unknown field',
      'POST',
      '/v1/tasks',
      { ...TASK, retries: 3 },
      400,
      'invalidRequest',
      /body\.retries: unknown field/,
    ],
    [
      'an unknown nested field',
      'POST',
      '/v1/tasks/batch',
      [{ ...TASK, resources: { gpu: 1 } }],
      400,
      'invalidRequest',
      /body\[0\]\.resources\.gpu: unknown field/,
    ],
    ['an unknown query', 'GET', '/v1/tasks?all=1', '', 400, 'invalidRequest', /query\.all/],
    [
      'a wrong type',
      'POST',
      '/v1/tasks',
      { ...TASK, priority: 'high' },
      400,
      'invalidRequest',
      /body\.priority: expected an integer, got "high"/,
    ],
    [
      'a body of the wrong type',
      'POST',
      '/v1/tasks',
      '"x"',
      400,
      'invalidRequest',
      /expected an object, got/,
    ],
    [
      'an id with strange characters',
      'POST',
      '/v1/tasks',
      { ...TASK, id: 'a/../b' },
      400,
      'invalidRequest',
      /body\.id: expected a name of up to 128 characters/,
    ],
    [
      'an id with a line break',
      'POST',
      '/v1/tasks',
      { ...TASK, id: 'a\nb' },
      400,
      'invalidRequest',
      /body\.id/,
    ],
    [
      'an id with a trailing line break',
      'POST',
      '/v1/tasks',
      { ...TASK, id: 'a\n' },
      400,
      'invalidRequest',
      /body\.id/,
    ],
    [
      'an id beyond ASCII',
      'POST',
      '/v1/tasks',
      { ...TASK, id: 'tâche' },
      400,
      'invalidRequest',
      /body\.id/,
    ],
    ['a strange id in the path', 'GET', '/v1/tasks/%00', '', 400, 'invalidRequest', /path\.id/],
    [
      'a negative number',
      'POST',
      '/v1/tasks',
      { ...TASK, resources: { cpuMillis: -1 } },
      400,
      'invalidRequest',
      /cpuMillis: expected an integer from 0/,
    ],
    [
      'an absurd number',
      'POST',
      '/v1/tasks',
      { ...TASK, maxAttempts: 1e15 },
      400,
      'invalidRequest',
      /maxAttempts: expected an integer from 1 to 1000/,
    ],
    [
      'a number that overflows',
      'POST',
      '/v1/tasks',
      '{"run":{"type":"handler","name":"x"},"priority":1e999}',
      400,
      'invalidRequest',
      /body\.priority/,
    ],
    [
      'a number that overflows in the input',
      'POST',
      '/v1/tasks',
      '{"run":{"type":"handler","name":"x","input":1e999}}',
      400,
      'invalidRequest',
      /too large for JSON/,
    ],
    [
      'an absurd capacity',
      'POST',
      '/v1/nodes',
      { ...node, capacity: { ...CAPACITY, slots: -3 } },
      400,
      'invalidRequest',
      /body\.capacity\.slots/,
    ],
    [
      'an absurd wait',
      'GET',
      '/v1/tasks/before?wait=99999999',
      '',
      400,
      'invalidRequest',
      /wait: 99999999ms is out of range: give a duration from 0 to 60s/,
    ],
    ['an absurd limit', 'GET', '/v1/tasks?limit=-1', '', 400, 'invalidRequest', /query\.limit/],
    [
      'a made-up cursor',
      'GET',
      '/v1/tasks?cursor=%F0%9F%92%A9',
      '',
      400,
      'invalidRequest',
      /cursor/,
    ],
    [
      'a task that is too large',
      'POST',
      '/v1/tasks',
      { run: { type: 'handler', name: 'x', input: 'y'.repeat(2 << 20) } },
      413,
      'bodyTooLarge',
      /larger than 1048576 bytes/,
    ],
    [
      'a body that is too large',
      'POST',
      '/v1/tasks',
      Buffer.alloc(5 << 20, 0x20),
      413,
      'bodyTooLarge',
      /larger than 4194304 bytes/,
    ],
    [
      'input that nests too deep',
      'POST',
      '/v1/tasks',
      `{"run":{"type":"handler","name":"x","input":${deep}}}`,
      400,
      'invalidRequest',
      /nests deeper/,
    ],
    [
      'another content type',
      'POST',
      '/v1/tasks',
      'run=x',
      415,
      'unsupportedMediaType',
      /application\/json/,
    ],
    ['an unknown route', 'POST', '/v1/jobs', TASK, 404, 'routeNotFound', /POST \/v1\/jobs/],
    ['an unknown task', 'POST', '/v1/tasks/never/cancel', {}, 404, 'taskNotFound', /never/],
    ['an unknown node', 'POST', '/v1/nodes/never/drain', '', 404, 'nodeNotFound', /never/],
    [
      'a taken id',
      'POST',
      '/v1/tasks',
      { id: 'before', run: { type: 'handler', name: 'other' } },
      409,
      'taskConflict',
      /before/,
    ],
  ];

  for (const [name, method, path, body, status, code, detail] of cases) {
    const headers: Record<string, string> =
      code === 'unsupportedMediaType' ? { 'content-type': 'text/plain' } : {};
    const response = await send(base, method, path, body === '' ? undefined : body, headers).catch(
      (error: NodeJS.ErrnoException) => error,
    );
    // Refusing an unread body may reset the connection while the client is still writing. That
    // counts as a refusal.
    if (response instanceof Error)
      t.ok(
        name === 'a body that is too large' && /EPIPE|ECONNRESET/.test(String(response)),
        `${name}: ${response.message}`,
      );
    else {
      t.equal(response.status, status, `${name}: status`);
      t.match(response.body, { code, status, detail, type: `urn:quorate:error:${code}` }, name);
    }
  }

  t.match(
    (await send(base, 'GET', '/v1/tasks/before')).body,
    { id: 'before', state: 'pending' },
    'existing data is intact',
  );
  await submitTask(base, 'after');
  t.equal(
    ((await send(base, 'GET', '/v1/tasks')).body as { tasks: TaskView[] }).tasks.length,
    2,
    'no invalid task was accepted',
  );

  await manager.stop();
  const again = await startManager(options);
  t.teardown(() => again.stop());
  await waitUntilLeader(again);
  for (const id of ['before', 'after'])
    t.match(
      (await send(again.apiAddress, 'GET', `/v1/tasks/${id}`)).body,
      { id, state: 'pending' },
      `${id} is there after a restart`,
    );
});

/** Opens the assignment stream. A node without one is assigned nothing. */
function openAssignments(
  t: { teardown(undo: () => void): void },
  base: string,
  node: string,
  session: number,
): void {
  const abort = new AbortController();
  t.teardown(() => abort.abort());
  fetch(`${base}/v1/nodes/${node}/assignments?session=${session}`, { signal: abort.signal })
    .then((response) => response.text())
    .catch(() => {});
}

t.test('a worker that reports attempts it was never assigned', async (t) => {
  const { options } = await prepareManager(t);
  const manager = await startManager(options);
  t.teardown(() => manager.stop());
  await waitUntilLeader(manager);
  const base = manager.apiAddress;
  const register = async (id: string): Promise<RegisterResponse> =>
    (
      await send(base, 'POST', '/v1/nodes', {
        id,
        capacity: CAPACITY,
        capabilities: { programs: false, handlers: ['noop'] },
        incarnation: 'i',
        held: [{ taskId: 'invented', epoch: 7 }],
      })
    ).body as RegisterResponse;
  const report = async (node: string, session: number, items: object[]): Promise<Reply> =>
    send(base, 'POST', `/v1/nodes/${node}/reports`, { session, items });

  const { session, keep } = await register('n1');
  t.same(keep, [], 'the attempts it claims to hold are not kept');
  openAssignments(t, base, 'n1', session);
  await submitTask(base, 'real');
  await waitUntil(
    'the task is assigned',
    async () => ((await send(base, 'GET', '/v1/tasks/real')).body as TaskView).state === 'assigned',
  );
  const { epoch } = (await send(base, 'GET', '/v1/tasks/real')).body as TaskView;

  // The epoch identifies an attempt. These reports name an unknown task, or a wrong epoch.
  const wrong = await report('n1', session, [
    { taskId: 'invented', epoch: 1, state: 'succeeded', result: RESULT },
    { taskId: 'real', epoch: epoch + 1000, state: 'succeeded', result: RESULT },
    { taskId: 'real', epoch: Number.MAX_SAFE_INTEGER, state: 'failed', result: RESULT },
  ]);
  t.equal(wrong.status, 200);
  t.notOk(
    (wrong.body as ReportsResponse).verdicts.includes('accepted'),
    JSON.stringify(wrong.body),
  );
  t.match(
    (await send(base, 'GET', '/v1/tasks/real')).body,
    { state: 'assigned', epoch, result: null },
    'the task is untouched',
  );

  t.match((await report('n2', 1, [])).body, { code: 'nodeNotFound' });
  t.match((await report('n1', session + 5, [])).body, { code: 'sessionSuperseded' });

  const other = await register('n3');
  const stolen = await report('n3', other.session, [
    { taskId: 'real', epoch, state: 'succeeded', result: RESULT },
  ]);
  t.notOk(
    (stolen.body as ReportsResponse).verdicts.includes('accepted'),
    'nor may another node report it',
  );

  const right = await report('n1', session, [
    { taskId: 'real', epoch, state: 'succeeded', result: RESULT },
  ]);
  t.same((right.body as ReportsResponse).verdicts, ['accepted'], 'the real report counts');
  const twice = await report('n1', session, [
    { taskId: 'real', epoch, state: 'failed', result: RESULT },
  ]);
  t.notSame((twice.body as ReportsResponse).verdicts, ['accepted'], 'and only once');
  t.match((await send(base, 'GET', '/v1/tasks/real')).body, {
    state: 'succeeded',
    result: { value: 1 },
  });
});

t.test('unknown callers on the peer port', async (t) => {
  const { options, peer } = await prepareManager(t);
  const manager = await startManager(options);
  t.teardown(() => manager.stop());
  await waitUntilLeader(manager);
  await submitTask(manager.apiAddress, 'before');

  /** Resolves with all that the manager has answered, once it has closed the connection. */
  const sendToPeerPort = (bytes: Buffer): Promise<string> =>
    new Promise((resolve) => {
      let text = '';
      const socket = connect(peer, '127.0.0.1')
        .on('error', () => {})
        .on('data', (data) => {
          text += data.toString('latin1');
        })
        .on('close', () => resolve(text));
      socket.write(bytes);
    });

  const { encodeFrameHeader, PREAMBLE } = await import('../../../src/manager/peers/frames.ts');
  /** The first bytes that another manager would send, with these fields replaced. */
  const hello = (fields: object): Buffer => {
    const payload = Buffer.from(
      JSON.stringify({
        purpose: 'messages',
        clusterId: manager.config.clusterId,
        serverId: 2,
        name: 'two',
        maxVersion: getNewestVersion(VERSIONS),
        to: 1,
        start: { number: 1, nonce: 'x' },
        addresses: { peer: 'a:1', api: 'http://a:2' },
        book: { index: 0, text: '' },
        ...fields,
      }),
    );
    return Buffer.concat([PREAMBLE, encodeFrameHeader('hello', [payload]), payload]);
  };

  t.match(
    await sendToPeerPort(hello({})),
    /"code":"unknownPeer","text":"manager two is not in the address book/,
    'an unknown peer',
  );
  t.match(
    await sendToPeerPort(hello({ clusterId: 'prod' })),
    /"code":"wrongCluster","text":"this is manager \S+ of cluster [a-z0-9]+, not of prod/,
    'another cluster',
  );
  t.match(
    await sendToPeerPort(Buffer.from('GET / HTTP/1.1\r\nhost: x\r\n\r\n')),
    /"code":"badMagic"/,
    'HTTP',
  );
  t.match(await sendToPeerPort(Buffer.alloc(100_000, 0xff)), /"code":"badMagic"|^$/, 'garbage');
  t.equal(
    await sendToPeerPort(
      Buffer.concat([PREAMBLE, Buffer.from([0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0, 1])]),
    ).then((text) => text.includes('"code"')),
    false,
    'a frame of 2 GiB ends the connection without a response',
  );

  const metrics = (await send(manager.apiAddress, 'GET', '/metrics')).body as string;
  for (const reason of ['unknownPeer', 'wrongCluster', 'badMagic', 'frameTooLarge'])
    t.match(
      metrics,
      new RegExp(`quorate_peer_rejected_total\\{reason="${reason}"\\} [1-9]`),
      reason,
    );
  t.match((await send(manager.apiAddress, 'GET', '/v1/tasks/before')).body, { id: 'before' });
  await submitTask(manager.apiAddress, 'after');
});

t.test('a failed start explains why, and does not disturb a running manager', async (t) => {
  const first = await prepareManager(t);
  const manager = await startManager(first.options);
  t.teardown(() => manager.stop());
  await waitUntilLeader(manager);
  await submitTask(manager.apiAddress, 'before');

  const second = await prepareManager(t);
  await t.rejects(
    startManager(first.options),
    { code: 'storageLocked', message: new RegExp(join(first.directory, 'm1')) },
    'a directory in use',
  );
  await t.rejects(
    startManager({ ...second.options, listenPeer: `127.0.0.1:${first.peer}` }),
    {
      code: 'addressInUse',
      message: new RegExp(
        `the peer port cannot listen on 127\\.0\\.0\\.1:${first.peer}: the port is in use.*--listen-peer`,
      ),
    },
    'the peer port',
  );
  await t.rejects(
    startManager({ ...second.options, initialCluster: [`m1=127.0.0.1:${first.api}`] }),
    {
      code: 'addressInUse',
      message: new RegExp(
        `the API cannot listen on 127\\.0\\.0\\.1:${first.api}: the port is in use.*--listen`,
      ),
    },
    'the API port',
  );

  const free = await startManager(second.options);
  await free.stop();
  t.pass('after both refusals nothing was left open: the same directory starts');

  await manager.stop();
  await t.rejects(
    startManager({ ...first.options, listen: '192.0.2.1:80', insecure: true }),
    { code: 'addressUnavailable', message: /the API cannot listen on 192\.0\.2\.1:80/ },
    'an address that is not ours',
  );

  const again = await startManager(first.options);
  t.teardown(() => again.stop());
  await waitUntilLeader(again);
  t.match(
    (await send(again.apiAddress, 'GET', '/v1/tasks/before')).body,
    { id: 'before', state: 'pending' },
    'its own server still opens it, with everything in it',
  );
});

t.test('a clock that jumps: nothing is lost, no lease ends, no time runs backwards', async (t) => {
  const { options } = await prepareManager(t);
  let offsetMs = 0;
  const clock: Clock = { ...systemClock, wallMs: () => Date.now() + offsetMs };
  // Longer than any pause that this machine could cause between two heartbeats.
  const manager = await startManager({ ...options, lease: '2m' }, { clock });
  t.teardown(() => manager.stop());
  await waitUntilLeader(manager);
  const base = manager.apiAddress;
  const { session } = (
    await send(base, 'POST', '/v1/nodes', {
      id: 'n1',
      capacity: { ...CAPACITY, slots: 1 },
      capabilities: { programs: false, handlers: ['noop'] },
      incarnation: 'i',
      held: [],
    })
  ).body as RegisterResponse;
  openAssignments(t, base, 'n1', session);

  const times: number[] = [];
  const HOUR = 3_600_000;
  const submit = async (id: string): Promise<void> => {
    await submitTask(base, id);
    times.push(((await send(base, 'GET', `/v1/tasks/${id}`)).body as TaskView).submittedAt);
  };

  await submit('t0');
  let jumps = 0;
  for (const jump of [HOUR, -HOUR, -24 * HOUR, 365 * 24 * HOUR, -10 * HOUR]) {
    offsetMs += jump;
    jumps += 1;
    t.equal(
      (await send(base, 'POST', '/v1/nodes/n1/reports', { session, items: [] })).status,
      200,
      `the session outlives a jump of ${jump / HOUR} h`,
    );
    await submit(`t${jumps}`);
    await waitUntil(
      'heartbeats continue',
      async () =>
        (await send(base, 'POST', '/v1/nodes/n1/reports', { session, items: [] })).status === 200,
    );
    t.match((await send(base, 'GET', '/v1/nodes/n1')).body as NodeView, {
      state: 'ready',
      session,
    });
  }

  t.ok(
    times.every((time, i) => i === 0 || time >= (times[i - 1] as number)),
    `the cluster's time: ${times.join(', ')}`,
  );
  const { body } = await send(base, 'GET', '/v1/cluster');
  // Six tasks were submitted, and the node has one slot.
  t.match((body as ClusterView).tasks, { pending: 5, assigned: 1 });

  // Silence is measured by the monotonic clock, so a silent node is lost regardless of the wall
  // clock.
  await manager.stop();
  const again = await startManager(
    { ...options, lease: '1500ms', workerHeartbeat: '300ms' },
    { clock },
  );
  t.teardown(() => again.stop());
  await waitUntilLeader(again);
  await waitUntil(
    'a silent node is lost',
    async () => ((await send(base, 'GET', '/v1/nodes/n1')).body as NodeView).state === 'lost',
  );
});

t.test('a stop ends streams with their last line, and the port is free again', async (t) => {
  const { options } = await prepareManager(t);
  const manager = await startManager(options);
  await waitUntilLeader(manager);

  const { session } = (
    await send(manager.apiAddress, 'POST', '/v1/nodes', {
      id: 'n1',
      capacity: CAPACITY,
      capabilities: { programs: false, handlers: ['noop'] },
      incarnation: 'i',
      held: [],
    })
  ).body as RegisterResponse;
  const watching = send(manager.apiAddress, 'GET', `/v1/nodes/n1/assignments?session=${session}`);
  const results = await Promise.all(
    Array.from({ length: 50 }, (_, index) =>
      send(manager.apiAddress, 'POST', '/v1/tasks', { ...TASK, id: `t${index}` }),
    ),
  );
  t.ok(results.every(({ body }) => (body as SubmitResult).error === null));
  const polling = send(manager.apiAddress, 'GET', '/v1/tasks/t1?wait=60000');
  await waitUntil('somebody waits', () => manager.replica.stats.waiters === 1);

  await Promise.all([manager.stop(), manager.stop()]);
  t.ok([200, 503].includes((await polling).status), 'the long poll was answered, not cut off');
  const lines = ((await watching).body as string)
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as AssignmentUpdate);
  t.equal(lines[0]?.type, 'set');
  t.match(lines.at(-1), { type: 'end', reason: 'shuttingDown' });

  const squatter = createServer();
  await new Promise<void>((resolve, reject) => {
    squatter
      .on('error', reject)
      .listen(Number(new URL(manager.apiAddress).port), '127.0.0.1', resolve);
  });
  await new Promise<void>((resolve) => {
    squatter.close(() => resolve());
  });
  t.pass('the port is free');
});
