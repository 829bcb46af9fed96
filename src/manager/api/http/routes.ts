import type { FastifyInstance } from 'fastify';
import { readArchive } from '../../../client/tasks/files.ts';
import { contracts, type RequestInput } from '../../../protocol/http.ts';
import { parseStamp, takesStamp } from '../../../protocol/late-write-headers.ts';
import type { Route } from '../../../protocol/routes/route.ts';
import { type RouteName, routes } from '../../../protocol/routes.ts';
import type { CallContext } from '../api.ts';
import type { LocalServerOptions } from '../local.ts';
import type { AssignmentStreams } from './assignments.ts';
import { drained, RequestContext } from './context.ts';
import type { EventStreams } from './events.ts';
import { getInputParser } from './input.ts';
import { LargeLogPages } from './log-pages.ts';
import type { Replies } from './replies.ts';
import type { SubmitSockets } from './submit-sockets.ts';
import { queryCoercion } from './validate.ts';

const TAR_TYPE = 'application/x-tar';

export interface RoutesOptions extends LocalServerOptions {
  readonly assignments: AssignmentStreams;
  readonly events: EventStreams;
  readonly submitSockets: SubmitSockets | null;
  /** The open calls that must be aborted when the server closes. */
  readonly inFlight: Set<RequestContext>;
}

/** Registers all routes of the table, with validation. */
export function registerRoutes(app: FastifyInstance, options: RoutesOptions): void {
  const { handlers, replies, assignments, events, submitSockets, inFlight, clock } = options;
  const largeLogPages = new LargeLogPages(options.bodies.maxBodyBytes);
  for (const name of Object.keys(routes) as RouteName[]) {
    const route: Route = routes[name];
    const coerceQuery = queryCoercion(contracts[name].query);
    const handle = handlers[name] as (input: unknown, context: CallContext) => Promise<unknown>;
    app.route({
      method: route.method,
      url: route.path,
      config: { name },
      // PERF: if the reply were returned, fastify would watch it with `finished` (3 us of 45).
      handler: (request, reply) => {
        const context = new RequestContext(reply, inFlight);
        if (takesStamp(name)) context.stamp = parseStamp(request.headers);
        const { params, query, body } = request;
        coerceQuery(query as { [name: string]: unknown });
        const input = getInputParser(name)({ params, query, body });
        if (name === 'submitTasks' || name === 'getTask') submitSockets?.offer(name, reply);
        if (name === 'getLog' || name === 'getFiles')
          context.maxLogBytes = largeLogPages.admit(reply);

        if (name === 'watchAssignments')
          void assignments.serve(input as RequestInput<'watchAssignments'>, context);
        else if (name === 'watchEvents')
          void events.serve(input as RequestInput<'watchEvents'>, context);
        else if (name === 'getBackup')
          void sendBytes(
            name,
            handlers.getBackup(input as RequestInput<'getBackup'>, context),
            context,
            replies,
          );
        else if (name === 'getFiles' && request.headers.accept?.includes(TAR_TYPE))
          void sendBytes(
            name,
            openArchive(options, input as RequestInput<'getFiles'>, context),
            context,
            replies,
          );
        else replies.send(name, clock.nowMs(), handle(input, context), reply);
      },
    });
  }
}

/**
 * All pages of a task's files. The first page is read before the response begins, so that the usual
 * errors get their status.
 */
async function openArchive(
  { handlers, clock }: RoutesOptions,
  input: RequestInput<'getFiles'>,
  context: CallContext,
): Promise<AsyncIterable<Uint8Array>> {
  const fetchPage = (from: number) =>
    handlers.getFiles({ ...input, query: { ...input.query, from } }, context);
  const first = await fetchPage(0);
  return readArchive(
    input.params.id,
    async (from) => (from === 0 ? first : fetchPage(from)),
    clock,
  );
}

function chooseType(name: RouteName, query: object): string {
  if (name === 'getFiles') return TAR_TYPE;
  // A request with an id downloads a stored backup, which stays encrypted.
  return 'id' in query ? 'application/octet-stream' : 'application/gzip';
}

/** Streams bytes. A failure destroys the connection, so that the client sees the truncation. */
async function sendBytes(
  name: RouteName,
  source: Promise<AsyncIterable<Uint8Array>>,
  { reply, signal }: RequestContext,
  replies: Replies,
): Promise<void> {
  const { request, raw } = reply;
  try {
    const bytes = await source;

    reply.hijack();
    replies.count(name, 200);
    const type = chooseType(name, request.query as object);
    raw.writeHead(200, { 'content-type': type, 'cache-control': 'no-store' });

    for await (const chunk of bytes) {
      if (signal.aborted) break;
      const hasRoom = raw.write(chunk);
      const canContinue = hasRoom || (await drained(raw));
      if (!canContinue) break;
    }
    if (signal.aborted) raw.destroy();
    else raw.end();
  } catch (error) {
    if (!raw.headersSent) return replies.fail(error, request, reply);
    replies.log.log(name, 'warn', `${name} failed before its end: ${(error as Error).message}`);
    raw.destroy();
  }
}
