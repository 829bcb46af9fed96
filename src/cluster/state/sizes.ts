import type {
  Attempt,
  RetainedKey,
  NodeSpec,
  StoredRun,
  Task,
  TaskLinks,
  TaskSpec,
  Node,
} from '../../model/model.js';
import type { ScheduleSpec } from '../../model/schedule.js';
import { isLargeInput, payloadBytes } from '../codec/payload.js';
import type { TaskId } from '../../model/ids.js';
import { arraySize, fromTemplate } from '../../model/workflow.js';

/*
 * What each entity counts towards the limit of the state: its encoded texts, plus fixed amounts for
 * the objects that hold them. A size depends on values alone, so it is the same on all replicas and
 * after a restart. Outcomes depend on it: a change needs a new cluster version.
 */

export const TASK_BYTES = 704;
export const SCHEDULING_CLASS_BYTES = 1024;
/** With its settings, whose size is bounded. */
export const QUEUE_BYTES = 2048;
export const LANE_BYTES = 384;
const GROUP_BYTES = 512;
const SCHEDULE_BYTES = 1280;
const WAITING_RUNS_BYTES = 1024;
export const STREAK_BYTES = 512;
const NODE_BYTES = 2048;
/** An attempt, or an entry in an index such as that of the deadlines. */
const ENTRY_BYTES = 320;
/** With the entry of its target, which other edges may share. */
const EDGE_BYTES = 384;
const WORKFLOW_BYTES = 1024;
const PROPERTY_BYTES = 160;
const ELEMENT_BYTES = 32;
/** What a payload takes in memory. */
const REFERENCE_BYTES = 64;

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
  if (Array.isArray(value)) for (const item of value) bytes += ELEMENT_BYTES + valueBytes(item);
  else
    for (const key in value)
      bytes +=
        PROPERTY_BYTES + textBytes(key) + valueBytes((value as Record<string, unknown>)[key]);
  return bytes;
}

function runBytes(run: StoredRun): number {
  if (run.type === 'workflow') return 0;
  if (run.type === 'handler') {
    const input = run.inputText;
    return (
      run.name.length +
      (typeof input === 'string' && !isLargeInput(input) ? textBytes(input) : REFERENCE_BYTES)
    );
  }
  return valueBytes(
    run.type === 'exec'
      ? [run.argv, run.env, run.cwd]
      : [
          run.image,
          run.entrypoint,
          run.command,
          run.env,
          run.cwd,
          run.mounts,
          run.user,
          run.network,
        ],
  );
}

/** The size of a new task, without its payload. */
export function specBytes(spec: TaskSpec): number {
  let bytes =
    TASK_BYTES +
    spec.id.length +
    spec.submittedBy.length +
    spec.tokenId.length +
    runBytes(spec.run) +
    valueBytes(spec.labels) +
    valueBytes(spec.headers) +
    valueBytes(spec.nonRetryableExitCodes);
  // The key of its scheduling class repeats these.
  bytes += 2 * (valueBytes(spec.constraints) + valueBytes(spec.devices) + valueBytes(spec.secrets));
  if (spec.unique !== null) bytes += ENTRY_BYTES + textBytes(spec.unique.key);
  if (spec.queue !== '') bytes += ELEMENT_BYTES + spec.queue.length;
  if (spec.group !== '') bytes += ELEMENT_BYTES + textBytes(spec.group);
  if (spec.priority !== 0) bytes += ENTRY_BYTES;
  if (spec.links !== null) bytes += linksBytes(spec.links);
  if (spec.startDeadline !== 0 || spec.deadline !== 0) bytes += ENTRY_BYTES;
  return bytes;
}

/** A schedule or array keeps its input in memory, however large. */
const templateBytes = (spec: TaskSpec): number =>
  specBytes(spec) +
  (spec.run.type === 'handler' && isLargeInput(spec.run.inputText)
    ? valueBytes(spec.run.inputText)
    : 0);

function linksBytes({ dependsOn, parent, workflow }: TaskLinks): number {
  let bytes = ENTRY_BYTES + (parent?.length ?? 0) + dependsOn.length * EDGE_BYTES;
  bytes += valueBytes(dependsOn);
  if (workflow === undefined) return bytes;
  const { uses, names, attached, template, members = [] } = workflow;
  for (const each of template === undefined ? members : [template])
    bytes += templateBytes(fromTemplate(each));
  return bytes + WORKFLOW_BYTES + valueBytes([uses, names, attached]);
}

/** The size of an array's last element, or 0 for other tasks. */
export function elementBytes({ id, links }: TaskSpec): number {
  const { template, array } = links?.workflow ?? {};
  if (template === undefined) return 0;
  return specBytes({
    ...fromTemplate(template),
    id: `${id}:${array?.to}` as TaskId,
    links: { dependsOn: [], parent: id },
  });
}

/** The size of all tasks that a spec creates, before it is submitted. */
export function expandedBytes(spec: TaskSpec): number {
  const { array, members = [] } = spec.links?.workflow ?? {};
  let bytes = specBytes(spec) + (array === undefined ? 0 : arraySize(array) * elementBytes(spec));
  for (const member of members)
    if (member.links?.workflow !== undefined) bytes += expandedBytes(fromTemplate(member));
  return bytes;
}

/** The size of the payload that each element of an array gets, or 0. */
export function elementPayloadBytes({ links }: TaskSpec): number {
  const template = links?.workflow?.template;
  return template === undefined ? 0 : payloadBytes(fromTemplate(template));
}

/** The size of the payloads of all tasks that a spec creates. */
export function expandedPayloadBytes(spec: TaskSpec): number {
  const { array, members = [] } = spec.links?.workflow ?? {};
  return members.reduce(
    (bytes, member) => bytes + expandedPayloadBytes(fromTemplate(member)),
    payloadBytes(spec) + (array === undefined ? 0 : arraySize(array) * elementPayloadBytes(spec)),
  );
}

export const groupBytes = (name: string): number => GROUP_BYTES + textBytes(name);

/** An attempt counts from its end. */
export const attemptBytes = ({ outcome, nodeId, reason, errors }: Attempt): number =>
  outcome === null ? 0 : ENTRY_BYTES + nodeId.length + valueBytes(reason) + valueBytes(errors);

export function taskBytes({ spec, attempts, stuckAt, result, rejections }: Task): number {
  let bytes = specBytes(spec);
  bytes += rejections.length * ENTRY_BYTES;
  if (stuckAt > 0) bytes += valueBytes(result);
  for (const attempt of attempts) bytes += attemptBytes(attempt);
  return bytes;
}

/** Less than the task that held the key, so finishing a task always frees space. */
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
  metrics,
}: NodeSpec & Pick<Node, 'queues'>): number {
  const indexed = Object.keys(labels).length + (capabilities?.handlers.length ?? 0);
  return (
    NODE_BYTES +
    valueBytes(queues) +
    indexed * ENTRY_BYTES +
    valueBytes(capabilities?.concurrency) +
    valueBytes([labels, capabilities?.handlers, devices, secrets, metrics])
  );
}
