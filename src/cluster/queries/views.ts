/*
 * Copies of tasks and nodes for the API, which do not change with the state. They have the shapes
 * of TaskView, NodeView and Assignment in src/protocol, which this folder may not import. A test
 * compares the shapes.
 */

import type { TaskId } from '../../model/ids.ts';
import { NODE_SPEC, type Node } from '../../model/node.ts';
import { type PendingReason, queueOf } from '../../model/queue.ts';
import { findUndoHolder, getUndoState, type UndoState } from '../../model/steps/undo.ts';
import {
  type Attempt,
  type AttemptResult,
  type DeviceCounts,
  type FullSpec,
  type FullTask,
  NEW_STATUS,
  NO_DEVICES,
  NO_HEADERS,
  NO_INPUT,
  NO_SECRETS,
  omitTimeOptions,
  type Resources,
  RUN_OPTIONS,
  type Run,
  type RunOptions,
  revisionOf,
  TASK_OPTIONS,
  type Task,
  type TaskHeaders,
  type TaskSpec,
  type TaskSpecOptions,
  type TimeOption,
  type WorkflowRun,
} from '../../model/task.ts';
import { attemptLimit, followsRetryAfter, isStuck } from '../../model/tasks/attempts.ts';
import type { TaskKind } from '../../model/tasks/kind.ts';
import { type PayloadReader, readValue, type SerializedValue } from '../../model/tasks/payload.ts';
import type { Preemptor } from '../../model/tasks/preemption.ts';
import {
  OWN_TASK_OPTIONS,
  optionsOf,
  SHARED_TASK_OPTIONS,
  withOptions,
} from '../../model/tasks/spec.ts';
import type { ClusterTime } from '../../model/time.ts';
import { invariant } from '../../model/util/invariant.ts';
import { fromTemplate, getArrayIndex, getCause, workflowOf } from '../../model/workflow.ts';
import { copyFields, pickFields } from '../codec/fields.ts';
import { isDegraded, isSlowed } from '../state/nodes/failure-rates.ts';
import { sumKept } from '../state/nodes/placement.ts';
import type { ClusterState, NodeEntry, RecordLookup } from '../state/state.ts';
import { findFinished } from '../state/tasks/finished.ts';
import { countPrefetched } from './tasks/prefetch.ts';
import { dependencyView } from './workflows/workflows.ts';

/**
 * The unfinished or finished task with this id, or null. The caller may keep the result: an
 * unfinished task is added to `readByRequests`, so that its status is not freed when it finishes.
 */
export function findTask(state: ClusterState, id: TaskId, lookup: RecordLookup): Task | null {
  const task = state.tasks.get(id);
  if (task === undefined) return findFinished(state.finished, id, lookup);
  state.tasks.readByRequests.add(task);
  return task;
}

/** A handler's input is passed on in serialized form as `payload`, so `input` is always null. */
function runView({ run, input }: FullSpec, readPayload: PayloadReader): Run | WorkflowRun {
  if (run.type !== 'handler') return run;
  const { type, name } = run;
  return input === NO_INPUT
    ? { type, name, input: null }
    : { type, name, input: null, payload: readValue(input, readPayload) };
}

export function resultView(
  result: AttemptResult,
  readPayload: PayloadReader,
): AttemptResult<SerializedValue> {
  if (result.payload === undefined) return result as AttemptResult<never>;

  const view = { ...result, payload: readValue(result.payload, readPayload) };
  // Only handlers get dates. Clients get their text.
  if (view.dateRuns !== undefined) delete view.dateRuns;
  return view;
}

/** VIEW_FIELDS has the fields of a status that a view copies: all but those named here. */
const {
  finishedSeq: _,
  original: _original,
  inheritsSeq: _inheritsSeq,
  postponedSeq: _postponedSeq,
  groupSeq: _groupSeq,
  begunPlace: _begunPlace,
  inProgress: _inProgress,
  closing: _closing,
  creator: _creator,
  undoReason: _undoReason,
  logs: _logs,
  debouncedSince: _debouncedSince,
  revision: _revision,
  attempts: _attempts,
  result: _result,
  history: _history,
  generation: _generation,
  isErased: _isErased,
  rolledBackBy: _rolledBackBy,
  isBeingDeleted: _isBeingDeleted,
  suspension: _suspension,
  preemption: _preemption,
  prefetch: _prefetch,
  prefetchCancel: _prefetchCancel,
  ...VIEW_FIELDS
} = NEW_STATUS;
type StatusView = Readonly<typeof VIEW_FIELDS>;

export interface TaskSnapshot extends TaskSpecOptions, StatusView, LinksView {
  id: string;
  kind: TaskKind;
  run: Run | WorkflowRun;
  /** Only an instance has it. */
  serviceId?: string;
  /** Only a run of a schedule has it. */
  scheduleId?: string;
  /** Only a run that was started by hand has it. */
  startedBy?: string;
  /** Only a task that is being undone, is undone or should be undone has it. */
  undo?: UndoState;
  /** Only a task whose outstanding undoing waits for a decision has it. */
  undoHeldBy?: TaskId;
  /** Only a job that was preempted has it. */
  preemption?: { by: Preemptor | null; epoch: number; count: number };
  /**
   * The sum of the clock's corrections that the task's times include, or absent if that is 0.
   * `taskWithDates` needs it to convert those times to dates, and then removes it.
   */
  correctedMs?: number;
  /** Set by the API, because it depends on more than the task. */
  pendingReason: PendingReason | null;
  attempts: Attempt[];
  result: AttemptResult<SerializedValue> | null;
  submittedAt: ClusterTime;
  revision: number;
  submittedRevision: number;
}

/**
 * The fields that every view has, in their order. PERF: a list makes thousands of views, and copying
 * this object and then filling it in is six times as fast as building each view from spreads.
 */
const BLANK_VIEW = {
  id: '',
  kind: null,
  run: null,
  pendingReason: null,
  ...TASK_OPTIONS,
  ...VIEW_FIELDS,
  result: null,
  attempts: null,
  submittedAt: 0,
  revision: 0,
  submittedRevision: 0,
};

export function taskView(task: FullTask, readPayload: PayloadReader): TaskSnapshot {
  const { status, submitted } = task;
  const view = { ...BLANK_VIEW } as unknown as {
    -readonly [Name in keyof TaskSnapshot]: TaskSnapshot[Name];
  };
  copyFields<Partial<TaskSpecOptions>>(SHARED_TASK_OPTIONS, task.options, view);
  copyFields<Partial<TaskSpecOptions>>(OWN_TASK_OPTIONS, task.own, view);
  copyFields<StatusView>(VIEW_FIELDS, status, view);

  view.id = task.id;
  view.kind = task.options.kind;
  view.run = runView(task, readPayload);
  view.queue = queueOf(task);
  view.stuckAt = isStuck(task) ? status.stuckAt : 0;
  view.result = status.result && resultView(status.result, readPayload);
  view.attempts = [...status.attempts];
  view.submittedAt = submitted.at;
  view.revision = revisionOf(task);
  view.submittedRevision = submitted.revision;

  if (task.options.correctedMs !== 0) view.correctedMs = task.options.correctedMs;
  if (task.options.serviceId !== null) view.serviceId = task.options.serviceId;
  if (task.status.preemption !== null) {
    const { by, epoch, count } = task.status.preemption;
    view.preemption = { by, epoch, count };
  }
  const undo = getUndoState(task);
  if (undo !== null) view.undo = undo;
  const undoHeldBy = findUndoHolder(task);
  if (undoHeldBy !== undefined) view.undoHeldBy = undoHeldBy;
  if (task.options.scheduleId !== '') view.scheduleId = task.options.scheduleId;
  if (task.options.startedBy !== '') view.startedBy = task.options.startedBy;
  return task.own.links === null ? view : Object.assign(view, linksView(task, getCause(task)));
}

/** What error groups need of a task. PERF: most of the cost of a whole view is in its options. */
export const failureView = (task: FullTask, readPayload: PayloadReader) =>
  ({
    id: task.id,
    kind: task.options.kind,
    run: runView(task, readPayload),
    queue: queueOf(task),
    labels: task.own.labels,
    group: task.own.group,
    nodeId: task.status.nodeId,
    result: task.status.result && resultView(task.status.result, readPayload),
    attempts: [...task.status.attempts],
    submittedAt: task.submitted.at,
    finishedAt: task.status.finishedAt,
  }) satisfies Partial<TaskSnapshot>;
export type FailureView = ReturnType<typeof failureView>;

/** A task's relations to other tasks. A field is absent if the task has no such relation. */
interface LinksView {
  dependsOn?: ReturnType<typeof dependencyView>[];
  workflowId?: string;
  arrayIndex?: number;
  /** For a child, and for a workflow of children: the task whose handler has started them. */
  parentId?: string;
  /** The task that has caused this task to end. */
  causedBy?: string;
  /** The holder of this task's unique key, whose outcome this task shares. */
  joined?: string;
}

function linksView(spec: TaskSpec, causedBy: TaskId | null): LinksView {
  const { links } = spec.own;
  const view: LinksView = {};
  if (links?.dependsOn.length) view.dependsOn = links.dependsOn.map(dependencyView);
  if (links?.parent !== undefined) view.workflowId = links.parent;
  if (links?.isElement) view.arrayIndex = getArrayIndex(spec) as number;
  const parentId = links?.owner ?? links?.ancestors?.at(-1);
  if (parentId !== undefined) view.parentId = parentId;
  if (causedBy !== null) view.causedBy = causedBy;
  if (links?.joined) view.joined = links.joined;
  return view;
}

/** The task of a schedule, without id and dates. For an array, that is its template. */
export function scheduledTaskView(
  task: FullSpec,
  readPayload: PayloadReader,
): { run: Run | WorkflowRun } & Omit<TaskSpecOptions, TimeOption> {
  const { template, array } = workflowOf(task) ?? {};
  const spec =
    template === undefined
      ? task
      : withOptions(fromTemplate(template), {
          unique: task.own.unique,
          allowFailure: task.options.allowFailure,
        });
  return {
    ...linksView(task, null),
    ...(array && { array }),
    run: runView(spec, readPayload),
    ...omitTimeOptions(pickFields<TaskSpecOptions>(TASK_OPTIONS, optionsOf(spec))),
    queue: queueOf(spec),
  };
}

export interface NodeSnapshot
  extends Omit<
    Node,
    | 'queues'
    | 'draining'
    | 'failureRates'
    | 'recoveries'
    | 'crashes'
    | 'volumes'
    | 'setAsideCopies'
    | 'instance'
  > {
  /**
   * `slowed` and `degraded` list the kinds of work that fail on this node
   * (state/nodes/failure-rates.ts).
   */
  slowed: string[];
  degraded: string[];
  stuckTasks: number;
  used: Resources;
  /** How many assigned tasks are waiting on the node for a free slot. */
  prefetched?: number;
  /** The resources that are reserved for replicas of services, but are not in use. */
  kept?: Resources;
  usedDevices: DeviceCounts;
  tasks: number;
}

export function nodeView(node: NodeEntry): NodeSnapshot {
  const {
    volumes: _,
    setAsideCopies: _copies,
    instance: _instance,
    ...spec
  } = pickFields(NODE_SPEC, node);
  const prefetched = countPrefetched(node);
  return {
    id: node.id,
    state: node.state,
    ...spec,
    used: { ...node.used, slots: node.used.slots - prefetched },
    ...(prefetched > 0 && { prefetched }),
    ...(node.kept && {
      kept: {
        cpuMillis: sumKept(node, 'cpuMillis', 'room', null),
        memoryMiB: sumKept(node, 'memoryMiB', 'room', null),
        slots: sumKept(node, 'slots', 'room', null),
      },
    }),
    usedDevices: Object.fromEntries(node.usedDevices),
    tasks: node.assigned.size,
    stuckTasks: [...node.assigned.values()].filter(isStuck).length,
    slowed: node.failureRates.filter(isSlowed).map(({ work }) => work),
    degraded: node.failureRates.filter(isDegraded).map(({ work }) => work),
    drainDeadline: node.drainDeadline,
    incarnation: node.incarnation,
    session: node.session,
    registeredAt: node.registeredAt,
    updatedAt: node.updatedAt,
    revision: node.revision,
  };
}

export interface AssignmentView extends RunOptions {
  readonly taskId: TaskId;
  readonly epoch: number;
  readonly attempt: number;
  readonly run: Run;
  readonly resources?: Resources;
  readonly devices?: DeviceCounts;
  readonly secrets?: readonly string[];
  readonly headers?: TaskHeaders;
  readonly leaseDuration?: number;
  readonly maxStepAttempts?: number;
  readonly followsRetryAfter?: boolean;
}

/** What a worker needs to run the current attempt. The task must be assigned or running. */
export function toAssignment(task: FullTask, readPayload: PayloadReader): AssignmentView {
  invariant(task.run.type !== 'workflow', 'a workflow is never assigned', task.id);
  const assignment = {
    taskId: task.id,
    epoch: task.status.epoch,
    attempt: task.status.attempt,
    run: runView(task, readPayload) as Run,
    ...pickFields<RunOptions>(RUN_OPTIONS, task.options),
  };

  assignment.maxAttempts = attemptLimit(task);
  // A lost attempt raises `maxAttempts`, which must not give the task's steps another try.
  if (assignment.maxAttempts > task.options.maxAttempts && task.run.type === 'handler')
    Object.assign(assignment, { maxStepAttempts: task.options.maxAttempts });
  if (assignment.attempt > 1 && followsRetryAfter(task))
    Object.assign(assignment, { followsRetryAfter: true });

  const { resources, devices, secrets, exclusive, leaseDuration } = task.options;
  const { headers } = task.own;
  // Handlers share one process, so they cannot be limited separately.
  const limited =
    task.run.type !== 'handler' && (resources.cpuMillis > 0 || resources.memoryMiB > 0);
  const hasOptionalFields =
    limited ||
    exclusive ||
    devices !== NO_DEVICES ||
    secrets !== NO_SECRETS ||
    headers !== NO_HEADERS;
  // PERF: most assignments have none of these fields, and need not be copied.
  if (!hasOptionalFields) return assignment;

  return {
    ...assignment,
    ...(limited ? { resources } : null),
    ...(devices === NO_DEVICES ? null : { devices }),
    ...(secrets === NO_SECRETS ? null : { secrets }),
    ...(headers === NO_HEADERS ? null : { headers }),
    ...(exclusive ? { leaseDuration } : null),
  };
}
