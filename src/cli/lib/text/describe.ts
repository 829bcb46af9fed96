/** Formats tasks and nodes for people. */

import type { Alert } from '../../../model/alert.ts';
import { formatOtherOptions, TASK_ROWS } from '../../../model/options/task.ts';
import { describeUndoState, getShownOutcome, UNDO_LABELS } from '../../../model/steps/undo.ts';
import { getShownAttempt, getShownLimit, groupRuns } from '../../../model/tasks/attempts.ts';
import { getCondition } from '../../../model/tasks/condition.ts';
import { formatErrorChain } from '../../../model/tasks/error-text.ts';
import { describePayload } from '../../../model/tasks/payload.ts';
import { formatPreemptor } from '../../../model/tasks/preemption.ts';
import { formatSubtasks } from '../../../model/tasks/subtasks.ts';
import { formatBytes } from '../../../model/text/bytes.ts';
import { formatFirst, pluralize } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import type { WallTime } from '../../../model/time.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { formatRun as formatRawRun } from '../../../protocol/text/run.ts';
import {
  colorize,
  colorizeState,
  formatCount,
  formatDuration,
  formatMemory,
  formatTime,
} from '../../../terminal/output.ts';
import { formatErrorLine, sanitize } from '../../../terminal/text.ts';
import { column, formatFields, formatItems, type ItemColumn, numberColumn } from './table.ts';

/** What a task runs, on one line. */
export const formatRun = (run: unknown): string => sanitize(formatRawRun(run));

export const formatTaskTable = (tasks: readonly TaskView[], wallMs: WallTime): string =>
  formatItems(tasks, [
    column('ID', (task) => task.id),
    column('STATE', (task) => colorizeState(task.state) + formatStateNote(task)),
    column('NODE', (task) => task.nodeId ?? formatNoNode(task)),
    numberColumn('ATTEMPT', (task) =>
      task.kind === 'workflow' ? '-' : `${getShownAttempt(task)}/${getShownLimit(task)}`,
    ),
    numberColumn('EPOCH', (task) => (task.epoch === 0 ? '-' : String(task.epoch))),
    numberColumn('AGE', (task) => formatDuration(wallMs - task.submittedAt)),
    column('RUN', (task) => formatRun(task.run) + formatSubtasksNote(task), {
      shrinks: true,
      maxWidth: 200,
    }),
  ]);

/** The note is at the end of a row, because scripts read the columns by their position. */
const formatSubtasksNote = (task: TaskView): string =>
  task.subtasks ? ` (${nameSubtasks(task)}: ${formatSubtasks(task.subtasks)})` : '';

const nameSubtasks = ({ kind }: TaskView): string => (kind === 'workflow' ? 'tasks' : 'children');

/** The note after a task's state, such as ` (stuck)`. If several apply, the first one is shown. */
function formatStateNote(task: TaskView): string {
  if (task.revocation) return ' (lease revoked)';
  if (task.stuckAt > 0) return ' (stuck)';
  if (task.undo !== undefined) return ` (${UNDO_LABELS[task.undo]})`;
  if (task.cancelRequested && task.finishedAt === null) return ' (cancel requested)';
  // An epoch identifies one run of a task on a node. The preemption may be that of an earlier run.
  if (task.evicted && task.preemption?.epoch === task.epoch) return ' (preempted)';
  return task.deadlineMissed ? ' (deadline missed)' : formatConditionNote(task);
}

/**
 * Returns a note such as ` (suspended)`. The note follows the state instead of replacing it,
 * because scripts search for the state.
 */
export function formatConditionNote(task: Parameters<typeof getCondition>[0]): string {
  const condition = getCondition(task);
  return condition === task.state ? '' : ` (${condition})`;
}

/**
 * The NODE cell of a task without a node. It is empty if the state has a note such as
 * `(suspended)`. awk counts that note as a field, so the later fields keep their positions.
 */
export const formatNoNode = (task: Parameters<typeof getCondition>[0]): string =>
  formatConditionNote(task) === '' ? '-' : '';

/** A slot is a node's room for one task. A task can take several. */
const formatSlots = (slots: number): string => (slots === 1 ? '1 slot' : `${slots} slots`);

const formatResources = ({ cpuMillis, memoryMiB, slots }: TaskView['resources']): string =>
  `${pluralize(cpuMillis / 1000, 'core')}, ${formatMemory(memoryMiB)}, ${formatSlots(slots)}`;

const MAX_SHOWN_DEPENDENCIES = 10;

/** `a, b=failed`, as --depends-on takes them. */
export const formatDependencies = (dependsOn: NonNullable<TaskView['dependsOn']>): string =>
  formatFirst(dependsOn, MAX_SHOWN_DEPENDENCIES, ({ id, on }) =>
    on === 'succeeded' ? id : `${id}=${on}`,
  );

/** The options that are always shown, even if they have their default values. */
const SHOWN_OPTIONS = [
  'queue',
  'group',
  'priority',
  'maxAttempts',
  'resources',
  'constraints',
  'timeout',
];

/** The lines that a workflow or array lacks, because only its tasks run. */
const JOB_LINES = ['node', 'attempt', 'epoch', 'priority', 'takes', 'constraints', 'timeout'];

type Row = [label: string, text: string];

/**
 * The output of `quorate tasks ID`. `usage` has the rows about the CPU and memory of a running
 * task.
 */
export function formatTaskDetail(
  task: TaskView,
  wallMs: WallTime,
  usage: readonly Row[] = [],
): string {
  const rows = [
    ...describeBasics(task),
    ...usage,
    ...describeRetry(task, wallMs),
    ...describeRelations(task),
    ...describeSubmission(task, wallMs),
    ...describeTimes(task, wallMs),
    ...describeResult(task),
  ];
  const omitted = task.kind === 'workflow' ? JOB_LINES : [];
  const parts = [formatFields(rows.filter(([label]) => !omitted.includes(label)))];

  if (task.attempts.length > 0) parts.push(formatAttemptTable(task));
  // `task.attempts` has an entry for each run, and one attempt can consist of several runs.
  if (groupRuns(task).length < task.attempts.length)
    parts.push('Rows with the same number are runs of one attempt.');

  const { result } = task;
  if (result !== null && result.output !== '') {
    const title = result.outputTruncated
      ? shell`output (the last of it; 'quorate logs ${task.id}' may have more):`
      : 'output:';
    parts.push(`${title}\n${result.output.replace(/\n$/, '')}`);
  }
  return parts.join('\n\n');
}

function describeBasics(task: TaskView): Row[] {
  const reason: Row[] = task.pendingReason ? [['reason', task.pendingReason]] : [];
  const undo = describeUndoState(task);
  return [
    ['id', task.id],
    ['state', colorizeState(task.state) + formatStateNote(task)],
    ...reason,
    ...(undo === null ? [] : [['undo', undo] satisfies Row]),
    ['kind', task.kind],
    ['run', formatRun(task.run)],
    ['node', task.nodeId ?? '-'],
    ['attempt', `${getShownAttempt(task)} of ${getShownLimit(task)}`],
    ['epoch', task.epoch === 0 ? '-' : String(task.epoch)],
    [
      'queue',
      task.group === '' ? task.queue : `${task.queue}, group ${JSON.stringify(task.group)}`,
    ],
    ['priority', String(task.priority)],
    ['takes', formatResources(task.resources)],
  ];
}

function describeRetry({ retrying }: TaskView, wallMs: WallTime): Row[] {
  if (retrying === undefined) return [];
  const { step, error, failedAt } = retrying;
  const subject = step === null ? 'an attempt' : `step ${JSON.stringify(step)}`;
  const text = `${subject} failed ${formatDuration(wallMs - failedAt)} ago: ${error}`;
  return [['retrying', sanitize(text)]];
}

function describeRelations(task: TaskView): Row[] {
  const rows: Row[] = [];
  if (task.serviceId !== undefined) rows.push(['service', task.serviceId]);
  if (task.parentId !== undefined) rows.push(['parent', task.parentId]);
  if (task.subtasks !== undefined) rows.push([nameSubtasks(task), formatSubtasks(task.subtasks)]);
  if (task.workflowId !== undefined) rows.push(['workflow', task.workflowId]);
  if (task.dependsOn !== undefined) rows.push(['depends on', formatDependencies(task.dependsOn)]);
  if (task.causedBy !== undefined) rows.push(['caused by', task.causedBy]);
  if (task.preemption !== undefined) {
    const { count, by } = task.preemption;
    rows.push(['preempted', `${pluralize(count, 'time')}, last for ${formatPreemptor(by)}`]);
  }
  // `joined` is the task that already held this task's unique key, and whose outcome it shares.
  if (task.joined !== undefined) rows.push(['ends as', task.joined]);
  return rows;
}

function describeSubmission(task: TaskView, wallMs: WallTime): Row[] {
  const age = formatDuration(wallMs - task.submittedAt);
  const role = task.startedBy === undefined ? 'by' : 'with the rights of';
  const submitter = task.submittedBy === '' ? '' : ` ${role} ${task.submittedBy}`;
  const rows: Row[] = [
    ['constraints', sanitize(TASK_ROWS.constraints.format(task.constraints, formatTime)) || 'none'],
    ['timeout', task.timeout === 0 ? 'none' : formatDuration(task.timeout)],
    ['submitted', `${formatTime(task.submittedAt)} (${age} ago)${submitter}`],
  ];
  if (task.startedBy !== undefined) rows.push(['started by', `${task.startedBy}, by hand`]);
  for (const [label, text] of formatOtherOptions(task, formatTime, SHOWN_OPTIONS))
    rows.push([label, sanitize(text)]);
  return rows;
}

function describeTimes(task: TaskView, wallMs: WallTime): Row[] {
  const rows: Row[] = [];

  const delayedUntil = task.delay === 0 ? 0 : task.submittedAt + task.delay;
  const dueAt = Math.max(task.runAt, delayedUntil, task.backoffUntil);
  if (task.state === 'pending' && dueAt > wallMs) {
    const next = task.pendingReason === 'suspended' ? 'it continues' : 'the next attempt';
    const remaining = formatDuration(dueAt - wallMs);
    rows.push(['waits', `until ${formatTime(dueAt)}: ${remaining} more before ${next}`]);
  }

  const startedAt = task.state === 'running' ? task.attempts.at(-1)?.startedAt : null;
  if (startedAt != null)
    rows.push([
      'running',
      `for ${formatDuration(Math.max(0, wallMs - startedAt))}, since ${formatTime(startedAt)}`,
    ]);
  if (task.finishedAt !== null)
    rows.push([
      'finished',
      `${formatTime(task.finishedAt)} (took ${formatDuration(task.finishedAt - task.submittedAt)})`,
    ]);
  if (task.progress !== null && task.finishedAt === null)
    rows.push(['progress', formatProgress(task.progress)]);
  return rows;
}

function describeResult({ id, result }: TaskView): Row[] {
  if (result === null) return [];

  const rows: Row[] = [];
  if (result.exitCode !== null) rows.push(['exit code', String(result.exitCode)]);
  if (result.signal !== null) rows.push(['signal', result.signal]);
  if (result.error !== null)
    rows.push(['error', formatErrorChain(result).split(/\r?\n/).map(sanitize).join('\n')]);
  const value = result.value === null ? describePayload(result) : stringifyJson(result.value);
  if (value !== null) rows.push(['value', sanitize(value)]);
  if (result.files !== undefined) {
    const { count, bytes } = result.files;
    const fetch = shell`quorate wait ${id} --output-dir FOLDER`;
    rows.push(['files', `${count} in ${formatBytes(bytes)}; '${fetch}' fetches them`]);
  }
  return rows;
}

const formatAttemptTable = ({ attempts }: TaskView): string =>
  formatItems(attempts, [
    numberColumn('ATTEMPT', (run) => String(run.attempt)),
    numberColumn('EPOCH', (run) => String(run.epoch)),
    column('NODE', (run) => run.nodeId),
    column(
      'OUTCOME',
      (run) => getShownOutcome(run) ?? (run.startedAt === null ? 'assigned' : 'running'),
    ),
    numberColumn('TOOK', ({ assignedAt, finishedAt }) =>
      finishedAt === null ? '-' : formatDuration(finishedAt - assignedAt),
    ),
    column('REASON', (run) => formatErrorLine(run.reason ?? ''), { shrinks: true }),
  ]);

export function formatProgress(progress: NonNullable<TaskView['progress']>): string {
  return [
    progress.fraction === null ? '' : `${Math.floor(progress.fraction * 100)}%`,
    sanitize(progress.message ?? ''),
    sanitize(JSON.stringify(progress.data) ?? ''),
  ]
    .filter((part) => part !== '')
    .join(' ');
}

/** The room that is kept for replicas: `1 slot, 0.5 cores`. */
function formatKept({ kept }: NodeView): string {
  const parts: string[] = [];
  if (kept?.slots) parts.push(formatSlots(kept.slots));
  if (kept?.cpuMillis)
    parts.push(kept.cpuMillis === 1000 ? '1 core' : `${kept.cpuMillis / 1000} cores`);
  if (kept?.memoryMiB) parts.push(formatMemory(kept.memoryMiB));
  return parts.join(', ') || '-';
}

/** `gpu 1/4` */
const formatDevices = ({ devices, usedDevices }: NodeView): string =>
  Object.entries(devices)
    .map(([kind, ids]) => `${kind} ${usedDevices[kind] ?? 0}/${ids.length}`)
    .join(' ') || '-';

function formatNodeState(node: NodeView): string {
  const { state, paused, slowed, degraded, crashes, slowHandlers, busyMs } = node;
  const parts = [colorizeState(state)];
  if (paused) parts.push('paused');
  if (slowed.length > 0) parts.push('slowed');
  if (degraded.length > 0) parts.push('degraded');
  if (crashes?.isLooping) parts.push('crashing');
  if (slowHandlers !== undefined) parts.push('slow');
  if (busyMs) parts.push(`busy for ${formatDuration(busyMs)}`);
  return parts.join(', ');
}

const formatNodeMemory = ({ used, capacity }: NodeView): string =>
  `${formatMemory(used.memoryMiB)}/${formatMemory(capacity.memoryMiB)}`;

/**
 * These columns show what the machine really uses. The columns before them show what tasks have
 * reserved.
 */
const USAGE_COLUMNS: readonly ItemColumn<NodeView>[] = [
  numberColumn('CPU', ({ usage }) =>
    usage?.totalCpuMillis ? `${Math.round((100 * usage.cpuMillis) / usage.totalCpuMillis)}%` : '-',
  ),
  numberColumn('MEM-USED', ({ usage }) => (usage ? formatMemory(usage.memoryMiB) : '-')),
  numberColumn('DISK-FREE', ({ usage }) => {
    const free = Object.values(usage?.disks ?? {}).map(({ freeMiB }) => freeMiB);
    return free.length === 0 ? '-' : formatMemory(Math.min(...free));
  }),
];

export function formatNodeTable(nodes: readonly NodeView[], wallMs: WallTime): string {
  const anyDevices = nodes.some(({ devices }) => Object.keys(devices).length > 0);
  const anyFailures = nodes.some(({ recentFailures = 0 }) => recentFailures > 0);
  const anyCrashes = nodes.some(({ crashes }) => crashes !== undefined);
  const anyTokens = nodes.some(({ joinToken }) => joinToken !== null);

  const columns: (ItemColumn<NodeView> | false)[] = [
    column('NODE', (node) => node.id),
    column('STATE', formatNodeState),
    numberColumn('TASKS', (node) => String(node.tasks)),
    anyFailures && numberColumn('FAILURES', (node) => formatCount(node.recentFailures ?? 0)),
    anyCrashes && numberColumn('CRASHES', (node) => formatCount(node.crashes?.count ?? 0)),
    numberColumn('SLOTS', (node) => `${node.used.slots}/${node.capacity.slots}`),
    numberColumn(
      'CORES',
      ({ used, capacity }) => `${used.cpuMillis / 1000}/${capacity.cpuMillis / 1000}`,
    ),
    numberColumn('MEMORY', formatNodeMemory),
    nodes.some(({ kept }) => kept) && column('KEPT', formatKept),
    ...(nodes.some(({ usage }) => usage !== undefined) ? USAGE_COLUMNS : []),
    nodes.some(({ usage }) => usage?.worker) &&
      numberColumn('WORKER-MEM', ({ usage }) =>
        usage?.worker ? formatMemory(usage.worker.memoryMiB) : '-',
      ),
    anyDevices && column('DEVICES', formatDevices),
    numberColumn('SINCE', (node) => formatDuration(wallMs - node.updatedAt)),
    anyTokens && column('TOKEN', (node) => node.joinToken?.name ?? '-'),
    column('LABELS', (node) => formatLabels(node.labels), { shrinks: true }),
  ];
  return formatItems(
    nodes,
    columns.filter((candidate) => candidate !== false),
  );
}

export const formatNodeFailures = (
  failures: NonNullable<NodeView['lastFailures']>,
  wallMs: WallTime,
): string =>
  formatItems(failures, [
    numberColumn('AGO', ({ at }) => formatDuration(wallMs - at)),
    column('TASK', ({ taskId }) => taskId),
    column('OUTCOME', ({ outcome }) => outcome),
    column('ERROR', ({ error }) => sanitize(error ?? '-'), { shrinks: true }),
  ]);

export const formatLabels = (labels: NodeView['labels']): string =>
  Object.entries(labels)
    .map(([label, value]) => sanitize(`${label}=${value}`))
    .join(' ') || '-';

/** Formats an alert for a terminal. Its text can quote the output of a service. */
export function formatAlert({ level, code, text }: Alert): string {
  const label =
    level === 'bad'
      ? colorize(process.stdout, 'red', 'problem')
      : colorize(process.stdout, 'yellow', 'warning');
  return `${label} [${code}]: ${sanitize(text)}`;
}
