/**
 * The HTTP server with fake handlers: routing, limits, closing and its own endpoints.
 *
 * `serve(handlers, options)` starts the server. Its handlers record their `calls`, and most of them
 * answer `{ answerOf: ROUTE }`. `taken` builds the response to an accepted submit. `isProblem`
 * asserts that a response is an error with the given code and detail.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { createHttpTransport } from '../../../../../src/client/transport/http-call.ts';
import { MAX_FULL_SIZE_BODIES } from '../../../../../src/manager/api/http/body-budget.ts';
import { HostCheck } from '../../../../../src/manager/api/http/host-check.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import type { Route } from '../../../../../src/protocol/routes/route.ts';
import { type RouteName, routes } from '../../../../../src/protocol/routes.ts';
import type { AssignmentUpdate } from '../../../../../src/protocol/schemas/workers.ts';
import t from '../../../../support/exact-tap.ts';
import { directoryOf, founded } from '../../../../support/manager/bootstrapped.ts';
import {
  isProblem,
  pushed,
  sendRequest,
  serve,
  TASK,
  taken,
} from '../../../../support/manager/http-helpers.ts';
import { containing } from '../../../../support/pattern.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  'every route reaches its handler with its input, and the client agrees with the route table',
  async (t) => {
    const { server, counts, base, calls } = await serve({
      getTask: async () => {
        throw new QuorateError('taskNotFound', 'there is no task t1');
      },
    });
    const transport = createHttpTransport();
    // A valid body for each route that needs one.
    const input = {
      params: { id: 't1' },
      session: 3,
      body: {
        submitTask: TASK,
        submitTasks: [TASK],
        cancelTask: { reason: 'why' },
        upsertSchedule: {
          id: 's',
          every: '1h',
          task: { run: { type: 'handler', name: 'report' } },
        },
        cancelTasks: { filter: { queue: 'q' } },
        retryTasks: { filter: { queue: 'q' } },
        retryNamedTasks: { ids: ['a'] },
        updateTasks: { filter: { queue: 'q' }, priority: 1 },
        deleteTasks: { filter: { queue: 'q' } },
        purgeTasks: { olderThan: 60_000 },
        updateSettings: { maxStateBytes: 2 ** 28 },
        pause: { queue: 'resize' },
        resume: {},
        submitWorkflow: { tasks: [{ ...TASK, id: 'a' }] },
        signalTask: { name: 'go' },
        rerunTask: {},
        wakeTask: { name: 'go' },
        pollWaits: { add: [{ key: 0, taskId: 't1' }] },
        updateTask: { priority: 1 },
        triggerSchedule: {},
        apply: {},
        scaleService: { replicas: 1 },
        restartService: {},
        createExec: { command: ['true'] },
        continueExec: { instanceId: 'i' },
        rollbackService: {},
        rollbackApplication: {},
        setSecrets: { application: 'a', values: {} },
        putChannel: { name: 'ops', format: 'slack', url: 'http://127.0.0.1:1' },
        muteChannels: { duration: 0 },
        revertSecret: { version: 1 },
        createVolume: { nodeId: 'n' },
        moveVolume: { nodeId: 'n' },
        restoreVolume: {
          nodeId: 'n',
          volumes: [{ name: 'v', replacedId: null, backupId: null, fileKey: null }],
        },
        takeVolumeStep: { task: 't', epoch: 1, step: { type: 'beginBackup' } },
        upsertQueue: { concurrency: 2 },
        updateQueue: { concurrency: null },
        pauseGroup: { group: 'acme' },
        resumeGroup: { group: 'acme' },
        registerNode: {
          id: 'n',
          capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
          incarnation: 'i',
          held: [],
        },
        reportNode: { session: 1, items: [] },
        renewLeases: { attempts: [] },
        findDeletedLogs: { logs: [] },
        leaveNode: { session: 1 },
        joinCluster: {
          clusterId: 'c',
          name: 'm4',
          key: 'k',
          peer: 'm4:7201',
          api: 'http://m4:7101',
          labels: {},
        },
        moveManager: { peer: 'm4:7201', api: 'http://m4:7101' },
        setBackupStore: { to: 's3://bucket' },
        probeBackupStore: {
          to: 's3://bucket',
          endpoint: null,
          region: 'r',
          credentials: { accessKeyId: 'a', secretAccessKey: 'b' },
        },
        setRecoveryKey: { publicKey: 'abc=' },
        createToken: { name: 'n', role: 'read' },
        issueCertificate: { kind: 'worker', name: 'n', publicKey: '-----BEGIN PUBLIC KEY-----' },
        createAgentToken: { manager: 'm', secret: 'a'.repeat(40) },
        createNodeToken: { nodeId: 'n', secret: 'a'.repeat(40) },
        relayExec: { id: 'e', tokenId: '', step: {} },
        recordCertificate: { serial: 'A'.repeat(32) },
      } as Record<string, unknown>,
    };
    const queries: Partial<Record<RouteName, object>> = {
      getTask: { wait: 5, consistency: 'stale' },
      listTasks: { limit: 5 },
      listResults: { task: 't', epoch: 1 },
      readArchive: { task: 't', epoch: 1, page: 0 },
      readHistory: { task: 't', epoch: 1, from: 0 },
      deleteVolumeCopy: { copy: '1' },
    };
    const responses: Partial<Record<RouteName, object>> = {
      submitTask: taken(undefined),
      submitTasks: { results: [taken(undefined)] },
    };

    for (const [name, route] of Object.entries(routes) as [RouteName, Route][]) {
      // These routes answer with a stream, which `transport.call` does not read.
      if (name === 'watchAssignments' || name === 'watchEvents' || name === 'getBackup') continue;

      const provided = {
        params: route.path.includes(':id') ? input.params : {},
        query: queries[name] ?? {},
        body: input.body[name] ?? null,
      };
      const result = await transport.call(base, name, provided as never, {
        timeoutMs: 60_000,
        forwarded: name === 'submitTask',
      });

      const actual = calls.at(-1);
      t.equal(actual?.name, name);
      // The clone gives objects without a prototype the usual one.
      t.same(structuredClone(actual?.input), provided, `${name}: input`);
      t.equal(actual?.context.forwarded, name === 'submitTask', `${name}: forwarded`);
      if (name === 'getTask') {
        t.match(result, { kind: 'rejected', problem: { code: 'taskNotFound', status: 404 } });
      } else {
        const response = responses[name] ?? { answerOf: name };
        t.match(result, { kind: 'ok', response }, `${name}: answer`);
      }
    }

    t.same(counts['submitTask'], { ok: 1, rejected: 0, failed: 0 });
    t.same(counts['getTask'], { ok: 0, rejected: 1, failed: 0 });

    await transport.close();
    await server.close();
  },
);

t.test(
  'on close, streams get their last line, calls in flight are answered, long polls end, and nothing hangs',
  async (t) => {
    let release: () => void = () => {};
    const { server, base, port, calls } = await serve({
      submitTask: async () => {
        await new Promise<void>((resolve) => {
          release = resolve;
        });
        return taken('slow');
      },
      getTask: async (_input, context) => {
        await new Promise<void>((resolve) => {
          context.signal.addEventListener('abort', () => resolve());
        });
        throw new QuorateError('shuttingDown', 'ask another one');
      },
      // This stream stays open and sends nothing.
      watchAssignments: async () => pushed().lines,
    });

    // Open a stream, a write, a long poll and an idle connection.
    const transport = createHttpTransport();
    const watched = await transport.watch(
      base,
      { params: { id: 'n' }, query: { session: 1 }, body: null },
      { silenceMs: 60_000, signal: new AbortController().signal },
    );
    const submitting = sendRequest(base, 'POST', '/v1/tasks', JSON.stringify(TASK), {
      connection: 'keep-alive',
    });
    const polling = sendRequest(base, 'GET', '/v1/tasks/a?wait=60000');
    const idle = connect(port, '127.0.0.1');
    let idleEnded = false;
    idle
      .on('close', () => {
        idleEnded = true;
      })
      .resume();

    const names = (): string => calls.map(({ name }) => name).join(' ');
    await waitUntil(
      'all calls have come in',
      () => /submitTask/.test(names()) && /getTask/.test(names()) && server.stats.watchers === 1,
    );
    await waitUntil('all are connected', () => server.stats.connections() >= 4);

    const graceMs = 60_000;
    const closing = server.close(graceMs);
    isProblem(t, await polling, 'shuttingDown', /./);
    const lines: AssignmentUpdate[] = [];
    if (watched.kind === 'ok') for await (const line of watched.lines) lines.push(line);
    t.same(lines, [{ type: 'end', reason: 'shuttingDown', leader: null }]);

    release();
    t.equal((await submitting).status, 200, 'the write in flight is answered');

    const startedAt = performance.now();
    await closing;
    t.ok(performance.now() - startedAt < graceMs / 2, 'no waiting for the idle connection');
    await waitUntil('the idle connection is closed', () => idleEnded);
    await t.rejects(
      sendRequest(base, 'GET', '/v1/leader'),
      { code: 'ECONNREFUSED' },
      'the port is closed',
    );
    await transport.close();
  },
);

t.test(
  'concurrent large bodies are limited, however slowly they arrive, while small ones pass',
  async (t) => {
    const maxBodyBytes = 1 << 20;
    const { server, base, port, calls } = await serve(
      {},
      { limits: { ...DEFAULT_LIMITS, maxBodyBytes } },
    );
    t.teardown(() => server.close(0));

    const large = JSON.stringify({ run: { ...TASK.run, input: 'x'.repeat(20_000) } });
    const sendHeadersOnly = (length: string): Socket => {
      const socket = connect(port, '127.0.0.1').on('error', () => {});
      t.teardown(() => socket.destroy());
      socket.write(
        `POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n${length}\r\n\r\n`,
      );
      return socket;
    };
    const isRejected = async (): Promise<boolean> =>
      (await sendRequest(base, 'POST', '/v1/tasks', large)).status === 429;
    const untilRejectionIs = async (what: string, expected: boolean): Promise<void> => {
      const deadline = performance.now() + 20_000;
      while ((await isRejected()) !== expected)
        if (performance.now() > deadline) throw new Error(`not within 20 s: ${what}`);
    };

    // These bodies have not arrived yet. Their declared length counts.
    const slowSockets = Array.from({ length: MAX_FULL_SIZE_BODIES - 1 }, () =>
      sendHeadersOnly(`content-length: ${maxBodyBytes}`),
    );
    // A chunked body counts as it arrives. This one takes all but 10 bytes of the remaining budget.
    const chunked = sendHeadersOnly('transfer-encoding: chunked');
    chunked.write(`${(maxBodyBytes - 10).toString(16)}\r\n${'x'.repeat(maxBodyBytes - 10)}\r\n`);
    await untilRejectionIs('the next large body is refused', true);

    const response = await sendRequest(base, 'POST', '/v1/tasks', large);
    isProblem(t, response, 'overloaded', /too many large bodies in memory: 10 bytes are left/);
    t.equal(response.headers['retry-after'], '1');
    const pieces = await sendRequest(base, 'POST', '/v1/tasks', large, {
      'transfer-encoding': 'chunked',
      'content-type': 'application/json',
    });
    isProblem(t, pieces, 'overloaded', /large bodies/);

    const oversized = await sendRequest(base, 'POST', '/v1/tasks', 'x'.repeat(maxBodyBytes + 1));
    isProblem(t, oversized, 'bodyTooLarge', /./);
    const small = await sendRequest(base, 'POST', '/v1/tasks', JSON.stringify(TASK));
    t.equal(small.status, 200, 'a small body passes');

    slowSockets[0]?.destroy();
    await untilRejectionIs('the budget of the first body is freed', false);
    for (const socket of slowSockets.slice(1)) socket.destroy();
    chunked.destroy();
    await untilRejectionIs('all is free', false);

    calls.length = 0;
    const whole = JSON.stringify({ run: { ...TASK.run, input: 'y'.repeat(500_000) } });
    const inChunks = await sendRequest(base, 'POST', '/v1/tasks', whole, {
      'transfer-encoding': 'chunked',
      'content-type': 'application/json',
    });
    t.equal(inChunks.status, 200);
    t.same(calls[0]?.input.body, JSON.parse(whole), 'a body in chunks arrives whole');
  },
);

t.test('an unread body that breaks off does no harm', async (t) => {
  const { server, base, port, calls } = await serve({ getNode: () => new Promise(() => {}) });
  t.teardown(() => server.close(0));

  const socket = connect(port, '127.0.0.1');
  socket.write(
    'GET /v1/nodes/n HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n5\r\nab',
  );
  await waitUntil('the handler is called', () => calls.length === 1);

  socket.resetAndDestroy();
  await waitUntil('the manager notices the reset', () => server.stats.connections() === 0);

  t.equal((await sendRequest(base, 'GET', '/v1/leader')).status, 200);
});

t.test('a handler that never answers delays closing only by the grace period', async (t) => {
  const { server, base, calls } = await serve({ getNode: () => new Promise(() => {}) });
  const hanging = sendRequest(base, 'GET', '/v1/nodes/n');
  hanging.catch(() => {});
  await waitUntil('the handler is called', () => calls.length === 1);

  await server.close(100);
  await t.rejects(hanging, { code: 'ECONNRESET' });
});

t.test('invalid HTTP gets an HTTP error, and the number of connections is limited', async (t) => {
  const { server, port } = await serve({}, { limits: { ...DEFAULT_LIMITS, maxConnections: 3 } });
  const sendRaw = (bytes: string): Promise<string> =>
    new Promise((resolve) => {
      let text = '';
      const socket: Socket = connect(port, '127.0.0.1')
        .on('data', (data) => {
          text += data.toString();
        })
        .on('error', () => {})
        .on('close', () => resolve(text));
      socket.write(bytes);
    });

  t.match(
    // This is how a TLS handshake begins.
    await sendRaw('\x16\x03\x01\x02\x00garbage'),
    /^HTTP\/1\.1 400 Bad Request\r\n.*application\/problem\+json.*invalidRequest/s,
  );
  t.match(
    await sendRaw(`GET / HTTP/1.1\r\nhost: localhost\r\nx: ${'y'.repeat(20_000)}\r\n\r\n`),
    /headers are larger/,
  );
  t.match(
    await sendRaw(
      'POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n',
    ),
    /400 Bad Request/,
  );
  t.match(
    await sendRaw('GET /v1/leader HTTP/1.1\r\nconnection: close\r\n\r\n'),
    /^HTTP\/1\.1 400 .*problem\+json.*header host: is missing/s,
  );
  t.match(
    await sendRaw('CONNECT example.com:443 HTTP/1.1\r\nhost: localhost\r\n\r\n'),
    /^HTTP\/1\.1 405 Method Not Allowed\r\n.*allow: .*methodNotAllowed/s,
  );

  const both = await sendRaw('GET /v1/leader HTTP/1.1\r\nhost: localhost\r\n\r\nnonsense\r\n\r\n');
  t.match(both, /^HTTP\/1\.1 200 .*answerOf/s, 'the valid request is answered');
  t.notMatch(both, /400/, 'the error for the garbage after it is not mistaken for its response');

  // This client ignores the error, and keeps its side of the connection open.
  const stubborn = connect({ port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => {});
  let cutOff = false;
  stubborn.on('close', () => {
    cutOff = true;
  });
  stubborn.write('nonsense\r\n\r\n');
  await once(stubborn, 'data');
  await waitUntil('a client that keeps sending is disconnected', () => {
    if (!cutOff) stubborn.write('more\r\n');
    return cutOff;
  });

  const held = [1, 2, 3].map(() => connect(port, '127.0.0.1').on('error', () => {}));
  await waitUntil('three are connected', () => server.stats.connections() === 3);
  let dropped = false;
  connect(port, '127.0.0.1')
    .on('error', () => {})
    .on('close', () => {
      dropped = true;
    });
  await waitUntil('the fourth is dropped', () => dropped);
  t.equal(server.stats.connectionsDropped, 1);

  for (const socket of held) socket.destroy();
  await server.close();
});

t.test('health, readiness, metrics and the OpenAPI document are served', async (t) => {
  let whyUnhealthy: string | null = null;
  let whyNotReady: string | null = null;
  const health = { alive: () => whyUnhealthy, ready: () => whyNotReady };
  const { server, counts, base } = await serve({}, { health });

  t.match(await sendRequest(base, 'GET', '/healthz'), { status: 200, text: '{"status":"ok"}' });
  for (const path of ['/healthz', '/readyz', '/metrics', '/v1/openapi.json'])
    t.match(await sendRequest(base, 'HEAD', path), { status: 200, text: '' }, `HEAD ${path}`);

  whyNotReady = 'no leader is known';
  isProblem(t, await sendRequest(base, 'GET', '/readyz'), 'notReady', /no leader is known/);
  t.equal(
    (await sendRequest(base, 'GET', '/healthz')).status,
    200,
    'a manager that is not ready is still healthy',
  );

  whyUnhealthy = 'the disk failed';
  isProblem(t, await sendRequest(base, 'GET', '/healthz'), 'internal', /the disk failed/);

  t.match(await sendRequest(base, 'GET', '/metrics'), {
    status: 200,
    text: 'quorate_up 1\n',
    headers: { 'content-type': /^text\/plain/ },
  });

  const document = JSON.parse((await sendRequest(base, 'GET', '/v1/openapi.json')).text) as {
    openapi: string;
    info: unknown;
    paths: Record<
      string,
      Record<
        string,
        { operationId: string; responses: Record<string, unknown>; requestBody?: unknown }
      >
    >;
  };
  t.match(document, { openapi: '3.1.0', info: { title: 'Quorate', version: '1.2.3' } });

  const listed = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => [
      operation.operationId,
      `${method.toUpperCase()} ${path}`,
    ]),
  );
  t.same(
    Object.fromEntries(listed),
    Object.fromEntries(
      (Object.entries(routes) as [string, Route][]).map(([name, route]) => [
        name,
        `${route.method} ${route.path.replace(':id', '{id}')}`,
      ]),
    ),
    'every route of the table, nothing else',
  );

  for (const methods of Object.values(document.paths)) {
    for (const operation of Object.values(methods)) {
      t.match(
        operation.responses,
        {
          '200': { content: Object },
          '4XX': { $ref: '#/components/responses/Problem' },
        },
        operation.operationId,
      );
    }
  }

  t.match(document.paths['/v1/tasks']?.['post'], {
    requestBody: {
      required: true,
      content: { 'application/json': Object },
    },
    responses: {
      '200': { content: { 'application/json': Object } },
    },
  });
  t.match(document.paths['/v1/tasks/{id}/cancel']?.['post']?.requestBody, { required: false });
  t.notOk(document.paths['/v1/nodes/{id}/drain']?.['post']?.requestBody);

  const documentText = JSON.stringify(document);
  t.match(
    documentText,
    containing('"propertyNames":{"pattern":"^[^=\\\\x00-\\\\x1f\\\\x7f]{1,256}$"'),
    'the pattern of env names',
  );
  t.match(
    documentText,
    containing('"propertyNames":{"pattern":"^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$"'),
    'the pattern of label names',
  );

  // Four HEADs and four GETs have succeeded above, and /readyz and /healthz have each failed once.
  const { ok, rejected, failed } = counts['other'] as {
    ok: number;
    rejected: number;
    failed: number;
  };
  t.same(
    { ok, rejected, failed },
    { ok: 8, rejected: 0, failed: 2 },
    'these requests are counted too',
  );
  await server.close();
});

t.test(
  'the guard accepts manager names and allowed hosts, and never a foreign origin',
  async (t) => {
    // `check` takes the headers Host and Origin, and returns why it refuses them, or null.
    const guard = new HostCheck(directoryOf(founded(1)), ['Proxy.example']);
    t.equal(guard.check('proxy.example:443', undefined), null);
    t.equal(guard.check('proxy.example', 'https://proxy.example'), null, 'a same-origin request');
    t.match(guard.check('anything.example', undefined), /--allow-host/);
    t.match(guard.check('proxy.example', 'http://evil.example'), /origin/);

    const secure = new HostCheck(directoryOf(founded(1)), [], { usesTls: true });
    t.equal(secure.check('anything.example', undefined), null, 'with TLS, any name is accepted');
    t.match(secure.check('anything.example', 'https://evil.example'), /origin/);

    const local = new HostCheck(directoryOf(founded(1)));
    t.match(local.check(undefined, undefined), /is missing/);
    for (const host of ['127.0.0.1', '127.0.0.1:80', '[::1]', 'localhost', 'LOCALHOST:5'])
      t.equal(local.check(host, undefined), null, host);
    for (const host of [
      '',
      'localhost.evil.example',
      '127.0.0.1.evil.example',
      'evil',
      '[evil]',
      'a:b:c',
    ])
      t.not(local.check(host, undefined), null, host);
  },
);
