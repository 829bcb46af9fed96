/*
 * An array of 10,000 has one failed element, so it stays until somebody retries it. Retention removes
 * the other elements, but the retry will need their results. So they leave *kept* tombstones, which
 * have no date of expiry (commands/tasks/purge.ts). This file releases them when the need has ended.
 *
 * A *pass* goes through the packs that have such tombstones, a slice in each call. It reads a pack
 * once, and notes on which tasks the need rests. These *supports* can be checked in memory, so a pack
 * is read again only after one of them has changed. A new leader reads each pack once more.
 *
 * Kept tombstones count towards `maxFinishedTasks`. Above half of that limit they raise an alert. If
 * they fill too much of it, the oldest failures go, and a later pass releases what they have kept.
 */
import { Needs } from '../../../cluster/commands/tasks/purge.ts';
import {
  countKept,
  isPurgeFull,
  isSpared,
  type PurgeWork,
} from '../../../cluster/queries/tasks/retention.ts';
import type { Reader } from '../../../cluster/queries/workflows/workflows.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import {
  findHead,
  findSlot,
  OR_NEWER,
  readPack,
  Slot,
  UNTIL_RELEASED,
} from '../../../cluster/state/tasks/finished.ts';
import type { PackSummary } from '../../../cluster/state/tasks/pack-header.ts';
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import type { ClusterTime, MonotonicTime } from '../../../model/time.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import { isComplete } from '../../../model/workflow.ts';
import type { Now } from './controller.ts';

/** The shares of `maxFinishedTasks` above which kept tombstones raise an alert, and cost failures. */
export const KEPT_ALERT_SHARE = 0.5;
export const MAX_KEPT_SHARE = 0.8;
/** How long the alert lasts before a failure goes. One large array can cross both shares at once. */
const NOTICE_MS = 3_600_000;

const PASS_INTERVAL_MS = 5000;
const FIRST_SEQ = 1;
/** Each failure may be in another pack. */
const MAX_DISPLACED_PER_PASS = 16;
/** A handler may run itself as its own child without end. */
const MAX_LINEAGE = 32;

export interface KeptLimits {
  readonly maxFinishedTasks: number;
  readonly retryWindowMs: number;
  /** Whether all finished tasks together exceed `maxFinishedTasks`. */
  readonly isOverLimit: boolean;
}

/** A task because of which a tombstone may be needed, as it was when the pack was read. */
type Support =
  | { readonly kind: 'dependency'; readonly id: TaskId }
  | { readonly kind: 'unfinished'; readonly id: TaskId; readonly historySince: number | undefined }
  // Each change of a slot gives its pack a new summary.
  | { readonly kind: 'finished'; readonly head: PackSummary | null; readonly seq: number };

/** The workflows and parents above a task. */
interface Lineage {
  readonly supports: readonly Support[];
  /** The finishedSeq of the failure whose removal would release the task, or null. */
  readonly failureSeq: number | null;
}

/** What reading a pack has shown. */
interface Review {
  readonly supports: ReadonlySet<Support>;
  /** How many tombstones are needed, by the `failureSeq` of their lineage. */
  readonly needed: ReadonlyMap<number | null, number>;
  readonly unneededSeqs: readonly number[];
  /** When the unneeded tombstones go. The delay lets a user retry a dependent that has just failed. */
  readonly releaseAt: ClusterTime;
}

export class KeptTasks {
  readonly #reviews = new WeakMap<PackSummary, Review>();
  #nextPassAt: MonotonicTime = 0;
  #nextSeq = FIRST_SEQ;
  /** The sum of `needed` over the packs of this pass. */
  #needed = new Map<number | null, number>();
  #alertSince: ClusterTime | null = null;

  get isInPass(): boolean {
    return this.#nextSeq !== FIRST_SEQ;
  }

  isDue({ finished }: ClusterState, now: Now): boolean {
    const hasWork = finished.kept.size > 0 || this.#alertSince !== null;
    return this.isInPass || (hasWork && now.monotonic >= this.#nextPassAt);
  }

  /** Does one slice of a pass, and returns the finishedSeqs to purge. */
  advance(reader: Reader, now: Now, limits: KeptLimits): number[] {
    const { finished } = reader.state;
    const hasAlert = countKept(reader.state) > KEPT_ALERT_SHARE * limits.maxFinishedTasks;
    this.#alertSince = hasAlert ? (this.#alertSince ?? now.cluster) : null;

    const slice = new Slice(reader);
    const seqs: number[] = [];
    let head = findHead(finished, this.#nextSeq, OR_NEWER);
    for (; head !== null; head = findHead(finished, head.last + 1, OR_NEWER)) {
      this.#nextSeq = head.first;
      if (isPurgeFull(slice.work)) return seqs;
      seqs.push(...this.#visit(slice, head, now.cluster, limits));
    }

    seqs.push(...this.#selectFailures(reader.state, now.cluster, limits));
    this.#nextPassAt = now.monotonic + PASS_INTERVAL_MS;
    this.#nextSeq = FIRST_SEQ;
    this.#needed = new Map();
    return seqs.sort((a, b) => a - b);
  }

  /** Returns the tombstones of this pack that are to be released now. */
  #visit(
    slice: Slice,
    head: PackSummary,
    nowMs: ClusterTime,
    { retryWindowMs }: KeptLimits,
  ): readonly number[] {
    slice.work.checks += head.groups.length;
    if (!head.groups.some(({ heldUntil }) => heldUntil === UNTIL_RELEASED)) return [];

    let review = this.#reviews.get(head);
    if (review === undefined || review.releaseAt <= nowMs || slice.hasChanged(review)) {
      const releaseAt = Math.min(review?.releaseAt ?? Infinity, nowMs + retryWindowMs);
      review = slice.review(head, releaseAt);
      this.#reviews.set(head, review);
    }

    for (const [failureSeq, count] of review.needed) addToSum(this.#needed, failureSeq, count);
    return review.releaseAt <= nowMs ? review.unneededSeqs : [];
  }

  /** The oldest failures that must go, so that what they keep leaves room for other tasks. */
  #selectFailures(
    { finished }: ClusterState,
    nowMs: ClusterTime,
    { maxFinishedTasks, retryWindowMs, isOverLimit }: KeptLimits,
  ): number[] {
    const hasGivenNotice = this.#alertSince !== null && nowMs - this.#alertSince >= NOTICE_MS;
    if (!isOverLimit || !hasGivenNotice) return [];

    const needed = this.#needed.values().reduce((sum, count) => sum + count, 0);
    let excess = needed - MAX_KEPT_SHARE * maxFinishedTasks;
    const failureSeqs = [...this.#needed.keys()].filter((seq) => seq !== null);
    const selected: number[] = [];
    for (const seq of failureSeqs.sort((a, b) => a - b)) {
      if (excess <= 0 || selected.length === MAX_DISPLACED_PER_PASS) break;
      // A caller may still fetch a task within the retry window.
      const finishedBy = findHead(finished, seq, OR_NEWER)?.untilMs ?? nowMs;
      if (finishedBy + retryWindowMs > nowMs) break;
      selected.push(seq);
      excess -= this.#needed.get(seq) ?? 0;
    }
    return selected;
  }
}

/** The reads of one call, during which the state does not change. */
class Slice {
  readonly work: PurgeWork = { slots: 0, packs: 0, bytes: 0, checks: 0 };
  readonly #reader: Reader;
  readonly #needs: Needs;
  readonly #lineages = new Map<TaskId, Lineage>();

  constructor(reader: Reader) {
    this.#reader = reader;
    this.#needs = new Needs(reader);
  }

  hasChanged({ supports }: Review): boolean {
    this.work.checks += supports.size;
    return supports.values().some((support) => !this.#isUnchanged(support));
  }

  review(head: PackSummary, releaseAt: ClusterTime): Review {
    const { state, lookup } = this.#reader;
    const pack = readPack(state.finished, head.first, lookup);
    this.work.packs++;
    this.work.bytes += pack.lines.length;

    const supports = new Set<Support>();
    const needed = new Map<number | null, number>();
    const unneeded: Slot[] = [];
    for (const offset of pack.header.ids.keys()) {
      const slot = new Slot(pack, offset);
      if (slot.heldUntil !== UNTIL_RELEASED) continue;
      this.work.slots++;

      if (this.#needs.isNeeded(slot)) {
        const lineage = this.#findLineage(slot.getTask());
        for (const support of lineage.supports) supports.add(support);
        addToSum(needed, lineage.failureSeq, 1);
      } else unneeded.push(slot);
    }

    const unneededSeqs = unneeded.flatMap((slot) =>
      isSpared(state, slot) ? [] : slot.finishedSeq,
    );
    return {
      supports,
      needed,
      unneededSeqs,
      releaseAt: unneeded.length > 0 ? releaseAt : Infinity,
    };
  }

  #isUnchanged(support: Support): boolean {
    const { tasks, finished } = this.#reader.state;
    if (support.kind === 'dependency') return this.#needs.isDependency(support.id);
    if (support.kind === 'finished')
      return findHead(finished, support.seq, OR_NEWER) === support.head;

    const task = tasks.get(support.id);
    return task !== undefined && task.status.history?.since === support.historySince;
  }

  #findLineage(task: Task): Lineage {
    const { id } = task;
    if (this.#needs.isDependency(id))
      return { supports: [{ kind: 'dependency', id }], failureSeq: null };

    // Only a dependency is needed without a workflow or an owner.
    const aboveId = getAboveId(task) as TaskId;
    return this.#lineages.getOrInsertComputed(aboveId, () => this.#climb(aboveId));
  }

  /** Goes up through workflows and tombstones, as far as the first parent that still exists. */
  #climb(firstId: TaskId): Lineage {
    const { state, lookup } = this.#reader;
    const supports: Support[] = [];
    let failureSeq: number | null = null;

    let id: TaskId | undefined = firstId;
    while (id !== undefined && supports.length < MAX_LINEAGE) {
      const unfinished = findUnfinishedSupport(state, id);
      if (unfinished !== null) return { supports: [...supports, unfinished], failureSeq: null };
      if (this.#needs.isDependency(id))
        return { supports: [...supports, { kind: 'dependency', id }], failureSeq: null };

      const slot: Slot | null = findSlot(state.finished, id, lookup);
      if (slot === null) break;
      const seq = slot.finishedSeq;
      supports.push({ kind: 'finished', seq, head: findHead(state.finished, seq, OR_NEWER) });

      const task: Task = slot.getTask();
      if (!slot.isDeleted && !isComplete(task)) failureSeq = isSpared(state, slot) ? null : seq;
      id = slot.isDeleted || slot.kind === 'workflow' ? getAboveId(task) : undefined;
    }
    return { supports, failureSeq };
  }
}

const getAboveId = ({ own }: Task): TaskId | undefined => own.links?.parent ?? own.links?.owner;

function findUnfinishedSupport({ tasks }: ClusterState, id: TaskId): Support | null {
  const task = tasks.get(id);
  if (task === undefined) return null;
  return { kind: 'unfinished', id, historySince: task.status.history?.since };
}
