/*
 * Filters and pages for lists of tasks. Most tasks are on disk, in *packs* of several tasks. So a
 * list first tries an index in memory, and skips the packs that cannot match (finished-search.ts).
 */

import { canSee, inScope, type Scope } from '../../../model/access/scope.ts';
import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import { getUndoState, type UndoState } from '../../../model/steps/undo.ts';
import { FINISHED, type FullTask, type Task, type TaskState } from '../../../model/task.ts';
import { isAtMostOnce } from '../../../model/tasks/attempts.ts';
import { formatErrorChain } from '../../../model/tasks/error-text.ts';
import { type KindFilter, matchesKind } from '../../../model/tasks/kind.ts';
import type { Payload, StoredValue } from '../../../model/tasks/payload.ts';
import { foldCase } from '../../../model/text/fold-case.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { countLeading } from '../../../model/util/binary-search.ts';
import type { ClusterState } from '../../state/state.ts';
import { readTexts, type TextReader } from '../../state/tasks/inputs-on-disk.ts';

/** Selects the tasks of a list. A null field matches everything. */
export interface TaskQuery {
  readonly scope: Scope;
  readonly kind: KindFilter;
  readonly serviceId: string | null;
  readonly state: TaskState | null;
  /** Only retrying tasks are wanted. This selects an index, and `matches` does not check it. */
  readonly isRetrying?: boolean;
  /** Leaves out the workflows that hold the children of a handler. */
  readonly omitChildren?: boolean;
  readonly nodeId: string | null;
  readonly handler: string | null;
  readonly queue: string | null;
  readonly group: string | null;
  readonly hasGroup: boolean | null;
  /** A unique key. */
  readonly key: string | null;
  readonly label: { readonly name: string; readonly value: string } | null;
  readonly atMostOnce: boolean | null;
  readonly undo: UndoState | null;
  /** Inclusive bounds on when a task finished or, if it is unfinished, was submitted. */
  readonly sinceMs: ClusterTime;
  readonly untilMs: ClusterTime;
  /** A substring of its id, key, labels, run or result. */
  readonly text: string | null;
  readonly ignoreCase: boolean;
}

/** A query without conditions. It has no scope, so that nobody can forget to add one. */
export const ANY_TASK: Omit<TaskQuery, 'scope'> = {
  kind: 'all',
  serviceId: null,
  state: null,
  nodeId: null,
  handler: null,
  queue: null,
  group: null,
  hasGroup: null,
  key: null,
  label: null,
  atMostOnce: null,
  undo: null,
  sinceMs: 0,
  untilMs: Number.POSITIVE_INFINITY,
  text: null,
  ignoreCase: false,
};

export const getTaskTime = (task: Task): ClusterTime => task.status.finishedAt ?? task.submitted.at;

/**
 * Checks every field of the filter except `text` (see `containsText`). A label is checked last,
 * because only that check needs `read`.
 */
export function matches(filter: TaskQuery, task: Task, read: TextReader): boolean {
  const { state, nodeId, handler, key, label } = filter;
  const { run } = task;
  const { unique } = task.own;
  if (!matchesKind(filter.kind, task.options.kind) || !canSee(filter.scope, task)) return false;
  if (filter.serviceId !== null && task.options.serviceId !== filter.serviceId) return false;
  if (filter.omitChildren && task.own.links?.owner !== undefined) return false;
  if (state !== null && task.status.state !== state) return false;
  if (nodeId !== null && task.status.nodeId !== nodeId) return false;
  if (handler !== null && (run.type !== 'handler' || run.name !== handler)) return false;
  if (filter.queue !== null && queueOf(task) !== filter.queue) return false;
  if (filter.group !== null && task.own.group !== filter.group) return false;
  if (filter.hasGroup !== null && (task.own.group !== '') !== filter.hasGroup) return false;
  if (key !== null && unique?.key !== key) return false;
  if (filter.undo !== null && getUndoState(task) !== filter.undo) return false;
  if (filter.atMostOnce !== null && isAtMostOnce(task) !== filter.atMostOnce) return false;

  const timeMs = getTaskTime(task);
  if (timeMs < filter.sinceMs || timeMs > filter.untilMs) return false;
  if (label === null) return true;
  const { labels } = read(task).own;
  return Object.hasOwn(labels, label.name) && labels[label.name] === label.value;
}

/**
 * Inputs and results are stored without spaces, but shown with them. For a search text that looks
 * like a part of JSON, such as `"userId": 17`, this returns the stored form, `"userId":17`.
 */
export function compactJson(text: string): string {
  if (!text.includes('":')) return text;
  // The text may begin in the middle of a name.
  const [head = ''] = /^[^"]*"(?=:)/.exec(text) ?? [];
  // Keep the quoted strings, and drop the whitespace between them.
  return head + text.slice(head.length).replace(/("(?:[^"\\]|\\.)*"?)|\s+/g, '$1');
}

/** How a text looks inside a string of JSON: `C:\data` is stored as `C:\\data`. */
export const escapeForJson = (text: string): string => JSON.stringify(text).slice(1, -1);

/**
 * Does not search the environment, which may hold secrets that the caller may not read. If you add a
 * text that is not stored in one piece, also teach `TextSearch` about it (finished-search.ts).
 */
export function containsText(
  task: FullTask,
  text: string,
  payloadContains: (payload: Payload, text: string) => boolean,
  ignoreCase = false,
): boolean {
  const { attempts, result, revocation } = task.status;
  const { id, run, input } = task;
  const { unique, labels } = task.own;

  const fold = ignoreCase ? foldCase : (part: string) => part;
  const wanted = fold(text);
  const has = (part: string | null | undefined): boolean =>
    part != null && fold(part).includes(wanted);

  // A value is JSON, and the text may be a part of that JSON or of one of its strings.
  const escaped = escapeForJson(wanted);
  const forms = escaped === wanted ? [wanted] : [wanted, escaped];
  const isInValue = (value: StoredValue | undefined): boolean =>
    value !== undefined &&
    forms.some((form) =>
      typeof value === 'object' ? payloadContains(value, form) : fold(value).includes(form),
    );

  if (has(id) || has(unique?.key) || Object.values(labels).some(has)) return true;
  if (run.type === 'handler' && (has(run.name) || isInValue(input))) return true;
  if (run.type === 'exec' && (has(run.argv.join(' ')) || has(run.cwd))) return true;
  if (
    run.type === 'container' &&
    [run.image, run.entrypoint?.join(' '), run.command?.join(' '), run.cwd].some(has)
  )
    return true;

  const isInError = ({ reason, errors }: (typeof attempts)[number]): boolean =>
    has(reason) || (errors.length > 0 && has(formatErrorChain({ error: reason, errors })));
  if (attempts.some(isInError) || has(revocation?.reason)) return true;
  return result !== null && (has(result.error) || has(result.output) || isInValue(result.payload));
}

/**
 * Lists unfinished tasks from an index in memory, without a scan of the backlog. That is possible
 * for a filter by unique key, by kind, for retrying tasks, or for tasks on nodes. Returns at most
 * `limit` tasks after queuedSeq `from`, in order of submission or, with `newestFirst`, in reverse.
 * Ignores `text`.
 *
 * Returns null if no index covers the filter. The tasks are then listed from the records
 * (src/manager/api/handlers/tasks/list.ts).
 */
export function listFromIndex(
  state: ClusterState,
  filter: TaskQuery,
  from: number,
  limit: number,
  newestFirst = false,
  read: TextReader = (task) => readTexts(state, task),
): Task[] | null {
  const precedes: SeqOrder = newestFirst ? (a, b) => a > b : (a, b) => a < b;
  const page: Task[] = [];
  if (limit <= 0 || (filter.state !== null && FINISHED.has(filter.state))) return page;

  const add = (task: Task): void => {
    const last = page[limit - 1];
    const isBeforePage = !precedes(from, task.queuedSeq);
    const isAfterPage = last !== undefined && !precedes(task.queuedSeq, last.queuedSeq);
    if (isBeforePage || isAfterPage || !matches(filter, task, read)) return;
    insertSorted(page, task, precedes);
    if (page.length > limit) page.pop();
  };

  const isIndexed = visitIndex(state, filter, newestFirst, add);
  return isIndexed ? page : null;
}

/** Visits every unfinished task that may match. Returns false if no index covers the filter. */
function visitIndex(
  state: ClusterState,
  filter: TaskQuery,
  newestFirst: boolean,
  visit: (task: Task) => void,
): boolean {
  if (filter.key !== null) {
    for (const id of state.uniqueKeys.getUnfinished(filter.key, state.queues.classes.values()))
      visit(state.tasks.get(id as TaskId) as Task);
    return true;
  }

  if (filter.kind === 'workflow' || filter.kind === 'instance') {
    const index = filter.kind === 'workflow' ? state.graph.workflows : state.services.instances;
    for (const id of index.keys()) {
      // A failed instance outlives its task.
      const task = state.tasks.get(id);
      if (task !== undefined) visit(task);
    }
    return true;
  }

  // Every unfinished task is in a scheduling class of its queue. Without a matching class, there is
  // nothing to visit.
  const isQueueEmpty =
    filter.queue !== null && !state.queues.byName.get(filter.queue)?.classes.size;
  if (filter.kind === 'job' && isQueueEmpty) return true;
  if (filter.handler !== null && !hasHandler(state, filter)) return true;

  const retrying = filter.isRetrying === true ? findRetryingSets(state, filter) : null;
  if (retrying !== null) {
    for (const tasks of retrying) {
      for (const task of newestFirst ? [...tasks].reverse() : tasks) visit(task);
    }
    return true;
  }

  const wantsTasksOnNodes =
    filter.nodeId !== null || filter.state === 'assigned' || filter.state === 'running';
  if (!wantsTasksOnNodes) return false;
  for (const node of state.nodes.values()) {
    if (filter.nodeId === null || node.id === filter.nodeId) {
      for (const task of node.assigned.values()) visit(task);
    }
  }
  // These attempts have been taken off their nodes, but have not ended yet.
  for (const task of state.revoked) visit(task);
  return true;
}

/** Each page visits all tasks of an index. With more of them, a scan of the records is cheaper. */
const MAX_INDEXED_TASKS = 20_000;

/** The retrying tasks of each queue that the filter allows, or null if they are too many. */
function findRetryingSets({ queues }: ClusterState, { queue, scope }: TaskQuery) {
  const sets = [...queues.byName.values()]
    .filter(
      ({ name, retrying }) =>
        retrying.size > 0 && (queue === null || name === queue) && inScope(scope, name),
    )
    .map(({ retrying }) => retrying);
  return sets.reduce((sum, { size }) => sum + size, 0) <= MAX_INDEXED_TASKS ? sets : null;
}

function hasHandler({ queues }: ClusterState, { handler, scope }: TaskQuery): boolean {
  for (const { run, queue } of queues.classes.values()) {
    if (run.type === 'handler' && run.name === handler && inScope(scope, queue)) return true;
  }
  return false;
}

/** Whether the task with the queuedSeq `a` is listed before the task with `b`. */
type SeqOrder = (a: number, b: number) => boolean;

function insertSorted(page: Task[], task: Task, precedes: SeqOrder): void {
  const index = countLeading(page, ({ queuedSeq }) => precedes(queuedSeq, task.queuedSeq));
  page.splice(index, 0, task);
}
