import { Scheduler } from './scheduler.js';
import type { QueuePosition } from '../cluster/state/task-store.js';
import { nextDeadline } from '../cluster/state/deadlines.js';
import { ALL_TASKS, isPaused } from '../cluster/state/paused.js';
import { dueAt } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import { NO_DEVICES, type Task } from '../model/model.js';
import { queueOf } from '../model/queue.js';
import type { Requirements } from '../cluster/state/entries.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { NodeId } from '../model/ids.js';
import { MIN_STARTS, estimateStart, type RunSamples, formatEstimate } from './estimate.js';
import {
  formatAmount,
  formatConstraint,
  formatDevices,
  hasNoCapacity,
  type Reason,
  type ReasonCode,
  findObstacles,
  findQuarantineObstacle,
} from './filters.js';
import type { Explanation } from '../protocol/schemas.js';

const MAX_LISTED_NODES = 100;
const MAX_COUNTED_AHEAD = 1000;

/** Explains a task's state and, if it is pending, why each node cannot run it. */
export function explain(
  state: ClusterState,
  task: Task,
  context: ExplainContext = DEFAULT_CONTEXT,
): Explanation {
  const { isConnected } = context;
  const { id } = task.spec;
  const position =
    task.state === 'pending' ? state.tasks.getPosition(id, MAX_COUNTED_AHEAD) : undefined;
  if (position === undefined)
    return {
      id,
      state: task.state,
      summary: stateSummary(task),
      unblock: [],
      start: null,
      nodes: [],
    };
  const verdicts: Verdict[] = [];
  const scheduler = new Scheduler(state, { isConnected });
  scheduler.plan(1);
  const { reserved } = scheduler.quarantine;
  for (const node of state.nodes.values()) {
    const reasons = findObstacles(node, position.schedulingClass);
    if (node.state !== 'lost' && !isConnected(node.id)) reasons.unshift(NOT_CONNECTED);
    const obstacle = findQuarantineObstacle(node, task, state.nowMs, reserved);
    if (obstacle !== null) reasons.push(obstacle);
    verdicts.push({ node, reasons });
  }
  // Nodes with the fewest obstacles first.
  verdicts.sort((a, b) => a.reasons.length - b.reasons.length || (a.node.id < b.node.id ? -1 : 1));
  return {
    id,
    state: task.state,
    summary: pendingSummary(state, task, position, verdicts, context),
    unblock: advice(state, task, position, verdicts, context),
    start: startEstimate(state, task, position, verdicts, context),
    nodes: verdicts
      .slice(0, MAX_LISTED_NODES)
      .map(({ node, reasons }) => ({ nodeId: node.id, fits: reasons.length === 0, reasons })),
  };
}

/** What only a leader knows. */
export interface ExplainContext {
  /** Whether the worker of the node is connected. */
  isConnected(node: NodeId): boolean;
  /** Which workers had the handler last, as `3 had it until ...`; empty if none did. */
  describeFormerWorkers(name: string): string;
  /** Formats a cluster time. */
  time(at: ClusterTime): string;
  readonly runs: RunSamples;
  readonly nowMs: ClusterTime;
}
const DEFAULT_CONTEXT: ExplainContext = {
  isConnected: () => true,
  describeFormerWorkers: () => '',
  time: String,
  runs: new Map(),
  nowMs: 0,
};

const NOT_CONNECTED: Reason = {
  code: 'nodeNotConnected',
  detail:
    'its worker is not connected: it comes back, or the node is lost when its lease has run out',
};

interface Verdict {
  readonly node: NodeEntry;
  readonly reasons: Reason[];
}

const BUSY: ReadonlySet<ReasonCode> = new Set([
  'cpuBusy',
  'memoryBusy',
  'slotsBusy',
  'devicesBusy',
  'nodeNotEmpty',
  'nodeReserved',
]);
const onlyBusy = ({ reasons }: Verdict): boolean =>
  reasons.length > 0 && reasons.every((reason) => BUSY.has(reason.code));
const fitting = ({ reasons }: Verdict): boolean => reasons.length === 0;
const has =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.some((reason) => reason.code === code);
const only =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.length > 0 && reasons.every((reason) => reason.code === code);

/** Whether the capacity of the node is unknown, because its worker was stopped. */
const unknownSize = ({ node }: Verdict): boolean => node.state === 'lost' && hasNoCapacity(node);

function stateSummary(task: Task): string {
  const last = task.attempts.at(-1);
  const tries = `attempt ${task.attempt} of ${task.spec.maxAttempts}`;
  const cancelNote = task.cancelRequested
    ? '; a cancel was requested, its worker is stopping it'
    : '';
  switch (task.state) {
    case 'pending':
      return 'The task is pending.';
    case 'assigned':
      return `Assigned to node ${task.nodeId} (${tries}, epoch ${task.epoch}); the worker has not reported a start yet${cancelNote}.`;
    case 'running':
      return `Running on node ${task.nodeId} (${tries}, epoch ${task.epoch})${cancelNote}.`;
    case 'succeeded':
      return `Succeeded on node ${task.nodeId} (${tries}).`;
    case 'failed':
      return last === undefined
        ? `Failed before it ran${formatReason(task.result?.error)}.`
        : `Failed after ${tries}: the last outcome was ${last.outcome}${formatReason(last.reason)}.`;
    case 'cancelled':
      return last === undefined || task.nodeId === null
        ? `Cancelled before it ran${formatReason(task.result?.error)}.`
        : `Cancelled during ${tries} on node ${task.nodeId}${formatReason(last.reason)}.`;
  }
}

const formatReason = (reason: string | null | undefined): string =>
  reason === null || reason === undefined || reason === '' ? '' : ` (${reason})`;

/** What delays a pending task until `dueAt`. */
function describeDelay(task: Task): string {
  const due = dueAt(task);
  if (task.backoffUntil === due) return 'the backoff after its last attempt';
  return task.spec.runAt === due ? 'its runAt' : 'its delay';
}

function pendingSummary(
  state: ClusterState,
  task: Task,
  position: QueuePosition,
  verdicts: readonly Verdict[],
  { describeFormerWorkers, time }: ExplainContext,
): string {
  const sentences = [`Pending${formatAttempts(task)}.`];
  if (position.queued === 'delayed')
    sentences.push(`It waits until ${time(dueAt(task))} (${describeDelay(task)}).`);
  if (position.queued === 'blocked')
    sentences.push(
      `It waits until task ${state.uniqueKeys.getBlocker(task)} has ended, which has its unique key.`,
    );
  const since = state.paused.get(ALL_TASKS) ?? state.paused.get(queueOf(task.spec));
  if (since !== undefined)
    sentences.push(
      `${state.paused.has(ALL_TASKS) ? 'The whole cluster' : 'Its queue'} is paused since ${time(since)}: nothing is started.`,
    );
  const next = nextDeadline(task);
  if (next !== null)
    sentences.push(
      `It fails if it has not ${next.deadline === 'startDeadline' ? 'begun' : 'ended'} by ${time(next.at)} (${next.deadline}).`,
    );
  if (position.queued === 'quarantined')
    sentences.push('Its worker process ended while it ran, so it must now run alone.');
  const fit = verdicts.filter(fitting).length;
  const busy = verdicts.filter(onlyBusy).length;
  const { run } = task.spec;
  const had = run.type === 'handler' ? describeFormerWorkers(run.name) : '';
  if (
    run.type === 'handler' &&
    verdicts.every(has('handlerMissing')) &&
    (verdicts.length > 0 || had !== '')
  ) {
    sentences.push(`No worker has the handler ${run.name}${had === '' ? '' : `; ${had}`}.`);
  } else if (verdicts.length === 0) sentences.push('No node is registered.');
  else if (verdicts.every(has('secretMissing')))
    sentences.push(
      `No worker has ${formatSecrets(missingSecrets(position.schedulingClass, verdicts))}.`,
    );
  else if (verdicts.every(has('devicesInsufficient')))
    sentences.push(`No worker offers ${formatDevices(position.schedulingClass.devices)}.`);
  else if (fit > 0) sentences.push(`${count(fit, 'node')} of ${verdicts.length} could run it now.`);
  else if (busy > 0)
    sentences.push(
      `${count(busy, 'node')} of ${verdicts.length} could run it when other tasks end; none has free capacity now.`,
    );
  else sentences.push(`None of ${count(verdicts.length, 'node')} can run it.`);
  if (
    position.queued !== 'delayed' &&
    position.queued !== 'quarantined' &&
    position.queued !== 'blocked'
  )
    sentences.push(formatPosition(position, task.spec.priority));
  if (verdicts.length > MAX_LISTED_NODES)
    sentences.push(
      `${MAX_LISTED_NODES} of ${verdicts.length} nodes are listed, nearest to fitting first.`,
    );
  return sentences.join(' ');
}

function startEstimate(
  state: ClusterState,
  task: Task,
  { queued, schedulingClass }: QueuePosition,
  verdicts: readonly Verdict[],
  { runs, nowMs }: ExplainContext,
): Explanation['start'] {
  if (
    (queued !== 'listed' && queued !== 'requeued') ||
    isPaused(state.paused, schedulingClass.queue)
  )
    return null;
  if (!verdicts.some((verdict) => fitting(verdict) || onlyBusy(verdict))) return null;
  if (verdicts.some(fitting)) return { text: 'in a moment', fromMs: 0, toMs: 0 };
  const estimate = estimateStart(state, task, schedulingClass, runs, nowMs);
  if (estimate === null)
    return {
      text: `not known yet: fewer than ${MIN_STARTS} similar tasks have started recently`,
      fromMs: null,
      toMs: null,
    };
  return { text: formatEstimate(estimate), ...estimate };
}

const count = (n: number, what: string): string => `${n} ${what}${n === 1 ? '' : 's'}`;

function formatAttempts({ attempt, attempts, spec }: Task): string {
  const last = attempts.at(-1);
  return last === undefined
    ? ''
    : ` after ${count(attempt, 'attempt')} of ${spec.maxAttempts}: the last outcome was ${last.outcome}${formatReason(last.reason)}`;
}

/** Counts only tasks with the same requirements and priority, up to MAX_COUNTED_AHEAD. */
function formatPosition(
  { schedulingClass, queued, ahead }: QueuePosition,
  priority: number,
): string {
  const { placeable, priorityQueues } = schedulingClass;
  if (placeable <= 1) return 'No other task waits with the same requirements.';
  const all = `${count(placeable, 'task')} wait with the same requirements`;
  const top = priorityQueues[0]?.priority ?? priority;
  const above = top > priority ? `; those of higher priority, up to ${top}, go first` : '';
  if (queued === 'requeued')
    return `${all}; it was submitted before most of them, so it is near the front of its priority${above}.`;
  return `${all}, ${ahead >= MAX_COUNTED_AHEAD ? `more than ${MAX_COUNTED_AHEAD}` : ahead} of its priority before it${above}.`;
}

function advice(
  { paused }: ClusterState,
  task: Task,
  position: QueuePosition,
  verdicts: readonly Verdict[],
  { time }: ExplainContext,
): string[] {
  const help: string[] = [];
  const { constraints, devices } = position.schedulingClass;
  if (position.queued === 'delayed') help.push(`Wait until ${time(dueAt(task))}.`);
  const { run } = task.spec;
  if (paused.has(ALL_TASKS)) help.push('Let tasks start again: quorate resume.');
  const queue = queueOf(task.spec);
  if (paused.has(queue))
    help.push(`Let tasks of ${queue} start again: quorate resume --queue ${queue}.`);
  if (run.type === 'handler' && verdicts.length > 0 && verdicts.every(has('handlerMissing'))) {
    help.push(`Start a worker that has the handler ${run.name}.`);
    return help;
  }
  if (run.type === 'exec' && verdicts.length > 0 && verdicts.every(has('programsNotAllowed'))) {
    help.push('Start a worker that may run programs: quorate worker --allow exec.');
    return help;
  }
  if (run.type === 'container' && verdicts.length > 0 && verdicts.every(has('noContainers'))) {
    help.push(
      'Start a worker that may run containers, on a machine with Docker or Podman: quorate worker --allow container.',
    );
    return help;
  }
  if (verdicts.length === 0) {
    help.push('Start a worker: quorate worker --managers ...');
    return help;
  }
  if (verdicts.every(has('secretMissing'))) {
    const missing = formatSecrets(missingSecrets(position.schedulingClass, verdicts));
    help.push(
      `Put ${missing} into the directory of secrets of a worker (quorate worker --secrets DIR): no restart is needed.`,
    );
    return help;
  }
  if (verdicts.every(has('devicesInsufficient'))) {
    help.push(
      `Start a worker that offers ${formatDevices(devices)} (quorate worker --device KIND=ID,ID...), or request fewer resources.`,
    );
    return help;
  }
  if (verdicts.some(fitting)) {
    if (help.length === 0 && position.queued !== 'blocked')
      help.push(
        'Nothing is needed: it is placed with the next plan, after tasks of higher priority and older ones.',
      );
    return help;
  }
  const busy = verdicts.find(onlyBusy);
  if (busy !== undefined)
    help.push(
      `Wait until tasks on node ${busy.node.id} or another busy node end, add a node, or raise the task's priority on a new submit.`,
    );
  const disconnected = verdicts.find(only('nodeNotConnected'));
  if (disconnected !== undefined)
    help.push(
      `Wait for the worker of node ${disconnected.node.id} to connect again: nothing else keeps the task from it.`,
    );
  const draining = verdicts.find(only('nodeDraining'));
  if (draining !== undefined)
    help.push(`Undrain node ${draining.node.id}: nothing else keeps the task from it.`);
  const lostNodes = verdicts.filter(only('nodeLost'));
  const lost = lostNodes.find((verdict) => !unknownSize(verdict)) ?? lostNodes[0];
  if (lost !== undefined)
    help.push(
      `Bring the worker of node ${lost.node.id} back: ${unknownSize(lost) ? 'what it will offer is not known' : 'nothing else keeps the task from it'}.`,
    );
  const leaving = verdicts.find(only('noCapacity'));
  if (leaving !== undefined)
    help.push(
      `Start a worker for node ${leaving.node.id} again, with capacity: nothing else keeps the task from it.`,
    );
  const unlabelled = verdicts.find(only('labelMismatch'));
  if (unlabelled !== undefined)
    help.push(
      `Give node ${unlabelled.node.id} or another one the required labels: ${constraints.map(formatConstraint).join('; ')}.`,
    );
  else if (verdicts.every(has('labelMismatch')))
    help.push(
      `No node satisfies the constraints: add one with ${constraints.map(formatConstraint).join('; ')}.`,
    );
  const sized = verdicts.filter((verdict) => !unknownSize(verdict));
  if (
    sized.length > 0 &&
    sized.every((verdict) => INSUFFICIENT.some((code) => has(code)(verdict)))
  ) {
    help.push(
      `No node ${sized.length < verdicts.length ? 'whose size is known ' : ''}is large enough: add one with at least ${formatSize(position.schedulingClass)}, or request fewer resources.`,
    );
  }
  if (help.length === 0)
    help.push(`Add a node with ${formatList(describeRequirements(position.schedulingClass))}.`);
  return help;
}

/** Everything that a node must have to take the task. */
const describeRequirements = ({ run, secrets, constraints, ...size }: Requirements): string[] => [
  `at least ${formatSize(size)}`,
  run.type === 'handler'
    ? `the handler ${run.name}`
    : run.type === 'exec'
      ? 'permission to run programs (--allow exec)'
      : 'permission to run containers (--allow container)',
  ...(secrets.length === 0 ? [] : [formatSecrets(secrets)]),
  ...constraints.map(formatConstraint),
];

const SIZES = ['cpuMillis', 'memoryMiB', 'slots'] as const;
const formatSize = ({ resources, devices }: Pick<Requirements, 'resources' | 'devices'>): string =>
  formatList([
    ...(devices === NO_DEVICES ? [] : [formatDevices(devices)]),
    ...SIZES.filter((name) => resources[name] > 0).map((name) => formatAmount(resources, name)),
  ]);

/** `a, b and c` */
const formatList = (texts: readonly string[]): string =>
  texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`;

/** The secrets that no worker has or, failing that, those that the closest match lacks. */
function missingSecrets(
  { secrets }: Requirements,
  verdicts: readonly Verdict[],
): readonly string[] {
  const lacking = verdicts.map(({ node }) =>
    secrets.filter((name) => !node.secrets.includes(name)),
  );
  const unavailable = secrets.filter((name) => lacking.every((names) => names.includes(name)));
  return unavailable.length > 0
    ? unavailable
    : lacking.reduce((min, names) => (names.length < min.length ? names : min), secrets);
}

/** `the secret A`, `the secrets A and B` */
const formatSecrets = (secrets: readonly string[]): string =>
  `the secret${secrets.length === 1 ? '' : 's'} ${formatList(secrets)}`;

const INSUFFICIENT: readonly ReasonCode[] = [
  'cpuInsufficient',
  'memoryInsufficient',
  'slotsInsufficient',
  'devicesInsufficient',
];
