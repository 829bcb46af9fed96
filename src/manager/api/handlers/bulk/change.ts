/**
 * Carries out a change by filter, such as a cancel of 100,000 pending tasks of one queue. The
 * client repeats its call with the latest cursor until no cursor is returned.
 *
 * 1. The first calls search for the tasks, which are called the targets. A planner, such as
 *    cancel.ts, puts the targets in order.
 * 2. Each later call changes one slice of the targets with a single proposal.
 *
 * The targets exist only in the leader's memory. So a new leader searches again, and the cursor
 * tells that leader when the change began and how far it had come.
 */

import type { Command, Outcome } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import type { Task, TaskState } from '../../../../model/task.ts';
import { must } from '../../../../model/util/invariant.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { BulkProgress } from '../../../../protocol/schemas/task-changes.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { OpenChange } from '../../../leadership/tasks/bulk-changes.ts';
import { taskNotFound } from '../../../shared/errors.ts';
import { formatCursor, invalidCursor } from '../cursors.ts';
import { requireSuccess, withCaller } from '../propose.ts';
import { requireLeadership } from '../read-consistency.ts';
import type { Search, Selection, Start } from './selection.ts';

/** skipped: the change no longer applies to the task. An error: the change was rejected. */
export type Verdict = 'changed' | 'skipped' | QuorateError;
/** Changes a task that needs several proposals. If this rejects, the whole slice is tried again. */
type Procedure = () => Promise<Verdict>;
type Decision = Command | Procedure | Verdict;

/** One selected task. */
export interface Target {
  readonly id: TaskId;
  /** The size of the task, which its command writes again. */
  readonly bytes: number;
  /** Whether no task may start between the change of this target and the change of the next. */
  readonly holdsPlacement?: boolean;
  /** Checks the task just before the proposal. Returns a verdict if the task needs no command. */
  decide(): Decision;
  /** Returns a verdict if this outcome of the command is no rejection for the user, or else null. */
  judge?(outcome: Outcome): Verdict | null;
  onRejected?(error: QuorateError): void;
}

/** What differs between the kinds of change. */
export interface Plan {
  /**
   * The tasks in the order in which they must be changed. A null stands for a step that found no
   * target, which lets the caller limit the work of a slice.
   */
  readonly targets: Iterator<Target | null, void>;
  /** At most this many tasks were changed before the search was repeated. */
  readonly maxChangedBefore: number;
  /** The tasks that the search has found, but that are no targets, each with the reason. */
  readonly leftOut?: ReadonlyMap<TaskId, Refusal>;
  /** Only for a delete: how many further jobs go with each target, if there are any. */
  readonly descendants?: ReadonlyMap<TaskId, number>;
  /** Called after each slice. */
  onChanged?(ids: ReadonlySet<TaskId>): void;
}

export type Refusal = Pick<QuorateError, 'code' | 'message'>;

/**
 * Searches for the tasks to change, and calls `onFound` once for each task. `isResumed` means
 * that the search is being repeated, for example by a new leader. `countedAs` replaces the task's
 * state in the counts that the user sees.
 */
export type Planner = (
  selection: Selection,
  onFound: (task: Task, countedAs?: TaskState) => void,
  isResumed: boolean,
) => Search<Plan>;

/** What a cursor holds. `total` is 0 until the search has ended. */
export interface Position {
  readonly start: Start;
  readonly total: number;
  readonly changed: number;
  readonly descendants: number;
}

export function parseBulkPosition(text: string): Position {
  if (!/^\d{1,15}(:\d{1,15}){5,6}$/.test(text)) throw invalidCursor(text);
  const [revision = 0, queuedSeq = 0, finishedSeq = 0, at = 0, ...counts] = text
    .split(':')
    .map(Number);
  const [total = 0, changed = 0, descendants = 0] = counts;
  return { start: { revision, queuedSeq, finishedSeq, at }, total, changed, descendants };
}

function formatPosition({ start, total, changed, descendants }: Position): string {
  const { revision, queuedSeq, finishedSeq, at } = start;
  return [revision, queuedSeq, finishedSeq, at, total, changed, descendants].join(':');
}

/** The limits of a search in one call, and of a slice. A slice is one proposal. */
const MAX_SEARCH_MS = 500;
export const MAX_SLICE_TASKS = 500;
const MAX_SLICE_BYTES = 512 << 10;
const MAX_SLICE_VISITS = 20_000;
/** Further rejections are only counted. */
const MAX_LISTED_REJECTIONS = 100;

/** A change by filter. It searches first, and then changes one slice in each call. */
export class BulkChange implements OpenChange {
  /** How many targets the search has found. */
  size = 0;
  readonly #selection: Selection;
  readonly #clock: Clock;
  /** The progress that earlier calls had made before this object was created. */
  readonly #earlierProgress: Position;
  readonly #search: Search<Plan>;
  /** The number of targets for each state of a job, and for each other kind of task. */
  readonly #foundCounts: Record<string, number> = {};
  readonly #rejected: BulkProgress['rejected'] = [];
  /** Null until the search has ended. */
  #plan: Plan | null = null;
  /** The current slice. If its proposal fails, the slice is kept for the next call to propose. */
  #slice: Target[] = [];
  /** Unlike the other counts, `total` and `changed` include the work before a repeated search. */
  #total = 0;
  #changed: number;
  #descendants: number;
  #rejectedCount = 0;
  /** How many targets have been changed, skipped or rejected. */
  #settled = 0;
  #runningCall: Promise<BulkProgress> | null = null;

  constructor(selection: Selection, planner: Planner, from: Position, clock: Clock) {
    this.#selection = selection;
    this.#clock = clock;
    this.#earlierProgress = from;
    this.#changed = from.changed;
    this.#total = from.total;
    this.#descendants = from.descendants;

    const onFound = ({ options: { kind }, status }: Task, countedAs = status.state): void => {
      const name = kind === 'job' ? countedAs : kind;
      this.#foundCounts[name] = (this.#foundCounts[name] ?? 0) + 1;
      this.size++;
    };
    const isResumed = from.total > 0;
    this.#search = planner(selection, onFound, isResumed);
  }

  get hasSlice(): boolean {
    return this.#slice.length > 0;
  }

  /** If a client repeats a call that is still running, both calls get the same result. */
  advance(isDryRun: boolean): Promise<BulkProgress> {
    this.#runningCall ??= this.#advance(isDryRun).finally(() => {
      this.#runningCall = null;
    });
    return this.#runningCall;
  }

  async #advance(isDryRun: boolean): Promise<BulkProgress> {
    const { replica, start } = this.#selection;
    const leadership = requireLeadership(replica);

    const deadline = this.#clock.nowMs() + MAX_SEARCH_MS;
    while (this.#plan === null && this.#clock.nowMs() < deadline) {
      const { done, value } = await this.#search.next();
      if (done === true) this.#finishSearch(value);
      await replica.work.resume('request');
      if (requireLeadership(replica) !== leadership) throw replica.noLeader();
    }

    if (this.#plan !== null && !isDryRun) await this.#changeSlices(this.#plan);

    const isSearching = this.#plan === null;
    const hasMore = isSearching || this.#settled < this.size;
    const descendants = this.#descendants;
    const counts = { total: this.#total, changed: this.#changed, descendants };
    const position = formatPosition({ start, ...counts });
    return {
      isSearching,
      found: { ...this.#foundCounts },
      total: Math.max(this.#total, this.size),
      changed: this.#changed,
      ...(this.#plan?.descendants && { descendants }),
      rejectedCount: this.#rejectedCount,
      rejected: [...this.#rejected],
      ...(isDryRun && this.#plan?.leftOut?.size && { leftOut: [...this.#plan.leftOut.keys()] }),
      cursor: formatCursor(replica, hasMore ? position : null),
    };
  }

  /** Stores the plan, and works out how many tasks were changed before this search. */
  #finishSearch(plan: Plan): void {
    const { missing } = this.#selection;
    const { total, changed } = this.#earlierProgress;
    const remaining = this.size + missing.size;

    this.#plan = plan;
    this.#total = Math.max(total, remaining);
    // The cursor's count is too low if the response for a slice was lost, so the planner's estimate
    // may raise it. But only tasks that the search no longer finds can have been changed.
    const noLongerFound = this.#total - remaining;
    this.#changed = Math.min(noLongerFound, Math.max(changed, plan.maxChangedBefore));

    // A repeated search misses the descendants that have been deleted already.
    const descendants = plan.descendants?.values().reduce((sum, count) => sum + count, 0) ?? 0;
    this.#descendants = Math.max(this.#descendants, descendants);

    for (const id of missing) this.#reject(id, taskNotFound(id));
    for (const [id, refusal] of plan.leftOut ?? []) this.#reject(id, refusal);
    this.#settled += plan.leftOut?.size ?? 0;
  }

  /**
   * Changes one slice. If that slice ends amid targets that must change together, no task is placed
   * on a node until further slices have changed the rest of those targets.
   */
  async #changeSlices({ targets }: Plan): Promise<void> {
    const { replica } = this.#selection;
    const leadership = requireLeadership(replica);
    const mustHoldPlacement = (): boolean => this.#slice.at(-1)?.holdsPlacement === true;

    if (this.#slice.length === 0) this.#slice = takeSlice(targets);
    if (!mustHoldPlacement()) return this.#changeSlice();

    await leadership.placement.holdDuring(async () => {
      while (mustHoldPlacement()) {
        await this.#changeSlice();
        if (requireLeadership(replica) !== leadership) throw replica.noLeader();
        this.#slice = takeSlice(targets);
      }
      await this.#changeSlice();
    });
  }

  async #changeSlice(): Promise<void> {
    const slice = this.#slice;
    const verdicts = await this.#carryOut(slice);
    this.#slice = [];
    this.#settled += slice.length;

    const changedIds = new Set<TaskId>();
    for (const [index, target] of slice.entries()) {
      const verdict = must(verdicts[index], 'each target has a verdict');
      if (!hasRemoved(verdict)) this.#descendants -= this.#plan?.descendants?.get(target.id) ?? 0;
      if (verdict === 'changed') changedIds.add(target.id);
      else if (verdict !== 'skipped') {
        this.#reject(target.id, verdict);
        target.onRejected?.(verdict);
      }
    }
    this.#changed += changedIds.size;
    this.#plan?.onChanged?.(changedIds);
  }

  /** Proposes the commands of a slice together, and then runs its procedures side by side. */
  async #carryOut(slice: readonly Target[]): Promise<Verdict[]> {
    const { replica, caller } = this.#selection;
    const decided = slice.map((target) => ({ target, decision: target.decide() }));
    const commands = decided.map(({ decision }) => decision).filter(isCommand);
    let outcomes: readonly Outcome[] = [];
    if (commands.length > 0) {
      const proposed = commands.map((command) => withCaller(command, caller));
      const bytes = slice.reduce((sum, target) => sum + target.bytes, 0);
      outcomes = await replica.propose(proposed, bytes);
    }

    // There is one outcome for each command, in the same order.
    let position = 0;
    const verdicts = decided.map(({ target, decision }) => {
      if (typeof decision === 'function') return decision();
      if (!isCommand(decision)) return decision;
      const outcome = must(outcomes[position++], 'each command has an outcome');
      return target.judge?.(outcome) ?? this.#judge(decision, outcome);
    });
    // After a failure, no procedure may still be running when the slice is tried again.
    await Promise.allSettled(verdicts.filter((verdict) => verdict instanceof Promise));
    return Promise.all(verdicts);
  }

  #judge(command: Command, outcome: Outcome): Verdict {
    if (outcome.code === 'taskFinished')
      return outcome.state === 'cancelled' ? 'changed' : 'skipped';
    // The task was waiting on a worker (prefetched), and started before the cancel was committed.
    if (outcome.code === 'stale' && command.type === 'cancel') return 'skipped';

    const { replica, caller } = this.#selection;
    try {
      requireSuccess(outcome, { replica, command, caller });
      return 'changed';
    } catch (error) {
      if (error instanceof QuorateError) return error;
      throw error;
    }
  }

  #reject(id: string, { code, message }: Refusal): void {
    this.#rejectedCount++;
    if (this.#rejected.length < MAX_LISTED_REJECTIONS)
      this.#rejected.push({ id, code, detail: message });
  }
}

/** This error comes after a delete that has taken place. */
const hasRemoved = (verdict: Verdict): boolean =>
  verdict === 'changed' || (verdict !== 'skipped' && verdict.code === 'descendantsUnknown');

const isCommand = (decision: Decision): decision is Command =>
  typeof decision === 'object' && !(decision instanceof QuorateError);

function takeSlice(targets: Plan['targets']): Target[] {
  const slice: Target[] = [];
  let bytes = 0;
  for (let visits = 0; visits < MAX_SLICE_VISITS; visits++) {
    const { done, value } = targets.next();
    if (done === true) break;
    if (value === null) continue;
    bytes += value.bytes;
    slice.push(value);
    if (slice.length >= MAX_SLICE_TASKS || bytes >= MAX_SLICE_BYTES) break;
  }
  return slice;
}
