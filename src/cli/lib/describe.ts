import type { Alert } from '../../model/alert.js';
import { attemptLimit, getShownAttempt, groupRuns } from '../../model/attempts.js';
import { formatErrorChain } from '../../model/error-text.js';
import { stringifyJson } from '../../model/json-numbers.js';
import { formatOtherOptions, TASK_ROWS } from '../../model/options/task.js';
import { describePayload } from '../../model/payload.js';
import { formatPreemptor } from '../../model/preemption.js';
import { getCondition } from '../../model/task-condition.js';
import type { WallTime } from '../../model/time.js';
import { formatRun as formatRawRun } from '../../protocol/run-text.js';
import type { ClusterView } from '../../protocol/schemas/cluster.js';
import type { NodeView } from '../../protocol/schemas/nodes.js';
import type { TaskView } from '../../protocol/schemas/tasks.js';
import {
  colorize,
  colorizeState,
  formatCount,
  formatDuration,
  formatMemory,
  formatTime,
  pluralize,
} from '../../terminal/output.js';
import { formatErrorLine, sanitize } from '../../terminal/text.js';
import { column, formatFields, formatItems, type ItemColumn, numberColumn } from './table.js';

/** Formats tasks and nodes for people. */

/** What a task runs, on one line. */
export const formatRun = (run: unknown): string => sanitize(formatRawRun(run));

export const formatTaskTable = (tasks: readonly TaskView[], wallMs: WallTime): string =>
  formatItems(tasks, [
    column('ID', (task) => task.id),
    column('STATE', (task) => colorizeState(task.state) + formatStateNote(task)),
    column('NODE', (task) => task.nodeId ?? formatNoNode(task)),
    numberColumn('ATTEMPT', (task) =>
      task.kind === 'workflow' ? '-' : `${getShownAttempt(task)}/${attemptLimit(task)}`,
    ),
    numberColumn('EPOCH', (task) => (task.epoch === 0 ? '-' : String(task.epoch))),
    numberColumn('AGE', (task) => formatDuration(wallMs - task.submittedAt)),
    column('RUN', (task) => formatRun(task.run), { shrinks: true, maxWidth: 200 }),
  ]);

function formatStateNote(task: TaskView): string {
  if (task.revocation) return ' (lease revoked)';
  if (task.stuckAt > 0) return ' (stuck)';
  if (task.cancelRequested && task.finishedAt === null) return ' (cancel requested)';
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

const formatResources = (resources: TaskView['resources']): string =>
  `${pluralize(resources.cpuMillis / 1000, 'core')}, ${formatMemory(resources.memoryMiB)}, ${resources.slots} slot${resources.slots === 1 ? '' : 's'}`;

const MAX_SHOWN_DEPENDENCIES = 10;

/** `a, b=failed`, as --depends-on takes them. */
export function formatDependencies(dependsOn: NonNullable<TaskView['dependsOn']>): string {
  const shown = dependsOn
    .slice(0, MAX_SHOWN_DEPENDENCIES)
    .map(({ id, on }) => (on === 'succeeded' ? id : `${id}=${on}`));
  const more = dependsOn.length - shown.length;
  return shown.join(', ') + (more === 0 ? '' : ` and ${formatCount(more)} more`);
}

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

/** `usage` has the lines about the CPU and memory of a running task. */
export function formatTaskDetail(
  task: TaskView,
  wallMs: WallTime,
  usage: readonly [string, string][] = [],
): string {
  const rows: [string, string][] = [
    ['id', task.id],
    ['state', colorizeState(task.state) + formatStateNote(task)],
    ['kind', task.kind],
    ['run', formatRun(task.run)],
    ['node', task.nodeId ?? '-'],
    ['attempt', `${getShownAttempt(task)} of ${attemptLimit(task)}`],
    ['epoch', task.epoch === 0 ? '-' : String(task.epoch)],
    [
      'queue',
      task.group === '' ? task.queue : `${task.queue}, group ${JSON.stringify(task.group)}`,
    ],
    ['priority', String(task.priority)],
    ['takes', formatResources(task.resources)],
    ...usage,
  ];

  if (task.pendingReason) rows.splice(2, 0, ['reason', task.pendingReason]);
  if (task.retrying !== undefined) {
    const { step, error, failedAt } = task.retrying;
    const what = step === null ? 'an attempt' : `step ${JSON.stringify(step)}`;
    rows.push([
      'retrying',
      sanitize(`${what} failed ${formatDuration(wallMs - failedAt)} ago: ${error}`),
    ]);
  }

  if (task.serviceId !== undefined) rows.push(['service', task.serviceId]);
  if (task.workflowId !== undefined) rows.push(['workflow', task.workflowId]);
  if (task.dependsOn !== undefined) rows.push(['depends on', formatDependencies(task.dependsOn)]);
  if (task.causedBy !== undefined) rows.push(['caused by', task.causedBy]);
  if (task.preemption !== undefined) {
    const { count, by } = task.preemption;
    rows.push(['preempted', `${pluralize(count, 'time')}, last for ${formatPreemptor(by)}`]);
  }
  if (task.joined !== undefined) rows.push(['ends as', task.joined]);

  rows.push(
    ['constraints', sanitize(TASK_ROWS.constraints.format(task.constraints, formatTime)) || 'none'],
    ['timeout', task.timeout === 0 ? 'none' : formatDuration(task.timeout)],
    [
      'submitted',
      `${formatTime(task.submittedAt)} (${formatDuration(wallMs - task.submittedAt)} ago)${task.submittedBy === '' ? '' : ` by ${task.submittedBy}`}`,
    ],
  );
  for (const [label, text] of formatOtherOptions(task, formatTime, SHOWN_OPTIONS))
    rows.push([label, sanitize(text)]);

  const dueAt = Math.max(
    task.runAt,
    task.delay === 0 ? 0 : task.submittedAt + task.delay,
    task.backoffUntil,
  );
  if (task.state === 'pending' && dueAt > wallMs)
    rows.push([
      'waits',
      `until ${formatTime(dueAt)}: ${formatDuration(dueAt - wallMs)} more before ${task.pendingReason === 'suspended' ? 'it continues' : 'the next attempt'}`,
    ]);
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

  const result = task.result;
  if (result !== null) {
    if (result.exitCode !== null) rows.push(['exit code', String(result.exitCode)]);
    if (result.signal !== null) rows.push(['signal', result.signal]);
    if (result.error !== null)
      rows.push(['error', formatErrorChain(result).split(/\r?\n/).map(sanitize).join('\n')]);
    const value = result.value === null ? describePayload(result) : stringifyJson(result.value);
    if (value !== null) rows.push(['value', sanitize(value)]);
  }

  const omitted = task.kind === 'workflow' ? JOB_LINES : [];
  const parts = [formatFields(rows.filter(([label]) => !omitted.includes(label)))];
  if (task.attempts.length > 0) parts.push(formatAttemptTable(task));
  if (groupRuns(task).length < task.attempts.length)
    parts.push('Rows with the same number are runs of one attempt.');
  if (result !== null && result.output !== '')
    parts.push(
      `${result.outputTruncated ? `output (the last of it; 'quorate logs ${task.id}' may have more):` : 'output:'}\n${result.output.replace(/\n$/, '')}`,
    );
  return parts.join('\n\n');
}

const formatAttemptTable = ({ attempts }: TaskView): string =>
  formatItems(attempts, [
    numberColumn('ATTEMPT', (each) => String(each.attempt)),
    numberColumn('EPOCH', (each) => String(each.epoch)),
    column('NODE', (each) => each.nodeId),
    column('OUTCOME', (each) => each.outcome ?? (each.startedAt === null ? 'assigned' : 'running')),
    numberColumn('TOOK', ({ assignedAt, finishedAt }) =>
      finishedAt === null ? '-' : formatDuration(finishedAt - assignedAt),
    ),
    column('REASON', (each) => formatErrorLine(each.reason ?? ''), { shrinks: true }),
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
const formatKept = ({ kept }: NodeView): string =>
  [
    kept?.slots && `${kept.slots} slot${kept.slots === 1 ? '' : 's'}`,
    kept?.cpuMillis && `${kept.cpuMillis / 1000} core${kept.cpuMillis === 1000 ? '' : 's'}`,
    kept?.memoryMiB && formatMemory(kept.memoryMiB),
  ]
    .filter(Boolean)
    .join(', ') || '-';

/** `gpu 1/4` */
const formatDevices = ({ devices, usedDevices }: NodeView): string =>
  Object.entries(devices)
    .map(([kind, ids]) => `${kind} ${usedDevices[kind] ?? 0}/${ids.length}`)
    .join(' ') || '-';

const formatNodeState = ({ state, paused, slowed, degraded, busyMs }: NodeView): string =>
  `${colorizeState(state)}${paused ? ', paused' : ''}${slowed.length > 0 ? ', slowed' : ''}${degraded.length > 0 ? ', degraded' : ''}${busyMs ? `, busy for ${formatDuration(busyMs)}` : ''}`;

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
  const anyTokens = nodes.some(({ joinToken }) => joinToken !== null);

  const columns: (ItemColumn<NodeView> | false)[] = [
    column('NODE', (node) => node.id),
    column('STATE', formatNodeState),
    numberColumn('TASKS', (node) => String(node.tasks)),
    anyFailures && numberColumn('FAILURES', (node) => formatCount(node.recentFailures ?? 0)),
    numberColumn('SLOTS', (node) => `${node.used.slots}/${node.capacity.slots}`),
    numberColumn(
      'CORES',
      ({ used, capacity }) => `${used.cpuMillis / 1000}/${capacity.cpuMillis / 1000}`,
    ),
    numberColumn('MEMORY', formatNodeMemory),
    nodes.some(({ kept }) => kept) && column('KEPT', formatKept),
    ...(nodes.some(({ usage }) => usage !== undefined) ? USAGE_COLUMNS : []),
    anyDevices && column('DEVICES', formatDevices),
    numberColumn('SINCE', (node) => formatDuration(wallMs - node.updatedAt)),
    anyTokens && column('TOKEN', (node) => node.joinToken?.name ?? '-'),
    column('LABELS', (node) => formatLabels(node.labels), { shrinks: true }),
  ];
  return formatItems(
    nodes,
    columns.filter((each) => each !== false),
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

export function formatTaskCounts(tasks: ClusterView['tasks']): string {
  const order = ['pending', 'assigned', 'running', 'succeeded', 'failed', 'cancelled'] as const;
  return order.map((state) => `${formatCount(tasks[state])} ${colorizeState(state)}`).join(', ');
}

export function formatNodeCounts(nodes: ClusterView['nodes']): string {
  return (['ready', 'draining', 'lost'] as const)
    .map((state) => `${formatCount(nodes[state])} ${colorizeState(state)}`)
    .join(', ');
}

/** Formats an alert for a terminal. Its text can quote the output of a service. */
export function formatAlert({ level, code, text }: Alert): string {
  const label =
    level === 'bad'
      ? colorize(process.stdout, 'red', 'problem')
      : colorize(process.stdout, 'yellow', 'warning');
  return `${label} [${code}]: ${sanitize(text)}`;
}
