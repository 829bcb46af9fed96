import type { ClusterView, NodeView, TaskView } from '../../protocol/schemas.js';
import { count, counted, duration, memory, paintState, time } from './output.js';
import type { WallTime } from '../../model/time.js';
import { type Column, fields, table } from './table.js';
import { plain, shellWord } from './text.js';

/** Formats tasks and nodes for people. */

interface RunView {
  readonly type: string;
  readonly argv?: readonly string[];
  readonly image?: string;
  readonly command?: readonly string[];
  readonly name?: string;
  readonly input?: unknown;
}

/** What a task runs, on one line: `sha256sum 'a file'`, `resize {"width":10}`. */
export function runText(run: unknown): string {
  const view = run as RunView;
  if (view.type === 'exec') return plain((view.argv ?? []).map(shellWord).join(' '));
  if (view.type === 'container')
    return plain([`[${view.image ?? '?'}]`, ...(view.command ?? []).map(shellWord)].join(' '));
  return plain(
    `${view.name ?? '?'}${view.input === undefined || view.input === null ? '' : ` ${JSON.stringify(view.input)}`}`,
  );
}

const TASK_COLUMNS: readonly Column[] = [
  { title: 'ID' },
  { title: 'STATE' },
  { title: 'NODE' },
  { title: 'ATTEMPT', align: 'right' },
  { title: 'EPOCH', align: 'right' },
  { title: 'AGE', align: 'right' },
  { title: 'RUN', shrinks: true, most: 200 },
];

export function taskTable(tasks: readonly TaskView[], wallMs: WallTime): string {
  return table(
    TASK_COLUMNS,
    tasks.map((task) => [
      task.id,
      paintState(task.state),
      task.nodeId ?? '-',
      `${task.attempt}/${task.maxAttempts}`,
      task.epoch === 0 ? '-' : String(task.epoch),
      duration(wallMs - task.submittedAt),
      runText(task.run),
    ]),
  );
}

interface ConstraintView {
  readonly label: string;
  readonly operator: string;
  readonly values?: readonly string[];
}

export function constraintText(constraint: unknown): string {
  const { label, operator, values } = constraint as ConstraintView;
  if (operator === 'exists') return label;
  if (operator === 'notExists') return `!${label}`;
  return `${label} ${operator === 'in' ? 'in' : 'notin'} ${plain((values ?? []).join(','))}`;
}

const resourcesText = (resources: TaskView['resources']): string =>
  `${counted(resources.cpuMillis / 1000, 'core')}, ${memory(resources.memoryMiB)}, ${resources.slots} slot${resources.slots === 1 ? '' : 's'}`;

const limit = (ms: number): string => (ms === 0 ? 'none' : duration(ms));

export function taskDetail(task: TaskView, wallMs: WallTime): string {
  const rows: [string, string][] = [
    ['id', task.id],
    [
      'state',
      `${paintState(task.state)}${task.cancelRequested && task.finishedAt === null ? ' (cancel requested)' : ''}`,
    ],
    ['run', runText(task.run)],
    ['node', task.nodeId ?? '-'],
    ['attempt', `${task.attempt} of ${task.maxAttempts}`],
    ['epoch', task.epoch === 0 ? '-' : String(task.epoch)],
    ['priority', String(task.priority)],
    ['takes', resourcesText(task.resources)],
    ...(Object.keys(task.devices).length === 0
      ? []
      : [
          [
            'devices',
            Object.entries(task.devices)
              .map(([kind, count]) => `${count} ${kind}`)
              .join(', '),
          ] as [string, string],
        ]),
    ...(task.secrets.length === 0
      ? []
      : [['secrets', task.secrets.join(', ')] as [string, string]]),
    [
      'constraints',
      task.constraints.length === 0 ? 'none' : task.constraints.map(constraintText).join('; '),
    ],
    ['timeout', limit(task.timeout)],
    [
      'submitted',
      `${time(task.submittedAt)} (${duration(wallMs - task.submittedAt)} ago)${task.submittedBy === '' ? '' : ` by ${task.submittedBy}`}`,
    ],
  ];
  if (task.runAt > 0) rows.push(['not before', time(task.runAt)]);
  if (task.delay > 0) rows.push(['delay', duration(task.delay)]);
  if (task.logRetention > 0) rows.push(['log', `kept on its node for ${duration(task.logRetention)}`]);
  if (task.startDeadline > 0) rows.push(['start before', time(task.startDeadline)]);
  if (task.deadline > 0) rows.push(['end before', time(task.deadline)]);
  const dueMs = Math.max(
    task.runAt,
    task.delay === 0 ? 0 : task.submittedAt + task.delay,
    task.backoffUntil,
  );
  if (task.state === 'pending' && dueMs > wallMs)
    rows.push([
      'waits',
      `until ${time(dueMs)}: ${duration(dueMs - wallMs)} more before the next attempt`,
    ]);
  if (task.finishedAt !== null)
    rows.push([
      'finished',
      `${time(task.finishedAt)} (took ${duration(task.finishedAt - task.submittedAt)})`,
    ]);
  if (task.progress !== null && task.finishedAt === null)
    rows.push(['progress', progressText(task.progress)]);
  const result = task.result;
  if (result !== null) {
    if (result.exitCode !== null) rows.push(['exit code', String(result.exitCode)]);
    if (result.signal !== null) rows.push(['signal', result.signal]);
    if (result.error !== null)
      rows.push(['error', result.error.split(/\r?\n/).map(plain).join('\n')]);
    if (result.value !== null) rows.push(['value', plain(JSON.stringify(result.value))]);
  }
  const parts = [fields(rows)];
  if (task.attempts.length > 0) parts.push(attemptTable(task));
  if (result !== null && result.output !== '')
    parts.push(
      `${result.outputTruncated ? `output (the last of it; 'quorate logs ${task.id}' may have more):` : 'output:'}\n${result.output.replace(/\n$/, '')}`,
    );
  return parts.join('\n\n');
}

function attemptTable(task: TaskView): string {
  return table(
    [
      { title: 'ATTEMPT', align: 'right' },
      { title: 'EPOCH', align: 'right' },
      { title: 'NODE' },
      { title: 'END' },
      { title: 'TOOK', align: 'right' },
      { title: 'REASON', shrinks: true },
    ],
    task.attempts.map((each) => [
      String(each.attempt),
      String(each.epoch),
      each.nodeId,
      each.outcome ?? (each.startedAt === null ? 'assigned' : 'running'),
      each.finishedAt === null ? '-' : duration(each.finishedAt - each.assignedAt),
      plain(each.reason ?? ''),
    ]),
  );
}

export function progressText(progress: NonNullable<TaskView['progress']>): string {
  return [
    progress.fraction === null ? '' : `${Math.floor(progress.fraction * 100)}%`,
    plain(progress.message ?? ''),
  ]
    .filter((part) => part !== '')
    .join(' ');
}

/** `gpu 1/4` */
const devicesText = ({ devices, usedDevices }: NodeView): string =>
  Object.entries(devices)
    .map(([kind, ids]) => `${kind} ${usedDevices[kind] ?? 0}/${ids.length}`)
    .join(' ') || '-';

export function nodeTable(nodes: readonly NodeView[], wallMs: WallTime): string {
  const anyDevices = nodes.some(({ devices }) => Object.keys(devices).length > 0);
  const anyTokens = nodes.some(({ joinToken }) => joinToken !== null);
  return table(
    [
      { title: 'NODE' },
      { title: 'STATE' },
      { title: 'TASKS', align: 'right' },
      { title: 'SLOTS', align: 'right' },
      { title: 'CORES', align: 'right' },
      { title: 'MEMORY', align: 'right' },
      ...(anyDevices ? [{ title: 'DEVICES' }] : []),
      { title: 'SINCE', align: 'right' },
      ...(anyTokens ? [{ title: 'TOKEN' }] : []),
      { title: 'LABELS', shrinks: true },
    ],
    nodes.map((node) => [
      node.id,
      `${paintState(node.state)}${(node.busyMs ?? 0) > 0 ? `, busy for ${duration(node.busyMs ?? 0)}` : ''}`,
      String(node.tasks),
      `${node.used.slots}/${node.capacity.slots}`,
      `${node.used.cpuMillis / 1000}/${node.capacity.cpuMillis / 1000}`,
      `${memory(node.used.memoryMiB)}/${memory(node.capacity.memoryMiB)}`,
      ...(anyDevices ? [devicesText(node)] : []),
      duration(wallMs - node.updatedAt),
      ...(anyTokens ? [node.joinToken?.name ?? '-'] : []),
      labelText(node.labels),
    ]),
  );
}

export const labelText = (labels: NodeView['labels']): string =>
  Object.entries(labels)
    .map(([label, value]) => plain(`${label}=${value}`))
    .join(' ') || '-';

export function taskCounts(tasks: ClusterView['tasks']): string {
  const order = ['pending', 'assigned', 'running', 'succeeded', 'failed', 'cancelled'] as const;
  return order.map((state) => `${count(tasks[state])} ${paintState(state)}`).join(', ');
}

export function nodeCounts(nodes: ClusterView['nodes']): string {
  return (['ready', 'draining', 'lost'] as const)
    .map((state) => `${count(nodes[state])} ${paintState(state)}`)
    .join(', ');
}
