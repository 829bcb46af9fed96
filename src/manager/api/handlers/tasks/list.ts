/**
 * Lists tasks one page at a time, while those tasks keep changing. A list has two parts:
 *
 * 1. The unfinished tasks, ordered by `queuedSeq`, a number that a task gets when it is submitted
 *    or retried. Their order comes from an index in memory if one suits the filter, and otherwise
 *    from the records on disk. Their content always comes from the current state. On disk, a
 *    fixed range of numbers forms a record group, which is unrelated to a task's option `group`.
 * 2. The finished tasks, ordered by `finishedSeq`, a number that a task gets when it finishes. They
 *    are stored in packs of consecutive numbers. A summary of each pack (its head) is in memory, so
 *    a pack that cannot match is skipped without being read (queries/tasks/finished-search.ts).
 *
 * Each part has a scan, which offers tasks to a `Page`. A page ends after a limited amount of work,
 * even if it is still empty. A task that finishes or is retried between two pages can appear twice,
 * but is never missed.
 */

import type { Storage } from '../../../../../storage/storage.ts';
import {
  decodeTaskIds,
  groupStart,
  packKey,
  parsePackKey,
  UNFINISHED_RANGE,
} from '../../../../cluster/codec/records.ts';
import { FinishedSearch } from '../../../../cluster/queries/tasks/finished-search.ts';
import {
  compactJson,
  containsText,
  getTaskTime,
  listFromIndex,
  matches,
  type TaskQuery,
} from '../../../../cluster/queries/tasks/list.ts';
import { findRetryCause, type RetryCause } from '../../../../cluster/queries/tasks/retrying.ts';
import { failureView, type TaskSnapshot, taskView } from '../../../../cluster/queries/views.ts';
import type { ClusterState, RecordLookup } from '../../../../cluster/state/state.ts';
import { findHead, findSlot } from '../../../../cluster/state/tasks/finished.ts';
import type { FinishedPack } from '../../../../cluster/state/tasks/finished-pack.ts';
import type { TextReader } from '../../../../cluster/state/tasks/inputs-on-disk.ts';
import { payloadsOf } from '../../../../cluster/state/tasks/payloads.ts';
import { canSee, EVERYTHING, inScope } from '../../../../model/access/scope.ts';
import type { TaskId } from '../../../../model/ids.ts';
import {
  FINISHED,
  type FullTask,
  TASKS_PER_UNFINISHED_PACK,
  type Task,
} from '../../../../model/task.ts';
import type { Payload, PayloadReader } from '../../../../model/tasks/payload.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import type { Clock } from '../../../../shared/clock.ts';
import { payloadContains } from '../../../../shared/payload-queries.ts';
import type { Replica } from '../../../replica/replica.ts';
import { MAX_PAGE_BYTES, measureView } from '../../../shared/page-size.ts';
import { getFingerprint, isRootFailure, withRetryCause } from '../failures/fingerprint.ts';
import {
  type FinishedCursor,
  formatListCursor,
  type ListCursor,
  parseListCursor,
  START_SEQ,
  type UnfinishedCursor,
} from './list-cursor.ts';

export interface TaskPage<View = TaskSnapshot> {
  readonly tasks: View[];
  /** The beginning of the next page, or null after the last one. */
  readonly next: string | null;
  /** The time of the last task that was checked, or null. */
  readonly lastScannedAt: ClusterTime | null;
}

/** What a list reads from a replica. */
export interface ListSource {
  readonly storage: Storage;
  /** Returns the current state, which a snapshot can replace during any pause. */
  readonly live: () => ClusterState;
  readonly readPayload: PayloadReader;
  readonly readTexts: TextReader;
  readonly findRetryCause: (id: TaskId) => RetryCause | null;
  readonly nowMs: () => number;
  /** Lets other work run. */
  readonly yieldLoop: () => Promise<void>;
}

export const createListSource = (replica: Replica, clock: Clock): ListSource => ({
  storage: replica.storagePort,
  live: () => replica.state,
  readPayload: replica.readPayload,
  readTexts: replica.readTexts,
  findRetryCause: (id) => findRetryCause({ state: replica.state, lookup: replica.finished }, id),
  nowMs: () => clock.nowMs(),
  yieldLoop: async () => {
    await replica.work.resume('request');
    // While a snapshot replaces the state, disk and memory differ.
    if (replica.isReplacing) await replica.read();
  },
});

export interface TaskPageOptions {
  readonly filter: TaskQuery;
  /** A further condition. `read` returns the task with its texts. */
  readonly accepts?: (task: Task, read: () => FullTask) => boolean;
  /** If given, this function receives the matching tasks, and the page stays empty. */
  readonly visit?: (task: Task) => void;
  readonly onlyUnfinished?: boolean;
  /** Ends the list at the first pack that has no task with a higher `finishedSeq`. */
  readonly finishedAfter?: number;
  /**
   * Only the failed tasks of this error group, or the retrying ones if the filter asks for those.
   */
  readonly fingerprint?: string | undefined;
  readonly limit: number;
  /** Null: unfinished tasks in submission order, then finished ones newest first. */
  readonly order: 'newest' | 'oldest' | null;
}

/** Limits per page, so that a rare filter gives short pages instead of slow ones. */
const MAX_SEARCH_MS = 40;
const MAX_CHECKED_TASKS = 4000;
const MAX_SEARCHED_BYTES = 8 << 20;
/** The longest time without a pause for other work. */
export const TIME_SLICE_MS = 5;

/**
 * A scan of the storage needs no limit of its own, because it is abandoned when the page is full.
 */
const NO_LIMIT = 0x7fff_ffff;

/**
 * Returns the page of tasks that begins at `cursor`. The caller should flush the replica first.
 * `queuedSeq` belongs to the last task whose record is certain to be on disk.
 */
export const readTaskPage = (
  source: ListSource,
  options: TaskPageOptions,
  cursor: string | null,
  queuedSeq: number,
): Promise<TaskPage> => readViewPage(taskView, source, options, cursor, queuedSeq);

type ToView<View> = (task: FullTask, readPayload: PayloadReader) => View;
type AnyView = { readonly id: string };

/** Like `readTaskPage`, with another view of each task. */
export async function readViewPage<View extends AnyView>(
  toView: ToView<View>,
  source: ListSource,
  options: TaskPageOptions,
  cursor: string | null,
  queuedSeq: number,
): Promise<TaskPage<View>> {
  const page = new Page(source, options, toView);
  const { scope, queue } = options.filter;
  if (queue !== null && !inScope(scope, queue))
    return { tasks: [], next: null, lastScannedAt: null };

  const position = parseListCursor(cursor, queuedSeq);
  let next: ListCursor | null = position;
  if (position.part === 'unfinished') {
    next = includesUnfinished(options) ? await scanUnfinished(source, page, position) : null;
    // A null means that no unfinished task is left, so the page continues with the finished tasks.
    next ??= {
      part: 'finished',
      seq: START_SEQ,
      queuedSeq: position.queuedSeq,
      finishedSeq: source.live().finishedSeq,
    };
  }

  if (next.part === 'finished')
    next = includesFinished(options) ? await scanFinished(source, page, next) : null;

  // Yield first, because building the response may take longer than the search did.
  await page.yieldIfDue();
  return {
    tasks: page.tasks,
    next: next === null ? null : formatListCursor(next),
    // A caller who is limited to some queues (a scope) must not learn the times of other tasks.
    lastScannedAt: options.filter.scope === EVERYTHING ? page.lastScannedAt : null,
  };
}

const includesUnfinished = ({ filter: { state } }: TaskPageOptions): boolean =>
  state === null || !FINISHED.has(state);

function includesFinished({ filter, onlyUnfinished }: TaskPageOptions): boolean {
  if (filter.state !== null) return FINISHED.has(filter.state);
  return !onlyUnfinished && !filter.isRetrying;
}

/** Collects the tasks that match the filter, and limits the work that goes into one page. */
class Page<View extends AnyView = AnyView> {
  readonly tasks: View[] = [];
  readonly options: TaskPageOptions;
  /** How many tasks the scans have looked at, whether those tasks matched or not. */
  checked = 0;
  lastScannedAt: ClusterTime | null = null;
  readonly #source: ListSource;
  readonly #toView: ToView<View>;
  readonly #startedAt: number;
  #sliceStartedAt: number;
  /** The ids of `tasks`. Null until `addOnce` needs them. */
  #shown: Set<string> | null = null;
  /** The size of the views in `tasks`. */
  #bytes = 0;
  /** The size of the payloads and output that were read to match a text or fingerprint. */
  #searchedBytes = 0;

  constructor(source: ListSource, options: TaskPageOptions, toView: ToView<View>) {
    this.#toView = toView;
    this.options = options;
    this.#source = source;
    this.#startedAt = source.nowMs();
    this.#sliceStartedAt = this.#startedAt;
  }

  get full(): boolean {
    return (
      this.tasks.length >= this.options.limit ||
      this.checked >= MAX_CHECKED_TASKS ||
      this.#searchedBytes >= MAX_SEARCHED_BYTES ||
      this.#bytes >= MAX_PAGE_BYTES
    );
  }

  /** Returns true if the page must end. Otherwise lets other work run, if that is due. */
  async shouldEndOrYield(): Promise<boolean> {
    if (this.full || this.#source.nowMs() - this.#startedAt >= MAX_SEARCH_MS) return true;
    await this.yieldIfDue();
    return false;
  }

  async yieldIfDue(): Promise<void> {
    if (this.#source.nowMs() - this.#sliceStartedAt < TIME_SLICE_MS) return;
    await this.#source.yieldLoop();
    this.#sliceStartedAt = this.#source.nowMs();
  }

  /**
   * Adds the task if it matches. `scanned` has the records in which the task was found, so that
   * they are not read again.
   */
  add(task: Task, scanned?: RecordLookup): void {
    this.checked += 1;
    this.lastScannedAt = getTaskTime(task);

    const { visit } = this.options;
    const { readPayload, readTexts } = this.#source;
    const read = (): FullTask => readTexts(task, scanned);
    if (!this.#matches(task, read)) return;

    if (visit !== undefined) {
      visit(task);
      return;
    }

    const view = this.#toView(read(), readPayload);
    this.tasks.push(view);
    this.#shown?.add(view.id);
    this.#bytes += measureView(view);
  }

  /** Adds a task unless this page already has it in an earlier state. */
  addOnce(task: Task): void {
    this.#shown ??= new Set(this.tasks.map(({ id }) => id));
    if (!this.#shown.has(task.id)) this.add(task);
  }

  /** The cheap conditions come first, because a text or fingerprint needs the task's payloads. */
  #matches(task: Task, read: () => FullTask): boolean {
    const { filter, accepts, fingerprint } = this.options;
    if (!matches(filter, task, read) || accepts?.(task, read) === false) return false;
    const needsRootFailure = fingerprint !== undefined && !filter.isRetrying;
    if (needsRootFailure && !isRootFailure(task)) return false;
    if (filter.text !== null && !this.#containsText(task, read(), filter.text)) return false;
    if (fingerprint !== undefined && this.#getFingerprint(task, read()) !== fingerprint)
      return false;
    return true;
  }

  /** Searches for the text as it was given, and then as compact JSON. */
  #containsText(task: Task, fullTask: FullTask, text: string): boolean {
    const { readPayload } = this.#source;
    this.#searchedBytes += expandedBytes(task);

    const { ignoreCase } = this.options.filter;
    const isInPayload = (payload: Payload, part: string): boolean =>
      payloadContains(readPayload(payload), part, ignoreCase);
    const contains = (form: string): boolean =>
      containsText(fullTask, form, isInPayload, ignoreCase);
    const compact = compactJson(text);
    return contains(text) || (compact !== text && contains(compact));
  }

  #getFingerprint(task: Task, fullTask: FullTask): string {
    this.#searchedBytes += expandedBytes(task) + (task.status.result?.output.length ?? 0);
    const failure = failureView(fullTask, this.#source.readPayload);
    return getFingerprint(withRetryCause(failure, this.#source.findRetryCause(task.id)));
  }
}

/** A scan that returns the newest tasks first begins at this `queuedSeq`. */
const BEYOND_NEWEST = Number.MAX_SAFE_INTEGER;

/** Returns the beginning of the next page, or null after the last unfinished task. */
async function scanUnfinished(
  source: ListSource,
  page: Page,
  position: UnfinishedCursor,
): Promise<ListCursor | null> {
  const { storage, live, readTexts } = source;
  const { filter, limit, order } = page.options;
  const isNewestFirst = order === 'newest';
  const afterSeq = isNewestFirst && position.seq === START_SEQ ? BEYOND_NEWEST : position.seq;
  const scan = new UnfinishedScan(source, page, afterSeq);
  const getCursor = (): ListCursor => ({ ...position, seq: scan.lastSeq });

  const indexed = listFromIndex(live(), filter, afterSeq, limit, isNewestFirst, readTexts);
  if (indexed !== null) {
    scan.addTasks(indexed);
    return page.full || indexed.length >= limit ? getCursor() : null;
  }

  const range = {
    ...getKeyRange(afterSeq, isNewestFirst),
    limit: NO_LIMIT,
    reverse: isNewestFirst,
  };
  // No index suits the filter. The records of a group are collected before any is added, because
  // only a whole group can be put in order.
  let group: RecordGroup | null = null;
  for await (const [key, value] of storage.scanState(range)) {
    // Yield, because the disk reads of many concurrent lists may complete at the same time.
    await page.yieldIfDue();

    const firstSeq = groupStart(parsePackKey(key));
    if (group !== null && group.firstSeq !== firstSeq) {
      scan.addRecordGroup(group);
      // A full page ends at once, without an `await`.
      if (page.full || (await page.shouldEndOrYield())) return getCursor();
      group = null;
    }
    group ??= { firstSeq, records: new Map() };
    group.records.set(key, value);
  }

  if (group !== null) scan.addRecordGroup(group);
  return page.full ? getCursor() : null;
}

/** The keys of the records that may hold unfinished tasks which the list has after `afterSeq`. */
function getKeyRange(afterSeq: number, isNewestFirst: boolean) {
  const { gte, lt } = UNFINISHED_RANGE;
  // The records of large tasks sort last, so a group begins with the key of its ordinary record.
  const isLarge = false;
  if (!isNewestFirst) return { gte: packKey(groupStart(afterSeq + 1), isLarge), lt };
  if (afterSeq === BEYOND_NEWEST) return { gte, lt };
  return { gte, lt: packKey(groupStart(afterSeq) + TASKS_PER_UNFINISHED_PACK, isLarge) };
}

/** The records of the TASKS_PER_UNFINISHED_PACK consecutive `queuedSeq`s from `firstSeq` on. */
interface RecordGroup {
  readonly firstSeq: number;
  readonly records: Map<string, Uint8Array>;
}

/** Adds unfinished tasks to a page, and tracks where the next page must begin. */
class UnfinishedScan {
  /** The `queuedSeq` up to which the scan has checked all tasks. */
  lastSeq: number;
  readonly #source: ListSource;
  readonly #page: Page;
  readonly #afterSeq: number;
  readonly #isNewestFirst: boolean;

  constructor(source: ListSource, page: Page, afterSeq: number) {
    this.lastSeq = afterSeq;
    this.#source = source;
    this.#page = page;
    this.#afterSeq = afterSeq;
    this.#isNewestFirst = page.options.order === 'newest';
  }

  /** Returns false if the page was full before all tasks had been checked. */
  addTasks(tasks: readonly Task[], scanned?: RecordLookup): boolean {
    for (const task of tasks) {
      if (this.#page.full) return false;
      this.#page.add(task, scanned);
      this.lastSeq = task.queuedSeq;
    }
    return true;
  }

  addRecordGroup({ firstSeq, records }: RecordGroup): void {
    const ids = [...records.values()].flatMap(decodeTaskIds);
    const tasks: Task[] = [];
    for (const id of ids) {
      const task = this.#source.live().tasks.get(id);
      if (task !== undefined && this.#compare(task.queuedSeq, this.#afterSeq) > 0) tasks.push(task);
    }
    this.#page.checked += ids.length - tasks.length;

    // The records are not in order, because large tasks are stored after the others.
    tasks.sort((a, b) => this.#compare(a.queuedSeq, b.queuedSeq));
    const hasCheckedAll = this.addTasks(tasks, (key) => records.get(key));
    if (hasCheckedAll) this.#moveBeyondGroup(firstSeq);
  }

  /** Even if all tasks of a group have finished, the next page must begin after that group. */
  #moveBeyondGroup(firstSeq: number): void {
    if (this.#isNewestFirst) {
      // A cursor with START_SEQ would begin the list again.
      this.lastSeq = Math.min(this.lastSeq, Math.max(firstSeq, START_SEQ + 1));
    } else {
      this.lastSeq = Math.max(this.lastSeq, firstSeq + TASKS_PER_UNFINISHED_PACK - 1);
    }
  }

  /** Compares two `queuedSeq`s in the order of the list. */
  #compare(a: number, b: number): number {
    return this.#isNewestFirst ? b - a : a - b;
  }
}

/** Returns the beginning of the next page, or null after the last task. */
async function scanFinished(
  source: ListSource,
  page: Page,
  position: FinishedCursor,
): Promise<ListCursor | null> {
  const scan = new FinishedScan(source, page, position);
  for (;;) {
    // The state is read again after each pause, because tasks finish and are deleted meanwhile.
    const outcome = scan.addNextPack(source.live());
    if (outcome === 'noPackLeft') return null;
    if (outcome === 'pageFull' || (await page.shouldEndOrYield()))
      return { ...position, seq: scan.lastSeq };
  }
}

/** Adds finished tasks to a page, and tracks where the next page must begin. */
class FinishedScan {
  /** The `finishedSeq` up to which the scan has checked all tasks. */
  lastSeq: number;
  readonly #page: Page;
  readonly #position: FinishedCursor;
  readonly #lookup: RecordLookup;
  readonly #isNewestFirst: boolean;
  readonly #step: 1 | -1;
  readonly #search: FinishedSearch;

  constructor({ storage }: ListSource, page: Page, position: FinishedCursor) {
    const { filter, order } = page.options;
    this.lastSeq = position.seq;
    this.#page = page;
    this.#position = position;
    this.#lookup = (key) => storage.getState(key);
    this.#isNewestFirst = order !== 'oldest';
    this.#step = this.#isNewestFirst ? -1 : 1;
    this.#search = new FinishedSearch(filter);
  }

  addNextPack(state: ClusterState): 'added' | 'pageFull' | 'noPackLeft' {
    const { finished } = state;
    const { filter, finishedAfter = 0 } = this.#page.options;
    const beginsAtNewest = this.#isNewestFirst && this.lastSeq === START_SEQ;
    const nextSeq = beginsAtNewest ? state.finishedSeq : this.lastSeq + this.#step;

    const head = findHead(finished, nextSeq, this.#step);
    if (head === null || head.last <= finishedAfter) return 'noPackLeft';
    const isBeyondPeriod = this.#isNewestFirst
      ? head.untilMs < filter.sinceMs
      : head.fromMs > filter.untilMs;
    if (isBeyondPeriod) return 'noPackLeft';

    const { first, last } = head;
    const followsRetries = this.#mayHaveMissedRetry(state);
    const pack = this.#search.readPack(finished, head, this.#lookup, { followsRetries });
    if (pack !== null) {
      const hasCheckedAll = this.#addTasks(state, pack, nextSeq);
      if (!hasCheckedAll) return 'pageFull';
    }

    this.lastSeq = this.#isNewestFirst ? first : last;
    this.#page.lastScannedAt = this.#isNewestFirst ? head.fromMs : head.untilMs;
    return 'added';
  }

  /**
   * Checks the tasks of a pack, beginning at `nextSeq`. Returns false if the page was full before
   * all tasks had been checked. The tasks of other teams do not count towards the page's limits, so
   * that a cursor says nothing about those tasks.
   */
  #addTasks(state: ClusterState, pack: FinishedPack, nextSeq: number): boolean {
    const page = this.#page;
    const { scope } = page.options.filter;
    const { first, ids, states } = pack.header;
    const last = first + ids.length - 1;
    const decode = this.#search.createDecoder(pack);

    const startSeq = Math.min(Math.max(nextSeq, first), last);
    for (let seq = startSeq; seq >= first && seq <= last; seq += this.#step) {
      if (page.full) return false;

      const index = seq - first;
      const task = decode(index);
      if (task !== null) {
        page.addOnce(task);
      } else if (states[index] === 'retried' && this.#mayHaveMissedRetry(state)) {
        const retried = this.#findMissedRetry(state, ids[index] as TaskId);
        if (retried !== null && canSee(scope, retried)) page.addOnce(retried);
        else if (scope === EVERYTHING) page.checked += 1;
      }
      this.lastSeq = seq;
    }
    return true;
  }

  /** A task that was retried before the list began is found in its new place, like a new task. */
  #mayHaveMissedRetry(state: ClusterState): boolean {
    return state.maxRetriedSeq > this.#position.queuedSeq;
  }

  /**
   * A retry moves a task out of its pack. Returns the task in its current state if it has moved to
   * a place that the list has already passed, and otherwise null.
   */
  #findMissedRetry(state: ClusterState, id: TaskId): Task | null {
    const { queuedSeq, finishedSeq } = this.#position;
    const unfinished = state.tasks.get(id);
    if (unfinished !== undefined) return unfinished.queuedSeq > queuedSeq ? unfinished : null;

    if (!this.#isNewestFirst || state.finishedSeq === finishedSeq) return null;

    // PERF: a bulk retry leaves thousands of markers, so only a missed task is decoded.
    const slot = findSlot(state.finished, id, this.#lookup);
    const isMissed = slot !== null && !slot.isDeleted && slot.finishedSeq > finishedSeq;
    return isMissed ? slot.getTask() : null;
  }
}

const expandedBytes = (task: Task): number =>
  payloadsOf(task).reduce((bytes, { length, storedBytes }) => bytes + length + storedBytes, 0);
