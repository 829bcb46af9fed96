import { LineQueue } from '../../../src/client/transport/line-queue.ts';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import type { ClusterRef } from '../../../src/protocol/cluster-timeline.ts';
import {
  type ErrorCode,
  errorToProblem,
  fieldError,
  problem,
} from '../../../src/protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import type {
  Assignment,
  AssignmentUpdate,
  RegisterBody,
  ReportsBody,
} from '../../../src/protocol/schemas/workers.ts';
import type { RequestResult, Transport } from '../../../src/protocol/transport.ts';
import type { Clock } from '../../../src/shared/clock.ts';
import { decodeToValues } from '../../../src/shared/payload-holders.ts';

/** The fake rejects a whole batch if one of its tasks has this priority. */
export const INVALID_PRIORITY = 9999;

type Item = ReportsBody['items'][number];

interface FakeTask {
  readonly request: TaskRequest;
  state: TaskView['state'];
  revision: number;
  epoch: number;
  nodeId: string | null;
  cancelRequested: boolean;
}

interface FakeNode {
  readonly id: string;
  incarnation: string;
  session: number;
  capacity: RegisterBody['capacity'];
  readonly assigned: Map<number, Assignment>;
  readonly stops: Set<number>;
}

interface Stream {
  readonly address: string;
  readonly nodeId: string;
  readonly session: number;
  readonly lines: LineQueue<AssignmentUpdate>;
  end: () => void;
}

export interface Call {
  readonly address: string;
  readonly name: string;
  readonly input: { readonly params: unknown; readonly query: unknown; readonly body: unknown };
}

/**
 * How a test intercepts a call: a replacement result, 'hang' (no answer), 'lose' (executed, but the
 * answer is lost), or null (no interference).
 */
export type Interceptor = (call: Call) => RequestResult<RouteName> | 'hang' | 'lose' | null;

/**
 * Three fake managers with shared state and fault injection, for tests of clients and workers.
 * There is no Raft: the test chooses the leader.
 */
export class FakeCluster {
  readonly addresses = ['http://m1:1', 'http://m2:1', 'http://m3:1'];
  readonly tasks = new Map<string, FakeTask>();
  readonly nodes = new Map<string, FakeNode>();
  readonly calls: Call[] = [];
  /** Every report item that was accepted, in order. */
  readonly accepted: Item[] = [];

  /** Managers that refuse connections. */
  readonly down = new Set<string>();

  /** Managers that accept calls, but never answer. */
  readonly frozen = new Set<string>();

  intercept: Interceptor = () => null;
  leader: string | null = 'http://m1:1';
  term = 1;
  revision = 10;
  cluster: ClusterRef = { id: 'fake', timeline: '1.a' };
  /** Managers that belong to another cluster, or to another timeline of it. */
  readonly strangers = new Map<string, ClusterRef>();
  heartbeatMs = 1500;
  leaseMs = 6000;
  epoch = 0;
  /** The number of open getTask long polls. */
  polling = 0;
  #sessions = 0;
  #streams: Stream[] = [];
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  count(name: RouteName): number {
    return this.calls.filter((call) => call.name === name).length;
  }

  elect(address: string | null): void {
    this.leader = address;
    this.term++;
  }

  /** Simulates kill -9: the manager's connections are reset, and it no longer leads. */
  kill(address: string): void {
    this.down.add(address);
    if (this.leader === address) this.leader = null;
    for (const stream of this.#streams.filter((candidate) => candidate.address === address))
      stream.end();
  }

  /** Ends every assignment stream, after an optional last line. */
  endStreams(line?: AssignmentUpdate): void {
    for (const stream of [...this.#streams]) {
      if (line !== undefined) stream.lines.push(line);
      stream.end();
    }
  }

  /** The number of open assignment streams. */
  get open(): number {
    return this.#streams.length;
  }

  send(nodeId: string, line: AssignmentUpdate): void {
    for (const stream of this.#streams) if (stream.nodeId === nodeId) stream.lines.push(line);
  }

  /** Gives the node a new attempt, and returns the attempt's epoch. */
  assign(
    nodeId: string,
    taskId: string,
    run: Assignment['run'],
    more: Partial<Assignment> = {},
  ): number {
    const node = this.node(nodeId);
    const assignment: Assignment = {
      taskId,
      epoch: ++this.epoch,
      attempt: 1,
      run,
      ...RUN_OPTIONS,
      stopTimeout: 1000,
      ...more,
    };

    node.assigned.set(assignment.epoch, assignment);
    this.revision++;
    this.send(nodeId, {
      type: 'change',
      term: this.term,
      revision: this.revision,
      start: [assignment],
      stop: [],
    });
    return assignment.epoch;
  }

  /** Tells the node to stop an attempt. */
  stop(nodeId: string, epoch: number, reason: 'cancelled' | 'superseded'): void {
    const node = this.node(nodeId);
    const taskId = node.assigned.get(epoch)?.taskId ?? 'gone';
    if (reason === 'superseded') node.assigned.delete(epoch);
    else node.stops.add(epoch);

    this.revision++;
    this.send(nodeId, {
      type: 'change',
      term: this.term,
      revision: this.revision,
      start: [],
      stop: [{ taskId, epoch, reason }],
    });
  }

  /** The `set` line that lists all of the node's assignments. */
  set(nodeId: string): AssignmentUpdate {
    const node = this.node(nodeId);
    const stop = [...node.stops].map((epoch) => ({
      taskId: node.assigned.get(epoch)?.taskId ?? '',
      epoch,
      reason: 'cancelled' as const,
    }));
    return {
      type: 'set',
      term: this.term,
      revision: this.revision,
      assignments: [...node.assigned.values()],
      stop,
    };
  }

  node(id: string): FakeNode {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  /** The accepted reports of attempts that have ended, for one task or for all. */
  ends(taskId?: string): Item[] {
    return this.accepted.filter(
      (item) => item.state !== 'running' && (taskId === undefined || item.taskId === taskId),
    );
  }

  /** A transport that connects a client or a worker to this cluster. */
  port(): Transport {
    return {
      call: (address, name, input, options) => this.#call(address, name, input, options),
      watch: (address, input, options) => this.#watch(address, input, options),
      close: async () => {},
    };
  }

  async #call<Name extends RouteName>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<RequestResult<Name>> {
    const call: Call = { address, name, input };
    this.calls.push(call);

    // The request takes one event loop turn to arrive.
    await new Promise<void>((resolve) => setImmediate(resolve));
    if (this.down.has(address)) return { kind: 'unreachable', sent: false, reason: 'ECONNREFUSED' };

    const intercept = this.frozen.has(address) ? 'hang' : this.intercept(call);
    if (intercept === 'lose') this.#serve(address, name, input);
    if (intercept === 'hang' || intercept === 'lose') {
      return new Promise((resolve) => {
        const timer = this.#clock.after(options.timeoutMs, () =>
          resolve({ kind: 'unreachable', sent: true, reason: 'no answer' }),
        );
        options.signal?.addEventListener('abort', () => {
          timer.cancel();
          resolve({ kind: 'unreachable', sent: true, reason: 'aborted' });
        });
      });
    }
    if (intercept !== null) return intercept as RequestResult<Name>;

    if (name === 'getTask') {
      const interruption = await this.#poll(address, input as RequestInput<'getTask'>, options);
      if (interruption !== null) return interruption;
    }

    const served = this.#serve(address, name, input);
    await new Promise<void>((resolve) => setImmediate(resolve));
    return served;
  }

  /** Holds a call with `wait` until its task is finished, or its manager dies. */
  async #poll(
    address: string,
    { params, query }: RequestInput<'getTask'>,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<{
    readonly kind: 'unreachable';
    readonly sent: boolean;
    readonly reason: string;
  } | null> {
    const untilMs = this.#clock.nowMs() + Number(query.wait ?? 0);
    const deadlineMs = this.#clock.nowMs() + options.timeoutMs;

    this.polling++;
    try {
      while (this.tasks.get(params.id)?.state === 'pending' && this.#clock.nowMs() < untilMs) {
        await new Promise<void>((resolve) =>
          this.#clock.after(Math.min(20, untilMs - this.#clock.nowMs()), resolve),
        );
        if (this.down.has(address))
          return { kind: 'unreachable', sent: true, reason: 'ECONNRESET' };
        if (this.#clock.nowMs() >= deadlineMs)
          return { kind: 'unreachable', sent: true, reason: 'no answer' };
        if (options.signal?.aborted === true)
          return { kind: 'unreachable', sent: true, reason: 'aborted' };
      }
    } finally {
      this.polling--;
    }
    return null;
  }

  #serve<Name extends RouteName>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
  ): RequestResult<Name> {
    const answer = (value: unknown): RequestResult<Name> => ({
      kind: 'ok',
      response: value as ResponseOf<Name>,
    });
    const refuse = (code: ErrorCode, detail: string): RequestResult<Name> => ({
      kind: 'rejected',
      problem: problem(code, detail),
    });
    const { params, body } = input as {
      readonly params: { readonly id: string };
      readonly body: unknown;
    };

    if (name === 'getLeader')
      return answer({
        leader:
          this.leader === null
            ? null
            : { serverId: this.addresses.indexOf(this.leader) + 1, address: this.leader },
        term: this.term,
        cluster: this.#clusterOf(address),
        retryWindowMs: 60_000,
      });

    // Every manager forwards calls to the leader.
    if (this.leader === null || this.down.has(this.leader))
      return refuse('noLeader', `manager at ${address} knows no leader`);

    switch (name) {
      case 'submitTasks': {
        const requests = body as TaskRequest[];
        if (requests.some((request) => request.priority === INVALID_PRIORITY))
          return {
            kind: 'rejected',
            problem: errorToProblem(
              fieldError([0, 'priority'], 'expected an integer from -1000 to 1000, got 9999'),
            ),
          };
        return answer({ results: requests.map((request) => this.#submit(request)) });
      }
      case 'getTask': {
        const task = this.tasks.get(params.id);
        return task === undefined
          ? refuse('taskNotFound', params.id)
          : answer({ id: params.id, state: task.state });
      }
      // Wait sets are tested against real managers.
      case 'pollWaits':
        return refuse('routeNotFound', 'there is no POST /v1/waits');
      case 'cancelTask': {
        const task = this.tasks.get(params.id);
        if (task === undefined) return refuse('taskNotFound', params.id);
        if (task.state === 'cancelled') return refuse('taskFinished', params.id);
        task.state = 'cancelled';
        return answer({ id: params.id, state: task.state });
      }
      case 'getRegistration': {
        const node = this.nodes.get(params.id);
        return node === undefined
          ? refuse('nodeNotFound', params.id)
          : answer({ id: node.id, incarnation: node.incarnation, session: node.session });
      }
      case 'leaveNode':
        return answer({ revision: ++this.revision });
      case 'removeNode':
        return this.nodes.delete(params.id)
          ? answer({ revision: ++this.revision })
          : refuse('nodeNotFound', params.id);
      case 'registerNode': {
        const { id, incarnation, session } = body as RegisterBody;
        const known = this.nodes.get(id);
        if (session !== undefined && known !== undefined && known.incarnation !== incarnation)
          return refuse('sessionSuperseded', id);
        return answer(this.#register(body as RegisterBody));
      }
      case 'reportNode':
        return this.#report(params.id, body as ReportsBody) as RequestResult<Name>;
      case 'getCluster':
        return answer({
          serverId: this.addresses.indexOf(address) + 1,
          role: address === this.leader ? 'leader' : 'follower',
          term: this.term,
          managers: this.addresses.map((managerAddress, index) => ({
            serverId: index + 1,
            address: managerAddress,
            role: 'x',
            match: null,
            active: null,
          })),
        });
      default:
        return refuse('internal', `the fake does not know ${name}`);
    }
  }

  #submit(request: TaskRequest): SubmitResult {
    const id = request.id as string;
    const known = this.tasks.get(id);
    if (known !== undefined && JSON.stringify(known.request) !== JSON.stringify(request)) {
      return {
        id,
        state: null,
        existing: false,
        revision: this.revision,
        error: { code: 'taskConflict', detail: `${id} is another task` },
      };
    }

    if (known === undefined)
      this.tasks.set(id, {
        request,
        state: 'pending',
        revision: ++this.revision,
        epoch: 0,
        nodeId: null,
        cancelRequested: false,
      });
    return {
      id,
      state: 'pending',
      existing: known !== undefined,
      ...('callerId' in request && { isCreator: true }),
      revision: this.revision,
      error: null,
    };
  }

  #register(body: RegisterBody): ResponseOf<'registerNode'> {
    const known = this.nodes.get(body.id);
    const isSameIncarnation = known?.incarnation === body.incarnation;
    const keep =
      known === undefined
        ? []
        : body.held.filter(({ taskId, epoch }) => known.assigned.get(epoch)?.taskId === taskId);

    const node: FakeNode = {
      id: body.id,
      incarnation: body.incarnation,
      session: ++this.#sessions,
      capacity: body.capacity,
      assigned: new Map(),
      stops: new Set(),
    };
    for (const [epoch, assignment] of known?.assigned ?? [])
      if (isSameIncarnation || keep.some((held) => held.epoch === epoch))
        node.assigned.set(epoch, assignment);
    this.nodes.set(body.id, node);
    this.revision++;

    const supersededStreams = this.#streams.filter(
      ({ nodeId, session }) => nodeId === body.id && session !== node.session,
    );
    for (const stream of supersededStreams) {
      stream.lines.push({ type: 'end', reason: 'sessionSuperseded', leader: null });
      stream.end();
    }

    return {
      cluster: this.cluster,
      id: body.id,
      session: node.session,
      heartbeatMs: this.heartbeatMs,
      leaseMs: this.leaseMs,
      managers: this.addresses,
      keep: [...keep],
    };
  }

  #clusterOf(address: string): ClusterRef {
    return this.strangers.get(address) ?? this.cluster;
  }

  #report(id: string, body: ReportsBody): RequestResult<'reportNode'> {
    const node = this.nodes.get(id);
    if (node === undefined) return { kind: 'rejected', problem: problem('nodeNotFound', id) };
    if (node.session !== body.session)
      return { kind: 'rejected', problem: problem('sessionSuperseded', id) };

    if (body.items.length > 0) this.revision++;
    const verdicts = body.items.map((item) => {
      if (!node.assigned.has(item.epoch)) {
        const isRepeat = this.accepted.some(
          ({ epoch, state }) => epoch === item.epoch && state === item.state,
        );
        return isRepeat ? ('accepted' as const) : ('superseded' as const);
      }

      this.accepted.push(structuredClone(item));
      decodeToValues(this.accepted.at(-1));
      if (item.state !== 'running') {
        node.assigned.delete(item.epoch);
        node.stops.delete(item.epoch);
      }
      return 'accepted' as const;
    });
    return { kind: 'ok', response: { verdicts, revision: this.revision } };
  }

  async #watch(
    address: string,
    input: RequestInput<'watchAssignments'>,
    options: { readonly silenceMs: number; readonly signal: AbortSignal },
  ): ReturnType<Transport['watch']> {
    this.calls.push({ address, name: 'watchAssignments', input });
    await new Promise<void>((resolve) => setImmediate(resolve));

    if (options.signal.aborted) return { kind: 'unreachable', sent: false, reason: 'aborted' };
    if (this.down.has(address)) return { kind: 'unreachable', sent: false, reason: 'ECONNREFUSED' };
    const intercept = this.intercept({ address, name: 'watchAssignments', input });
    if (intercept !== null && typeof intercept === 'object' && intercept.kind !== 'ok')
      return intercept;

    if (this.leader !== address) return { kind: 'rejected', problem: problem('noLeader', address) };
    const node = this.nodes.get(input.params.id);
    if (node === undefined)
      return { kind: 'rejected', problem: problem('nodeNotFound', input.params.id) };
    if (node.session !== input.query.session)
      return { kind: 'rejected', problem: problem('sessionSuperseded', input.params.id) };

    const lines = new LineQueue<AssignmentUpdate>({
      onFull: () => {},
      onDrained: () => {},
      onLeft: () => stream.end(),
    });
    const stream: Stream = {
      address,
      nodeId: input.params.id,
      session: input.query.session,
      lines,
      end: () => {
        this.#streams = this.#streams.filter((other) => other !== stream);
        lines.end();
      },
    };

    options.signal.addEventListener('abort', () => stream.end());
    this.#streams.push(stream);
    lines.push(this.set(input.params.id));
    return { kind: 'ok', lines };
  }
}

export const refusal = (
  code: ErrorCode,
  detail = 'as the test wants it',
  retryAfterMs?: number,
): RequestResult<RouteName> => ({
  kind: 'rejected',
  problem: problem(code, detail, retryAfterMs),
});
