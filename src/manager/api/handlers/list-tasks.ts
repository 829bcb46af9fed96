import type { Storage } from '../../../../storage/storage.js';
import {
  decodeTaskIds,
  groupStart,
  holdsTask,
  packKey,
  parsePackKey,
  UNFINISHED_RANGE,
} from '../../../cluster/codec/records.js';
import {
  compactJson,
  containsText,
  filterHashes,
  getTaskTime,
  listFromIndex,
  matches,
  packMayMatch,
  type TaskQuery,
} from '../../../cluster/queries/pages.js';
import { findRetryCause, type RetryCause } from '../../../cluster/queries/retrying.js';
import { failureView, type TaskSnapshot, taskView } from '../../../cluster/queries/views.js';
import { findFinished, findHead, readPack } from '../../../cluster/state/finished.js';
import { payloadsOf } from '../../../cluster/state/payloads.js';
import type { ClusterState, RecordLookup } from '../../../cluster/state/state.js';
import type { TextReader } from '../../../cluster/state/texts.js';
import { listStoredWords } from '../../../model/error-text.js';
import type { TaskId } from '../../../model/ids.js';
import {
  FINISHED,
  type FullTask,
  TASKS_PER_UNFINISHED_PACK,
  type Task,
} from '../../../model/model.js';
import type { PayloadReader } from '../../../model/payload.js';
import { inScope } from '../../../model/scope.js';
import type { ClusterTime } from '../../../model/time.js';
import type { Clock } from '../../../shared/clock.js';
import { payloadContains } from '../../../shared/payload.js';
import type { Replica } from '../../replica/replica.js';
import { MAX_PAGE_BYTES, measureView } from '../../shared/page-size.js';
import { invalidCursor } from './cursors.js';
import { getFingerprint, isRootFailure, withRetryCause } from './failures/fingerprint.js';

export interface TaskPage<View = TaskSnapshot> {
  readonly tasks: View[];
  /** The beginning of the next page, or null after the last one. */
  readonly next: string | null;
  /** The time of the last task that was checked, or null. */
  readonly lastScannedAt: ClusterTime | null;
}

export interface ListSource {
  readonly storage: Storage;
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
  /** Only the failed tasks of this error group, or the retrying ones if the filter asks for those. */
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

/** The scan ends when the page is full. */
const NO_LIMIT = 0x7fff_ffff;

/**
 * Returns a page of tasks: first the unfinished tasks, ordered by when they were submitted, and
 * then the finished tasks, ordered by when they finished.
 *
 * The order of unfinished tasks comes from the stored records, which the caller has flushed, but
 * their content comes from the current state. A task that finishes or is retried between two pages
 * can appear twice, but is never missed. `queuedSeq` is that of the last task whose record is
 * certain to be on disk.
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
  const { state, scope, queue } = options.filter;
  if (queue !== null && !inScope(scope, queue))
    return { tasks: [], next: null, lastScannedAt: null };

  const position = parseListCursor(cursor, queuedSeq);
  let next: ListCursor | null = position;
  if (position.part === 'unfinished') {
    next =
      state === null || !FINISHED.has(state) ? await scanUnfinished(source, page, position) : null;
    next ??= {
      part: 'finished',
      seq: 0,
      queuedSeq: position.queuedSeq,
      finishedSeq: source.live().finishedSeq,
    };
  }

  if (next.part === 'finished')
    next = (
      state === null
        ? !options.onlyUnfinished && !options.filter.isRetrying
        : FINISHED.has(state)
    )
      ? await scanFinished(source, page, next)
      : null;

  // Yield first, because building the response may take longer than the search did.
  await page.yieldIfDue();
  return {
    tasks: page.tasks,
    next: next === null ? null : formatListCursor(next),
    lastScannedAt: options.filter.scope === undefined ? page.lastScannedAt : null,
  };
}

class Page<View extends AnyView = AnyView> {
  readonly tasks: View[] = [];
  readonly options: TaskPageOptions;
  checked = 0;
  lastScannedAt: ClusterTime | null = null;
  readonly #source: ListSource;
  readonly #toView: ToView<View>;
  readonly #startedAt: number;
  #sliceStartedAt: number;
  #shown: Set<string> | null = null;
  #bytes = 0;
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

  /** Called between two records. Returns whether the page must end. */
  async pause(): Promise<boolean> {
    if (this.full || this.#source.nowMs() - this.#startedAt >= MAX_SEARCH_MS) return true;
    await this.yieldIfDue();
    return false;
  }

  async yieldIfDue(): Promise<void> {
    if (this.#source.nowMs() - this.#sliceStartedAt < TIME_SLICE_MS) return;
    await this.#source.yieldLoop();
    this.#sliceStartedAt = this.#source.nowMs();
  }

  /** `scanned` has the records in which the task was found, so that they are not read again. */
  add(task: Task, scanned?: RecordLookup): void {
    this.checked += 1;
    this.lastScannedAt = getTaskTime(task);

    const { filter, accepts, fingerprint, visit } = this.options;
    const { readPayload, readTexts } = this.#source;
    const read = (): FullTask => readTexts(task, scanned);
    if (!matches(filter, task, read) || accepts?.(task, read) === false) return;
    if (fingerprint !== undefined && !filter.isRetrying && !isRootFailure(task)) return;

    if (filter.text !== null) {
      this.#searchedBytes += expandedBytes(task);
      const full = read();
      const isFound = (text: string): boolean =>
        containsText(full, text, (payload) => payloadContains(readPayload(payload), text));
      const compact = compactJson(filter.text);
      if (!isFound(filter.text) && (compact === filter.text || !isFound(compact))) return;
    }

    if (fingerprint !== undefined) {
      this.#searchedBytes += expandedBytes(task) + (task.status.result?.output.length ?? 0);
      const failed = withRetryCause(
        failureView(read(), readPayload),
        this.#source.findRetryCause(task.id),
      );
      if (getFingerprint(failed) !== fingerprint) return;
    }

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
}

/** Returns the beginning of the next page, or null after the last unfinished task. */
async function scanUnfinished(
  { storage, live, readTexts }: ListSource,
  page: Page,
  position: UnfinishedCursor,
): Promise<ListCursor | null> {
  const { filter, limit, order } = page.options;
  const newest = order === 'newest';
  const after = newest && position.seq === 0 ? Number.MAX_SAFE_INTEGER : position.seq;
  const cursorAfter = (seq: number): ListCursor => ({ ...position, seq });

  const indexed = listFromIndex(live(), filter, after, limit, newest, readTexts);
  if (indexed !== null) {
    let last = after;
    for (const task of indexed) {
      if (page.full) break;
      page.add(task);
      last = task.queuedSeq;
    }
    return page.full || indexed.length >= limit ? cursorAfter(last) : null;
  }

  let last = after;
  let group = -1;
  const records = new Map<string, Uint8Array>();
  const scanned: RecordLookup = (key) => records.get(key);

  /**
   * Adds the tasks of one group of records, and returns whether the page is full. The tasks need
   * sorting, because large tasks are stored after the others.
   */
  const addToPage = (): boolean => {
    const ids = [...records.values()].flatMap(decodeTaskIds);
    const unfinished: Task[] = [];
    for (const id of ids) {
      const task = live().tasks.get(id);
      if (task !== undefined && (newest ? task.queuedSeq < after : task.queuedSeq > after))
        unfinished.push(task);
    }
    page.checked += ids.length - unfinished.length;

    unfinished.sort((a, b) => (newest ? b.queuedSeq - a.queuedSeq : a.queuedSeq - b.queuedSeq));
    for (const task of unfinished) {
      if (page.full) return true;
      page.add(task, scanned);
      last = task.queuedSeq;
    }
    records.clear();

    // If the tasks of this group are gone, the next page must still begin after them.
    if (group >= 0)
      last = newest
        ? Math.min(last, Math.max(group, 1))
        : Math.max(last, group + TASKS_PER_UNFINISHED_PACK - 1);
    return page.full;
  };

  const range = newest
    ? {
        gte: UNFINISHED_RANGE.gte,
        lt:
          after === Number.MAX_SAFE_INTEGER
            ? UNFINISHED_RANGE.lt
            : packKey(groupStart(after) + TASKS_PER_UNFINISHED_PACK, false),
      }
    : { gte: packKey(groupStart(after + 1), false), lt: UNFINISHED_RANGE.lt };
  for await (const [key, value] of storage.scanState({
    ...range,
    limit: NO_LIMIT,
    reverse: newest,
  })) {
    // Yield, because the disk reads of many concurrent lists may complete at the same time.
    await page.yieldIfDue();

    const current = groupStart(parsePackKey(key));
    if (current !== group && (addToPage() || (group >= 0 && (await page.pause()))))
      return cursorAfter(last);
    group = current;
    records.set(key, value);
  }
  return addToPage() ? cursorAfter(last) : null;
}

/** Returns the beginning of the next page, or null after the last task. */
async function scanFinished(
  source: ListSource,
  page: Page,
  position: FinishedCursor,
): Promise<ListCursor | null> {
  const { storage, live } = source;
  const { filter, order } = page.options;
  const newest = order !== 'oldest';

  // Skip no packs for a scoped caller: teams share packs, and the cursor would reveal their
  // content.
  const { scope } = filter;
  const hashes = scope === undefined ? filterHashes(filter) : [];
  const texts = scope === undefined ? toSearchTerms(filter.text) : [];
  const lookup = (key: string): Uint8Array | undefined => storage.getState(key);

  let { seq } = position;
  for (;;) {
    // The state is read again after each pause, because tasks finish and are deleted meanwhile.
    const state = live();
    const { finished } = state;
    const direction = newest ? -1 : 1;
    const next = newest && seq === 0 ? state.finishedSeq : seq + direction;
    const head = findHead(finished, next, direction);
    if (head === null || (newest ? head.untilMs < filter.sinceMs : head.fromMs > filter.untilMs))
      return null;

    const { first, last } = head;
    if (
      packMayMatch(head, filter, hashes) &&
      head.groups.some(({ queue }) => inScope(scope, queue))
    ) {
      const pack = readPack(finished, first, lookup);
      const { ids, states } = pack.header;
      const tasks =
        texts.every((forms) => forms.some((text) => pack.lines.includes(text))) || pack.hasPayloads
          ? pack.getTasks(filter.state)
          : [];

      for (
        let current = Math.min(Math.max(next, first), last);
        current >= first && current <= last;
        current += direction
      ) {
        if (page.full) return { ...position, seq };
        const task = tasks[current - first];
        if (task != null) page.addOnce(task);
        else if (states[current - first] === 'retried')
          addRetried(state, ids[current - first] as TaskId);
        // Where a scoped caller's page ends must not depend on the outcomes of other teams' tasks.
        else if (scope !== undefined && holdsTask(states[current - first])) page.checked += 1;
        seq = current;
      }
    }

    seq = newest ? head.first : last;
    page.lastScannedAt = newest ? head.fromMs : head.untilMs;
    if (await page.pause()) return { ...position, seq };
  }

  /** Shows a retried task once, in its current state. */
  function addRetried(state: ClusterState, id: TaskId): void {
    const unfinished = state.tasks.get(id);
    if (unfinished !== undefined) {
      if (unfinished.queuedSeq > position.queuedSeq) page.addOnce(unfinished);
      else page.checked += 1;
    } else {
      const now = findFinished(state.finished, id, lookup);
      if (now !== null && newest && now.status.finishedSeq > position.finishedSeq)
        page.addOnce(now);
      else page.checked += 1;
    }
  }
}

/** The forms in which each word can appear in a record: plain, or JSON-escaped. */
const toSearchTerms = (text: string | null): Buffer[][] =>
  listStoredWords(text ?? '').map((word) =>
    [word, JSON.stringify(word).slice(1, -1)].map((form) => Buffer.from(form)),
  );

/**
 * `a:<seq>:<queuedSeq>`: unfinished tasks after `seq`, where 0 means all. `queuedSeq` is the
 * state's counter from when the list began. A task that was retried later has a higher `queuedSeq`,
 * and is not found among the unfinished tasks.
 */
interface UnfinishedCursor {
  readonly part: 'unfinished';
  readonly seq: number;
  readonly queuedSeq: number;
}
/**
 * `f:<seq>:<queuedSeq>:<finishedSeq>`: finished tasks after `seq`, where 0 means all. `finishedSeq`
 * is the state's counter from when this part of the list began.
 */
interface FinishedCursor {
  readonly part: 'finished';
  readonly seq: number;
  readonly queuedSeq: number;
  readonly finishedSeq: number;
}
type ListCursor = UnfinishedCursor | FinishedCursor;

const formatListCursor = (position: ListCursor): string =>
  position.part === 'unfinished'
    ? `a:${position.seq}:${position.queuedSeq}`
    : `f:${position.seq}:${position.queuedSeq}:${position.finishedSeq}`;

function parseListCursor(cursor: string | null, last: number): ListCursor {
  if (cursor === null) return { part: 'unfinished', seq: 0, queuedSeq: last };

  const [part, ...numbers] = cursor.split(':');
  const [seq = Number.NaN, queuedSeq = Number.NaN, finishedSeq = Number.NaN] = numbers.map(
    (text) => (/^\d{1,16}$/.test(text) ? Number(text) : Number.NaN),
  );

  if (part === 'a' && numbers.length === 2 && [seq, queuedSeq].every(Number.isSafeInteger))
    return { part: 'unfinished', seq, queuedSeq };
  if (
    part === 'f' &&
    numbers.length === 3 &&
    [seq, queuedSeq, finishedSeq].every(Number.isSafeInteger)
  )
    return { part: 'finished', seq, queuedSeq, finishedSeq };

  throw invalidCursor(cursor);
}

const expandedBytes = (task: Task): number =>
  payloadsOf(task).reduce((bytes, { length, storedBytes }) => bytes + length + storedBytes, 0);
