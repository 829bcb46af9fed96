/**
 * Sends each worker its assignments. A worker opens a *watch*, which is a stream of updates
 * (watch.ts). This file passes each change of the state to the right watch, and times heartbeats.
 *
 * The leader also tracks which assignments each worker has confirmed. If a node is lost, the
 * attempts that its worker never received are released, and do not count against their tasks.
 */
import { getVolumeChanges } from '../../../cluster/queries/volumes.ts';
import type { Epoch, NodeId, Session, TaskId } from '../../../model/ids.ts';
import type { HostEntry } from '../../../model/services/addresses.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { AssignmentUpdate, StopRequest } from '../../../protocol/schemas/workers.ts';
import { Watch, type WatchSource } from './watch.ts';

/**
 * The watches of all nodes, at most one per node. PERF: only the watches with changes or a due
 * heartbeat are visited.
 */
export class Watches {
  readonly #byNode = new Map<NodeId, Watch>();
  /** The watches with changes that `flush` has not offered to their readers yet. */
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
    this.#unconfirmed.getOrInsertComputed(nodeId, () => new Map()).set(epoch, taskId);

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
      if (flushed >= max) return true;
      flushed += 1;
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
