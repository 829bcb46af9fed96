/*
 * The views of workflows and their members, and the results that a task gets from its dependencies.
 *
 * A workflow is stored as a task of its own, and the tasks in it are its *members*. An *array* is a
 * workflow whose members, called *elements*, are made from one template. Elements become tasks
 * gradually, and are *unexpanded* until then.
 */

import { toWallTime } from '../../../model/dates.ts';
import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import {
  type AttemptResult,
  type Dependency,
  type FullSpec,
  handlerOf,
  NO_RESULT,
  type Task,
  type TaskSpec,
  type WorkflowSpec,
} from '../../../model/task.ts';
import { eraseErrors } from '../../../model/tasks/erased-errors.ts';
import type { ClusterTime } from '../../../model/time.ts';
import {
  conditionOf,
  dependencyId,
  getCause,
  getEnding,
  getMemberState,
  getTally,
  type MemberState,
  memberId,
  wantsResult,
  workflowOf,
  workflowSize,
} from '../../../model/workflow.ts';
import type { ClusterState } from '../../state/state.ts';
import { type FinishedReader, findRemains } from '../../state/tasks/finished.ts';
import { readTexts } from '../../state/tasks/inputs-on-disk.ts';

/** Reads the state for one response. A Reader caches packs, so do not use it after an await. */
export interface Reader extends FinishedReader {
  readonly state: ClusterState;
}

const toDate = ({ clockSegments }: ClusterState, at: ClusterTime | null | undefined) =>
  at == null ? null : toWallTime(clockSegments, at);

export const dependencyView = (dependency: Dependency) => ({
  id: dependencyId(dependency) as string,
  on: conditionOf(dependency),
  ...(wantsResult(dependency) ? null : { results: false }),
});

/** How many members of each workflow are on nodes. PERF: O(tasks on nodes). */
export function countActiveMembers({ nodes, graph }: ClusterState): Map<TaskId, number> {
  const counts = new Map<TaskId, number>();
  const add = (id: TaskId | undefined): void => {
    if (id === undefined) return;
    // An array counts as one active member of its workflow, however many of its elements run.
    if (!counts.has(id)) add(graph.nodes.get(id)?.parent?.record.id);
    counts.set(id, (counts.get(id) ?? 0) + 1);
  };
  for (const { assigned } of nodes.values()) {
    for (const task of assigned.values()) add(task.own.links?.parent);
  }
  return counts;
}

/** The graph counts the members of an unfinished workflow. A finished task has its own counts. */
export const findTally = ({ graph }: ClusterState, workflow: Task) =>
  graph.workflows.get(workflow.id)?.record ?? getTally(workflow);

/**
 * The WorkflowView (src/protocol) of a task that stands for a workflow. `active` is the result of
 * `countActiveMembers`.
 */
export function workflowView(state: ClusterState, task: Task, active: ReadonlyMap<TaskId, number>) {
  const { id } = task;
  const { links, labels } = readTexts(state, task).own;
  const { scheduleId, startedBy, submittedBy } = task.options;

  const workflow = workflowOf(task) as WorkflowSpec;
  const tally = findTally(state, task);
  const { succeeded, failed, cancelled, skipped, notRetried, causedBy } = tally;
  const size = workflowSize(workflow);
  const running = active.get(id) ?? 0;
  const pending = size - running - succeeded - failed - cancelled - skipped;

  return {
    id,
    state:
      task.status.state === 'pending' && pending < size ? ('running' as const) : task.status.state,
    parent: links?.parent ?? null,
    ...(links?.owner && { parentId: links.owner }),
    size,
    counts: { pending, running, succeeded, failed, cancelled, skipped },
    array: workflow.array ?? null,
    allowedFailures: tally.allowed,
    failFast: workflow.failFast === true,
    uniqueKey: task.own.unique?.key ?? null,
    dependsOn: (links?.dependsOn ?? []).map(dependencyView),
    queue: queueOf(task),
    labels,
    cancelRequested: task.status.cancelRequested,
    causedBy,
    error: task.status.result?.error ?? null,
    notRetried,
    ...(scheduleId !== '' && { scheduleId }),
    ...(startedBy !== '' && { startedBy }),
    submittedBy,
    submittedAt: toDate(state, task.submitted.at) as number,
    ...(task.status.retriedAt > 0 && { retriedAt: toDate(state, task.status.retriedAt) as number }),
    finishedAt: toDate(state, task.status.finishedAt),
  };
}

/** The unfinished or finished task, or what is kept of it after its deletion, or null. */
export const findTaskOrRemains = (reader: Reader, id: TaskId): Task | null =>
  reader.state.tasks.get(id) ?? findRemains(reader, id);

/** Returns null if the member was purged, even if another task has its id now. */
function findMember(reader: Reader, parent: Task, id: TaskId): Task | null {
  const task = findTaskOrRemains(reader, id);
  if (task === null || task.own.links?.parent !== parent.id) return null;
  const isOfEarlierWorkflow = task.submitted.revision < parent.submitted.revision;
  return isOfEarlierWorkflow ? null : task;
}

/** The members from `from` on, with null for those that are not stored. */
export function* listMembers(reader: Reader, parent: Task, from: number) {
  const workflow = workflowOf(parent) as WorkflowSpec;
  for (let index = from; index < workflowSize(workflow); index++) {
    const id = memberId(parent.id, workflow, index);
    yield { index, id, task: findMember(reader, parent, id) };
  }
}

const MAX_ERROR_CHARS = 200;

/** The WorkflowTask (src/protocol) of a member. */
export function memberView(state: ClusterState, id: TaskId, task: Task | null) {
  const isUnexpanded = task === null && state.graph.findReservation(id) !== null;
  // Until the cluster has the rule `erasedErrors`, a deleted member is stored with its errors.
  const status = task?.status.isErased ? eraseErrors(task) : task?.status;
  // Attempts from before a manual retry are ignored.
  const last = task?.status.attempts.findLast(
    (attempt) => attempt.assignedAt >= task.status.retriedAt,
  );
  return {
    id,
    state: isUnexpanded ? ('pending' as const) : (task?.status.state ?? null),
    skipped: task?.status.state === 'cancelled' && getEnding(task).outcome === 'skipped',
    allowed: task?.status.state === 'failed' && getEnding(task).isAllowed,
    joined: task?.own.links?.joined ?? null,
    isArray: task?.options.kind === 'workflow',
    queue: task && queueOf(task),
    handler: task && handlerOf(workflowOf(task)?.uses[0]?.run ?? task.run),
    dependsOn: (task?.own.links?.dependsOn ?? []).map(dependencyView),
    causedBy: task && getCause(task),
    error: status?.result?.error?.slice(0, MAX_ERROR_CHARS) ?? null,
    attempt: task?.status.attempt ?? 0,
    nodeId: task?.status.nodeId ?? null,
    startedAt: toDate(state, last?.startedAt ?? last?.assignedAt),
    finishedAt: toDate(state, task?.status.finishedAt),
  };
}

/**
 * The state under which a member is counted. An array counts as running once an element has
 * started, although the array's own task stays pending. `view` is the member's memberView.
 */
export function getCountedState(
  state: ClusterState,
  task: Task | null,
  view: ReturnType<typeof memberView>,
  active: ReadonlyMap<TaskId, number>,
): MemberState {
  const isRunning =
    task !== null && view.isArray && workflowView(state, task, active).state === 'running';
  return isRunning ? 'running' : getMemberState(view);
}

/** The links with the dependencies of an unfinished task. An element has those of its array. */
const getSourceLinks = ({ tasks }: ClusterState, { own: { links } }: TaskSpec) =>
  links?.isElement === true ? tasks.get(links.parent as TaskId)?.own.links : links;

const getSources = (state: ClusterState, spec: TaskSpec): readonly Dependency[] =>
  getSourceLinks(state, spec)?.dependsOn ?? [];

/** Whether an unfinished task was retried after one of its dependencies had been removed. */
export const lacksDependency = (state: ClusterState, spec: TaskSpec): boolean =>
  getSourceLinks(state, spec)?.skipsDependencies === true;

/** The most links of a span. Each may need a disk read, and OpenTelemetry's SDK keeps only 128. */
const MAX_LINKS = 32;

/**
 * The trace contexts of a task's dependencies, to which the span of its attempt will link. Returns
 * undefined if the task has no dependencies, or is not traced.
 */
export function getDependencyTraces(reader: Reader, spec: FullSpec) {
  const sources = getSources(reader.state, spec);
  if (sources.length === 0 || spec.own.headers['traceparent'] === undefined) return undefined;
  const traceparents = sources
    .slice(0, MAX_LINKS)
    .flatMap((source) => findTaskOrRemains(reader, dependencyId(source)) ?? [])
    .flatMap((task) => readTexts(reader.state, task).own.headers['traceparent'] ?? []);
  return { count: sources.length, traceparents };
}

export const hasResults = (state: ClusterState, spec: TaskSpec): boolean =>
  getSources(state, spec).some(wantsResult);

/**
 * Yields the DependencyResults (src/protocol) of a task. A workflow or array stands for its
 * members. Each result comes with its position: `[2, 5]` is member 5 of dependency 2. `from` is
 * the position at which to begin, so that a caller can continue with the next page.
 */
export function* listResults(reader: Reader, spec: Task, from: number[]) {
  const [first = 0, ...withinFirst] = from;
  const sources = getSources(reader.state, spec);
  for (let index = first; index < sources.length; index++) {
    const source = sources[index] as Dependency;
    if (!wantsResult(source)) continue;

    const id = dependencyId(source);
    const innerFrom = index === first ? withinFirst : [];
    const found = findTaskOrRemains(reader, id);
    // If the dependency is gone, a later task may have reused its id.
    const isReused = found !== null && found.submitted.revision > spec.submitted.revision;
    yield* resultsOf(reader, id, isReused ? null : found, [index], innerFrom);
  }
}

function* resultsOf(
  reader: Reader,
  id: TaskId,
  task: Task | null,
  position: number[],
  from: number[],
): Generator<{ position: number[]; result: ReturnType<typeof resultView> }> {
  if (task?.options.kind !== 'workflow') {
    yield { position, result: resultView(id, task) };
    return;
  }

  const [first = 0, ...withinFirst] = from;
  for (const member of listMembers(reader, task, first)) {
    const innerFrom = member.index === first ? withinFirst : [];
    yield* resultsOf(reader, member.id, member.task, [...position, member.index], innerFrom);
  }
}

export function resultView(id: TaskId, task: Task | null) {
  const finalResult = task?.status.finishedAt == null ? null : task.status.result;
  const result: AttemptResult = finalResult ?? NO_RESULT;
  const { value, payload, dateRuns, exitCode, output, error } = result;
  return {
    id,
    state: task?.status.state ?? null,
    value,
    ...(payload && { payload }),
    ...(dateRuns && { dateRuns }),
    exitCode,
    output,
    error,
  };
}
