/*
 * What each entity counts towards the limit of the state: its encoded texts, plus fixed amounts for
 * the objects that hold them. A size depends only on values, so it is the same on all replicas and
 * after a restart. Outcomes depend on sizes, so a changed size would need a new cluster version.
 * Prefer to check a new limit before the command is proposed.
 *
 * Most constants estimate the memory of one object. A *payload* is a large input or result, which
 * is kept on disk. An *array* is a workflow that is *expanded* into tasks from one template.
 */

import type { TaskId } from '../../model/ids.ts';
import type { Node, NodeSpec } from '../../model/node.ts';
import { type Halt, type QueueSettings, queueOf, type RateBucket } from '../../model/queue.ts';
import type { ScheduleSpec } from '../../model/schedule.ts';
import { historyBytes, type OpenWait } from '../../model/steps/stored-history.ts';
import {
  type AttemptLog,
  type AttemptResult,
  type ContainerRun,
  NEW_STATUS,
  OWN_OPTIONS,
  type OwnOptions,
  PLACEMENT_OPTIONS,
  type RetainedKey,
  type SerializedError,
  SHARED_OPTIONS,
  type SharedOptions,
  type StoredRun,
  type Task,
  type TaskLinks,
  type TaskSpec,
  type TaskStatus,
} from '../../model/task.ts';
import { arraySize, fromTemplate, getHandlerInputs } from '../../model/workflow.ts';
import { hasDefaults, packFields } from '../codec/fields.ts';
import { payloadBytes, recordBytes } from '../codec/payload.ts';
import type { SchedulingClass } from './entries.ts';

/**
 * The size of a task without its texts. A task in a backlog takes only about 200 bytes. This is the
 * worst case, in which no other task shares its batch, its pack or the second in which it became
 * due.
 */
export const TASK_BYTES = 480;
export const OWN_OPTIONS_BYTES = 128;
const SHARED_OPTIONS_BYTES = 512;
/** Includes the task's entry among the tasks of its node. */
const STATUS_BYTES = 448;
const ATTEMPT_BYTES = 192;
const HISTORY_BYTES = 320;
const STREAM_BYTES = 96;
/** Includes the wait's entries in the indexes. */
const WAIT_BYTES = 448;
const ERROR_BYTES = 256;
const FRAME_BYTES = 128;
/** A task may be the only one of its priority in its scheduling class. */
const PRIORITY_BYTES = 192;
const DEADLINE_BYTES = 192;
const SCHEDULING_CLASS_BYTES = 1024;
/** The size of a queue, including its settings, except for `groupLimits`. */
export const QUEUE_BYTES = 2048;
export const LANE_BYTES = 384;
const GROUP_BYTES = 512;
/** For each task that a halted group keeps from being purged (queues/ordered-groups.ts). */
const NEED_BYTES = 64;
const SCHEDULE_BYTES = 1280;
const WAITING_RUNS_BYTES = 1024;
export const FAILURE_RATE_BYTES = 512;
const NODE_BYTES = 2048;
/** An entry in an index, such as that of the unique keys. */
const ENTRY_BYTES = 320;
/** The size of a dependency edge, including its target's entry, which other edges may share. */
const EDGE_BYTES = 384;
const WORKFLOW_BYTES = 1024;
/** The overhead of one property of a JSON object and, below, of one item of a JSON array. */
const PROPERTY_BYTES = 160;
const LIST_ITEM_BYTES = 32;
/** What a payload takes in memory. */
const REFERENCE_BYTES = 320;
/**
 * The fixed amounts of a container's task cover this much of its further options. A few short
 * options, such as `capDrop: [ALL]`, therefore add nothing.
 */
const INCLUDED_CONTAINER_OPTIONS_BYTES = 512;

/** The UTF-8 length, but at least 2 bytes a character for non-ASCII text, as V8 may use UTF-16. */
function textBytes(text: string): number {
  const bytes = Buffer.byteLength(text);
  return bytes === text.length ? bytes : Math.max(bytes, 2 * text.length);
}

/** The size of a JSON value. Empty collections count nothing, like absent ones. */
function valueBytes(value: unknown): number {
  if (typeof value === 'string') return textBytes(value);
  if (typeof value !== 'object' || value === null) return 0;
  let bytes = 0;
  if (Array.isArray(value)) {
    for (const item of value) bytes += LIST_ITEM_BYTES + valueBytes(item);
  } else {
    for (const key in value)
      bytes +=
        PROPERTY_BYTES + textBytes(key) + valueBytes((value as Record<string, unknown>)[key]);
  }
  return bytes;
}

/** A handler counts nothing here, because its name is stored once in the scheduling class. */
function runBytes(run: StoredRun): number {
  if (run.type === 'handler' || run.type === 'workflow') return 0;
  if (run.type === 'container') return containerBytes(run);
  // The other options of a program are numbers, flags and short names, such as that of a signal.
  return PROPERTY_BYTES + valueBytes([run.argv, run.env, run.cwd]);
}

/** These fields of a container count in full. */
const MAIN_CONTAINER_FIELDS: readonly (keyof ContainerRun)[] = [
  'image',
  'entrypoint',
  'command',
  'env',
  'cwd',
  'mounts',
  'user',
  'network',
];

function containerBytes(run: ContainerRun): number {
  const mainBytes = PROPERTY_BYTES + valueBytes(MAIN_CONTAINER_FIELDS.map((name) => run[name]));
  return mainBytes + furtherOptionsBytes(run);
}

/** What a container counts for the options outside MAIN_CONTAINER_FIELDS. */
function furtherOptionsBytes(run: ContainerRun): number {
  // The further options are not listed by name, so that a new option cannot be forgotten here.
  let furtherBytes = 0;
  for (const name of Object.keys(run) as (keyof ContainerRun)[]) {
    if (!MAIN_CONTAINER_FIELDS.includes(name)) furtherBytes += valueBytes(run[name]);
  }
  return Math.max(0, furtherBytes - INCLUDED_CONTAINER_OPTIONS_BYTES);
}

/**
 * The size of a short input, of labels or of headers. A text that was dropped from memory has been
 * replaced by a number, which is its size.
 */
export const textSize = (text: string | number | OwnOptions['labels']): number =>
  typeof text === 'number' ? text : valueBytes(text);

/** Smaller texts are not worth a read of the disk. */
const MIN_DROPPABLE_BYTES = 128;
/** One command can read back thousands of packs, so this bounds the memory that it needs. */
const MAX_DROPPABLE_BYTES = 8 << 10;

/**
 * The size of the task's input, labels and headers if they may leave memory (inputs-on-disk.ts), or
 * else 0.
 */
export function droppableBytes({ input, options, own }: TaskSpec): number {
  if (options.kind !== 'job') return 0;
  let bytes = typeof input === 'object' ? 0 : textSize(input);
  if (own !== OWN_OPTIONS) bytes += textSize(own.labels) + textSize(own.headers);
  return bytes >= MIN_DROPPABLE_BYTES && bytes <= MAX_DROPPABLE_BYTES ? bytes : 0;
}

/** `droppableBytes` of all tasks that a spec creates, without the separate inputs of an array. */
export function expandedTextBytes(spec: TaskSpec): number {
  const { array, template, members = [] } = spec.own.links?.workflow ?? {};
  if (array !== undefined && template !== undefined)
    return arraySize(array) * droppableBytes(fromTemplate(template));

  let bytes = droppableBytes(spec);
  for (const member of members) bytes += expandedTextBytes(fromTemplate(member));
  return bytes;
}

/** The size of a new task, without its payload and what it shares with other tasks. */
export function specBytes(spec: TaskSpec): number {
  const { id, run, input, options, own } = spec;
  let bytes = TASK_BYTES + id.length + runBytes(run);
  bytes += typeof input === 'object' ? REFERENCE_BYTES : textSize(input);
  if (options.priority !== 0) bytes += PRIORITY_BYTES;
  if (hasDefaults(OWN_OPTIONS, own)) return bytes;

  bytes += OWN_OPTIONS_BYTES + textSize(own.labels) + textSize(own.headers);
  // The index has the key once more, behind the name of the queue.
  if (own.unique !== null)
    bytes += ENTRY_BYTES + 2 * (textBytes(own.unique.key) + queueOf(spec).length);
  if (own.links !== null) bytes += linksBytes(own.links);
  if (own.startDeadline !== 0 || own.deadline !== 0) bytes += DEADLINE_BYTES;
  return bytes;
}

/** The options that differ from the defaults, as JSON; empty if there are none. */
export function optionsText(options: SharedOptions): string {
  const packed = packFields(SHARED_OPTIONS, options);
  // `packFields` returns 0 if all fields have their defaults.
  return packed === 0 ? '' : JSON.stringify(packed);
}

/** The size of one entry of the OptionPool. */
export function optionsBytes(options: SharedOptions): number {
  const packed = packFields(SHARED_OPTIONS, options);
  return packed === 0
    ? 0
    : SHARED_OPTIONS_BYTES + valueBytes(packed) + textBytes(JSON.stringify(packed));
}

export const classBytes = ({ key, options }: SchedulingClass): number =>
  SCHEDULING_CLASS_BYTES + 2 * textBytes(key) + valueBytes(packFields(PLACEMENT_OPTIONS, options));

/**
 * A schedule or array has its own copy of all options, and keeps its input in memory, in base64.
 */
const templateBytes = (spec: TaskSpec): number =>
  specBytes(spec) +
  optionsBytes(spec.options) +
  textBytes(spec.own.group) +
  Math.ceil((4 * payloadBytes(spec)) / 3);

function linksBytes({ dependsOn, parent, ancestors, workflow }: TaskLinks): number {
  let bytes = ENTRY_BYTES + (parent?.length ?? 0) + dependsOn.length * EDGE_BYTES;
  bytes += valueBytes(dependsOn) + valueBytes(ancestors);
  if (workflow === undefined) return bytes;

  const { uses, names, inputs, matrix, parameters, template, members = [] } = workflow;
  const templates = template === undefined ? members : [template];
  for (const member of templates) bytes += templateBytes(fromTemplate(member));
  return (
    bytes +
    WORKFLOW_BYTES +
    valueBytes([uses, names]) +
    valueBytes(inputs) +
    valueBytes(matrix) +
    valueBytes(parameters)
  );
}

/**
 * The size of what remains of a task that has ended before its dependencies. It is smaller than the
 * task, so finishing a task always frees space.
 */
export const earlyEndBytes = (edges: number): number => ENTRY_BYTES + edges * EDGE_BYTES;

/** The size of an array's last element, with the average of the inputs, or 0 for other tasks. */
export function elementBytes({ id, own }: TaskSpec): number {
  const { template, array } = own.links?.workflow ?? {};
  if (template === undefined) return 0;
  const links = { dependsOn: [], parent: id };
  const last = fromTemplate({ ...template, id: `${id}:${array?.to}` as TaskId, links });
  const inputs = getHandlerInputs(own.links?.workflow);
  return specBytes(last) + Math.ceil(valueBytes(inputs) / (inputs?.length || 1));
}

/**
 * The size of all tasks that a spec creates, before it is submitted, with the options in each
 * record.
 */
export function expandedBytes(spec: TaskSpec): number {
  const { array, template, members = [] } = spec.own.links?.workflow ?? {};
  let bytes = specBytes(spec) + optionsText(spec.options).length;
  if (array !== undefined && template !== undefined)
    bytes +=
      arraySize(array) * (elementBytes(spec) + optionsText(fromTemplate(template).options).length);
  for (const member of members) {
    if (member.links?.workflow !== undefined) bytes += expandedBytes(fromTemplate(member));
  }
  return bytes;
}

/** The average size of the payload that an element of an array gets, or 0. */
export function elementPayloadBytes({ own: { links } }: TaskSpec): number {
  const inputs = getHandlerInputs(links?.workflow) ?? [links?.workflow?.template?.input];
  let bytes = 0;
  for (const input of inputs) bytes += recordBytes(input);
  return Math.ceil(bytes / (inputs.length || 1));
}

/** The size of the payloads of all tasks that a spec creates. */
export function expandedPayloadBytes(spec: TaskSpec): number {
  const { array, members = [] } = spec.own.links?.workflow ?? {};
  let bytes = payloadBytes(spec);
  if (array !== undefined) bytes += arraySize(array) * elementPayloadBytes(spec);
  for (const member of members) bytes += expandedPayloadBytes(fromTemplate(member));
  return bytes;
}

export const groupBytes = (name: string): number => GROUP_BYTES + textBytes(name);

/** What the counters of a quota add to a group. */
export const bucketBytes = (bucket: RateBucket | null): number => 8 * (bucket?.starts?.length ?? 0);

export function haltBytes({ taskId, group, needs }: Halt): number {
  let bytes = groupBytes(group) + textBytes(taskId);
  for (const id of needs) bytes += NEED_BYTES + textBytes(id);
  return bytes;
}

export const groupLimitsBytes = ({ groupLimits }: QueueSettings): number =>
  Object.keys(groupLimits).reduce((bytes, name) => bytes + groupBytes(name), 0);

/** A task has no status of its own before its first change. Its final result is only on disk. */
export function statusBytes(status: TaskStatus): number {
  if (status === NEW_STATUS) return 0;
  const { attempts, rejections, progress, revocation, replacedBy, result, stuckAt } = status;
  let bytes = STATUS_BYTES + rejections.length * ENTRY_BYTES + valueBytes(replacedBy);
  bytes += valueBytes(status.undoReason) + valueBytes(status.prefetchCancel);
  for (const { nodeId, reason, errors } of attempts)
    bytes += ATTEMPT_BYTES + nodeId.length + valueBytes(reason) + errorsBytes(errors);

  if (progress !== null)
    bytes += PROPERTY_BYTES + valueBytes(progress.message) + valueBytes(progress.data);
  if (status.history !== null) bytes += HISTORY_BYTES + textBytes(status.history.lastStep);
  if (status.preemption !== null) bytes += valueBytes(status.preemption);
  if (status.history?.stream) bytes += STREAM_BYTES;
  if (status.history?.onceSteps) bytes += valueBytes(status.history.onceSteps);
  if (status.history?.abortedChildren) bytes += valueBytes(status.history.abortedChildren);
  if (status.history?.undoneChildren) bytes += valueBytes(status.history.undoneChildren);
  if (status.history?.undoHeldBy) bytes += textBytes(status.history.undoHeldBy);
  if (status.creator !== null) bytes += valueBytes(status.creator);
  if (revocation !== null) bytes += PROPERTY_BYTES + valueBytes(revocation.reason);

  if (status.closing !== null && result !== null) bytes += closingResultBytes(result);
  // While a stuck attempt is being stopped, `result` holds that attempt's output.
  if (stuckAt > 0) bytes += valueBytes(result);
  return bytes;
}

/** The size of the result that a task holds while it waits for its children to stop. */
function closingResultBytes({
  output,
  outputTimes,
  error,
  errors,
  payload,
  dateRuns = '',
}: AttemptResult): number {
  const inlineValue = typeof payload === 'string' ? payload : null;
  return (
    REFERENCE_BYTES +
    errorsBytes(errors) +
    dateRuns.length +
    valueBytes(outputTimes) +
    valueBytes([output, error, inlineValue])
  );
}

function errorsBytes(errors: readonly SerializedError[]): number {
  let bytes = 0;
  for (const { name, message, code, details, frames = [], members = [] } of errors) {
    bytes += ERROR_BYTES + textBytes(name) + textBytes(message) + valueBytes(code);
    for (const { functionName, file } of frames)
      bytes += FRAME_BYTES + textBytes(functionName) + textBytes(file);
    bytes += errorsBytes(members) + (details === undefined ? 0 : textBytes(details));
  }
  return bytes;
}

export const attemptLogBytes = ({ nodeId, tail }: AttemptLog): number =>
  ATTEMPT_BYTES +
  nodeId.length +
  valueBytes(tail && [tail.output, tail.outputSegments, tail.outputBase64]) +
  valueBytes(tail?.outputTimes);

export const waitBytes = ({ taskId, name, line }: OpenWait): number =>
  WAIT_BYTES + taskId.length + textBytes(name) + (line ? WAIT_BYTES + line.id.length : 0);

/** What a task counts towards the limit of payloads: its input and its history. */
export const diskBytes = (task: Task): number =>
  payloadBytes(task) + historyBytes(task.status.history);

export const taskBytes = (task: Task): number => specBytes(task) + statusBytes(task.status);

/** A retained key is smaller than its task, so finishing a task always frees space. */
export const retainedKeyBytes = ({ key, taskId }: RetainedKey): number =>
  2 * ENTRY_BYTES + taskId.length + textBytes(key);

export const scheduleBytes = ({ id, trigger, task, catchUp }: ScheduleSpec): number =>
  SCHEDULE_BYTES +
  (catchUp === 'all' ? WAITING_RUNS_BYTES : 0) +
  id.length +
  valueBytes(trigger) +
  templateBytes(task);

export function nodeBytes({
  queues,
  labels,
  capabilities,
  devices,
  secrets,
  volumes,
  setAsideCopies,
  metrics,
  address,
}: NodeSpec & Partial<Pick<Node, 'queues'>>): number {
  const indexed = Object.keys(labels).length + (capabilities?.handlers.length ?? 0);
  return (
    NODE_BYTES +
    valueBytes(queues) +
    valueBytes(volumes) +
    valueBytes(setAsideCopies) +
    valueBytes(address) +
    indexed * ENTRY_BYTES +
    valueBytes(capabilities?.concurrency) +
    valueBytes(capabilities?.allows) +
    valueBytes([labels, capabilities?.handlers, devices, secrets, metrics])
  );
}

/** Roughly what it costs to read or write a task's record. Unlike `taskBytes`, this has the output. */
export const weighRecord = (task: Task): number =>
  taskBytes(task) + (task.status.result?.output.length ?? 0);
