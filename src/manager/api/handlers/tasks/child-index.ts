/*
 * The children of one `runChildren` form a workflow, whose *owner* is their parent. The state has no
 * way from a finished parent to all of those workflows, so a delete searches the finished tasks.
 * The deletes of one bulk change share an index, or each of them would repeat that search.
 */

import type { Reader } from '../../../../cluster/queries/workflows/workflows.js';
import { findHead, OR_NEWER, readPackIf, Slot } from '../../../../cluster/state/tasks/finished.js';
import type { FinishedPack } from '../../../../cluster/state/tasks/finished-pack.js';
import type { PackSummary, SlotGroup } from '../../../../cluster/state/tasks/pack-header.js';
import type { TaskId } from '../../../../model/ids.js';
import { MAX_CHILDREN } from '../../../../model/steps/history.js';
import type { ClusterTime } from '../../../../model/time.js';
import { addTo } from '../../../../model/util/multimap.js';
import type { Replica } from '../../../replica/replica.js';
import { requireLeadership } from '../read-consistency.js';

const PACKS_PER_SLICE = 16;
/** The id of a child, or of a member below that child, begins with `WORKFLOW:INDEX`. */
const CHILD_ID = /^([^:]+):(\d+)(:|$)/;

/** What remains of a purged task has lost its kind. */
const mayBeWorkflow = ({ kind, state }: SlotGroup): boolean =>
  state === 'deleted' || (kind === 'workflow' && state !== 'retried');

export const createReader = ({ state, finished }: Replica): Reader => ({ state, lookup: finished });

export async function pauseSearch(replica: Replica): Promise<void> {
  await replica.work.yield('request');
  requireLeadership(replica);
}

export class ChildIndex {
  readonly #byOwner = new Map<TaskId, Set<TaskId>>();
  /** For each workflow, the highest index of a child that has left a trace. */
  readonly #lastIndexes = new Map<string, number>();
  readonly #owners: PackScan;
  readonly #members: PackScan;

  /** The index covers the tasks that have finished at `since` or later. */
  constructor(replica: Replica, since: ClusterTime) {
    this.#owners = new PackScan(replica, since, (reader, head) => this.#addOwners(reader, head));
    this.#members = new PackScan(replica, since, (reader, head) => this.#addMembers(reader, head));
  }

  /** The ids of the finished workflows of this parent's children. Some may be gone by now. */
  async listOwned(ownerId: TaskId): Promise<TaskId[]> {
    await this.#owners.catchUp();
    return [...(this.#byOwner.get(ownerId) ?? [])];
  }

  /** For a workflow that is gone: how many of its first children may have left anything. */
  async countChildren(workflowId: TaskId): Promise<number> {
    await this.#owners.catchUp();
    await this.#members.catchUp();
    return (this.#lastIndexes.get(workflowId) ?? -1) + 1;
  }

  #addOwners(reader: Reader, head: PackSummary): void {
    if (!head.groups.some(mayBeWorkflow)) return;
    const pack = readPackWith(reader, head, '"owner"');
    if (pack === null) return;

    for (const offset of pack.header.ids.keys()) {
      const slot = new Slot(pack, offset);
      const owner = mayBeWorkflow(slot) && slot.getTask().own.links?.owner;
      if (!owner) continue;
      addTo(this.#byOwner, owner, slot.id);
      this.#addChild(owner);
    }
  }

  #addMembers(reader: Reader, head: PackSummary): void {
    for (const id of readPackWith(reader, head, '"parent"')?.header.ids ?? []) this.#addChild(id);
  }

  #addChild(id: TaskId): void {
    const [, workflowId, index] = CHILD_ID.exec(id) ?? [];
    if (workflowId === undefined) return;
    const lastIndex = Math.max(Number(index), this.#lastIndexes.get(workflowId) ?? 0);
    this.#lastIndexes.set(workflowId, Math.min(lastIndex, MAX_CHILDREN - 1));
  }
}

const readPackWith = (
  { state, lookup }: Reader,
  head: PackSummary,
  field: string,
): FinishedPack | null =>
  readPackIf(state.finished, head.first, lookup, (lines) => lines.includes(field));

type VisitPack = (reader: Reader, head: PackSummary) => void;

/** Visits each pack of finished tasks once, and the newest pack again when it has grown. */
class PackScan {
  readonly #replica: Replica;
  readonly #since: ClusterTime;
  readonly #visit: VisitPack;
  #nextSeq = 1;
  #running: Promise<void> | null = null;

  constructor(replica: Replica, since: ClusterTime, visit: VisitPack) {
    this.#replica = replica;
    this.#since = since;
    this.#visit = visit;
  }

  catchUp(): Promise<void> {
    this.#running ??= this.#scan().finally(() => {
      this.#running = null;
    });
    return this.#running;
  }

  async #scan(): Promise<void> {
    let packs = 0;
    for (;;) {
      const head = findHead(this.#replica.state.finished, this.#nextSeq, OR_NEWER);
      if (head === null) return;
      this.#nextSeq = head.last + 1;
      if (head.untilMs < this.#since) continue;

      this.#visit(createReader(this.#replica), head);
      if (++packs % PACKS_PER_SLICE === 0) await pauseSearch(this.#replica);
    }
  }
}
