/*
 * Decides whether the state has room for more. A command that would exceed one of these limits is
 * rejected with `stateFull`:
 *
 * - The limit of the state is for what managers keep in memory, mostly unfinished tasks.
 * - The limit of payloads is for what unfinished tasks keep on disk: large inputs and histories.
 * - The limit of nodes is for the records of nodes.
 *
 * The *texts* of a task are its short input, labels and headers. A large backlog keeps them only on
 * disk (inputs-on-disk.ts), so they count as payloads, and count towards the state only up to a
 * budget. All sizes are the estimates of sizes.ts, so that every manager makes the same decision.
 */

import type { Outcome } from '../../model/command.ts';
import { queueOf } from '../../model/queue.ts';
import type { ScheduleSpec } from '../../model/schedule.ts';
import { getStateLimit } from '../../model/settings.ts';
import type { TaskSpec } from '../../model/task.ts';
import {
  expandedBytes,
  expandedPayloadBytes,
  expandedTextBytes,
  FAILURE_RATE_BYTES,
  OWN_OPTIONS_BYTES,
  specBytes,
  TASK_BYTES,
} from './sizes.ts';
import type { ApplyContext, ClusterState } from './state.ts';

export type StateFull = Extract<Outcome, { code: 'stateFull' }>;

const MIN_NODE_LIMIT_BYTES = 8 << 20;
/** The share of the state's limit that `mayOverdraw` normally adds to that limit. */
const OVERDRAFT_SHARE = 0.1;
/** An upper bound on what a schedule adds to its template for each run: an id and a deadline. */
const RUN_BYTES = 640;
/** What the record of a finished task takes without its texts. */
const RECORD_BYTES = 192;

/**
 * The most memory that a manager spends on texts that it may drop (inputs-on-disk.ts). This covers
 * texts that are not written yet, the texts of a small backlog, and texts that were read back from
 * disk.
 */
export const getTextBudget = ({ settings }: ClusterState): number =>
  Math.min(32 << 20, Math.max(1 << 20, Math.floor(getStateLimit(settings) / 32)));

/**
 * Whether texts leave memory. Half of the budget stays free for those that arrive during a write.
 */
export const hasLargeBacklog = (state: ClusterState): boolean =>
  state.usage.droppableBytes > getTextBudget(state) / 2;

/** Called when texts have reached the disk, or were loaded from it. */
export function dropStoredTexts(state: ClusterState): void {
  if (hasLargeBacklog(state)) state.tasks.texts.dropAndSetBudget(getTextBudget(state) / 2);
}

/**
 * By how much `usage.taskBytes` overstates the memory of a large backlog. Dropped texts take no
 * memory. Also, TASK_BYTES assumes that each task has a batch and a pack to itself. A task that
 * shares both is smaller by at least OWN_OPTIONS_BYTES, which is credited for the tasks that have
 * such options.
 */
const overstatedBytes = ({ usage, tasks }: ClusterState): number =>
  usage.droppableBytes +
  OWN_OPTIONS_BYTES * Math.min(usage.droppableWithOptions, tasks.sharingCount);

/** The size that counts towards the limit of the state. Texts count only up to their budget. */
export function stateBytes(state: ClusterState): number {
  const beyondBudget = Math.max(0, overstatedBytes(state) - getTextBudget(state));
  return bytesWithTexts(state) - beyondBudget;
}

/** The size of the state with the texts that this replica holds now. `apply` must not use it. */
export function residentBytes(state: ClusterState): number {
  const { heldBytes, cachedBytes } = state.tasks.texts;
  return bytesWithTexts(state) - overstatedBytes(state) + heldBytes + cachedBytes;
}

/**
 * The size of the unfinished tasks, queues, schedules, services and the unique keys of finished
 * tasks.
 */
const bytesWithTexts = ({
  usage,
  optionPool,
  queues,
  schedules,
  services,
  deployments,
  uniqueKeys,
  graph,
  attemptLogs,
  histories,
}: ClusterState): number =>
  usage.taskBytes +
  histories.bytes +
  graph.reservedBytes +
  graph.earlyEndBytes +
  optionPool.bytes +
  attemptLogs.bytes +
  queues.bytes +
  schedules.bytes +
  services.bytes +
  deployments.bytes +
  uniqueKeys.retainedBytes;

/** Roughly the bytes written if all unfinished tasks finish, without their results. */
export const backlogBytes = ({ usage, tasks, optionPool }: ClusterState): number =>
  usage.taskBytes + optionPool.recordChars - tasks.size * (TASK_BYTES - RECORD_BYTES);

/** An upper bound on the bytes written for all tasks that a spec creates, elements included. */
export const storedBytes = (spec: TaskSpec): number =>
  expandedBytes(spec) + expandedPayloadBytes(spec);

/** Like `storedBytes`, for the array elements that were accepted but are not tasks yet. */
export const unexpandedBytes = ({ graph }: ClusterState): number =>
  graph.reservedBytes + graph.reservedPayloadBytes;

/** Nodes have a limit of their own, so that workers can join a full cluster to drain it. */
export const getNodeLimit = ({ settings }: ClusterState): number =>
  Math.max(MIN_NODE_LIMIT_BYTES, Math.floor(getStateLimit(settings) / 4));

const checkLimit = (
  of: StateFull['of'],
  usedBytes: number,
  neededBytes: number,
  limitBytes: number,
): StateFull | null =>
  neededBytes > 0 && usedBytes + neededBytes > limitBytes
    ? { code: 'stateFull', of, usedBytes, neededBytes, limitBytes }
    : null;

/** What the check of a command reads, within `apply` or before the command is proposed. */
export interface CheckContext extends Pick<ApplyContext, 'state' | 'lookup'> {
  /** What the commands that were checked before will add. Each check adds its own command. */
  readonly planned?: Record<'bytes' | 'queues' | 'services', number>;
}

/** Returns null if the state may grow by `bytes`, after it has grown by `planned` bytes. */
export const checkSpace = (state: ClusterState, bytes: number, planned = 0): StateFull | null =>
  checkLimit('tasks', stateBytes(state) + planned, bytes, getStateLimit(state.settings));

/**
 * The size of the payloads, texts, histories and archives of unfinished tasks, with those of
 * elements that are not tasks yet.
 */
export const payloadStorageBytes = ({ usage, graph, archives }: ClusterState): number =>
  usage.payloadBytes + usage.textBytes + graph.reservedPayloadBytes + archives.unfinishedBytes;

/** Histories may exceed the limit of payloads by a tenth, so that a backlog cannot block them. */
export const hasRoomForHistory = (state: ClusterState, bytes: number): boolean =>
  payloadStorageBytes(state) + bytes <= 1.1 * state.settings.maxPayloadStorageBytes;

/**
 * Texts may always take this share of the limit of payloads, so that large inputs cannot block
 * small ones.
 */
const TEXTS_SHARE = 0.05;

const isBeyondTextsShare = (state: ClusterState, bytes: number): boolean =>
  state.usage.textBytes + bytes > TEXTS_SHARE * state.settings.maxPayloadStorageBytes;

/**
 * Returns null if tasks of this size fit, together with their payloads and texts. While histories
 * have no room to grow, no new task fits, even without a payload.
 */
export function checkTaskSpace(
  state: ClusterState,
  bytes: number,
  payloadBytes: number,
  textBytes: number,
): StateFull | null {
  const full = checkSpace(state, bytes);
  if (full !== null) return full;

  let neededBytes = payloadBytes;
  if (isBeyondTextsShare(state, textBytes)) neededBytes += textBytes;
  // A need of 0 would always fit, so ask for one byte to reject the task.
  if (neededBytes === 0 && !hasRoomForHistory(state, 0)) neededBytes = 1;

  const limitBytes = state.settings.maxPayloadStorageBytes;
  return checkLimit('payloads', payloadStorageBytes(state), neededBytes, limitBytes);
}

/**
 * While other queues have work, a queue that holds over half of the state's limit can fill the
 * state only up to this share.
 */
const MAX_FILL_BY_LARGE_QUEUE = 0.9;

/**
 * A queue's part of `stateBytes`. Space outside the tasks' own entries, such as shared options and
 * open waits, is divided among the queues in proportion to the sizes of their tasks.
 */
function queueBytes(state: ClusterState, queue: string): number {
  const { usage, queueUsage, graph, schedules, services, deployments, uniqueKeys } = state;
  const total = stateBytes(state);

  // The texts beyond the budget do not count. Each queue gets its part of that discount.
  const discount = bytesWithTexts(state) - total;
  const ownTextBytes = queueUsage.droppableBytes.get(queue) ?? 0;
  const ownDiscount = (discount * ownTextBytes) / (usage.droppableBytes || 1);

  const ownTaskBytes = (queueUsage.taskBytes.get(queue) ?? 0) - ownDiscount;
  const allTaskBytes = usage.taskBytes - discount;
  const share = ownTaskBytes / (allTaskBytes || 1);

  const bytesToDivide =
    total -
    graph.reservedBytes -
    schedules.bytes -
    services.bytes -
    deployments.bytes -
    uniqueKeys.retainedBytes;
  return share * bytesToDivide + (graph.reservedBytesByQueue.get(queue) ?? 0);
}

/** Whether the queue holds over half of the limit of the state, once it has grown by `bytes`. */
const isLargeQueue = (state: ClusterState, queue: string, bytes = 0): boolean =>
  queueBytes(state, queue) + bytes > getStateLimit(state.settings) / 2;

/** Whether this queue, if it is large, must leave the last tenth of the state to other queues. */
const mustLeaveSpace = (state: ClusterState, queue: string): boolean =>
  hasOtherQueue(state.queueUsage.taskBytes, queue) ||
  hasOtherQueue(state.schedules.countByQueue, queue);

const hasOtherQueue = (byQueue: ReadonlyMap<string, number>, queue: string): boolean =>
  byQueue.size > (byQueue.has(queue) ? 1 : 0);

/** Returns null unless a submit of this size would take the space that is left for other queues. */
export function checkQueueShare(
  state: ClusterState,
  spec: TaskSpec,
  bytes: number,
): StateFull | null {
  const limitBytes = Math.floor(MAX_FILL_BY_LARGE_QUEUE * getStateLimit(state.settings));
  const full = checkLimit('tasks', stateBytes(state), bytes, limitBytes);
  // A submit that exceeds this lower limit by itself is exempt, because waiting would never help
  // it.
  if (full === null || bytes > limitBytes) return null;

  // The members of a workflow can be in other queues than the workflow itself.
  const uses = spec.own.links?.workflow?.uses ?? [];
  const queue = uses.find((use) => isLargeQueue(state, use.queue))?.queue ?? queueOf(spec);
  return mustLeaveSpace(state, queue) && isLargeQueue(state, queue, bytes)
    ? { ...full, queue }
    : null;
}

/** Returns null if the next task of the schedule fits. */
export function checkRunSpace(state: ClusterState, { id, task }: ScheduleSpec): StateFull | null {
  const shared = state.optionPool.getAddedBytes({ ...task.options, scheduleId: id });
  const bytes = expandedBytes(task) + shared + RUN_BYTES;
  return (
    checkQueueShare(state, task, bytes) ??
    checkTaskSpace(state, bytes, expandedPayloadBytes(task), expandedTextBytes(task))
  );
}

/** Returns null if the nodes may grow by `bytes`. */
export const checkNodeSpace = (state: ClusterState, bytes: number): StateFull | null =>
  checkLimit(
    'nodes',
    state.usage.nodeBytes + state.health.rates * FAILURE_RATE_BYTES,
    bytes,
    getNodeLimit(state),
  );

/**
 * Whether the state stays within its limit plus `share` of that limit. Instances and tasks that
 * have already begun may exceed the limit in this way, so that a backlog cannot block them.
 */
export const mayOverdraw = (state: ClusterState, bytes: number, share = OVERDRAFT_SHARE): boolean =>
  stateBytes(state) + bytes <= (1 + share) * getStateLimit(state.settings);

/**
 * A backlog can be far above the limit, if the limit was lowered. Services must still be able to
 * replace their instances then, so they may always use as much space as the overdraft would give.
 */
export function hasRoomForInstance(state: ClusterState, spec: TaskSpec): boolean {
  const bytes = specBytes(spec);
  if (mayOverdraw(state, bytes)) return true;

  return state.usage.serviceTaskBytes + bytes <= OVERDRAFT_SHARE * getStateLimit(state.settings);
}
