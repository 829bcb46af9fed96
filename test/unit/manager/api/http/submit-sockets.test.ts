/** Calls over a WebSocket: the SDK's transport and the manager's real server, with fake handlers. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, request } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { WebSocket } from 'ws';
import { MIN_OFFERS, SubmitTransport } from '../../../../../src/client/transport/submit-socket.ts';
import type { Admission } from '../../../../../src/manager/api/access/authorizer.ts';
import type { CallContext } from '../../../../../src/manager/api/api.ts';
import type { HttpOptions } from '../../../../../src/manager/api/http/server.ts';
import { acceptWorkerConnections } from '../../../../../src/manager/api/workers/websocket.ts';
import { MAX_DELAY_MS, type Patience } from '../../../../../src/manager/overload/waitlist.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import { PAYLOADS_HEADER, ZSTD_HEADER } from '../../../../../src/protocol/routes.ts';
import {
  GOING_AWAY,
  MAX_SOCKET_BODY_BYTES,
  SOCKETS,
} from '../../../../../src/protocol/submit-socket.ts';
import type { RequestOptions } from '../../../../../src/protocol/transport.ts';
import { type Clock, systemClock } from '../../../../../src/shared/clock.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { sendRequest, serve, TASK, taken } from '../../../../support/manager/http-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

const TOKEN = 'secret';
const AUTHORIZATION = `Bearer ${TOKEN}`;
const CALLER = { name: 'shop' };
const ACCEPTED = { kind: 'ok', response: { results: [taken('a')] } };
const STAMP = { term: 7, call: { id: 'k3v9x2m7q8w4z6nd', tryNumber: 2 } };
const MESSAGE = { id: 1, route: 'submitTasks', body: JSON.stringify([TASK]) };

interface SubmitOptions extends Partial<RequestOptions> {
  readonly task?: object;
  readonly query?: object;
  readonly address?: string;
}

/** Rejects before the manager would close the socket for being idle. */
async function untilClosed(webSocket: WebSocket): Promise<number> {
  const [code] = await once(webSocket, 'close', { signal: AbortSignal.timeout(20_000) });
  return code;
}

async function open(t: Test, options: Partial<HttpOptions> = {}) {
  const state = {
    /** The time of both sides, which moves only when a test says so. Timers are real. */
    nowMs: 0,
    isRevoked: false,
    refusesUpgrades: false,
    /** What a submit does before it responds. */
    during: (_: CallContext): unknown => undefined,
    /** The work queue, which by default runs each job at once. */
    enqueue: (run: () => void, _reject: (error: Error) => void): void => run(),
  };
  const timers = new Set<{ readonly ms: number; readonly call: () => void }>();
  const after: Clock['after'] = (ms, call) => {
    const [entry, timer] = [{ ms, call }, systemClock.after(ms, call)];
    timers.add(entry);
    const cancel = (): void => {
      timers.delete(entry);
      timer.cancel();
    };
    return { ...timer, cancel };
  };
  const clock: Clock = { ...systemClock, nowMs: () => state.nowMs, after };
  const patiences: Patience[] = [];
  const add = (_: string, run: () => void, reject: () => void, patience: Patience): void => {
    patiences.push(patience);
    state.enqueue(run, reject);
  };
  const work = { add, serveConsensus() {}, onConnection() {} } as never;
  const authorizer: Admission = {
    knows: () => true,
    admit(_rule, authorization) {
      if (state.isRevoked || authorization !== AUTHORIZATION)
        throw new QuorateError('tokenInvalid', 'no such token');
      return CALLER as never;
    },
  };

  const submitTasks = async (_: unknown, context: CallContext) => {
    await state.during(context);
    return ACCEPTED.response;
  };
  const getTask = async ({ params }: { params: { id: string } }) => {
    if (params.id === 'missing') throw new QuorateError('taskNotFound', 'no such task');
    return { id: params.id, run: { type: 'handler', input: null, payload: '{"a":1}' } } as never;
  };
  const served = await serve({ submitTasks, getTask }, { work, clock, authorizer, ...options });
  const { server, base } = served;
  // The clock stands still, so a time of grace would never end.
  t.teardown(() => server.close(0));
  acceptWorkerConnections(server.app.server, null as never, {
    hostCheck: {
      check: (_host, origin) => (state.refusesUpgrades || origin !== undefined ? 'no' : null),
    },
    authorizer,
    work,
    maxMessageBytes: 1 << 20,
    submitSockets: server.submitSockets,
  });

  const requests: IncomingMessage[] = [];
  const upgrades: Socket[] = [];
  server.app.server.on('request', (incoming) => requests.push(incoming));
  server.app.server.on('upgrade', ({ socket }: IncomingMessage) => upgrades.push(socket));

  const transport = new SubmitTransport(TOKEN, clock);
  t.teardown(() => transport.close());
  const submit = ({ task, query = {}, address = base, ...more }: SubmitOptions = {}) => {
    const input = { params: {}, query, body: [{ ...TASK, ...task }] } as never;
    return transport.call(address, 'submitTasks', input, { timeoutMs: 60_000, ...more });
  };
  /** Makes one submit, and tells whether the manager has got an HTTP request for it. */
  const usesHttp = async (submitOptions?: SubmitOptions): Promise<boolean> => {
    const before = requests.length;
    await submit(submitOptions);
    return requests.length > before;
  };

  const read = (id = 'a', query = {}) =>
    transport.call(base, 'getTask', { params: { id }, query, body: null }, { timeoutMs: 60_000 });
  const readsOverHttp = async (id?: string, query?: object): Promise<boolean> => {
    const before = requests.length;
    await read(id, query);
    return requests.length > before;
  };

  return {
    ...served,
    read,
    readsOverHttp,
    untilReadSocket: () => waitUntil('a read over a socket', async () => !(await readsOverHttp())),
    state,
    patiences,
    requests,
    upgrades,
    transport,
    submit,
    usesHttp,
    /** Calls the timers that were set for this many milliseconds, and are not cancelled. */
    fireTimers(ms: number): void {
      for (const timer of [...timers]) if (timer.ms === ms) timer.call();
    },
    untilSocket: () => waitUntil('a submit over the socket', async () => !(await usesHttp())),
    /** Submits often enough to open a socket, and to let its request arrive. */
    async keepSubmitting(submitOptions?: SubmitOptions, gapMs = 0): Promise<void> {
      for (let count = 0; count < 3 * MIN_OFFERS; count++) {
        state.nowMs += gapMs;
        await submit(submitOptions);
      }
    },
    /** Opens a socket without the SDK. Rejects with the status of a refusal. */
    async connect(headers: Record<string, string> = { authorization: AUTHORIZATION }) {
      const webSocket = new WebSocket(base + SOCKETS.submitTasks.path, { headers });
      await once(webSocket, 'open');
      return webSocket;
    },
    /** Starts a submit that waits for results, and resolves when its handler is waiting. */
    async startWaiting(submitOptions?: SubmitOptions) {
      let signal: AbortSignal | undefined;
      state.during = (context) => {
        signal = context.signal;
        state.during = () => {};
        return once(signal, 'abort');
      };
      const result = submit(submitOptions);
      await waitUntil('the handler waits', () => signal !== undefined);
      return { result, untilAborted: () => waitUntil('an abort', () => signal?.aborted === true) };
    },
  };
}

t.test('a handler and the metrics see the same call over HTTP and over the socket', async (t) => {
  const { submit, untilSocket, calls, requests, counts } = await open(t);
  const observe = async () => {
    const task = { run: { ...TASK.run, input: 'ä "\n' } };
    const result = await submit({ task, query: { wait: 500 }, stamp: STAMP });
    const { input, context } = calls.at(-1) as (typeof calls)[number];
    const { caller, stamp, forwarded } = context;
    const invalid = await submit({ task: { unknown: 1 } });
    return { result, input: JSON.stringify(input), caller, stamp, forwarded, invalid };
  };

  const overHttp = await observe();
  await untilSocket();
  const requestCount = requests.length;

  t.same(await observe(), overHttp);
  t.match(overHttp, { result: ACCEPTED, caller: CALLER, stamp: STAMP });
  t.equal(requests.length, requestCount);
  t.same(counts['submitTasks'], { ok: calls.length, rejected: 2, failed: 0 });
});

t.test(
  'only a small submit to the same manager takes the socket, and only if it is free',
  async (t) => {
    const { untilSocket, usesHttp, startWaiting, transport, base, calls, upgrades } = await open(t);
    const other = await open(t);
    await untilSocket();

    const withInput = (input: string) => ({ task: { run: { ...TASK.run, input } } });
    t.ok(await usesHttp(withInput('ä'.repeat(MAX_SOCKET_BODY_BYTES / 2))), 'too large');
    // Quotes double in a message, which must still fit.
    t.notOk(await usesHttp(withInput('"'.repeat(MAX_SOCKET_BODY_BYTES / 2 - 50))));
    t.equal(upgrades.length, 1);

    await usesHttp({ address: other.base });
    t.equal(other.calls.length, 1, 'another manager');
    const input = { params: { id: 'a' }, query: {}, body: null };
    await transport.call(base, 'getTask', input, { timeoutMs: 60_000 });
    t.equal(calls.at(-1)?.name, 'getTask');
    t.notOk(await usesHttp(), 'the socket is still open');

    await startWaiting();
    t.ok(await usesHttp(), 'while the socket has a call');
  },
);

t.test('a new leader gets a socket while a call still waits at the old leader', async (t) => {
  const { untilSocket, startWaiting, submit, fireTimers, upgrades } = await open(t);
  const next = await open(t);
  const atNext = { address: next.base };
  await untilSocket();
  const controller = new AbortController();
  const { result } = await startWaiting({ signal: controller.signal });

  const usesSocket = async (): Promise<boolean> => {
    const before = next.requests.length;
    await submit(atNext);
    return next.requests.length === before;
  };
  await waitUntil('a submit over a socket to the new leader', usesSocket, undefined, 20_000);

  controller.abort();
  await result;
  await waitUntil('the old socket is closed', () => upgrades[0]?.destroyed === true);
  t.ok(await usesSocket(), 'the end of the old socket leaves the new socket in use');

  next.state.during = () => fireTimers(10_000);
  t.same(await submit(atNext), ACCEPTED, 'no idle timer cuts a call on the new socket');
});

t.test('rare or large submits open no socket', async (t) => {
  const { keepSubmitting, upgrades } = await open(t);
  await keepSubmitting({}, 1000);
  await keepSubmitting({
    task: { run: { ...TASK.run, input: 'x'.repeat(MAX_SOCKET_BODY_BYTES) } },
  });
  t.same(upgrades, []);
});

t.test('a proxy sees every submit, and no upgrade', async (t) => {
  const { keepSubmitting, base } = await open(t);
  const seen: string[] = [];
  const proxy = createServer((incoming, outgoing) => {
    const { method, url, headers } = incoming;
    seen.push(`${method} ${url}`);
    const forwarded = request(base + url, { method, headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode ?? 0, response.headers)),
    );
    incoming.pipe(forwarded);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void proxy.close().closeAllConnections());

  await keepSubmitting({ address: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}` });
  t.same(seen, Array(3 * MIN_OFFERS).fill('POST /v1/tasks/batch'));
});

t.test('no socket is offered to a traced request, to other programs, or to proxies', async (t) => {
  const isOffered = async (base: string, headers: Record<string, string>): Promise<boolean> => {
    const all = { authorization: AUTHORIZATION, ...headers };
    const response = await sendRequest(base, 'POST', '/v1/tasks/batch', MESSAGE.body, all);
    t.equal(response.status, 200);
    return SOCKETS.submitTasks.offerHeader in response.headers;
  };
  const ofSdk = { [PAYLOADS_HEADER]: '1', [ZSTD_HEADER]: '1' };
  const { base } = await open(t);
  const forProxies = await open(t, { isForProxies: true });

  t.ok(await isOffered(base, ofSdk));
  t.notOk(await isOffered(base, { ...ofSdk, traceparent: '00-1-1-01' }));
  t.notOk(await isOffered(base, {}));
  t.notOk(await isOffered(forProxies.base, ofSdk));
  await t.rejects(forProxies.connect(), { message: /404/ });
});

t.test(
  'after a refused upgrade, calls succeed, and the next try comes a minute later',
  async (t) => {
    const { state, keepSubmitting, untilSocket, submit, upgrades } = await open(t);
    state.refusesUpgrades = true;
    await keepSubmitting();
    await waitUntil('the refusal', () => upgrades[0]?.destroyed === true);
    state.refusesUpgrades = false;

    await keepSubmitting();
    t.same([await submit(), upgrades.length], [ACCEPTED, 1]);

    state.nowMs += 60_000;
    await untilSocket();
  },
);

t.test('a manager has only a few sockets, and none for strangers or web pages', async (t) => {
  const limits = { ...DEFAULT_LIMITS, maxConnections: 50 };
  const { connect, keepSubmitting, untilSocket, upgrades } = await open(t, { limits });
  await t.rejects(connect({}), { message: /401/ });
  const fromPage = { authorization: AUTHORIZATION, origin: 'http://evil.test' };
  await t.rejects(connect(fromPage), { message: /400/ });

  const only = await connect();
  await t.rejects(connect(), { message: /429/ });
  const upgradeCount = upgrades.length;
  await keepSubmitting();
  t.equal(upgrades.length, upgradeCount, 'a full manager makes no offer');

  only.close();
  await untilSocket();
});

t.test('overload treats a call as it does over HTTP', async (t) => {
  const { state, submit, untilSocket, patiences, calls, requests } = await open(t);
  const observe = async () => {
    patiences.length = 0;
    await submit({ timeoutMs: 4400 });
    await submit({ timeoutMs: 60_000, query: { wait: 500 } });
    await submit({ timeoutMs: 60_000 });
    const queuedAs = [...patiences];
    const getPatience = calls.at(-1)?.context.beginForwarding?.();
    state.nowMs += 55_000;
    const forwardedAs = getPatience?.();

    state.enqueue = (_run, reject) => reject(new QuorateError('overloaded', 'too many', 500));
    const shed = await submit();
    state.enqueue = (run) => {
      state.nowMs += MAX_DELAY_MS + 1;
      run();
    };
    const delayed = await submit();
    state.enqueue = (run) => run();
    return { queuedAs, forwardedAs, shed, delayed };
  };

  const overHttp = await observe();
  await untilSocket();
  const requestCount = requests.length;

  t.same([await observe(), requests.length], [overHttp, requestCount]);
  t.match(overHttp, {
    queuedAs: ['short', 'long', 'veryLong'],
    forwardedAs: 'long',
    shed: { problem: { code: 'overloaded', retryAfterMs: 500 } },
    delayed: { kind: 'ok', isBusy: true },
  });
});

t.test('a revoked token fails a queued call and a waiting call, and ends its socket', async (t) => {
  const refused = { kind: 'rejected', problem: { code: 'tokenInvalid' } };
  const queued = await open(t);
  await queued.untilSocket();
  queued.state.enqueue = (run) => {
    queued.state.isRevoked = true;
    run();
  };
  t.match(await queued.submit(), refused);
  t.match(await queued.submit(), refused);

  const waiting = await open(t);
  await waiting.untilSocket();
  const { result } = await waiting.startWaiting();
  waiting.state.isRevoked = true;
  t.match(await result, refused);

  const idle = await open(t);
  const closed = untilClosed(await idle.connect());
  idle.state.isRevoked = true;
  t.equal(await closed, GOING_AWAY);
});

t.test('a call without a response may have been carried out, and ends its wait', async (t) => {
  const { untilSocket, startWaiting, submit, state, upgrades, usesHttp } = await open(t);
  const lost = { kind: 'unreachable', sent: true };

  await untilSocket();
  const cut = await startWaiting();
  upgrades[0]?.destroy();
  t.match(await cut.result, lost);
  await cut.untilAborted();

  await untilSocket();
  const controller = new AbortController();
  const aborted = await startWaiting({ signal: controller.signal });
  controller.abort();
  t.match(await aborted.result, { ...lost, reason: 'aborted' });
  await aborted.untilAborted();

  // A frozen manager neither responds nor confirms a close.
  await untilSocket();
  state.enqueue = () => upgrades[2]?.pause();
  t.match(await submit({ timeoutMs: 20 }), { ...lost, reason: 'no response within 20 ms' });
  state.enqueue = (run) => run();
  t.ok(await usesHttp(), 'the next call does not wait behind the lost call');
  upgrades[2]?.destroy();
});

t.test('a call that crosses the close of its socket is sent again over HTTP', async (t) => {
  const { untilSocket, submit, server, calls, requests } = await open(t);
  await untilSocket();
  const [callCount, requestCount] = [calls.length, requests.length];

  server.submitSockets?.close();
  t.same(await submit(), ACCEPTED);
  t.same([calls.length, requests.length], [callCount + 1, requestCount + 1]);
});

t.test('a stopping manager responds to an open call, and waits for no frozen client', async (t) => {
  const { untilSocket, startWaiting, connect, server } = await open(t);
  await untilSocket();
  const { result } = await startWaiting();
  const frozen = await connect();
  frozen.pause();
  t.teardown(() => frozen.terminate());

  let isClosed = false;
  void server.close(3_600_000).then(() => {
    isClosed = true;
  });
  t.same(await result, ACCEPTED);
  await waitUntil('the server has closed', () => isClosed, undefined, 20_000);
});

t.test('a socket serves no other route, no malformed call and no second call', async (t) => {
  const { connect, calls, state } = await open(t);
  const getCloseCode = async (...messages: unknown[]): Promise<number> => {
    const webSocket = await connect();
    for (const message of messages) webSocket.send(JSON.stringify(message));
    return untilClosed(webSocket);
  };

  const malformed = [
    null,
    { ...MESSAGE, route: 'createToken' },
    { ...MESSAGE, id: null },
    { ...MESSAGE, body: { length: 1e9 } },
    { ...MESSAGE, stamp: { term: 1, call: { id: 'short', tryNumber: 1 } } },
  ];
  // After the close, the valid call that follows must not be begun either.
  for (const message of malformed) t.equal(await getCloseCode(message, MESSAGE), GOING_AWAY);
  t.equal(await getCloseCode({ ...MESSAGE, body: ' '.repeat(10_000) }), 1009, 'too large');
  t.same(calls, []);

  // The first call ends only after the manager has read both messages.
  const webSocket = await connect();
  state.during = () => once(webSocket, 'sentBoth');
  webSocket.send(JSON.stringify(MESSAGE));
  webSocket.send(JSON.stringify({ ...MESSAGE, id: 2 }));
  await waitUntil('the first call', () => calls.length > 0);
  webSocket.emit('sentBoth');
  t.same([await untilClosed(webSocket), calls.length], [GOING_AWAY, 1]);
});

t.test('a caller that does not read its responses gets no further response', async (t) => {
  const { connect, calls, state, upgrades } = await open(t);
  // The error is larger than the buffers of the operating system.
  state.during = () => Promise.reject(new QuorateError('invalidRequest', 'x'.repeat(16 << 20)));
  const webSocket = await connect();
  const atManager = upgrades[0] as Socket;
  webSocket.pause();
  webSocket.send(JSON.stringify(MESSAGE));
  await waitUntil('a response that waits', () => atManager.writableLength > 0);

  const secondCall = once(atManager, 'data');
  webSocket.send(JSON.stringify(MESSAGE));
  await secondCall;
  t.equal(calls.length, 1);
  webSocket.terminate();
});

for (const [side, idleMs] of [
  ['client', 10_000],
  ['manager', 30_000],
] as const)
  t.test(`the ${side} closes an idle socket, but not a socket with a call`, async (t) => {
    const { untilSocket, submit, usesHttp, fireTimers, state, upgrades } = await open(t);
    await untilSocket();
    state.during = () => fireTimers(idleMs);
    t.same(await submit(), ACCEPTED);
    state.during = () => {};
    t.notOk(await usesHttp());

    fireTimers(idleMs);
    await waitUntil('the socket is closed', () => upgrades[0]?.destroyed === true, undefined, 5000);
    t.same(await submit(), ACCEPTED);
  });

t.test('a plain read takes its own socket, and has the same outcome as over HTTP', async (t) => {
  const { read, readsOverHttp, untilReadSocket, requests, calls } = await open(t);
  const observe = async () => [
    await read('missing'),
    await read('flow:a'),
    calls.at(-1)?.context.caller,
  ];

  const overHttp = await observe();
  await untilReadSocket();
  const requestCount = requests.length;
  t.same([await observe(), requests.length], [overHttp, requestCount]);

  t.ok(await readsOverHttp('a', { wait: 1000 }));
  t.ok(await readsOverHttp('x'.repeat(10_000)));
  t.notOk(await readsOverHttp('a', { wait: undefined }), 'the socket is still open');
});

t.test('reads and submits do not get in the way of each other', async (t) => {
  const limits = { ...DEFAULT_LIMITS, maxConnections: 50 };
  const { readsOverHttp, untilReadSocket, untilSocket, startWaiting, upgrades } = await open(t, {
    limits,
  });
  await untilSocket();
  // The manager offers only the socket for submits, and would close it at a read.
  t.ok(await readsOverHttp());

  await untilReadSocket();
  await startWaiting();
  t.notOk(await readsOverHttp());
  t.equal(upgrades.length, 2, 'the manager has room for one socket of each kind');
});

t.test('reads that a socket would not carry open none', async (t) => {
  const { read, upgrades } = await open(t);
  for (let count = 0; count < 3 * MIN_OFFERS; count++) await read('a', { wait: 0 });
  t.same(upgrades, []);
});

t.test('a socket for reads takes no submit and no body, and reports a bad id', async (t) => {
  const { base, calls } = await open(t);
  const send = async (message: object): Promise<WebSocket> => {
    const headers = { authorization: AUTHORIZATION };
    const webSocket = new WebSocket(base + SOCKETS.getTask.path, { headers });
    await once(webSocket, 'open');
    webSocket.send(JSON.stringify(message));
    return webSocket;
  };

  const read = { id: 1, route: 'getTask', params: { id: 'a' }, body: null };
  t.equal(await untilClosed(await send(MESSAGE)), GOING_AWAY);
  t.equal(await untilClosed(await send({ ...read, body: { length: 1e9 } })), GOING_AWAY);

  const [response] = await once(await send({ ...read, params: { id: {} } }), 'message');
  t.match(JSON.parse(String(response)), { problem: { code: 'invalidRequest' } });
  t.same(calls, []);
});
