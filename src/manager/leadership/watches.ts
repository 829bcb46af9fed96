/**
 * Sends each worker its assignments. A worker opens a *watch*, which is a stream of updates:
 *
 * - A `set` lists everything that is assigned to the node. Every watch begins with a set.
 * - A `change` lists the attempts to start and to stop since the previous update.
 * - A `heartbeat` shows that the leader is alive while nothing changes.
 * - An `end` says why the watch is over.
 *
 * The leader also tracks which assignments each worker has confirmed. If a node is lost, the
 * attempts that its worker never received are released, and do not count against their tasks.
 */
import { toAssignment } from '../../cluster/queries/views.js';
import { getVolumeChanges } from '../../cluster/queries/volumes.js';
import type { ClusterState, NodeEntry, RecordLookup } from '../../cluster/state/state.js';
import type { TextReader } from '../../cluster/state/texts.js';
import { TransientMap } from '../../cluster/state/transient-map.js';
import type { HostEntry } from '../../model/addresses.js';
import { getStopCause, isAtMostOnce, type StopCause } from '../../model/attempts.js';
import type { Epoch, NodeId, Session, TaskId } from '../../model/ids.js';
import type { Task } from '../../model/model.js';
import type { PayloadReader } from '../../model/payload.js';
import type { MonotonicTime } from '../../model/time.js';
import type { VolumeRef } from '../../model/volume.js';
import type {
  Assignment,
  AssignmentUpdate,
  HistoryLength,
  StopRequest,
} from '../../protocol/schemas/workers.js';
import { withManagers } from './assigned-managers.js';
import { assignmentBytes, withContext } from './assignment-update.js';
import { SentHosts } from './sent-hosts.js';

export interface WatchSource {
  readonly term: number;
  readonly state: ClusterState;
  readonly lookup: RecordLookup;
  readonly readPayload: PayloadReader;
  readonly readTexts: TextReader;
  /** The value of `${cluster.managers}`. */
  formatManagers(): string;
}

/** If more changes than this are waiting for a slow reader, the reader gets a whole set instead. */
const MAX_PENDING = 4096;
/** Updates are split after the assignment that reaches this size, as workers limit their length. */
const MAX_UPDATE_BYTES = 4 << 20;

/** With more nodes, heartbeats to all of them would take much of the leader's CPU time. */
export const MAX_NODES_WITH_HEARTBEATS = 500;

/**
 * The stream of assignments for one node. Updates are built only when the reader asks for them: a
 * slow reader gets all changes since its last update in one `change`, or a new `set` if they are
 * too many. So its memory is bounded.
 */
export class Watch
  implements AsyncIterable<AssignmentUpdate>, AsyncIterator<AssignmentUpdate, undefined>
{
  readonly nodeId: NodeId;
  readonly session: Session;
  /**
   * Whether the reader calls `received`. If not, asking for an update confirms the previous update.
   */
  confirms = false;
  /**
   * A quiet watch gets no heartbeats. Only a reader that confirms updates can be quiet, because
   * such a reader can probe its connection itself.
   */
  isQuiet = false;
  /** The worker may act for any node, so it serves this node without owning its name. */
  isOfAdmin = false;
  /**
   * Whether the next set must include volume changes, even if they are empty. Receiving volume
   * changes makes a worker scan its volumes.
   */
  isScanDue = false;
  /** The next set asks the worker to delete these copies, which it has set aside. */
  readonly copiesToDelete: VolumeRef[] = [];
  /** When the next heartbeat update is due, on the monotonic clock. */
  nextHeartbeatAt = 0;
  readonly hosts = new SentHosts();
  readonly #source: WatchSource;
  readonly #onClosed: (watch: Watch) => void;
  readonly #onConfirmed: (watch: Watch, epochs: readonly number[]) => void;
  readonly #starts = new TransientMap<TaskId, Epoch>();
  readonly #stops: StopRequest[] = [];
  /** The tasks whose histories have grown. */
  readonly #appended = new Set<TaskId>();
  #setDue = true;
  #heartbeatDue = false;
  #last: AssignmentUpdate | null = null;
  #ended = false;
  /** The epochs of each unconfirmed update. PERF: whole updates would survive young collections. */
  readonly #sent: (readonly number[])[] = [];
  #pendingRead: ((result: IteratorResult<AssignmentUpdate, undefined>) => void) | null = null;

  constructor(
    nodeId: NodeId,
    session: Session,
    source: WatchSource,
    onClosed: (watch: Watch) => void,
    onConfirmed: (watch: Watch, epochs: readonly number[]) => void,
  ) {
    this.nodeId = nodeId;
    this.session = session;
    this.#source = source;
    this.#onClosed = onClosed;
    this.#onConfirmed = onConfirmed;
  }

  /** The worker has received the oldest update in `sent`. */
  received(): void {
    const epochs = this.#sent.shift();
    if (epochs !== undefined) this.#onConfirmed(this, epochs);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<AssignmentUpdate, undefined>> {
    if (!this.confirms) while (this.#sent.length > 0) this.received();

    const update = this.#take();
    if (update !== null) return Promise.resolve({ done: false, value: update });
    if (this.#ended) return Promise.resolve({ done: true, value: undefined });
    return new Promise((resolve) => {
      this.#pendingRead = resolve;
    });
  }

  /** The reader stopped. */
  return(): Promise<IteratorResult<AssignmentUpdate, undefined>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  /**
   * Ends without a last update, because a newer watch replaces this one or the reader has gone.
   * Sent updates count as received, or a task that crashes its worker at once would be tried
   * forever.
   */
  close(): void {
    if (this.#ended) return;
    while (this.#sent.length > 0) this.received();
    this.#ended = true;
    this.#last = null;
    this.#clearPending();
    this.#onClosed(this);
    this.flush();
  }

  /** Ends with a last update. */
  end(update: AssignmentUpdate & { readonly type: 'end' }): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#last = update;
    this.#clearPending();
    this.#onClosed(this);
    this.flush();
  }

  start(taskId: TaskId, epoch: Epoch): void {
    if (this.#setDue) return;
    this.#starts.set(taskId, epoch);
    this.#enforceLimit();
  }

  stop(request: StopRequest): void {
    if (this.#setDue) return;
    if (
      request.reason === 'superseded' &&
      this.#starts.get(request.taskId as TaskId) === request.epoch
    )
      this.#starts.delete(request.taskId as TaskId);
    else this.#stops.push(request);
    this.#enforceLimit();
  }

  appended(taskId: TaskId): void {
    if (this.#setDue) return;
    this.#appended.add(taskId);
    this.#enforceLimit();
  }

  /** Makes the next update a whole set, because changes were dropped. */
  restart(): void {
    this.#clearPending();
    this.#setDue = true;
  }

  heartbeat(): void {
    this.#heartbeatDue = !this.isQuiet;
  }

  /** Sends the next update if the reader is waiting. Returns whether the reader got anything. */
  flush(): boolean {
    if (this.#pendingRead === null) return false;
    const update = this.#take();
    if (update === null && !this.#ended) return false;
    const resolve = this.#pendingRead;
    this.#pendingRead = null;
    resolve(update === null ? { done: true, value: undefined } : { done: false, value: update });
    return true;
  }

  #enforceLimit(): void {
    if (this.#starts.size + this.#stops.length + this.#appended.size > MAX_PENDING) this.restart();
  }

  #clearPending(): void {
    this.#starts.clear();
    this.hosts.clear();
    this.#appended.clear();
    this.#stops.length = 0;
    this.#setDue = false;
    this.#heartbeatDue = false;
  }

  #take(): AssignmentUpdate | null {
    const update = this.#build();
    if (update === null) return null;

    const assignments = getAssignments(update);
    this.#sent.push(assignments.map(({ epoch }) => epoch));
    // A worker starts an attempt before confirming it. So an attempt of a task that may run at most
    // once counts as received as soon as it is sent.
    for (const { taskId, epoch, maxAttempts } of assignments) {
      const task = maxAttempts === 1 ? this.#source.state.tasks.get(taskId as TaskId) : undefined;
      if (task !== undefined && isAtMostOnce(task)) this.#onConfirmed(this, [epoch]);
    }

    return update;
  }

  #build(): AssignmentUpdate | null {
    if (this.#ended) {
      const update = this.#last;
      this.#last = null;
      return update;
    }

    const { term, state } = this.#source;
    if (this.#setDue) {
      this.#clearPending();
      this.isQuiet ||= this.confirms && state.nodes.size > MAX_NODES_WITH_HEARTBEATS;
      const scan = this.isScanDue ? { create: [], delete: [] } : null;
      const changes = getVolumeChanges(state, this.nodeId) ?? scan;
      const deleteCopies = this.copiesToDelete.splice(0);
      const volumes = changes && { ...changes, ...(deleteCopies.length > 0 && { deleteCopies }) };
      this.isScanDue = false;

      return {
        type: 'set',
        term,
        revision: state.revision,
        ...this.#wholeSet(state.nodes.get(this.nodeId)),
        ...this.#listHistories(state.nodes.get(this.nodeId)?.assigned.keys() ?? []),
        ...(this.isQuiet ? { quiet: true } : {}),
        ...(volumes && { volumes }),
        ...this.hosts.take(state),
      };
    }

    if (
      this.#starts.size > 0 ||
      this.#stops.length > 0 ||
      this.#appended.size > 0 ||
      this.hosts.isDue
    ) {
      const start: Assignment[] = [];
      let bytes = 0;
      for (const [taskId, epoch] of this.#starts) {
        if (bytes >= MAX_UPDATE_BYTES) break;
        this.#starts.delete(taskId);
        const task = state.tasks.get(taskId);
        if (
          task === undefined ||
          task.status.epoch !== epoch ||
          task.status.nodeId !== this.nodeId ||
          task.status.state !== 'assigned'
        )
          continue;
        const assignment = this.#toAssignment(task);
        bytes += assignmentBytes(assignment);
        start.push(assignment);
        this.hosts.require(state, task);
      }

      const stop = this.#stops.slice();
      this.#stops.length = 0;
      this.#heartbeatDue = false;
      const grown = this.#appended.size === 0 ? null : this.#listHistories(this.#appended);
      if (this.#appended.size > 0) this.#appended.clear();
      const hosts = this.hosts.take(state);

      if (start.length > 0 || stop.length > 0 || grown !== null || hosts !== null)
        return { type: 'change', term, revision: state.revision, start, stop, ...grown, ...hosts };
    }

    if (!this.#heartbeatDue) return null;
    this.#heartbeatDue = false;
    return { type: 'heartbeat', term, revision: state.revision };
  }

  /** Returns null if none of these tasks is on the node and has a history. */
  #listHistories(ids: Iterable<TaskId>): { histories: HistoryLength[] } | null {
    const assigned = this.#source.state.nodes.get(this.nodeId)?.assigned;
    const histories: HistoryLength[] = [];
    for (const id of ids) {
      const status = assigned?.get(id)?.status;
      if (status?.history) histories.push({ epoch: status.epoch, length: status.history.length });
    }
    return histories.length === 0 ? null : { histories };
  }

  #toAssignment(assigned: Task): Assignment {
    const task = this.#source.readTexts(assigned);
    const assignment = toAssignment(task, this.#source.readPayload);
    return withManagers(withContext(assignment, task, this.#source), task, this.#source);
  }

  /** Assignments that do not fit into this update follow in the next ones. */
  #wholeSet(node: NodeEntry | undefined): {
    assignments: Assignment[];
    stop: StopRequest[];
    later?: number[];
  } {
    const assignments: Assignment[] = [];
    const stop: StopRequest[] = [];
    const later: number[] = [];
    let bytes = 0;
    for (const task of node?.assigned.values() ?? []) {
      this.hosts.require(this.#source.state, task);
      const reason = getStopCause(task);
      if (reason !== null) stop.push(toStopRequest(task.id, task.status.epoch, reason));

      if (bytes < MAX_UPDATE_BYTES) {
        const assignment = this.#toAssignment(task);
        bytes += assignmentBytes(assignment);
        assignments.push(assignment);
      } else {
        later.push(task.status.epoch);
        // The worker already has the assignments of running tasks.
        if (task.status.state === 'assigned') this.#starts.set(task.id, task.status.epoch);
      }
    }

    return later.length === 0 ? { assignments, stop } : { assignments, stop, later };
  }
}

export const toStopRequest = (
  taskId: TaskId,
  epoch: Epoch,
  reason: StopCause | 'superseded',
): StopRequest =>
  reason === 'preempted'
    ? { taskId, epoch, reason: 'drain', preempted: true }
    : { taskId, epoch, reason };

const getAssignments = (update: AssignmentUpdate): readonly Assignment[] =>
  update.type === 'set' ? update.assignments : update.type === 'change' ? update.start : [];

/**
 * The watches of all nodes, at most one per node. PERF: only the watches with changes or a due
 * heartbeat are visited.
 */
export class Watches {
  readonly #byNode = new Map<NodeId, Watch>();
  readonly #dirty = new Set<Watch>();
  /** Attempts assigned in this term that their worker has not received, with or without a watch. */
  readonly #unconfirmed = new Map<NodeId, Map<Epoch, TaskId>>();
  /** In order of `nextHeartbeatAt`, because all intervals are equal. */
  readonly #heartbeats = new Set<Watch>();
  readonly #source: WatchSource;
  readonly #heartbeatMs: number;

  constructor(source: WatchSource, heartbeatMs: number) {
    this.#source = source;
    this.#heartbeatMs = heartbeatMs;
  }

  get size(): number {
    return this.#byNode.size;
  }

  get hasUnsent(): boolean {
    return this.#dirty.size > 0;
  }

  get(nodeId: NodeId): Watch | undefined {
    return this.#byNode.get(nodeId);
  }

  /** Opens a watch, which replaces an older one of this node. */
  open(nodeId: NodeId, session: Session, nowMs: MonotonicTime): Watch {
    this.#byNode.get(nodeId)?.close();
    const watch = new Watch(
      nodeId,
      session,
      this.#source,
      (gone) => this.#remove(gone),
      this.#confirmed,
    );
    this.#byNode.set(nodeId, watch);
    this.#scheduleHeartbeat(watch, nowMs);
    return watch;
  }

  assigned(nodeId: NodeId, taskId: TaskId, epoch: Epoch): void {
    const unconfirmed = this.#unconfirmed.get(nodeId);
    if (unconfirmed === undefined) this.#unconfirmed.set(nodeId, new Map([[epoch, taskId]]));
    else unconfirmed.set(epoch, taskId);

    const watch = this.#byNode.get(nodeId);
    if (watch === undefined) return;
    watch.start(taskId, epoch);
    this.#dirty.add(watch);
  }

  stop(nodeId: NodeId, request: StopRequest): void {
    // The attempt is over, and may never be sent.
    if (request.reason === 'superseded')
      this.#unconfirmed.get(nodeId)?.delete(request.epoch as Epoch);

    const watch = this.#byNode.get(nodeId);
    if (watch === undefined) return;
    watch.stop(request);
    this.#dirty.add(watch);
  }

  appended(nodeId: NodeId, taskId: TaskId): void {
    const watch = this.#byNode.get(nodeId);
    if (watch === undefined) return;
    watch.appended(taskId);
    this.#dirty.add(watch);
  }

  /** PERF: O(watches), and O(services) for each application that has containers. */
  sendHostChanges(): void {
    const cache = new Map<string, readonly HostEntry[]>();
    for (const watch of this.#byNode.values()) {
      watch.hosts.compare(this.#source.state, cache);
      if (watch.hosts.isDue) watch.flush();
    }
  }

  /** Sends a whole set if the node has volume changes, because only a set can carry them. */
  sendVolumeChanges(nodeId: NodeId): void {
    const watch = this.#byNode.get(nodeId);
    if (watch === undefined || getVolumeChanges(this.#source.state, nodeId) === null) return;
    watch.restart();
    this.#dirty.add(watch);
  }

  /** Makes the worker scan its volume directory now, and register again if anything has changed. */
  requestVolumeScan(nodeId: NodeId): void {
    const watch = this.#byNode.get(nodeId);
    if (watch === undefined) return;
    watch.isScanDue = true;
    watch.restart();
    watch.flush();
  }

  /** Sends pending updates, the longest waiting first. Returns whether it must be called again. */
  flush(nowMs: MonotonicTime, max = Number.POSITIVE_INFINITY): boolean {
    let flushed = 0;
    for (const watch of this.#dirty) {
      if (flushed++ >= max) return true;
      this.#dirty.delete(watch);
      // Any update shows that the leader is alive.
      if (watch.flush()) this.#scheduleHeartbeat(watch, nowMs);
    }
    return false;
  }

  tick(nowMs: MonotonicTime): void {
    for (const watch of this.#heartbeats) {
      if (watch.nextHeartbeatAt > nowMs) break;
      this.#scheduleHeartbeat(watch, nowMs);
      watch.heartbeat();
      watch.flush();
    }
  }

  #scheduleHeartbeat(watch: Watch, nowMs: MonotonicTime): void {
    this.#heartbeats.delete(watch);
    if (watch.isQuiet) return;
    watch.nextHeartbeatAt = nowMs + this.#heartbeatMs;
    this.#heartbeats.add(watch);
  }

  endNode(nodeId: NodeId, update: AssignmentUpdate & { readonly type: 'end' }): void {
    this.#byNode.get(nodeId)?.end(update);
  }

  endAll(update: AssignmentUpdate & { readonly type: 'end' }): void {
    for (const watch of [...this.#byNode.values()]) watch.end(update);
  }

  /** Attempts that the node's worker has not received, as far as this leader knows. */
  getUnconfirmed(nodeId: NodeId): Iterable<[Epoch, TaskId]> {
    return this.#unconfirmed.get(nodeId) ?? [];
  }

  clearUnconfirmed(nodeId: NodeId): void {
    this.#unconfirmed.delete(nodeId);
  }

  readonly #confirmed = ({ nodeId }: Watch, epochs: readonly number[]): void => {
    const unconfirmed = this.#unconfirmed.get(nodeId);
    for (const epoch of epochs) unconfirmed?.delete(epoch as Epoch);
  };

  #remove(watch: Watch): void {
    if (this.#byNode.get(watch.nodeId) === watch) this.#byNode.delete(watch.nodeId);
    this.#heartbeats.delete(watch);
    this.#dirty.delete(watch);
  }
}
