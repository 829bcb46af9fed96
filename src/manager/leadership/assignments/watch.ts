/*
 * A *watch* is the stream of updates through which one worker learns its assignments:
 *
 * - A `set` lists everything that is assigned to the node. Every watch begins with a set.
 * - A `change` lists the attempts to start and to stop since the previous update.
 * - A `heartbeat` shows that the leader is alive while nothing changes.
 * - An `end` says why the watch is over.
 *
 * The leader notes changes by calling `start`, `stop` and `appended`. The *reader* is the code that
 * serves the worker's connection. It iterates over the watch, and confirms what the worker
 * received.
 */

import { movesFailingSteps } from '../../../cluster/queries/services/probation.ts';
import { toAssignment } from '../../../cluster/queries/views.ts';
import { getVolumeChanges } from '../../../cluster/queries/volumes.ts';
import type { ClusterState, NodeEntry, RecordLookup } from '../../../cluster/state/state.ts';
import type { TextReader } from '../../../cluster/state/tasks/inputs-on-disk.ts';
import type { Epoch, NodeId, Session, TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { getStopCause, isAtMostOnce, type StopCause } from '../../../model/tasks/attempts.ts';
import type { PayloadReader } from '../../../model/tasks/payload.ts';
import type { VolumeRef } from '../../../model/volume.ts';
import type {
  Assignment,
  AssignmentUpdate,
  HistoryLength,
  StopRequest,
} from '../../../protocol/schemas/workers.ts';
import { withManagers } from './managers.ts';
import { SentHosts } from './sent-hosts.ts';
import { assignmentBytes, withContext } from './update.ts';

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
  /** The next set asks the worker to delete these old copies of volumes, which it has set aside. */
  readonly copiesToDelete: VolumeRef[] = [];
  /** When the next heartbeat update is due, on the monotonic clock. */
  nextHeartbeatAt = 0;
  /** The host names that the worker was sent for its containers. */
  readonly hosts = new SentHosts();
  readonly #source: WatchSource;
  readonly #onClosed: (watch: Watch) => void;
  readonly #onConfirmed: (watch: Watch, epochs: readonly number[]) => void;
  /** The attempts to start. An *epoch* is the number that identifies an attempt. */
  readonly #starts = new Map<TaskId, Epoch>();
  readonly #stops: StopRequest[] = [];
  /** The tasks whose histories of steps have grown. The worker is told the new lengths. */
  readonly #appended = new Set<TaskId>();
  /** While a set is due, single changes are not noted, because the set will include them. */
  #setDue = true;
  #heartbeatDue = false;
  /** The `end` update, from the end of the watch until the reader takes it. */
  #finalUpdate: AssignmentUpdate | null = null;
  #ended = false;
  /** The epochs of each unconfirmed update. PERF: whole updates would survive young collections. */
  readonly #sent: (readonly number[])[] = [];
  /** Resolves the reader's call of `next`. Null unless the reader is waiting for an update. */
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

  /** The worker has received the oldest unconfirmed update. */
  received(): void {
    const epochs = this.#sent.shift();
    if (epochs !== undefined) this.#onConfirmed(this, epochs);
  }

  #confirmAll(): void {
    while (this.#sent.length > 0) this.received();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<AssignmentUpdate, undefined>> {
    if (!this.confirms) this.#confirmAll();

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
    this.#confirmAll();
    this.#finish(null);
  }

  /** Ends with a last update. */
  end(update: AssignmentUpdate & { readonly type: 'end' }): void {
    if (!this.#ended) this.#finish(update);
  }

  #finish(update: AssignmentUpdate | null): void {
    this.#ended = true;
    this.#finalUpdate = update;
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

    const taskId = request.taskId as TaskId;
    // `superseded` means that the cluster has already ended the attempt, and needs no report.
    const cancelsUnsentStart =
      request.reason === 'superseded' && this.#starts.get(taskId) === request.epoch;
    if (cancelsUnsentStart) this.#starts.delete(taskId);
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

  get #pendingCount(): number {
    return this.#starts.size + this.#stops.length + this.#appended.size;
  }

  #enforceLimit(): void {
    if (this.#pendingCount > MAX_PENDING) this.restart();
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
    if (update !== null) this.#recordSent(getAssignments(update));
    return update;
  }

  #recordSent(assignments: readonly Assignment[]): void {
    this.#sent.push(assignments.map(({ epoch }) => epoch));
    // A worker starts an attempt before confirming it. So an attempt of a task that may run at most
    // once counts as received as soon as it is sent.
    for (const { taskId, epoch, maxAttempts } of assignments) {
      const task = maxAttempts === 1 ? this.#source.state.tasks.get(taskId as TaskId) : undefined;
      if (task !== undefined && isAtMostOnce(task)) this.#onConfirmed(this, [epoch]);
    }
  }

  #build(): AssignmentUpdate | null {
    if (this.#ended) {
      const update = this.#finalUpdate;
      this.#finalUpdate = null;
      return update;
    }

    if (this.#setDue) return this.#buildSet();
    if (this.#pendingCount > 0 || this.hosts.isDue) return this.#buildChange();
    if (this.#heartbeatDue) return this.#buildHeartbeat();
    return null;
  }

  #buildSet(): AssignmentUpdate {
    const { term, state } = this.#source;
    this.#clearPending();
    if (this.confirms && state.nodes.size > MAX_NODES_WITH_HEARTBEATS) this.isQuiet = true;

    const node = state.nodes.get(this.nodeId);
    const volumes = this.#takeVolumeChanges();
    const attempts = this.#fillSet(node);
    const histories = this.#listHistories(node?.assigned.keys() ?? []);
    // This must follow `#fillSet`, which notes the names that the attempts need.
    const hosts = this.hosts.take(state);

    return {
      type: 'set',
      term,
      revision: state.revision,
      ...attempts,
      ...histories,
      ...(this.isQuiet && { quiet: true }),
      ...(volumes && { volumes }),
      ...hosts,
    };
  }

  /** Returns null if the worker has nothing to do about its volumes. */
  #takeVolumeChanges() {
    const scanOnly = this.isScanDue ? { create: [], delete: [] } : null;
    const changes = getVolumeChanges(this.#source.state, this.nodeId) ?? scanOnly;
    const deleteCopies = this.copiesToDelete.splice(0);
    this.isScanDue = false;

    if (changes === null) return null;
    return { ...changes, ...(deleteCopies.length > 0 && { deleteCopies }) };
  }

  /** Returns null if all pending changes have become obsolete. */
  #buildChange(): AssignmentUpdate | null {
    const { term, state } = this.#source;
    const start = this.#takeStarts();
    const stop = this.#stops.splice(0);
    const histories = this.#takeGrownHistories();
    const hosts = this.hosts.take(state);
    this.#heartbeatDue = false;

    const isEmpty = start.length === 0 && stop.length === 0 && histories === null && hosts === null;
    if (isEmpty) return null;
    return { type: 'change', term, revision: state.revision, start, stop, ...histories, ...hosts };
  }

  /** Takes as many pending starts as fit into one update. */
  #takeStarts(): Assignment[] {
    const { state } = this.#source;
    const assignments: Assignment[] = [];
    let bytes = 0;

    for (const [taskId, epoch] of this.#starts) {
      if (bytes >= MAX_UPDATE_BYTES) break;
      this.#starts.delete(taskId);
      const task = state.tasks.get(taskId);
      if (task === undefined || !awaitsStart(task, this.nodeId, epoch)) continue;

      const assignment = this.#toAssignment(task);
      bytes += assignmentBytes(assignment);
      assignments.push(assignment);
      this.hosts.require(state, task);
    }
    return assignments;
  }

  #takeGrownHistories(): { histories: HistoryLength[] } | null {
    if (this.#appended.size === 0) return null;
    const histories = this.#listHistories(this.#appended);
    this.#appended.clear();
    return histories;
  }

  #buildHeartbeat(): AssignmentUpdate {
    const { term, state } = this.#source;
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
    const { state } = this.#source;
    const node = state.services.onProbation.size > 0 && state.nodes.get(this.nodeId);
    if (node && movesFailingSteps(state, task, node))
      Object.assign(assignment, { onProbation: true });
    return withManagers(withContext(assignment, task, this.#source), task, this.#source);
  }

  /** Fills a set with the node's attempts, and queues the starts that do not fit for later. */
  #fillSet(node: NodeEntry | undefined): {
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

/** A preemption is sent as a drain with a flag, because a worker releases the attempt alike. */
export const toStopRequest = (
  taskId: TaskId,
  epoch: Epoch,
  reason: StopCause | 'superseded',
): StopRequest =>
  reason === 'preempted'
    ? { taskId, epoch, reason: 'drain', preempted: true }
    : { taskId, epoch, reason };

const awaitsStart = ({ status }: Task, nodeId: NodeId, epoch: Epoch): boolean =>
  status.epoch === epoch && status.nodeId === nodeId && status.state === 'assigned';

function getAssignments(update: AssignmentUpdate): readonly Assignment[] {
  if (update.type === 'set') return update.assignments;
  if (update.type === 'change') return update.start;
  return [];
}
