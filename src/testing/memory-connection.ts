import { LocalTransport } from '../client/transport/local.ts';
import type { ManagerRequest, Socket } from '../protocol/worker-messages.ts';
import type { ConnectionPort, HeartbeatConfig } from '../worker/connection/port.ts';
import { ADDRESS, type MemoryManager } from './memory-manager.ts';

export interface MemoryConnection extends ConnectionPort {
  /** The node and session that a worker keeps alive, or null. */
  heartbeat: HeartbeatConfig | null;
}

/**
 * Connects a client or worker to the manager in the same way as an embedded agent's client, but
 * without a thread between them. `onCall` sees every call except long polls.
 */
export function connectInMemory(
  { local, workerRequests }: MemoryManager,
  onCall: (response: Promise<unknown>) => void,
): MemoryConnection {
  let socket: Socket | null = null;
  const transport: LocalTransport = new LocalTransport(
    local.connect((response) => transport.onResponse(response)),
    null,
  );
  const track = <Result>(response: Promise<Result>): Promise<Result> => {
    onCall(response);
    return response;
  };

  return {
    heartbeat: null,
    progressIntervalMs: 0,
    call(address, route, input, options) {
      // Drop `wait`: a waiting submit would hold back the results of others until the clock is
      // moved.
      const sent = route === 'submitTasks' ? { ...input, query: {} } : input;
      const response = transport.call(address, route, sent as typeof input, options);
      const isLongPoll = (sent.query as { wait?: unknown }).wait !== undefined;
      return isLongPoll ? response : track(response);
    },
    watch: (...call) => track(transport.watch(...call)),
    follow: (...call) => track(transport.follow(...call)),
    setHeartbeat(config) {
      this.heartbeat = config;
      // The heartbeats carry an incarnation only while the worker is still registering.
      const isRegistered = config !== null && config.incarnation === undefined;
      if (isRegistered && socket !== null) workerRequests.opened(config.nodeId, socket);
    },
    onLog(readLog) {
      // The manager sends its requests for logs to this stand-in for the worker's WebSocket.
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
    holdLease() {
      throw new Error('a test cluster runs only handlers, which cannot be exclusive');
    },
    markFailed() {},
    addManagers() {},
    summary: () => 'in memory',
    permanentError: () => null,
    async close() {},
  };
}
