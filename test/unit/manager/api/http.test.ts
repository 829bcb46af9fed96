import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { createHttpTransport } from '../../../../src/client/http-call.js';
import { MAX_FULL_SIZE_BODIES } from '../../../../src/manager/api/http/body-budget.js';
import { HostCheck } from '../../../../src/manager/api/http/host-check.js';
import { DEFAULT_LIMITS } from '../../../../src/manager/shared/config.js';
import {
  API_ERRORS,
  type ErrorCode,
  errorToProblem,
  type Problem,
  QuorateError,
} from '../../../../src/protocol/errors.js';
import type { Route } from '../../../../src/protocol/routes/route.js';
import { type RouteName, routes } from '../../../../src/protocol/routes.js';
import type { AssignmentUpdate } from '../../../../src/protocol/schemas/workers.js';
import { directoryOf, founded } from '../../../bootstrapped.js';
import t from '../../../exact-tap.js';
import { containing } from '../../../pattern.js';
import { isProblem, pushed, sendRequest, serve, TASK, taken } from '../http-helpers.js';
import { until } from '../process-helpers.js';

t.setTimeout(300_000);

t.test(
  'every route reaches its handler with its input, and the client agrees with the route table',
  async (t) => {
    const { server, base, calls } = await serve({
      getTask: async () => {
        throw new QuorateError('taskNotFound', 'there is no task t1');
      },
    });
    const call = createHttpTransport();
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
        purgeTasks: { olderThan: 60_000 },
        updateSettings: { maxStateBytes: 2 ** 28 },
        pause: { queue: 'resize' },
        resume: {},
        submitWorkflow: { tasks: [{ ...TASK, id: 'a' }] },
        signalTask: { name: 'go' },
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
        registerNode: {
          id: 'n',
          capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
          incarnation: 'i',
          held: [],
        },
        reportNode: { session: 1, items: [] },
        renewLeases: { attempts: [] },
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
    for (const [name, route] of Object.entries(routes) as [RouteName, Route][]) {
      if (name === 'watchAssignments' || name === 'watchEvents' || name === 'getBackup') continue;
      const provided = {
        params: route.path.includes(':id') ? input.params : {},
        query:
          name === 'getTask'
            ? { wait: 5, consistency: 'stale' }
            : name === 'listTasks'
              ? { limit: 5 }
              : name === 'listResults'
                ? { task: 't', epoch: 1 }
                : name === 'readHistory'
                  ? { task: 't', epoch: 1, from: 0 }
                  : name === 'deleteVolumeCopy'
                    ? { copy: '1' }
                    : {},
        body: input.body[name] ?? null,
      };
      const result = await call.call(base, name, provided as never, {
        timeoutMs: 60_000,
        forwarded: name === 'submitTask',
      });
      const actual = calls.at(-1);
      t.equal(actual?.name, name);
      // The clone gives objects without a prototype the usual one.
      t.same(structuredClone(actual?.input), provided, `${name}: input`);
      t.equal(actual?.context.forwarded, name === 'submitTask', `${name}: forwarded`);
      if (name === 'getTask')
        t.match(result, { kind: 'rejected', problem: { code: 'taskNotFound', status: 404 } });
      else
        t.match(
          result,
          {
            kind: 'ok',
            response:
              name === 'submitTask'
                ? taken(undefined)
                : name === 'submitTasks'
                  ? { results: [taken(undefined)] }
                  : { answerOf: name },
          },
          `${name}: answer`,
        );
    }
    t.same(server.stats.responses['submitTask'], { ok: 1, rejected: 0, failed: 0 });
    t.same(server.stats.responses['getTask'], { ok: 0, rejected: 1, failed: 0 });
    await call.close();
    await server.close();
  },
);

t.test('a request rejected before its handler gets a problem with a precise detail', async (t) => {
  const { server, base, calls } = await serve(
    {},
    { limits: { ...DEFAULT_LIMITS, maxBodyBytes: 600 << 10 } },
  );
  const json = (value: unknown): string => JSON.stringify(value);
  const cases: [
    string,
    string,
    string,
    string | Buffer | undefined,
    Record<string, string>,
    ErrorCode,
    RegExp,
  ][] = [
    [
      'malformed JSON',
      'POST',
      '/v1/tasks',
      '{"run": {',
      {},
      'invalidRequest',
      /^body: not JSON: .*(position|end)/,
    ],
    [
      'empty body',
      'POST',
      '/v1/tasks',
      '',
      { 'content-type': 'application/json' },
      'invalidRequest',
      /^body: expected an object, got nothing$/,
    ],
    [
      'an array for one task',
      'POST',
      '/v1/tasks',
      json([TASK]),
      {},
      'invalidRequest',
      /send an array to \/v1\/tasks\/batch/,
    ],
    [
      'no body',
      'POST',
      '/v1/tasks',
      undefined,
      {},
      'invalidRequest',
      /^body: expected an object, got nothing$/,
    ],
    [
      'unknown field',
      'POST',
      '/v1/tasks',
      json({ ...TASK, x: 1 }),
      {},
      'invalidRequest',
      /^body\.x: unknown field/,
    ],
    [
      'unknown query',
      'GET',
      '/v1/tasks?limt=5',
      undefined,
      {},
      'invalidRequest',
      /^query\.limt: unknown field; did you mean limit\?/,
    ],
    [
      'query of a route without',
      'POST',
      '/v1/tasks?x=1',
      json(TASK),
      {},
      'invalidRequest',
      /^query\.x: unknown field/,
    ],
    [
      'wrong query',
      'GET',
      '/v1/tasks?limit=soon',
      undefined,
      {},
      'invalidRequest',
      /^query\.limit: expected an integer, got "soon"/,
    ],
    [
      'query out of range',
      'GET',
      '/v1/tasks?limit=600000',
      undefined,
      {},
      'invalidRequest',
      /^query\.limit: expected an integer from 1 to \d+, got 600000/,
    ],
    [
      'query given twice',
      'GET',
      '/v1/tasks?limit=1&limit=2',
      undefined,
      {},
      'invalidRequest',
      /^query\.limit/,
    ],
    [
      'strange id',
      'GET',
      '/v1/tasks/a%20b',
      undefined,
      {},
      'invalidRequest',
      /^path\.id: "a b" does not match/,
    ],
    ['id with a slash', 'GET', '/v1/tasks/..%2f..', undefined, {}, 'invalidRequest', /^path\.id/],
    [
      'long id',
      'GET',
      `/v1/tasks/${'x'.repeat(200)}`,
      undefined,
      {},
      'invalidRequest',
      /^path\.id: expected at most 128/,
    ],
    ['broken escape', 'GET', '/v1/tasks/%zz', undefined, {}, 'invalidRequest', /%zz/],
    [
      'no session',
      'GET',
      '/v1/nodes/n/assignments',
      undefined,
      {},
      'invalidRequest',
      /^query\.session: is missing; expected an integer/,
    ],
    [
      'other type',
      'POST',
      '/v1/tasks',
      'run=1',
      { 'content-type': 'application/x-www-form-urlencoded' },
      'unsupportedMediaType',
      /application\/json/,
    ],
    [
      'text',
      'POST',
      '/v1/tasks',
      json(TASK),
      { 'content-type': 'text/plain' },
      'unsupportedMediaType',
      /application\/json/,
    ],
    [
      'nonsense type',
      'POST',
      '/v1/tasks',
      json(TASK),
      { 'content-type': ';;' },
      'unsupportedMediaType',
      /application\/json/,
    ],
    [
      'lines',
      'POST',
      '/v1/tasks',
      '{}\n',
      { 'content-type': 'application/x-ndjson' },
      'unsupportedMediaType',
      /application\/json/,
    ],
    [
      'too large',
      'POST',
      '/v1/tasks',
      json({ ...TASK, id: 'x'.repeat(700 << 10) }),
      {},
      'bodyTooLarge',
      /larger than 614400 bytes/,
    ],
    ['too deep', 'POST', '/v1/tasks', '['.repeat(500 << 10), {}, 'invalidRequest', /nests deeper/],
    [
      'compressed',
      'POST',
      '/v1/tasks',
      Buffer.from([31, 139, 8, 0]),
      { 'content-type': 'application/json', 'content-encoding': 'gzip' },
      'unsupportedMediaType',
      /gzip is not supported/,
    ],
    [
      'Brotli',
      'POST',
      '/v1/tasks',
      'x',
      { 'content-type': 'application/json', 'content-encoding': 'br' },
      'unsupportedMediaType',
      /br is not supported/,
    ],
    [
      'other charset',
      'POST',
      '/v1/tasks',
      json(TASK),
      { 'content-type': 'application/json; charset=iso-8859-1' },
      'unsupportedMediaType',
      /iso-8859-1 .*UTF-8/,
    ],
    [
      'other charset, quoted',
      'POST',
      '/v1/tasks',
      json(TASK),
      { 'content-type': 'application/json;charset="utf-16"' },
      'unsupportedMediaType',
      /utf-16 .*UTF-8/,
    ],
    [
      'too large a number',
      'POST',
      '/v1/tasks',
      json(TASK).replace('{', '{"priority":1e999,'),
      {},
      'invalidRequest',
      /^body\.priority: expected an integer, got a number too large for JSON/,
    ],
    [
      'a body that is not asked for',
      'POST',
      '/v1/nodes/n/drain',
      '{"x":1}',
      {},
      'invalidRequest',
      /^body\.x: unknown field/,
    ],
    [
      'a list that is not asked for',
      'DELETE',
      '/v1/nodes/n',
      '[1]',
      { 'content-type': 'application/json', 'content-length': '3' },
      'invalidRequest',
      /^body: expected null or an object, got an array/,
    ],
    [
      'other method of a page for machines',
      'POST',
      '/healthz',
      undefined,
      {},
      'methodNotAllowed',
      /POST is not allowed here: use GET, HEAD/,
    ],
    [
      'other method of a page for machines',
      'DELETE',
      '/metrics',
      undefined,
      {},
      'methodNotAllowed',
      /use GET, HEAD/,
    ],
    [
      'other method of a page for machines',
      'POST',
      '/v1/openapi.json',
      '{}',
      {},
      'methodNotAllowed',
      /use GET, HEAD/,
    ],
    [
      'an expectation',
      'POST',
      '/v1/tasks',
      json(TASK),
      { expect: 'banana' },
      'invalidRequest',
      /^header expect: only 100-continue/,
    ],
    ['unknown path', 'GET', '/v2/tasks', undefined, {}, 'routeNotFound', /GET \/v2\/tasks/],
    [
      'unknown path with a body',
      'POST',
      '/nope',
      'x',
      { 'content-type': 'text/plain' },
      'routeNotFound',
      /POST \/nope/,
    ],
    [
      'other method',
      'PUT',
      '/v1/tasks',
      json(TASK),
      {},
      'methodNotAllowed',
      /PUT is not allowed here: use POST, GET/,
    ],
    [
      'a method of WebDAV',
      'PROPFIND',
      '/v1/tasks',
      undefined,
      {},
      'methodNotAllowed',
      /PROPFIND is not allowed here: use POST, GET/,
    ],
    [
      'a method of WebDAV with a body',
      'MKCOL',
      '/v1/tasks/a',
      '<x/>',
      { 'content-type': 'text/xml' },
      'methodNotAllowed',
      /MKCOL is not allowed here: use GET/,
    ],
    [
      'a method of WebDAV nowhere',
      'PROPFIND',
      '/nope',
      undefined,
      {},
      'routeNotFound',
      /PROPFIND \/nope/,
    ],
    ['other method', 'PUT', '/v1/tasks/a', undefined, {}, 'methodNotAllowed', /use GET/],
    [
      'unknown host',
      'GET',
      '/v1/leader',
      undefined,
      { host: 'evil.example' },
      'invalidRequest',
      /^header host: evil\.example/,
    ],
    [
      'a web page',
      'POST',
      '/v1/tasks',
      json(TASK),
      { origin: 'http://evil.example' },
      'invalidRequest',
      /^header origin/,
    ],
    [
      'a sandboxed web page',
      'POST',
      '/v1/nodes/n/drain',
      undefined,
      { origin: 'null' },
      'invalidRequest',
      /^header origin/,
    ],
  ];
  for (const [name, method, path, body, headers, code, detail] of cases)
    isProblem(t, await sendRequest(base, method, path, body, headers), code, detail, name);
  t.same(calls, [], 'no handler was called');
  t.equal((await sendRequest(base, 'PUT', '/v1/tasks')).headers['allow'], 'POST, GET');
  for (const id of ['batch', 'purge', 'cancel', 'retry'])
    for (const method of ['GET', 'DELETE'])
      t.match(
        await sendRequest(base, method, `/v1/tasks/${id}`),
        { status: 200 },
        `${method} reaches a task named ${id}`,
      );
  t.match(
    await sendRequest(base, 'HEAD', '/v1/leader'),
    { status: 405, headers: { allow: 'GET' } },
    'a route accepts only its own method',
  );

  for (const [what, headers] of [
    ['its address', {}],
    ['localhost', { host: 'localhost:7101' }],
    ['a configured name', { host: 'Manager-1.test' }],
    ['IPv6', { host: '[::1]:80' }],
    ['its own page', { host: 'localhost:5', origin: 'http://localhost:5' }],
  ] as [string, Record<string, string>][])
    t.equal((await sendRequest(base, 'GET', '/v1/leader', undefined, headers)).status, 200, what);
  t.equal(
    (await sendRequest(base, 'POST', '/v1/tasks/a/cancel')).status,
    200,
    'a body without required fields may be omitted',
  );
  t.equal(
    (
      await sendRequest(base, 'POST', '/v1/tasks', json(TASK), {
        'content-type': 'application/json; charset=utf-8',
      })
    ).status,
    200,
  );
  t.equal(
    (
      await sendRequest(base, 'POST', '/v1/tasks', json(TASK), {
        'content-type': 'application/json;charset="UTF-8"',
        'content-encoding': 'identity',
      })
    ).status,
    200,
  );
  t.equal(
    (await sendRequest(base, 'POST', '/v1/tasks', `\ufeff${json(TASK)}`)).status,
    200,
    'a byte order mark is ignored',
  );
  t.equal(
    (await sendRequest(base, 'POST', '/v1/tasks', json(TASK), { expect: '100-continue' })).status,
    200,
  );
  t.equal((await sendRequest(base, 'POST', '/v1/nodes/n/drain', '{}')).status, 200);
  await server.close();
});

t.test(
  'handler rejections keep their status and code, retryAfterMs becomes Retry-After, and unexpected errors are not exposed',
  async (t) => {
    let failure: unknown = null;
    const { server, base, logger } = await serve({
      getNode: async () => {
        throw failure;
      },
    });
    for (const code of Object.keys(API_ERRORS) as ErrorCode[]) {
      failure = new QuorateError(code, `about ${code}`);
      isProblem(
        t,
        await sendRequest(base, 'GET', '/v1/nodes/n'),
        code,
        new RegExp(`^about ${code}$`),
        code,
      );
    }
    for (const [ms, seconds] of [
      [1, '1'],
      [1000, '1'],
      [1001, '2'],
      [30_000, '30'],
    ] as const) {
      failure = new QuorateError('overloaded', 'full', ms);
      const response = await sendRequest(base, 'GET', '/v1/nodes/n');
      t.equal(response.headers['retry-after'], seconds);
      t.equal((JSON.parse(response.text) as Problem).retryAfterMs, ms);
    }
    t.equal(logger.lines.length, 0, 'rejections are not logged');
    failure = new TypeError('secret of the inside');
    const response = await sendRequest(base, 'GET', '/v1/nodes/n');
    isProblem(t, response, 'internal', /getNode failed/);
    t.notMatch(response.text, /secret/);
    t.ok(
      logger.lines.some(
        (line) => line.level === 'error' && line.message.includes('secret of the inside'),
      ),
      'the unexpected error is logged',
    );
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
      watchAssignments: async () => pushed().lines,
    });
    const call = createHttpTransport();
    const watched = await call.watch(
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
    await until(
      () => /submitTask/.test(names()) && /getTask/.test(names()) && server.stats.watchers === 1,
      'all calls have come in',
    );
    await until(() => server.stats.connections() >= 4, 'all are connected');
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
    await until(() => idleEnded, 'the idle connection is closed');
    await t.rejects(
      sendRequest(base, 'GET', '/v1/leader'),
      { code: 'ECONNREFUSED' },
      'the port is closed',
    );
    await call.close();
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
    const slow = (length: string): Socket => {
      const socket = connect(port, '127.0.0.1').on('error', () => {});
      t.teardown(() => socket.destroy());
      socket.write(
        `POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n${length}\r\n\r\n`,
      );
      return socket;
    };
    const rejected = async (): Promise<boolean> =>
      (await sendRequest(base, 'POST', '/v1/tasks', large)).status === 429;
    const eventually = async (what: string, expected: boolean): Promise<void> => {
      const deadline = performance.now() + 20_000;
      while ((await rejected()) !== expected)
        if (performance.now() > deadline) throw new Error(`not within 20 s: ${what}`);
    };
    // These bodies have not arrived yet. Their declared length counts.
    const reply = Array.from({ length: MAX_FULL_SIZE_BODIES - 1 }, () =>
      slow(`content-length: ${maxBodyBytes}`),
    );
    const chunked = slow('transfer-encoding: chunked');
    chunked.write(`${(maxBodyBytes - 10).toString(16)}\r\n${'x'.repeat(maxBodyBytes - 10)}\r\n`);
    await eventually('the next large body is refused', true);
    const response = await sendRequest(base, 'POST', '/v1/tasks', large);
    isProblem(t, response, 'overloaded', /too many large bodies in memory: 10 bytes are left/);
    t.equal(response.headers['retry-after'], '1');
    const pieces = await sendRequest(base, 'POST', '/v1/tasks', large, {
      'transfer-encoding': 'chunked',
      'content-type': 'application/json',
    });
    isProblem(t, pieces, 'overloaded', /large bodies/);
    isProblem(
      t,
      await sendRequest(base, 'POST', '/v1/tasks', 'x'.repeat(maxBodyBytes + 1)),
      'bodyTooLarge',
      /./,
    );
    t.equal(
      (await sendRequest(base, 'POST', '/v1/tasks', JSON.stringify(TASK))).status,
      200,
      'a small body passes',
    );
    reply[0]?.destroy();
    await eventually('what the first held is free', false);
    for (const each of reply.slice(1)) each.destroy();
    chunked.destroy();
    await eventually('all is free', false);
    calls.length = 0;
    const whole = JSON.stringify({ run: { ...TASK.run, input: 'y'.repeat(500_000) } });
    t.equal(
      (
        await sendRequest(base, 'POST', '/v1/tasks', whole, {
          'transfer-encoding': 'chunked',
          'content-type': 'application/json',
        })
      ).status,
      200,
    );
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
  await until(() => calls.length === 1, 'it is asked');
  socket.resetAndDestroy();
  await until(() => server.stats.connections() === 0, 'the manager sees it');
  t.equal((await sendRequest(base, 'GET', '/v1/leader')).status, 200);
});

t.test('a handler that never answers delays closing only by the grace period', async (t) => {
  const { server, base, calls } = await serve({ getNode: () => new Promise(() => {}) });
  const hanging = sendRequest(base, 'GET', '/v1/nodes/n');
  hanging.catch(() => {});
  await until(() => calls.length === 1, 'it hangs');
  await server.close(100);
  await t.rejects(hanging, { code: 'ECONNRESET' });
});

t.test('invalid HTTP gets an HTTP error, and the number of connections is limited', async (t) => {
  const { server, port } = await serve({}, { limits: { ...DEFAULT_LIMITS, maxConnections: 3 } });
  const raw = (bytes: string): Promise<string> =>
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
    await raw('\x16\x03\x01\x02\x00garbage'),
    /^HTTP\/1\.1 400 Bad Request\r\n.*application\/problem\+json.*invalidRequest/s,
  );
  t.match(
    await raw(`GET / HTTP/1.1\r\nhost: localhost\r\nx: ${'y'.repeat(20_000)}\r\n\r\n`),
    /headers are larger/,
  );
  t.match(
    await raw(
      'POST /v1/tasks HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n',
    ),
    /400 Bad Request/,
  );
  t.match(
    await raw('GET /v1/leader HTTP/1.1\r\nconnection: close\r\n\r\n'),
    /^HTTP\/1\.1 400 .*problem\+json.*header host: is missing/s,
  );
  t.match(
    await raw('CONNECT example.com:443 HTTP/1.1\r\nhost: localhost\r\n\r\n'),
    /^HTTP\/1\.1 405 Method Not Allowed\r\n.*allow: .*methodNotAllowed/s,
  );
  const both = await raw('GET /v1/leader HTTP/1.1\r\nhost: localhost\r\n\r\nnonsense\r\n\r\n');
  t.match(both, /^HTTP\/1\.1 200 .*answerOf/s, 'the valid request is answered');
  t.notMatch(both, /400/, 'the error for the garbage after it is not mistaken for its response');
  const stubborn = connect({ port, host: '127.0.0.1', allowHalfOpen: true }).on('error', () => {});
  let cutOff = false;
  stubborn.on('close', () => {
    cutOff = true;
  });
  stubborn.write('nonsense\r\n\r\n');
  await once(stubborn, 'data');
  await until(() => {
    if (!cutOff) stubborn.write('more\r\n');
    return cutOff;
  }, 'a client that keeps sending is disconnected');
  const held = [1, 2, 3].map(() => connect(port, '127.0.0.1').on('error', () => {}));
  await until(() => server.stats.connections() === 3, 'three are connected');
  let dropped = false;
  connect(port, '127.0.0.1')
    .on('error', () => {})
    .on('close', () => {
      dropped = true;
    });
  await until(() => dropped, 'the fourth is dropped');
  t.equal(server.stats.connectionsDropped, 1);
  for (const socket of held) socket.destroy();
  await server.close();
});

t.test('health, readiness, metrics and the OpenAPI document are served', async (t) => {
  let alive: string | null = null;
  let ready: string | null = null;
  const { server, base } = await serve({}, { health: { alive: () => alive, ready: () => ready } });
  t.match(await sendRequest(base, 'GET', '/healthz'), { status: 200, text: '{"status":"ok"}' });
  for (const path of ['/healthz', '/readyz', '/metrics', '/v1/openapi.json'])
    t.match(await sendRequest(base, 'HEAD', path), { status: 200, text: '' }, `HEAD ${path}`);
  ready = 'no leader is known';
  isProblem(t, await sendRequest(base, 'GET', '/readyz'), 'notReady', /no leader is known/);
  t.equal(
    (await sendRequest(base, 'GET', '/healthz')).status,
    200,
    'a manager that is not ready is still healthy',
  );
  alive = 'the disk failed';
  isProblem(t, await sendRequest(base, 'GET', '/healthz'), 'internal', /the disk failed/);
  t.match(await sendRequest(base, 'GET', '/metrics'), {
    status: 200,
    text: 'quorate_up 1\n',
    headers: { 'content-type': /^text\/plain/ },
  });

  const page = JSON.parse((await sendRequest(base, 'GET', '/v1/openapi.json')).text) as {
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
  t.match(page, { openapi: '3.1.0', info: { title: 'Quorate', version: '1.2.3' } });
  const listed = Object.entries(page.paths).flatMap(([path, methods]) =>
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
  for (const methods of Object.values(page.paths)) {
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
  t.match(page.paths['/v1/tasks']?.['post'], {
    requestBody: {
      required: true,
      content: { 'application/json': Object },
    },
    responses: {
      '200': { content: { 'application/json': Object } },
    },
  });
  t.match(page.paths['/v1/tasks/{id}/cancel']?.['post']?.requestBody, { required: false });
  t.notOk(page.paths['/v1/nodes/{id}/drain']?.['post']?.requestBody);
  const bodies = JSON.stringify(page);
  t.match(
    bodies,
    containing('"propertyNames":{"pattern":"^[^=\\\\x00-\\\\x1f\\\\x7f]{1,256}$"'),
    'the pattern of env names',
  );
  t.match(
    bodies,
    containing('"propertyNames":{"pattern":"^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$"'),
    'the pattern of label names',
  );
  const { ok, rejected, failed } = server.stats.responses['other'] as {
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
    const guard = new HostCheck(directoryOf(founded(1)), ['Proxy.example']);
    t.equal(guard.check('proxy.example:443', undefined), null);
    t.equal(guard.check('proxy.example', 'https://proxy.example'), null, 'a same-origin request');
    t.match(guard.check('anything.example', undefined), /--allow-host/);
    t.match(guard.check('proxy.example', 'http://evil.example'), /origin/);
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

t.test('a problem can have the code of a newer release', async (t) => {
  const { code, detail } = errorToProblem(new QuorateError('newer' as ErrorCode, 'why'));
  t.strictSame({ code, detail }, { code: 'newer', detail: 'why' });
});
