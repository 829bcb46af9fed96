import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify';
import { Type } from 'typebox';
import type { Clock } from '../../../clock.js';
import { problem, QuorateError } from '../../../protocol/errors.js';
import { type RequestInput, type Contract, contracts } from '../../../protocol/http.js';
import { FORWARDED_HEADER, type Route, type RouteName, routes } from '../../../protocol/routes.js';
import {
  type SubmitResult,
  type TaskRequest,
  TaskRequestSchema,
} from '../../../protocol/schemas.js';
import type { WorkQueue } from '../../shared/work-queue.js';
import type { CallContext, ApiHandlers } from '../api.js';
import type { AssignmentStreams } from './assignments.js';
import { NdjsonBody } from './bodies.js';
import type { EventStreams } from './events.js';
import { getCaller, reauthorize } from './admission.js';
import { drained, RequestContext } from './context.js';
import { submitLines } from './ndjson.js';
import type { Replies } from './replies.js';
import { compileValidator, queryCoercion } from './validate.js';

export interface RoutesOptions {
  readonly handlers: ApiHandlers;
  readonly work: WorkQueue;
  readonly replies: Replies;
  readonly assignments: AssignmentStreams;
  readonly events: EventStreams;
  /** The open calls that must be aborted when the server closes. */
  readonly inFlight: Set<RequestContext>;
  readonly maxTaskBytes: number;
  readonly clock: Clock;
}

/** Registers all routes of the table, with validation. */
export function registerRoutes(app: FastifyInstance, options: RoutesOptions): void {
  const { handlers, replies, assignments, events, inFlight, clock } = options;
  for (const name of Object.keys(routes) as RouteName[]) {
    const route: Route = routes[name];
    const contract: Contract = contracts[name];
    const handle = handlers[name] as (input: unknown, context: CallContext) => Promise<unknown>;
    app.route({
      method: route.method,
      url: route.path,
      config: { name },
      schema: toRouteSchema(contract),
      validatorCompiler: ({ httpPart }) => createValidator(contract, httpPart),
      // PERF: if the reply were returned, fastify would watch it with `finished` (3 us of 45).
      handler: (request, reply) => {
        const context = new RequestContext(
          request.headers[FORWARDED_HEADER] === '1',
          getCaller(request),
          reply,
          inFlight,
        );
        if (request.body instanceof NdjsonBody) {
          if ('wait' in (request.query as object))
            return replies.fail(
              new QuorateError(
                'invalidRequest',
                'query.wait: only a JSON body can wait, not NDJSON',
              ),
              request,
              reply,
            );
          void submitStream(request, reply, request.body, context, options);
          return;
        }
        const validationError =
          contract.body === null && request.body !== undefined ? noBody(request.body) : null;
        if (validationError !== null)
          return replies.fail(new QuorateError('invalidRequest', validationError), request, reply);
        const input = {
          params: request.params,
          query: request.query,
          body: contract.body === null ? null : (request.body ?? null),
        };
        if (name === 'watchAssignments')
          void assignments.serve(
            request,
            reply,
            input as RequestInput<'watchAssignments'>,
            context,
          );
        else if (name === 'watchEvents')
          void events.serve(request, reply, input as RequestInput<'watchEvents'>, context);
        else if (name === 'getBackup')
          void sendBytes(
            name,
            handlers.getBackup(input as RequestInput<'getBackup'>, context),
            request,
            reply,
            context,
            replies,
          );
        else replies.send(name, clock.nowMs(), handle(input, context), request, reply);
      },
    });
  }
}

/** Submits tasks from NDJSON. Each result line is sent as soon as it is known. */
async function submitStream(
  request: FastifyRequest,
  reply: FastifyReply,
  body: NdjsonBody,
  context: RequestContext,
  { handlers, replies, maxTaskBytes, clock, work }: RoutesOptions,
): Promise<void> {
  context.track();
  const results = submitLines(inSlices(body.payload, work), {
    maxLineBytes: maxTaskBytes,
    budget: body.budget,
    validate: validTask,
    clock,
    submit: async (tasks: TaskRequest[]) => {
      await reauthorize(request);
      return (
        (await handlers.submitTasks({ params: {}, query: {}, body: tasks }, context)) as {
          results: SubmitResult[];
        }
      ).results;
    },
    explain: (error) =>
      replies.toProblem(error) ?? problem('internal', 'something unexpected happened'),
  });
  try {
    // The first batch decides the status: without a leader that is 503, not a stream of errors.
    let chunk = await results.next();
    reply.hijack();
    reply.raw.writeHead(200, { 'content-type': 'application/x-ndjson' });
    replies.count('submitTasks', 200);
    for (; chunk.done !== true; chunk = await results.next()) {
      if (!reply.raw.write(chunk.value) && !(await drained(reply.raw))) return;
    }
    reply.raw.end();
  } catch (error) {
    if (reply.raw.headersSent) reply.raw.destroy();
    else replies.fail(error, request, reply);
  }
}

/** A stream is slowed down instead of shed: each chunk waits for its turn. */
async function* inSlices(chunks: AsyncIterable<Uint8Array>, work: WorkQueue) {
  for await (const chunk of chunks) {
    await work.yield('submit');
    yield chunk;
  }
}

/** Streams bytes. A failure destroys the connection, so that the client sees the truncation. */
async function sendBytes(
  name: RouteName,
  source: Promise<AsyncIterable<Uint8Array>>,
  request: FastifyRequest,
  reply: FastifyReply,
  { signal }: RequestContext,
  replies: Replies,
): Promise<void> {
  const { raw } = reply;
  try {
    const bytes = await source;
    reply.hijack();
    replies.count(name, 200);
    raw.writeHead(200, { 'content-type': 'application/gzip', 'cache-control': 'no-store' });
    for await (const chunk of bytes)
      if (signal.aborted || (!raw.write(chunk) && !(await drained(raw)))) break;
    if (signal.aborted) raw.destroy();
    else raw.end();
  } catch (error) {
    if (!raw.headersSent) return replies.fail(error, request, reply);
    replies.log.log(name, 'warn', `${name} failed before its end: ${(error as Error).message}`);
    raw.destroy();
  }
}

const validTask = compileValidator(TaskRequestSchema, 'task');
/** For routes without a body, which also accept `{}`. */
const noBody = compileValidator(
  Type.Union([Type.Null(), Type.Object({}, { additionalProperties: false })]),
  'body',
);

function toRouteSchema({ params, query, body }: Contract): Record<string, unknown> {
  return { params, querystring: query, ...(body === null ? {} : { body }) };
}

type ValidationResult = { readonly value: unknown } | { readonly error: Error };

function createValidator(
  { params, query, body }: Contract,
  httpPart: string | undefined,
): (value: unknown) => ValidationResult {
  const check = (value: unknown, validationError: string | null): ValidationResult =>
    validationError === null
      ? { value }
      : { error: new QuorateError('invalidRequest', validationError) };
  if (httpPart === 'querystring') {
    const coerce = queryCoercion(query);
    const valid = compileValidator(query, 'query');
    return (value) => {
      coerce(value as { [name: string]: unknown });
      return check(value, valid(value));
    };
  }
  if (httpPart !== 'body' || body === null) {
    const valid = compileValidator(params, 'path');
    return (value) => check(value, valid(value));
  }
  const valid = compileValidator(body, 'body');
  const emptyIsFine = valid({}) === null;
  return (value) => {
    if (value instanceof NdjsonBody) return { value };
    const actual = (value === undefined || value === null) && emptyIsFine ? {} : value;
    return check(actual, valid(actual));
  };
}
