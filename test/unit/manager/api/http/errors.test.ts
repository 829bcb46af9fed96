/**
 * The errors of the HTTP server, for invalid requests and for handlers that fail.
 *
 * `serve` starts a server with fake handlers, which record their `calls`. `isProblem` asserts that
 * a response is an error (application/problem+json) with the given code and detail.
 */
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import {
  API_ERRORS,
  type ErrorCode,
  errorToProblem,
  type Problem,
  QuorateError,
} from '../../../../../src/protocol/errors.ts';
import t from '../../../../support/exact-tap.ts';
import { isProblem, sendRequest, serve, TASK } from '../../../../support/manager/http-helpers.ts';

t.setTimeout(300_000);

const json = (value: unknown): string => JSON.stringify(value);

t.test('a request rejected before its handler gets a problem with a precise detail', async (t) => {
  const { server, base, calls } = await serve(
    {},
    { limits: { ...DEFAULT_LIMITS, maxBodyBytes: 600 << 10 } },
  );
  const cases: [
    name: string,
    method: string,
    path: string,
    body: string | Buffer | undefined,
    headers: Record<string, string>,
    code: ErrorCode,
    detail: RegExp,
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
      'a query on a route that takes none',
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
      /^path\.id: expected a name .*, got "a b"$/,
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
      'wrong method for /healthz',
      'POST',
      '/healthz',
      undefined,
      {},
      'methodNotAllowed',
      /POST is not allowed here: use GET, HEAD/,
    ],
    [
      'wrong method for /metrics',
      'DELETE',
      '/metrics',
      undefined,
      {},
      'methodNotAllowed',
      /use GET, HEAD/,
    ],
    [
      'wrong method for the OpenAPI document',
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
      'a method of WebDAV on an unknown path',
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
  await server.close();
});

t.test('a route is chosen by both method and path', async (t) => {
  const { server, base } = await serve();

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
  await server.close();
});

t.test('unusual but valid requests are accepted', async (t) => {
  const { server, base } = await serve();

  for (const [what, headers] of [
    ['its address', {}],
    ['localhost', { host: 'localhost:7101' }],
    ['a configured name', { host: 'Manager-1.test' }],
    ['IPv6', { host: '[::1]:80' }],
    ['its own page', { host: 'localhost:5', origin: 'http://localhost:5' }],
  ] as [string, Record<string, string>][])
    t.equal((await sendRequest(base, 'GET', '/v1/leader', undefined, headers)).status, 200, what);

  const withoutBody = await sendRequest(base, 'POST', '/v1/tasks/a/cancel');
  t.equal(withoutBody.status, 200, 'a body without required fields may be omitted');

  const withCharset = await sendRequest(base, 'POST', '/v1/tasks', json(TASK), {
    'content-type': 'application/json; charset=utf-8',
  });
  t.equal(withCharset.status, 200);

  const withQuotedCharset = await sendRequest(base, 'POST', '/v1/tasks', json(TASK), {
    'content-type': 'application/json;charset="UTF-8"',
    'content-encoding': 'identity',
  });
  t.equal(withQuotedCharset.status, 200);

  const withMark = await sendRequest(base, 'POST', '/v1/tasks', `\ufeff${json(TASK)}`);
  t.equal(withMark.status, 200, 'a byte order mark is ignored');

  const withExpect = await sendRequest(base, 'POST', '/v1/tasks', json(TASK), {
    expect: '100-continue',
  });
  t.equal(withExpect.status, 200);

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

t.test('a problem can have the code of a newer release', async (t) => {
  const { code, detail } = errorToProblem(new QuorateError('newer' as ErrorCode, 'why'));
  t.strictSame({ code, detail }, { code: 'newer', detail: 'why' });
});
