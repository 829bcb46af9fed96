/**
 * Summarizes a workflow as a graph that is small enough to draw. The workflow's tasks (its members)
 * are collapsed into stages. For example, 500 parallel `resize` tasks become a single stage.
 *
 * The `owner` is the task that stands for the workflow. A member's task is null if it no longer
 * exists, as after a purge.
 */

import { findRunBeforeRetry } from '../../../../cluster/queries/workflows/runs.ts';
import { collapse } from '../../../../cluster/queries/workflows/stages.ts';
import {
  countActiveMembers,
  getCountedState,
  listMembers,
  memberView,
  type Reader,
  workflowView,
} from '../../../../cluster/queries/workflows/workflows.ts';
import { isRetrying } from '../../../../cluster/state/queues/retrying.ts';
import { toWallTime } from '../../../../model/dates.ts';
import type { TaskId } from '../../../../model/ids.ts';
import type { PendingReason } from '../../../../model/queue.ts';
import type { Condition, Task, WorkflowSpec } from '../../../../model/task.ts';
import {
  getGraphMaxAge,
  type MemberState,
  workflowOf,
  workflowSize,
} from '../../../../model/workflow.ts';
import type { WorkflowGraph, WorkflowStage } from '../../../../protocol/schemas/workflows.ts';
import type { Clock } from '../../../../shared/clock.ts';
import { type ListSource, TIME_SLICE_MS } from '../tasks/list.ts';

const MAX_CACHED_GRAPHS = 16;
/** The first elements of an array start first, so its start time is taken from only this many. */
const FIRST_ELEMENTS = 8;

const NO_COUNTS: Readonly<Record<MemberState, number>> = {
  pending: 0,
  running: 0,
  succeeded: 0,
  failed: 0,
  cancelled: 0,
  skipped: 0,
  purged: 0,
};

/** For each workflow or array, how many of its members are on nodes. */
type ActiveCounts = ReadonlyMap<TaskId, number>;

export interface ComputedGraph {
  readonly graph: WorkflowGraph;
  /** For each member, the index of its stage. Empty for an array, which is one stage. */
  readonly stageIndexes: readonly number[];
}

/** A member of a workflow, described as if it were a whole stage. */
interface Member extends Omit<WorkflowStage, 'lastId' | 'readyAt'> {
  /** The name of its handler, program or image. */
  readonly kind: string;
  /** The state that the member counts as in a collapsed stage, where an array is one task. */
  readonly state: MemberState;
  /** When the member was submitted or retried. */
  readonly queuedAt: number | null;
}

interface GraphSource extends Pick<ListSource, 'yieldLoop'> {
  readonly clock: Clock;
  readonly createReader: () => Reader;
  readonly getPendingReason: (task: Task | null) => PendingReason | null;
  /** The date of the cluster. */
  readonly now: () => number;
}

/** Computes the graphs of workflows. That reads every member, so callers share a recent result. */
export class WorkflowGraphs {
  readonly #source: GraphSource;
  /** Oldest first. */
  readonly #cache = new Map<string, { atMs: number; result: Promise<ComputedGraph> }>();

  constructor(source: GraphSource) {
    this.#source = source;
  }

  /** The graph may be cached, but never from before the workflow finished or was retried. */
  get(owner: Task): Promise<ComputedGraph> {
    const workflow = workflowOf(owner) as WorkflowSpec;
    const maxAgeMs = workflow.array === undefined ? getGraphMaxAge(workflowSize(workflow)) : 0;
    if (maxAgeMs === 0) return this.#compute(owner);

    // These numbers change when the workflow is submitted anew, is retried, or finishes.
    const key = [
      owner.id,
      owner.submitted.revision,
      owner.queuedSeq,
      owner.status.finishedSeq,
    ].join();
    const atMs = this.#source.clock.nowMs();
    const cached = this.#cache.get(key);
    if (cached !== undefined && atMs - cached.atMs < maxAgeMs) return cached.result;

    const result = this.#compute(owner);
    result.catch(() => this.#cache.delete(key));
    // Deleting the key first moves it to the end of the map's order.
    this.#cache.delete(key);
    this.#cache.set(key, { atMs, result });
    const [oldest = ''] = this.#cache.keys();
    if (this.#cache.size > MAX_CACHED_GRAPHS) this.#cache.delete(oldest);
    return result;
  }

  async #compute(owner: Task): Promise<ComputedGraph> {
    const { createReader, now, yieldLoop } = this.#source;
    const at = now();
    const isArray = workflowOf(owner)?.array !== undefined;
    const activeCounts = countActiveMembers(createReader().state);
    const members = isArray
      ? [readMember(createReader(), owner.id, owner, activeCounts)]
      : await this.#readMembers(owner, activeCounts);

    const indexes = new Map(members.map(({ id }, index) => [id, index]));
    const nodes = members.map(({ kind, dependsOn }) => ({
      kind,
      dependencies: dependsOn.flatMap(({ id }) => indexes.get(id) ?? []),
    }));
    await yieldLoop();
    const stageIndexes = collapse(nodes);
    await yieldLoop();

    const stages = toStages(members, indexes, stageIndexes);
    return { graph: { stages, at }, stageIndexes: isArray ? [] : stageIndexes };
  }

  async #readMembers(owner: Task, activeCounts: ActiveCounts): Promise<Member[]> {
    const { clock, createReader, getPendingReason, yieldLoop } = this.#source;
    const size = workflowSize(workflowOf(owner) as WorkflowSpec);
    const members: Member[] = [];
    while (members.length < size) {
      if (members.length > 0) await yieldLoop();
      const reader = createReader();
      const deadline = clock.nowMs() + TIME_SLICE_MS;
      for (const { id, task } of listMembers(reader, owner, members.length)) {
        const member = readMember(reader, id, task, activeCounts);
        const pendingReason = getPendingReason(task);
        if (pendingReason !== null) member.pendingReason = pendingReason;
        if (isRetrying(reader.state, id)) member.retrying = true;
        members.push(member);
        if (clock.nowMs() > deadline) break;
      }
    }
    return members;
  }
}

function readMember(
  reader: Reader,
  id: TaskId,
  task: Task | null,
  activeCounts: ActiveCounts,
): Member {
  const view = memberView(reader.state, id, task);
  const state = getCountedState(reader.state, task, view, activeCounts);
  const beforeRetry = findRunBeforeRetry(reader, task);
  const queuedAt =
    task &&
    toWallTime(reader.state.clockSegments, Math.max(task.submitted.at, task.status.retriedAt));

  const member: Member = {
    id,
    type: 'task',
    kind: view.handler ?? getProgram(task),
    handler: view.handler,
    state,
    size: 1,
    counts: { ...NO_COUNTS, [state]: 1 },
    dependsOn: view.dependsOn,
    // `causedBy` is set for a member that ended only because of another task.
    failedTask: state === 'failed' && view.causedBy === null && !view.allowed ? id : null,
    notRun: Number(state === 'failed' && view.causedBy !== null),
    queuedAt,
    startedAt: state === 'pending' || view.causedBy !== null ? null : view.startedAt,
    finishedAt: view.finishedAt,
    ...(beforeRetry && { beforeRetry }),
  };
  if (task === null || !view.isArray) return member;

  const array = workflowView(reader.state, task, activeCounts);
  const hasFailed = array.counts.failed > 0 && array.causedBy?.startsWith(`${id}:`) === true;
  return {
    ...member,
    type: 'array',
    kind: `array of ${member.kind}`,
    size: array.size,
    counts: { ...NO_COUNTS, ...array.counts },
    failedTask: hasFailed && !view.allowed ? array.causedBy : null,
    notRun: Number(state === 'failed' && view.causedBy !== null && !hasFailed),
    startedAt: findArrayStart(reader, task),
  };
}

function getProgram(task: Task | null): string {
  const run = task?.run as { argv?: readonly string[]; image?: string } | undefined;
  return run?.argv?.[0] ?? run?.image ?? '';
}

function findArrayStart(reader: Reader, array: Task): number | null {
  const starts: (number | null)[] = [];
  for (const { id, task } of listMembers(reader, array, 0)) {
    starts.push(memberView(reader.state, id, task).startedAt);
    if (starts.length === FIRST_ELEMENTS) break;
  }
  return pickTime(starts, Math.min);
}

/** The earliest or latest of the times that are not null. */
function pickTime(times: readonly (number | null)[], pick: typeof Math.min): number | null {
  let picked: number | null = null;
  for (const time of times) {
    if (time !== null) picked = picked === null ? time : pick(picked, time);
  }
  return picked;
}

interface StagedMember {
  readonly member: Member;
  readonly stageId: string;
}

/** Returns undefined for a task outside the workflow. */
type MemberFinder = (id: string) => StagedMember | undefined;

/** The members that a stage's last retry has left alone would stretch its times over the idle time. */
function selectLatestRun(group: readonly Member[]): readonly Member[] {
  const queuedTimes = group.map(({ queuedAt }) => queuedAt);
  const lastQueuedAt = pickTime(queuedTimes, Math.max) ?? 0;
  return group.filter(({ finishedAt }) => finishedAt === null || finishedAt >= lastQueuedAt);
}

/**
 * When the first of these members became ready, and when the first started. The start of a retried
 * array may be that of an element from before the retry. Finding the retried elements would take a
 * read of each element, so such an array counts as started once it is ready.
 */
function findStartTimes(members: readonly Member[], readyTimes: readonly (number | null)[]) {
  const startTimes = members.map(({ startedAt, queuedAt }, index) =>
    startedAt !== null && startedAt < (queuedAt ?? 0) ? (readyTimes[index] ?? null) : startedAt,
  );
  return { readyAt: pickTime(readyTimes, Math.min), startedAt: pickTime(startTimes, Math.min) };
}

/**
 * Returns the other stages that a stage depends on, and the time at which each of its members
 * became ready to run. That time is null while the member still waits for a dependency.
 */
function followDependencies(group: readonly Member[], ownId: string, find: MemberFinder) {
  const conditions = new Map<string, Condition>();
  const readyTimes: (number | null)[] = [];
  for (const { dependsOn, queuedAt } of group) {
    let readyAt = queuedAt;
    for (const { id, on } of dependsOn) {
      const dependency = find(id);
      if (dependency === undefined) continue;

      // If members depend on a stage under different conditions, `succeeded` is shown.
      const { member, stageId } = dependency;
      if (stageId !== ownId && conditions.get(stageId) !== 'succeeded') conditions.set(stageId, on);

      if (member.state === 'purged' || readyAt === null) continue;
      readyAt = member.finishedAt === null ? null : Math.max(readyAt, member.finishedAt);
    }
    readyTimes.push(readyAt);
  }
  return { conditions, readyTimes };
}

/** Joins the members that have the same stage index. A stage has the id of its first member. */
function toStages(
  members: readonly Member[],
  memberIndexes: ReadonlyMap<string, number>,
  stageIndexes: readonly number[],
): WorkflowStage[] {
  const groups: Member[][] = [];
  for (const [index, stage] of stageIndexes.entries()) {
    groups[stage] ??= [];
    groups[stage].push(members[index] as Member);
  }

  const find: MemberFinder = (id) => {
    const index = memberIndexes.get(id);
    if (index === undefined) return undefined;
    const stageId = groups[stageIndexes[index] as number]?.[0]?.id as string;
    return { member: members[index] as Member, stageId };
  };
  return groups.map((group) => toStage(group, find));
}

function toStage(group: readonly Member[], find: MemberFinder): WorkflowStage {
  const first = group[0] as Member;
  const isGroup = group.length > 1;
  const { conditions } = followDependencies(group, first.id, find);
  const latestRun = selectLatestRun(group);
  const { readyTimes } = followDependencies(latestRun, first.id, find);

  const counts = { ...NO_COUNTS };
  for (const { state } of group) counts[state]++;

  const unfinished = group.filter(({ state }) => state === 'pending' || state === 'running');
  const [pendingReason, ...otherReasons] = new Set(
    unfinished.map((member) => member.pendingReason),
  );
  const areAllRetrying = unfinished.length > 0 && unfinished.every(({ retrying }) => retrying);

  const notRun = group.filter((member) => member.notRun === 1).length;
  const beforeRetry = group.find((member) => member.beforeRetry)?.beforeRetry;
  const endTimes = group.map(({ finishedAt }) => finishedAt);
  return {
    id: first.id,
    lastId: (group.at(-1) as Member).id,
    type: isGroup ? 'group' : first.type,
    handler: group.every(({ handler }) => handler === first.handler) ? first.handler : null,
    size: isGroup ? group.length : first.size,
    counts: isGroup ? counts : first.counts,
    dependsOn: Array.from(conditions, ([id, on]) => ({ id, on })),
    ...(pendingReason && otherReasons.length === 0 && { pendingReason }),
    ...(areAllRetrying && { retrying: true as const }),
    failedTask: group.find(({ failedTask }) => failedTask !== null)?.failedTask ?? null,
    ...(notRun > 0 && { notRun }),
    ...(beforeRetry && { beforeRetry: isGroup ? 'ran' : beforeRetry }),
    ...findStartTimes(latestRun, readyTimes),
    finishedAt: unfinished.length > 0 ? null : pickTime(endTimes, Math.max),
  };
}
