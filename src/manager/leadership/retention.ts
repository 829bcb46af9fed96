import { finishedCount } from '../../cluster/state/changes.js';
import { type FinishedLookup, headerOf } from '../../cluster/state/finished.js';
import type { PackHead } from '../../cluster/state/pack-head.js';
import type { ClusterTime, MonotonicTime } from '../../cluster/words/time.js';
import type { NodeId, Session } from '../../cluster/words/ids.js';
import { offSince } from '../../cluster/words/dates.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import { DEFAULT_SETTINGS } from '../../cluster/words/settings.js';

export interface RetentionOptions {
  readonly countMax: number;
  readonly ageMs: number;
}

/** The limit for one command, because applying it blocks the event loop. */
export const FORGET_MAX = 1000;
/** A purge reads each pack, and a large task fills one alone. */
const MAX_PURGED_PACKS = 64;
/** How often the oldest finished task is checked while there is nothing to forget. */
const PAUSE_MS = 5000;

/** The last finishedSeq that the next command may purge. */
export function purgeStepEnd({ finished: { forgottenSeq, heads, forgottenHeads }, finishedSeq }: ClusterState): number {
  return Math.min(forgottenSeq + FORGET_MAX, (heads[forgottenHeads + MAX_PURGED_PACKS]?.first ?? finishedSeq + 1) - 1);
}

/** Whether the index of finished tasks takes too much heap. Lowering `maxStateBytes` never deletes tasks. */
const isIndexFull = ({ finished, settings }: ClusterState): boolean =>
  finished.headBytes > (settings.heapCapacityBytes ?? Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes)) / 2;

/** Finds finished tasks to forget: the oldest beyond `countMax` or beyond what the heap holds, and those older than `ageMs`. */
export class Retention {
  private readonly lookup: FinishedLookup;
  private readonly options: RetentionOptions;
  private nextAtMs: MonotonicTime = 0;
  private busy = false;

  constructor(lookup: FinishedLookup, options: RetentionOptions) {
    this.lookup = lookup;
    this.options = options;
  }

  /**
   * Returns the finishedSeq up to which tasks should be forgotten, or null. Then returns null until `done` is called. `atMs` is the cluster's time.
   * PERF: compares three numbers. Reads a few records once in PAUSE_MS, and while there is much to forget.
   */
  due(state: ClusterState, atMs: ClusterTime, nowMs: MonotonicTime): number | null {
    if (this.busy) return null;
    const over = isIndexFull(state) ? Number.POSITIVE_INFINITY : finishedCount(state) - this.options.countMax;
    if (nowMs < this.nextAtMs && over <= FORGET_MAX) return null;
    const { forgottenSeq } = state.finished;
    const most = purgeStepEnd(state);
    const upTo = Math.min(Math.max(forgottenSeq + over, expiredUpTo(state, this.lookup, this.options.ageMs, atMs, most)), most);
    if (upTo < most || upTo === state.finishedSeq) this.nextAtMs = nowMs + PAUSE_MS;
    if (upTo <= forgottenSeq) return null;
    this.busy = true;
    return upTo;
  }

  /** The result of `due` was proposed, whether or not that succeeded. */
  done(): void {
    this.busy = false;
  }
}

/** The last finishedSeq up to `most` whose task finished more than `ageMs` ago; 0 if there is none. `atMs` is the cluster's time. */
export function expiredUpTo({ finished, stretches }: ClusterState, lookup: FinishedLookup, ageMs: number, atMs: ClusterTime, most: number): number {
  let last = 0;
  for (let at = finished.forgottenHeads; at < finished.heads.length && last < most; at++) {
    const head = finished.heads[at] as PackHead;
    if (head.fromMs + ageMs > atMs) return last;
    const { first, finishedAtMs } = headerOf(finished, head.first, lookup);
    for (let place = 0; place < finishedAtMs.length; place++) {
      const endedMs = finishedAtMs[place] as ClusterTime;
      // Time during which all managers were off does not count, because nobody could look at the task.
      if (endedMs + offSince(stretches, endedMs) + ageMs > atMs) return last;
      last = first + place;
    }
  }
  return last;
}

/** The number of nodes that one call checks. */
const LOOKED_AT = 1000;

/** Finds nodes to forget, which have been lost for longer than `ageMs`. They have no tasks. */
export class NodeRetention {
  private readonly ageMs: number;
  private nextAtMs: MonotonicTime = 0;
  private round: Iterator<NodeEntry> | null = null;
  private busy = false;

  constructor(ageMs: number) {
    this.ageMs = ageMs;
  }

  /** Returns nodes to forget, then none until `done` is called. `atMs` is the cluster's time. PERF: checks all nodes once in PAUSE_MS, a part of them in each call. */
  due({ nodes, stretches }: ClusterState, atMs: ClusterTime, nowMs: MonotonicTime): { nodeId: NodeId; session: Session }[] {
    const due: { nodeId: NodeId; session: Session }[] = [];
    if (this.busy || (this.round === null && nowMs < this.nextAtMs)) return due;
    this.round ??= nodes.values();
    for (let looked = 0; looked < LOOKED_AT; looked++) {
      const { value: node, done } = this.round.next();
      if (done === true) {
        this.round = null;
        this.nextAtMs = nowMs + PAUSE_MS;
        break;
      }
      if (node.state === 'lost' && node.changedAtMs + offSince(stretches, node.changedAtMs) + this.ageMs <= atMs)
        due.push({ nodeId: node.id, session: node.session });
    }
    this.busy = due.length > 0;
    return due;
  }

  /** The result of `due` was proposed, whether or not that succeeded. */
  done(): void {
    this.busy = false;
  }
}
