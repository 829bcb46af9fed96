/**
 * Thousands of stand-ins for workers whose handler does nothing. Real workers in one process would
 * need more CPU time than the managers, and would then be what the benchmark measures.
 *
 * A stand-in keeps a WebSocket to every manager, registers when it is invited, and has one report
 * in flight. It does not reconnect, probe, prefetch or report its usage.
 */
import { once } from 'node:events';
import { WebSocket } from 'ws';
import type { Problem } from '../../../src/protocol/errors.ts';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.ts';
import { type LeaderInfo, WORKER_CONNECT_PATH } from '../../../src/protocol/worker-messages.ts';
import { serve } from '../../../test/support/processes.ts';
import type { FleetCommand } from '../fleet-load.ts';

const HEARTBEAT_MS = 1500;
const RETRY_MS = 500;
/** More would overflow the managers' queue of new connections. */
const MAX_STARTING = 800;

interface Message {
  readonly id?: number;
  readonly leader?: LeaderInfo;
  readonly update?: AssignmentUpdate;
  readonly problem?: Problem;
  readonly response?: { readonly session?: number };
}

function send(socket: WebSocket | undefined, message: object): void {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

class StandIn {
  readonly #nodeId: string;
  readonly #slots: number;
  readonly #sockets = new Map<string | null, WebSocket>();
  /** The attempts whose report has not been acknowledged, by epoch. */
  readonly #finished = new Map<number, { taskId: string; epoch: number }>();
  /** The manager that has sent the latest invitation. */
  #leader: WebSocket | undefined;
  /** Heartbeats go to a new leader as soon as any manager has named that leader. */
  #namedLeader: WebSocket | undefined;
  #term = 0;
  #session: number | undefined;
  #updates = 0;
  #lastCallId = 0;
  /** Receives the response to the latest call. Null while no call is open. */
  #onResponse: ((response: Message['response']) => void) | null = null;
  #onRegistered = (): void => {};

  constructor(nodeId: string, slots: number) {
    this.#nodeId = nodeId;
    this.#slots = slots;
  }

  /** Resolves when the node is registered. */
  async start(managers: readonly string[]): Promise<void> {
    await Promise.all(managers.map((address) => this.#connect(address)));
    setInterval(() => this.#sendHeartbeat(), HEARTBEAT_MS);

    for (const socket of this.#sockets.values()) send(socket, { hello: true });
    await new Promise<void>((resolve) => {
      this.#onRegistered = resolve;
    });
    for (const socket of this.#sockets.values()) send(socket, { hello: true, node: this.#nodeId });
  }

  async #connect(address: string): Promise<void> {
    const socket = new WebSocket(`${address}${WORKER_CONNECT_PATH}`, { perMessageDeflate: false });
    this.#sockets.set(address, socket);
    socket.on('message', (data) => this.#onMessage(JSON.parse(String(data)), socket));
    await once(socket, 'open');
    // The benchmark kills a manager.
    socket.on('error', () => {});
  }

  #sendHeartbeat(): void {
    const identity =
      this.#session === undefined
        ? { session: 0, incarnation: this.#nodeId }
        : { session: this.#session };
    const heartbeat = { nodeId: this.#nodeId, blockedMs: 0, ...identity };
    send(this.#namedLeader, { heartbeat, ack: this.#updates });
  }

  #onMessage({ id, leader, update, problem, response }: Message, socket: WebSocket): void {
    if (leader !== undefined) this.#onLeader(leader, socket);
    else if (socket !== this.#leader) return;
    else if (update !== undefined) this.#onUpdate(update);
    else if (id !== this.#lastCallId) return;
    else if (problem !== undefined) this.#onProblem(problem, id);
    else {
      const onResponse = this.#onResponse;
      this.#onResponse = null;
      onResponse?.(response);
    }
  }

  #onLeader({ address, ready, term }: LeaderInfo, socket: WebSocket): void {
    this.#namedLeader = this.#sockets.get(address) ?? this.#namedLeader;
    if (!ready || term <= this.#term) return;

    this.#leader = socket;
    this.#term = term;
    this.#updates = 0;
    this.#register();
  }

  #onUpdate(update: AssignmentUpdate): void {
    this.#updates += 1;
    if (update.type === 'end' && update.reason === 'sessionSuperseded') this.#register();
    if (update.type !== 'set' && update.type !== 'change') return;

    const assignments = update.type === 'set' ? update.assignments : update.start;
    for (const { taskId, epoch } of assignments) this.#finished.set(epoch, { taskId, epoch });
    this.#report();
  }

  #onProblem({ code, detail }: Problem, callId: number): void {
    if (code === 'invalidRequest') throw new Error(detail);
    setTimeout(() => {
      if (callId === this.#lastCallId) this.#register();
    }, RETRY_MS);
  }

  #call(call: string, parts: object, onResponse: (response: Message['response']) => void): void {
    const input = { params: { id: this.#nodeId }, query: {}, body: null, ...parts };
    this.#onResponse = onResponse;
    send(this.#leader, { id: ++this.#lastCallId, call, input });
  }

  #register(): void {
    const body = {
      id: this.#nodeId,
      incarnation: this.#nodeId,
      session: this.#session,
      capabilities: { programs: false, handlers: ['noop'] },
      capacity: { cpuMillis: 0, memoryMiB: 0, slots: this.#slots },
      held: [...this.#finished.values()],
    };
    this.#call('registerNode', { params: {}, body }, (response) => {
      this.#session = response?.session;
      this.#onRegistered();
      this.#call('watchAssignments', { query: { session: this.#session } }, () => this.#report());
    });
  }

  #report(): void {
    if (this.#onResponse !== null || this.#finished.size === 0) return;

    const items = [...this.#finished.values()].map((attempt) => ({
      ...attempt,
      state: 'succeeded',
      result: {},
    }));
    const body = { session: this.#session, items, runTimes: [{ handler: 'noop', ms: 1 }] };
    this.#call('reportNode', { body }, () => {
      for (const { epoch } of items) this.#finished.delete(epoch);
      this.#report();
    });
  }
}

serve<FleetCommand, number>(async ({ managers, name, workers, slots }) => {
  const startedAt = performance.now();
  const starts: Promise<void>[] = [];
  for (let index = 0; index < workers; index += 1) {
    starts.push(new StandIn(`${name}-${index}`, slots).start(managers));
    await starts[index - MAX_STARTING];
  }
  await Promise.all(starts);
  return performance.now() - startedAt;
});
