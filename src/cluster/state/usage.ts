import type { Outcome } from '../../model/command.js';
import type { TaskSpec } from '../../model/model.js';
import type { ScheduleSpec } from '../../model/schedule.js';
import { getStateLimit } from '../../model/settings.js';
import {
  expandedBytes,
  expandedPayloadBytes,
  specBytes,
  FAILURE_RATE_BYTES,
  TASK_BYTES,
} from './sizes.js';
import type { ApplyContext, ClusterState } from './state.js';

export type StateFull = Extract<Outcome, { code: 'stateFull' }>;

const MIN_NODE_LIMIT_BYTES = 8 << 20;
/** An upper bound on what a schedule adds to its template for each run: an id and a deadline. */
const RUN_BYTES = 640;
/** What the record of a finished task takes without its texts. */
const RECORD_BYTES = 192;

/** The size of the unfinished tasks, queues, schedules, services and the unique keys of finished tasks. */
export const stateBytes = ({
  usage,
  optionPool,
  queues,
  schedules,
  services,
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

const check = (
  of: StateFull['of'],
  usedBytes: number,
  neededBytes: number,
  limitBytes: number,
): StateFull | null =>
  neededBytes > 0 && usedBytes + neededBytes > limitBytes
    ? { code: 'stateFull', of, usedBytes, neededBytes, limitBytes }
    : null;

/** What the check of a command reads, within `apply` or before the command is proposed. */
export interface CheckContext extends Pick<ApplyContext, 'state' | 'lookup' | 'packs'> {
  /** What the commands that were checked before will add. Each check adds its own command. */
  readonly planned?: Record<'bytes' | 'queues' | 'services', number>;
}

/** Returns null if the state may grow by `bytes`, after it has grown by `planned` bytes. */
export const checkSpace = (state: ClusterState, bytes: number, planned = 0): StateFull | null =>
  check('tasks', stateBytes(state) + planned, bytes, getStateLimit(state.settings));

/** The size of the payloads and histories of unfinished tasks, with those of elements that are not tasks yet. */
export const payloadStorageBytes = ({ usage, graph }: ClusterState): number =>
  usage.payloadBytes + graph.reservedPayloadBytes;

/** Histories may exceed the limit of payloads by a tenth, so that a backlog cannot block them. */
export const hasRoomForHistory = (state: ClusterState, bytes: number): boolean =>
  payloadStorageBytes(state) + bytes <= 1.1 * state.settings.maxPayloadStorageBytes;

/** Returns null if tasks of this size fit, and their payloads too. None does while steps must wait. */
export const checkTaskSpace = (
  state: ClusterState,
  bytes: number,
  payloadBytes: number,
): StateFull | null =>
  checkSpace(state, bytes) ??
  check(
    'payloads',
    payloadStorageBytes(state),
    payloadBytes || (hasRoomForHistory(state, 0) ? 0 : 1),
    state.settings.maxPayloadStorageBytes,
  );

/** Returns null if the next task of the schedule fits. */
export function checkRunSpace(state: ClusterState, { id, task }: ScheduleSpec): StateFull | null {
  const shared = state.optionPool.getAddedBytes({ ...task.options, scheduleId: id });
  return checkTaskSpace(
    state,
    expandedBytes(task) + shared + RUN_BYTES,
    expandedPayloadBytes(task),
  );
}

/** Returns null if the nodes may grow by `bytes`. */
export const checkNodeSpace = (state: ClusterState, bytes: number): StateFull | null =>
  check(
    'nodes',
    state.usage.nodeBytes + state.health.rates * FAILURE_RATE_BYTES,
    bytes,
    getNodeLimit(state),
  );

/** Instances and begun tasks may exceed the limit by a tenth, so that a backlog cannot block them. */
export const mayOverdraw = (state: ClusterState, bytes: number, share = 0.1): boolean =>
  stateBytes(state) + bytes <= (1 + share) * getStateLimit(state.settings);

export const hasRoomForInstance = (state: ClusterState, spec: TaskSpec): boolean =>
  mayOverdraw(state, specBytes(spec));
