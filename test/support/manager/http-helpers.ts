/** The manager's real HTTP server with fake handlers, and helpers that call it. */

import { request as httpRequest, type IncomingHttpHeaders } from 'node:http';
import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.ts';
import { BodyBudget } from '../../../src/manager/api/http/body-budget.ts';
import { HostCheck } from '../../../src/manager/api/http/host-check.ts';
import { Replies } from '../../../src/manager/api/http/replies.ts';
import {
  createHttpServer,
  type HttpOptions,
  type HttpServer,
} from '../../../src/manager/api/http/server.ts';
import { WorkQueue } from '../../../src/manager/overload/work-queue.ts';
import { DEFAULT_LIMITS } from '../../../src/manager/shared/config.ts';
import { API_ERRORS, type ErrorCode, type Problem } from '../../../src/protocol/errors.ts';
import { type RouteName, routes } from '../../../src/protocol/routes.ts';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import type { Test } from '../exact-tap.ts';
import { directoryOf, founded } from './bootstrapped.ts';
import { memoryLogger } from './process-helpers.ts';

export interface Call {
  readonly name: RouteName;
  readonly input: { params: unknown; query: unknown; body: unknown };
  readonly context: CallContext;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

/** The response to a submit that was accepted. */
export const taken = (id: string | undefined): SubmitResult => ({
  id: id ?? 'made',
  state: 'pending',
  existing: false,
  revision: 7,
  error: null,
});

/** A server on a free port whose handlers record their calls. */
export async function serve(
  overrides: Partial<ApiHandlers> = {},
  options: Partial<HttpOptions> = {},
): Promise<{
  server: HttpServer;
  counts: Replies['counts'];
  base: string;
  port: number;
  calls: Call[];
  logger: ReturnType<typeof memoryLogger>;
}> {
  const calls: Call[] = [];
  const logger = memoryLogger();
  const handlers = Object.fromEntries(
    Object.keys(routes).map((name) => [
      name,
      async (input: Call['input'], context: CallContext) => {
        calls.push({ name: name as RouteName, input, context });
        const provided = overrides[name as RouteName] as
          | ((input: unknown, context: CallContext) => Promise<unknown>)
          | undefined;
        if (provided !== undefined) return provided(input, context);

        if (name === 'submitTask') return taken((input.body as TaskRequest).id);
        if (name === 'submitTasks')
          return { results: (input.body as TaskRequest[]).map((task) => taken(task.id)) };
        return { answerOf: name };
      },
    ]),
  ) as unknown as ApiHandlers;

  const {
    work = new WorkQueue(systemClock),
    clock = systemClock,
    limits = DEFAULT_LIMITS,
  } = options;
  const replies = new Replies(options.logger ?? logger, clock, work, limits.maxBodyBytes);
  const server = await createHttpServer({
    handlers,
    work,
    authorizer: null,
    bodies: new BodyBudget(limits.maxBodyBytes),
    replies,
    hostCheck: new HostCheck(directoryOf(founded(1, { api: () => 'http://manager-1.test:7101' }))),
    limits,
    listen: { host: '127.0.0.1', port: 0 },
    health: { alive: () => null, ready: () => null },
    metrics: async () => ({ contentType: 'text/plain', scrape: async () => 'quorate_up 1\n' }),
    logger,
    clock,
    version: '1.2.3',
    dateMs: systemClock.wallMs,
    ...options,
  });

  const base = await server.listen();
  return { server, counts: replies.counts, base, port: Number(new URL(base).port), calls, logger };
}

/** Uses node:http, which sends headers as given. fetch would set Host and Origin itself. */
export function sendRequest(
  base: string,
  method: string,
  path: string,
  body?: string | Buffer,
  headers: Record<string, string> = {},
): Promise<HttpResponse> {
  const needsContentType = body !== undefined && !('content-type' in headers);

  return new Promise((resolve, reject) => {
    const request = httpRequest(
      base,
      {
        method,
        path,
        agent: false,
        headers: {
          ...(needsContentType ? { 'content-type': 'application/json' } : {}),
          ...headers,
        },
      },
      (response) => {
        const chunks: Buffer[] = [];
        response.on('data', (chunk: Buffer) => chunks.push(chunk));
        response.on('end', () =>
          resolve({
            status: response.statusCode ?? 0,
            headers: response.headers,
            text: Buffer.concat(chunks).toString(),
          }),
        );
        response.on('error', reject);
      },
    );
    request.on('error', reject);
    request.end(body);
  });
}

/** Asserts that the response is an error in the format application/problem+json. */
export function isProblem(
  t: Test,
  response: HttpResponse,
  code: ErrorCode,
  detail: RegExp,
  name = '',
): void {
  t.equal(response.status, API_ERRORS[code].status, `${name}: status`);
  t.match(response.headers['content-type'], /^application\/problem\+json/, `${name}: content type`);

  const problem = JSON.parse(response.text) as Problem;
  t.equal(problem.code, code, `${name}: code`);
  t.match(problem.detail, detail, `${name}: detail`);
  t.match(problem, {
    type: `urn:quorate:error:${code}`,
    status: API_ERRORS[code].status,
    title: /./,
  });
}

export const TASK = { run: { type: 'handler', name: 'noop' } };

/**
 * A stream of assignments whose lines a test pushes by hand. Pushing null ends the stream, and
 * `returned` tells whether it has ended.
 */
export function pushed(): {
  lines: AsyncIterable<AssignmentUpdate>;
  push(line: AssignmentUpdate | null): void;
  returned: () => boolean;
} {
  const queue: (AssignmentUpdate | null)[] = [];
  let wake: () => void = () => {};
  let returned = false;

  async function* read(): AsyncGenerator<AssignmentUpdate> {
    try {
      for (;;) {
        const line = queue.shift();
        if (line === null) return;
        if (line !== undefined) yield line;
        else
          await new Promise<void>((resolve) => {
            wake = resolve;
          });
      }
    } finally {
      returned = true;
    }
  }

  return {
    lines: read(),
    push: (line) => {
      queue.push(line);
      wake();
    },
    returned: () => returned,
  };
}

export const heartbeat = (revision: number): AssignmentUpdate => ({
  type: 'heartbeat',
  term: 1,
  revision,
});
