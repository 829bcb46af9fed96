/*
 * Tells a user what would let a pending task start. The advice on delays, pauses and limits comes
 * first. If the task needs something that no node has, such as its handler, one more sentence says
 * so. Otherwise the advice names the nodes that have only one kind of obstacle (verdicts.ts).
 */

import { findGroupAllowance } from '../../cluster/queries/queues/allowance.ts';
import type { WaitCause } from '../../cluster/queries/queues/wait-causes.ts';
import { findKeptVolume, findVolumeObstacle } from '../../cluster/queries/volumes.ts';
import type { Requirements } from '../../cluster/state/entries.ts';
import { toClusterPause } from '../../cluster/state/queues/paused.ts';
import { findSpentQuota } from '../../cluster/state/queues/start-blockers.ts';
import { dueAt } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState, TaskEntry } from '../../cluster/state/state.ts';
import { findMissingGrantFlags } from '../../model/options/engine.ts';
import { schedulingQueueOf } from '../../model/queue.ts';
import { SPENT_QUOTA_ADVICE } from '../../model/queues/rate-limit.ts';
import { describeUnset, listSecretIds } from '../../model/secret.ts';
import { NO_DEVICES, type Task } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import { shell } from '../../model/text/shell.ts';
import { FILES_RELEASE, findGrants } from '../../model/worker-features.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import { formatResume } from '../../protocol/text/queues.ts';
import type { ExplainContext } from './context.ts';
import { formatAmount, formatConstraint, formatDevices, type ReasonCode } from './filters.ts';
import {
  fitsNow,
  has,
  hasOnly,
  hasUnknownSize,
  isOnlyBusy,
  listMissingSecrets,
  type Verdict,
} from './verdicts.ts';
import { formatList, formatSecrets } from './wording.ts';

const NOTHING_NEEDED =
  'Nothing is needed: a node is free, and the task will start there unless other tasks are ahead of it.';

const INSUFFICIENT: readonly ReasonCode[] = [
  'cpuInsufficient',
  'memoryInsufficient',
  'slotsInsufficient',
  'devicesInsufficient',
];

export function advise(
  state: ClusterState,
  task: TaskEntry,
  cause: WaitCause,
  verdicts: readonly Verdict[],
  context: ExplainContext,
): string[] {
  const help = adviseOnWaits(state, task, cause, context);

  const onGeneralLack = adviseOnGeneralLack(state, task, verdicts);
  if (onGeneralLack !== null) return [...help, onGeneralLack];

  if (verdicts.some(fitsNow)) return help.length > 0 ? help : [NOTHING_NEEDED];

  help.push(
    ...adviseOnNodeStates(verdicts),
    ...adviseOnLabels(task, verdicts),
    ...adviseOnSize(task, verdicts),
  );
  if (help.length > 0) return help;
  return ['Remove the obstacles that are listed for one of the nodes, or add a node without them.'];
}

/** A priority only decides between jobs that wait for room. An instance has none. */
export function adviseOnPriority(task: Task, { pendingReason, competing }: Explanation): string[] {
  const hasRivals = competing.some(({ pending }) => pending > 0);
  if (pendingReason !== 'capacity' || !isJob(task.options) || !hasRivals) return [];
  return [
    shell`To put it before other pending tasks, give it a higher priority than theirs: quorate update ${task.id} --priority N.`,
  ];
}

function adviseOnWaits(
  { paused }: ClusterState,
  task: TaskEntry,
  cause: WaitCause,
  { time, nowMs }: ExplainContext,
): string[] {
  const help: string[] = [];
  if (task.queued === 'delayed') help.push(`Wait until ${time(dueAt(task))}.`);

  const queue = schedulingQueueOf(task);
  if (paused.has(toClusterPause(queue))) help.push('Let tasks start again: quorate resume.');
  for (const name of [queue, task.schedulingClass.queueEntry.settings.limitedBy]) {
    if (name !== null && paused.has(name))
      help.push(`Let tasks of ${name} start again: ${shell`quorate queues resume ${name}`}.`);
  }
  const group = task.lane?.group;
  for (const each of [group, group?.limiter]) {
    if (each?.pausedAt != null)
      help.push(
        `Let the tasks of its group start again: ${formatResume(each.queue.name, each.name)}`,
      );
  }

  const owner = findLimitOwner(task, cause, nowMs);
  if (cause.ahead) help.push(`Wait for task ${cause.ahead}, or cancel it.`);
  else if (cause.limit === 'postponed' || cause.limit === 'groupPostponed')
    help.push(shell`Wait, or end the postponement now: quorate queues resume ${owner}.`);
  else if (cause.limit === 'handlerConcurrency')
    help.push("Raise the handler's concurrency in the code of its workers, or start more workers.");
  else if (cause.limit)
    help.push(`Wait, or change ${cause.limit} with ${shell`quorate queues set ${owner}`}.`);
  if (cause.reason === 'limit' && findSpentQuota(task, nowMs) !== null)
    help.push(SPENT_QUOTA_ADVICE);
  return help;
}

/** The queue whose settings hold the task back, which may be the queue whose limits it shares. */
export function findLimitOwner(task: TaskEntry, cause: WaitCause, nowMs: number): string {
  if (cause.queue !== null) return cause.queue.name;
  const isGroupLimit = cause.limit === 'groupLimits' || cause.limit?.startsWith('perGroup.');
  const group = isGroupLimit ? task.lane?.group : undefined;
  return group ? findGroupAllowance(group, nowMs).owner.queue.name : schedulingQueueOf(task);
}

/** Advises on something that the task needs and no node can give it. Returns null otherwise. */
function adviseOnGeneralLack(
  state: ClusterState,
  task: TaskEntry,
  verdicts: readonly Verdict[],
): string | null {
  const { run } = task;
  if (verdicts.length === 0) return 'Start a worker: quorate worker --managers ...';
  if (run.type === 'handler' && verdicts.every(has('handlerMissing')))
    return `Start a worker that has the handler ${run.name}.`;
  if (verdicts.every(has('programsNotAllowed')))
    return 'Start a worker that may run programs (not on Windows): quorate worker --allow exec.';
  if (verdicts.every(has('noContainers')))
    return 'Start a worker that may run containers, on a machine with Docker or Podman: quorate worker --allow container.';
  if (verdicts.every(has('thirdPartyWorker')))
    return "Start one of Quorate's own workers: quorate worker --managers ...";
  if (verdicts.every(has('filesUnsupported')))
    return `Upgrade a worker to ${FILES_RELEASE} or later.`;
  if (verdicts.every(has('grantMissing')))
    return `Start a worker with ${findMissingGrantFlags(findGrants(run) ?? [])}.`;

  const unset = listSecretIds(task.options).find((id) => !state.secrets.available.has(id));
  if (unset !== undefined) return `It waits, because ${describeUnset(unset)}.`;
  const volumeObstacle = findVolumeObstacle(state, task.options.volumes);
  if (volumeObstacle !== null) return `It waits, because ${volumeObstacle}.`;
  const volumeOfService = findKeptVolume(state, task);
  if (volumeOfService !== undefined)
    return `A service writes to volume ${volumeOfService.name}, and keeps it even between one instance and the next: scale that service to 0. If this task only reads the volume, set readOnly.`;
  if (verdicts.some(has('volumeBusy')))
    return 'Wait until that writer ends, or stop it. If this task only reads the volume, set readOnly.';

  if (verdicts.every(has('secretMissing'))) {
    const missing = formatSecrets(listMissingSecrets(task.schedulingClass, verdicts));
    return `Put ${missing} into the directory of secrets of a worker (quorate worker --secrets DIR): no restart is needed.`;
  }
  if (verdicts.every(has('devicesInsufficient')))
    return `Start a worker that offers ${formatDevices(task.options.devices)} (quorate worker --device KIND=ID,ID...), or request fewer resources.`;
  return null;
}

/** What to do about a node that has this obstacle and no other. */
const NODE_ADVICE: readonly (readonly [ReasonCode, (nodeId: string) => string])[] = [
  ['nodeNotConnected', (id) => `Wait for the worker of node ${id} to connect again.`],
  ['workerOutdated', (id) => `Upgrade the worker of node ${id}.`],
  [
    'nodeSlowed',
    (id) =>
      `Check the errors of node ${id}: the node will return to full speed once such tasks succeed there, or when its worker restarts.`,
  ],
  ['outOfScope', () => "Start a worker whose join token covers this task's queue and handler."],
  ['nodeDraining', (id) => `Undrain node ${id}.`],
  ['nodePaused', (id) => `Call worker.resume() on node ${id}.`],
  ['nodeLost', (id) => `Bring the worker of node ${id} back.`],
  ['noCapacity', (id) => `Start a worker for node ${id} again, with capacity.`],
];

/** Advises on the nodes that suit the task, but are busy, draining, lost or the like. */
function adviseOnNodeStates(verdicts: readonly Verdict[]): string[] {
  const help: string[] = [];
  const busy = verdicts.find(isOnlyBusy);
  if (busy !== undefined)
    help.push(`Wait until tasks on node ${busy.node.id} or another busy node end, or add a node.`);

  for (const [code, format] of NODE_ADVICE) {
    const found = verdicts.find(hasOnly(code));
    if (found !== undefined) help.push(format(found.node.id));
  }
  return help;
}

function adviseOnLabels({ options }: Task, verdicts: readonly Verdict[]): string[] {
  const labels = options.constraints.map(formatConstraint).join('; ');
  const unlabelled = verdicts.find(hasOnly('labelMismatch'));
  if (unlabelled !== undefined)
    return [`Give node ${unlabelled.node.id} or another node the required labels: ${labels}.`];
  if (verdicts.every(has('labelMismatch')))
    return [`No node satisfies the constraints: add a node with ${labels}.`];
  return [];
}

function adviseOnSize({ options }: Task, verdicts: readonly Verdict[]): string[] {
  const isTooSmall = ({ reasons }: Verdict): boolean =>
    reasons.some(({ code }) => INSUFFICIENT.includes(code));
  const sized = verdicts.filter((verdict) => !hasUnknownSize(verdict));
  if (sized.length === 0 || !sized.every(isTooSmall)) return [];

  const subject = sized.length < verdicts.length ? 'No node whose size is known' : 'No node';
  return [
    `${subject} is large enough: add a node with at least ${formatSize(options)}, or request fewer resources.`,
  ];
}

/** `1 gpu, 2 cores and 1 slot` */
function formatSize({ resources, devices }: Requirements['options']): string {
  const parts = devices === NO_DEVICES ? [] : [formatDevices(devices)];
  for (const name of ['cpuMillis', 'memoryMiB', 'slots'] as const) {
    if (resources[name] > 0) parts.push(formatAmount(resources, name));
  }
  return formatList(parts);
}
