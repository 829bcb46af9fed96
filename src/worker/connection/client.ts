import { LineQueue } from '../../client/transport/line-queue.ts';
import { unreachable } from '../../client/transport/response.ts';
import type { ClusterRef } from '../../protocol/cluster-timeline.ts';
import type { Problem } from '../../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../protocol/http.ts';
import type { RouteName } from '../../protocol/routes.ts';
import type { ExecRequest, ExecResponse } from '../../protocol/schemas/exec.ts';
import type { LogRequest, LogResponse } from '../../protocol/schemas/logs.ts';
import type { AssignmentUpdate } from '../../protocol/schemas/workers.ts';
import type { RequestResult, StreamResult } from '../../protocol/transport.ts';
import type { FromManager, FromWorker, ManagerRequest } from '../../protocol/worker-messages.ts';
import type { Clock } from '../../shared/clock.ts';
import { SharedLease } from '../shared/lease.ts';
import { PrefetchClaims } from '../shared/prefetch-claims.ts';
import type { ConnectionCommand, ConnectionEvent } from './messages.ts';
import type { ConnectionPort, HeartbeatConfig, LeaseTerms, ReportedItem } from './port.ts';

type ResponseMessage = Exclude<FromManager, { readonly leader: unknown }>;
interface ResponseListener {
  onMessage(message: ResponseMessage): void;
  /** `sent` is true if the manager may have received the request. */
  onError(sent: boolean, reason: string): void;
}

/**
 * The main thread's side of the connections. It matches responses to calls by their ids. Timeouts
 * run in the thread of the connections, because a handler can block this one.
 */
export class ConnectionClient implements ConnectionPort {
  readonly #post: (command: ConnectionCommand) => void;
  readonly #flush: () => void;
  /** Shared memory in which the two threads agree on who decides about a prefetched attempt. */
  readonly #claims = new PrefetchClaims();
  readonly #clock: Clock;
  readonly #onClose: () => void;
  readonly #receive: (timeoutMs: number) => readonly ConnectionEvent[];
  readonly #pending = new Map<number, ResponseListener>();
  /** The leases that are not acquired yet, by epoch. */
  readonly #requestedLeases = new Map<number, { lease: SharedLease; onAcquired(): void }>();
  #leaderWaiters: ((address: string | null) => void)[] = [];
  /** The manager to call: the leader, or a follower that relays to the leader. Null if none. */
  #target: string | null = null;
  #status = 'no manager was reached yet';
  #permanentError: Problem | null = null;
  #readLog: (request: LogRequest) => Promise<LogResponse> = () => Promise.resolve(null);
  #handleExec: (request: ExecRequest) => Promise<ExecResponse> = () =>
    Promise.resolve({ code: 'execNotAllowed', detail: 'this worker runs no commands' });
  #onManagers: (addresses: readonly string[]) => void = () => {};
  #onWarning: (text: string) => void = () => {};
  #lastId = 0;
  #closed = false;

  constructor(options: {
    readonly managers: readonly string[];
    readonly clock: Clock;
    readonly post: (command: ConnectionCommand) => void;
    /** Delivers the posted commands now, because the main loop may be about to block. */
    readonly flush?: () => void;
    readonly onClose?: () => void;
    /** Blocks until messages from the connections arrive, or for `timeoutMs`. For callSync. */
    readonly receive?: (timeoutMs: number) => readonly ConnectionEvent[];
  }) {
    this.#post = options.post;
    this.#flush = options.flush ?? (() => {});
    this.#clock = options.clock;
    this.#onClose = options.onClose ?? (() => {});
    this.#receive = options.receive ?? (() => []);
    this.addManagers(options.managers);
    this.#post({ type: 'guardPrefetched', memory: this.#claims.memory });
  }

  /** Handles a message from the connections. */
  onMessage(event: ConnectionEvent): void {
    switch (event.type) {
      case 'target':
        this.#target = event.address;
        if (event.address !== null) this.#resolveLeaderWaiters(event.address);
        return;
      case 'text':
        // PERF: responses are parsed only here.
        this.#pending.get(event.id)?.onMessage(JSON.parse(event.text) as ResponseMessage);
        return;
      case 'broken': {
        const listener = this.#pending.get(event.id);
        this.#pending.delete(event.id);
        listener?.onError(event.sent, event.reason);
        return;
      }
      case 'leaseAcquired': {
        const requested = this.#requestedLeases.get(event.epoch);
        this.#requestedLeases.delete(event.epoch);
        // This can arrive within callSync, and a process that is exiting must start nothing.
        if (requested !== undefined) this.#clock.soon(requested.onAcquired);
        return;
      }
      case 'managers':
        this.#onManagers(event.addresses);
        return;
      case 'warning':
        this.#onWarning(event.text);
        return;
      case 'request':
        void this.#respond(event.address, event.request);
        return;
      case 'summary':
        this.#status = event.text;
        this.#permanentError = event.permanentError;
        // Stop waiting for a leader, so that the worker can choose another name at once.
        if (event.permanentError?.code === 'nodeConflict') this.#resolveLeaderWaiters(null);
    }
  }

  /** Called when the connection thread has ended. Fails the open calls, and forgets the leader. */
  onThreadEnded(): void {
    this.#target = null;
    for (const listener of [...this.#pending.values()]) listener.onError(true, 'closed');
  }

  findLeader(timeoutMs: number): Promise<string | null> {
    if (this.#closed) return Promise.resolve(null);
    if (this.#target !== null) return Promise.resolve(this.#target);

    return new Promise((resolve) => {
      const done = (address: string | null): void => {
        timer.cancel();
        resolve(address);
      };
      const timer = this.#clock.after(timeoutMs, () => {
        this.#leaderWaiters = this.#leaderWaiters.filter((waiter) => waiter !== done);
        resolve(null);
      });
      this.#leaderWaiters.push(done);
    });
  }

  markFailed(address: string, status: string): void {
    // findLeader() must not return this manager again before the connections have chosen anew.
    if (this.#target === address) this.#target = null;
    this.#post({ type: 'failed', address, status });
  }

  addManagers(addresses: readonly string[], cluster: ClusterRef | null = null): void {
    this.#post({ type: 'addManagers', addresses, cluster });
  }

  setHeartbeat(config: HeartbeatConfig | null): void {
    this.#post({ type: 'heartbeat', config });
  }

  holdLease(terms: LeaseTerms, onAcquired: () => void): SharedLease {
    for (const [epoch, { lease }] of this.#requestedLeases) {
      if (lease.isReleased) this.#requestedLeases.delete(epoch);
    }

    const lease = new SharedLease(this.#clock);
    this.#requestedLeases.set(terms.epoch, { lease, onAcquired });
    this.#post({ type: 'holdLease', terms, memory: lease.memory });
    return lease;
  }

  /**
   * Returns whether the main thread may start this prefetched attempt. It may not if the other
   * thread has claimed the attempt first, to hand it back while the main loop was blocked. That
   * thread gets the `unsent` outcomes, so that it can report them if the next handler blocks.
   */
  claimPrefetched(epoch: number, unsent: readonly ReportedItem[]): boolean {
    if (unsent.length > 0) this.#post({ type: 'keepOutcomes', items: unsent });
    this.#flush();
    // `claimThrough` returns the highest epoch that was claimed before.
    return this.#claims.claimThrough(epoch) < epoch;
  }

  onManagers(listener: (addresses: readonly string[]) => void): void {
    this.#onManagers = listener;
  }

  onWarning(listener: (text: string) => void): void {
    this.#onWarning = listener;
  }

  onLog(readLog: (request: LogRequest) => Promise<LogResponse>): void {
    this.#readLog = readLog;
  }

  onExec(handle: (request: ExecRequest) => Promise<ExecResponse>): void {
    this.#handleExec = handle;
  }

  async #respond(address: string, request: ManagerRequest): Promise<void> {
    const body =
      'exec' in request
        ? { exec: await this.#handleExec(request.exec) }
        : { log: await this.#readLog(request.log) };
    this.#post({ type: 'response', address, response: { responseTo: request.requestId, ...body } });
  }

  summary(): string {
    return this.#status;
  }

  permanentError(): Problem | null {
    return this.#permanentError;
  }

  call<Name extends RouteName>(
    address: string,
    route: Name,
    input: RequestInput<Name>,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<RequestResult<Name>> {
    return new Promise((resolve) => {
      const { signal } = options;
      if (this.#closed || signal?.aborted === true) {
        resolve(unreachable(false, this.#closed ? 'closed' : 'aborted'));
        return;
      }

      const id = ++this.#lastId;
      const settle = (result: RequestResult<Name>): void => {
        this.#pending.delete(id);
        signal?.removeEventListener('abort', onAbort);
        resolve(result);
      };
      const onAbort = (): void => {
        this.#post({ type: 'cancel', address, id });
        settle(unreachable(true, 'aborted'));
      };

      this.#pending.set(id, {
        onMessage: (message) => {
          if ('response' in message)
            settle({ kind: 'ok', response: message.response as ResponseOf<Name> });
          else if ('problem' in message) settle({ kind: 'rejected', problem: message.problem });
        },
        onError: (sent, reason) => settle(unreachable(sent, reason)),
      });

      signal?.addEventListener('abort', onAbort);
      this.#send(address, id, route, input, options.timeoutMs);
    });
  }

  callSync<Name extends RouteName>(
    address: string,
    route: Name,
    inputs: readonly RequestInput<Name>[],
    timeoutMs: number,
    waitMs = timeoutMs,
  ): ResponseOf<Name>[] {
    const pendingIds = new Set<number>();
    const responses: ResponseOf<Name>[] = [];
    for (const input of inputs) {
      const id = ++this.#lastId;
      const done = (): void => {
        pendingIds.delete(id);
      };
      pendingIds.add(id);
      const onMessage = (message: ResponseMessage): void => {
        done();
        if ('response' in message) responses.push(message.response as ResponseOf<Name>);
      };
      this.#pending.set(id, { onMessage, onError: done });
      this.#send(address, id, route, input, timeoutMs);
    }
    this.#flush();

    const deadline = this.#clock.nowMs() + waitMs;
    let remainingMs = waitMs;
    while (pendingIds.size > 0 && remainingMs > 0) {
      for (const event of this.#receive(remainingMs)) this.onMessage(event);
      remainingMs = deadline - this.#clock.nowMs();
    }
    return responses;
  }

  /** Opens the stream of assignments. A `response` confirms the stream, and `update`s follow. */
  watch(
    address: string,
    input: RequestInput<'watchAssignments'>,
    options: { readonly silenceMs: number; readonly signal: AbortSignal },
  ): Promise<StreamResult<AssignmentUpdate>> {
    return new Promise((resolve) => {
      const { signal } = options;
      if (this.#closed || signal.aborted) {
        resolve(unreachable(false, this.#closed ? 'closed' : 'aborted'));
        return;
      }

      const id = ++this.#lastId;
      const cancel = (): void => {
        if (!this.#pending.has(id)) return;
        this.#post({ type: 'cancel', address, id });
        finish('aborted');
      };
      const updates = new LineQueue<AssignmentUpdate>({
        onFull: () => {},
        onDrained: () => {},
        onLeft: cancel,
      });
      const finish = (reason: string, sent = true): void => {
        this.#pending.delete(id);
        signal.removeEventListener('abort', cancel);
        updates.end();
        // This has no effect if the stream has already been opened or rejected.
        resolve(unreachable(sent, reason));
      };

      this.#pending.set(id, {
        onMessage: (message) => {
          if ('update' in message) {
            updates.push(message.update);
          } else if ('response' in message) {
            resolve({ kind: 'ok', lines: updates });
          } else {
            if ('problem' in message)
              resolve({ kind: 'rejected', problem: message.problem as Problem });
            finish('ended');
          }
        },
        onError: (sent, reason) => finish(reason, sent),
      });

      signal.addEventListener('abort', cancel);
      this.#send(address, id, 'watchAssignments', input, options.silenceMs);
    });
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    for (const listener of [...this.#pending.values()]) listener.onError(true, 'closed');
    this.#resolveLeaderWaiters(null);
    this.#post({ type: 'close' });
    this.#onClose();
  }

  #send(address: string, id: number, call: RouteName, input: unknown, timeoutMs: number): void {
    const text = JSON.stringify({ id, call, input } as FromWorker);
    this.#post({ type: 'send', address, id, text, timeoutMs, stream: call === 'watchAssignments' });
  }

  #resolveLeaderWaiters(address: string | null): void {
    for (const done of this.#leaderWaiters.splice(0)) done(address);
  }
}
