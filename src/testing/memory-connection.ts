import { encodeRequest } from '../client/request.js';
import type { CallContext } from '../manager/api/api.js';
import { getInputParser } from '../manager/api/http/input.js';
import { parseDocument, stringifyJson } from '../model/json-numbers.js';
import { QuorateError, errorToProblem } from '../protocol/errors.js';
import type { RequestInput } from '../protocol/http.js';
import type { RouteName } from '../protocol/routes.js';
import type { RequestResult } from '../protocol/transport.js';
import type { ManagerRequest, Socket } from '../protocol/worker-messages.js';
import type { ConnectionPort, HeartbeatConfig } from '../worker/connection/port.js';
import { ADDRESS, type MemoryManager } from './memory-manager.js';
import { decodeToValues } from '../shared/payload.js';

export interface MemoryConnection extends ConnectionPort {
  /** The node and session that a worker keeps alive, or null. */
  heartbeat: HeartbeatConfig | null;
}

type Failure = Exclude<RequestResult<RouteName>, { readonly kind: 'ok' }>;
const copy = <Value>(value: Value) => parseDocument(stringifyJson(value)) as Value;

/**
 * Connects a client or worker to the manager's handlers. As over HTTP, values pass through JSON and
 * are validated. `onCall` sees each call but long polls.
 */
export function connectInMemory(
  { handlers, workerRequests }: MemoryManager,
  onCall: (response: Promise<unknown>) => void,
): MemoryConnection {
  let socket: Socket | null = null;

  async function request<Name extends RouteName, Result>(
    route: Name,
    input: RequestInput<Name>,
    signal: AbortSignal | undefined,
    toResult: (response: Awaited<ReturnType<(typeof handlers)[Name]>>) => Result,
  ): Promise<Result | Failure> {
    const encoded = encodeRequest(route, input);
    if (encoded.kind === 'rejected') return encoded;
    const sent = copy(input);
    // Drop `wait`: a waiting submit would hold back the results of others until the clock is moved.
    if (route === 'submitTasks') Object.assign(sent, { query: {} });
    const handle = handlers[route] as (input: unknown, context: CallContext) => Promise<never>;
    try {
      const pending = handle(getInputParser(route)(sent), {
        forwarded: false,
        signal: signal ?? new AbortController().signal,
      });
      if (!('wait' in sent.query)) onCall(pending);
      const response = await pending;
      if (signal?.aborted !== true) return toResult(response);
      return { kind: 'unreachable', sent: true, reason: 'aborted' };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      return {
        kind: 'rejected',
        problem: errorToProblem(error),
      };
    }
  }

  return {
    heartbeat: null,
    progressIntervalMs: 0,
    call: (_, route, input, { signal }) =>
      request(route, input, signal, (sent) => {
        const response = copy(sent);
        // A worker decodes results and histories where the attempt runs.
        if (route !== 'listResults' && route !== 'readHistory') decodeToValues(response);
        return { kind: 'ok', response: response as never };
      }),
    watch: (_, input, { signal }) =>
      request('watchAssignments', input, signal, (updates) => ({
        kind: 'ok',
        lines: flatMap(updates, (update) => [copy(update)]),
      })),
    follow: (_, input, { signal }) =>
      request('watchEvents', input, signal, (batches) => ({
        kind: 'ok',
        lines: flatMap(batches, copy),
      })),
    setHeartbeat(config) {
      this.heartbeat = config;
      if (config !== null && config.incarnation === undefined && socket !== null)
        workerRequests.opened(config.nodeId, socket);
    },
    onLog(readLog) {
      socket = {
        async send(text) {
          const request = JSON.parse(text) as ManagerRequest;
          const response =
            'log' in request
              ? await readLog(request.log)
              : { code: 'execNotAllowed', detail: 'a test cluster runs no commands' };
          workerRequests.onResponse(this, request.requestId, response);
        },
        close() {},
      };
    },
    findLeader: async () => ADDRESS,
    markFailed() {},
    addManagers() {},
    summary: () => 'in memory',
    permanentError: () => null,
    async close() {},
  };
}

async function* flatMap<From, To>(
  items: AsyncIterable<From>,
  map: (item: From) => readonly To[],
): AsyncGenerator<To> {
  for await (const item of items) yield* map(item);
}
