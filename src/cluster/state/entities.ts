/*
 * The table of everything that the state stores, such as nodes, queues and tasks. Each row of
 * ENTITY_KINDS says how one kind of entity is written to records, how a restart loads those
 * records, and what counts when the managers compare their states. Most rows are made by
 * `collection`, which has one JSON record for each entity, or by `singleton`, which has only one
 * record.
 */

import type { NodeOwner } from '../../model/access/credentials.ts';
import type { VolumeBackups } from '../../model/backups/volumes.ts';
import type { Channel } from '../../model/channel.ts';
import type { DeploymentHistory } from '../../model/deployment.ts';
import { NODE_SPEC, type Node } from '../../model/node.ts';
import {
  type GroupRecord,
  type Halt,
  QUEUE_SETTINGS,
  type QueueRecord,
} from '../../model/queue.ts';
import type { RecordedCall } from '../../model/repeated-call.ts';
import { completeSchedule, type Schedule } from '../../model/schedule.ts';
import type { Secret } from '../../model/secret.ts';
import type { Instance, Service } from '../../model/service.ts';
import { DEFAULT_SETTINGS } from '../../model/settings.ts';
import type { OpenWait } from '../../model/steps/stored-history.ts';
import type { RetainedKey, Submission } from '../../model/task.ts';
import { createTask } from '../../model/tasks/spec.ts';
import { invariant } from '../../model/util/invariant.ts';
import { addTo } from '../../model/util/multimap.ts';
import type { Volume } from '../../model/volume.ts';
import type { WorkflowRecord } from '../../model/workflow.ts';
import { CodecError } from '../codec/bytes.ts';
import { nonDefaultFields, pickFields } from '../codec/fields.ts';
import type { KeyRange, RecordChange } from '../codec/records.ts';
import * as codec from '../codec/records.ts';
import type { Archive } from './archives.ts';
import {
  omitDefaults,
  readFinishedSlots,
  toCanonicalJson,
  toLogicalDeployments,
  toLogicalSchedule,
  toLogicalTask,
} from './comparable-records.ts';
import { createNodeEntry } from './entries.ts';
import { addLabels } from './nodes/label-index.ts';
import { addUsage } from './nodes/placement.ts';
import { getOrCreateGroup } from './queues/groups.ts';
import { indexHalt } from './queues/ordered-groups.ts';
import { addQueueUsage, getOrCreateQueue, linkLimiter } from './queues/table.ts';
import { setGroupPause } from './queues/waiting-tasks.ts';
import { bucketBytes, groupLimitsBytes, nodeBytes } from './sizes.ts';
import type { ClusterState, TaskEntry } from './state.ts';
import type { AttemptLogRecord } from './steps/attempt-logs.ts';
import type { DroppedHistory } from './steps/histories.ts';
import { createEntry } from './tasks/change.ts';
import {
  type FinishedTasks,
  type RecordLookup,
  readRecord,
  reopenPack,
  restoreFinished,
  takeFinished,
} from './tasks/finished.ts';
import { FinishedPack } from './tasks/finished-pack.ts';
import { enqueueUnlessBlocked, type KeyHistory, settleLinkedTasks } from './tasks/unique-keys.ts';
import { dropStoredTexts } from './usage.ts';
import type { EarlyEnd } from './workflows/graph-node.ts';

/** How one kind of entity is written, restored and compared. */
export interface EntityKind {
  /** The range of keys that holds the records of this kind. A restart reads this range. */
  readonly range: KeyRange;
  /** The records that changed since the last call. */
  takeDirty(state: ClusterState): RecordChange[];
  loader(state: ClusterState): Loader;
  /**
   * Returns the entities in a record as JSON values for the state's digest. Each value includes
   * whatever identifies its entity. A kind needs this function if the bytes of its records can
   * differ between managers, because the records are packed or spell out defaults. The result for a
   * released cluster version must never change.
   */
  readonly logical?: (value: Uint8Array, key: string, clusterVersion: number) => unknown[];
}

export interface Loader {
  /** Called for each record of the range, in order of key. Throws CodecError. */
  add(value: Uint8Array, key: string): void;
  /** Called after the records of all kinds were added. */
  finish?(): void;
}

/** The range for a single record. It ends before longer keys, such as `KEY/ID`. */
const onlyKey = (key: string): KeyRange => ({ gte: key, lt: `${key}/` });

export const NODES = collection<Node>({
  prefix: 'n',
  dirty: ({ dirty }) => dirty.nodes,
  // The resources in use are not stored, because a restart computes them from the tasks.
  toStored(node) {
    const { id, queues, state, draining, drainDeadline, failureRates, incarnation, session } = node;
    const { registeredAt, updatedAt, revision } = node;
    return {
      id,
      ...pickFields(NODE_SPEC, node),
      queues,
      state,
      draining,
      drainDeadline,
      failureRates,
      ...(node.recoveries && { recoveries: node.recoveries }),
      ...(node.crashes && { crashes: node.crashes }),
      incarnation,
      session,
      registeredAt,
      updatedAt,
      revision,
    };
  },
  load({ nodes, labels, usage, health }, stored) {
    const node = createNodeEntry(stored, stored.state);
    nodes.set(node.id, node);
    addLabels(labels, node);
    health.update(node);
    health.rates += node.failureRates.length;
    usage.nodeBytes += nodeBytes(node);
  },
  logical: (node) => [omitDefaults(NODE_SPEC, node)],
});

export const SERVICES = collection<Service>({
  prefix: 'v',
  dirty: ({ services }) => services.dirty,
  load: ({ services }, service) => services.put(service),
});

export const SECRETS = collection<Secret>({
  prefix: 'vs',
  dirty: ({ secrets }) => secrets.dirty,
  load: ({ secrets }, secret) => secrets.put(secret),
});

export const CHANNELS = collection<Channel>({
  prefix: 'nc',
  dirty: ({ dirty }) => dirty.channels,
  load: ({ notifications }, channel) => notifications.channels.set(channel.name, channel),
});

export const NODE_OWNERS = collection<NodeOwner>({
  prefix: 'o',
  dirty: ({ dirty }) => dirty.nodeOwners,
  load: ({ access }, owner) => access.nodeOwners.set(owner.nodeId, owner),
});

/** The bounds of the event log. Only its ends are compared, as each manager trims its own log. */
const EVENT_LOG_BOUNDS: EntityKind = {
  range: onlyKey(codec.EVENT_LOG_KEY),
  takeDirty: ({ recorder, dirty }) => recorder.take(dirty.writeSeq),
  loader: ({ recorder }) => ({ add: (value) => recorder.restore(codec.decodeEventLog(value)) }),
  logical(value) {
    const { all, users, timelineStart } = codec.decodeEventLog(value);
    return [[all.end, users.end, timelineStart]];
  },
};

/** The cluster's counters, clock and settings, which are written whenever the revision changes. */
const META: EntityKind = {
  range: onlyKey(codec.META_KEY),
  takeDirty(state) {
    if (state.dirty.takenRevision === state.revision) return [];
    state.dirty.takenRevision = state.revision;
    return [{ key: codec.META_KEY, value: codec.encodeMeta(state) }];
  },
  loader: (state) => ({
    add(value) {
      Object.assign(state, codec.decodeMeta(value));
      state.dirty.takenRevision = state.revision;
      // If no event was recorded yet, the event log begins after this revision.
      const isInFirstPack = state.recorder.all.last === 1;
      if (isInFirstPack) state.recorder.all.beginAt({ revision: state.revision + 1, index: 0 });
    },
  }),
  logical(value) {
    const { settings = DEFAULT_SETTINGS, ...meta } = codec.decodeMeta(value);
    return [[meta, omitDefaults(DEFAULT_SETTINGS, settings)]];
  },
};

/** Unfinished tasks. Several tasks share one record, called a pack (unfinished.ts). */
const UNFINISHED_TASKS: EntityKind = {
  range: codec.UNFINISHED_RANGE,
  takeDirty: ({ tasks }) => tasks.takeDirty(),
  loader: taskLoader,
  logical: (value) => codec.decodePack(value).map(toLogicalTask),
};

/** Packs of finished tasks. They stay on disk, so a restart only indexes them (finished.ts). */
const FINISHED_TASKS: EntityKind = {
  range: codec.FINISHED_RANGE,
  takeDirty: ({ dirty, finished }) => takeFinished(finished, dirty.writeSeq),
  loader: finishedLoader,
  logical: readFinishedSlots,
};

/**
 * Every kind of entity that is stored, in the order in which a restart loads them. A new kind needs
 * only a row here. Queues are loaded before tasks, because a queue's `ordered` setting decides
 * which tasks join a group.
 */
export const ENTITY_KINDS: readonly EntityKind[] = [
  singleton<codec.AccessRecord>({
    key: codec.ACCESS_KEY,
    flag: 'access',
    toStored: ({ access: { tokens, cas, recoveryKey, backupStore, copyOf, revokedRevision } }) => {
      const hasCredentials = tokens.size > 0 || cas.length > 0 || revokedRevision !== undefined;
      const hasBackupSettings = recoveryKey != null || backupStore != null || copyOf !== undefined;
      if (!hasCredentials && !hasBackupSettings) return null;
      return {
        tokens: [...tokens.values()],
        cas,
        recoveryKey,
        backupStore,
        copyOf,
        revokedRevision,
      };
    },
    load({ access }, { tokens, ...rest }) {
      for (const token of tokens) access.tokens.set(token.id, token);
      Object.assign(access, rest);
    },
  }),
  collection<RecordedCall, number>({
    prefix: 'c',
    dirty: ({ calls }) => calls.dirty,
    load: ({ calls }, call) => calls.put(call),
  }),
  EVENT_LOG_BOUNDS,
  META,
  NODES,
  CHANNELS,
  singleton<number>({
    key: 'nm',
    flag: 'mute',
    toStored: ({ notifications }) => notifications.mutedUntil,
    load({ notifications }, until) {
      notifications.mutedUntil = until;
    },
  }),
  NODE_OWNERS,
  singleton<[queue: string, sinceMs: number][]>({
    key: 'p',
    flag: 'paused',
    toStored: ({ paused }) => (paused.size === 0 ? null : [...paused]),
    load({ paused }, stored) {
      for (const [name, sinceMs] of stored) paused.set(name, sinceMs);
    },
  }),
  collection<QueueRecord>({
    prefix: 'q',
    dirty: ({ queues }) => queues.dirty,
    // After a rollback, the previous release would count a setting that it does not know towards
    // its digest, even at its default, and so differ from the managers that were never upgraded.
    toStored: ({ settings, ...queue }) => ({
      ...queue,
      settings: settings && nonDefaultFields(QUEUE_SETTINGS, settings),
    }),
    load({ queues }, { name, settings, ...fields }) {
      const queue = Object.assign(getOrCreateQueue(queues, name), fields);
      if (settings !== null) queue.settings = pickFields(queue.settings, settings);
      queues.bytes += groupLimitsBytes(queue.settings);
      linkLimiter(queues, queue);
      queues.touched.add(queue);
    },
    logical: ({ settings, ...queue }) => [
      queue,
      settings && omitDefaults(QUEUE_SETTINGS, settings),
    ],
  }),
  collection<GroupRecord>({
    prefix: 'qg',
    dirty: ({ queues }) => queues.dirtyGroups,
    load({ queues }, { queue, name, pausedAt, ...fields }) {
      const group = getOrCreateGroup(queues, getOrCreateQueue(queues, queue), name);
      Object.assign(group, fields);
      if (pausedAt !== undefined) setGroupPause(queues, group, pausedAt);
      queues.bytes += bucketBytes(fields.bucket);
    },
  }),
  // A failed task that keeps the later tasks of its ordered group from starting.
  collection<Halt>({
    prefix: 'qh',
    dirty: ({ queues }) => queues.dirtyHalts,
    load: ({ queues }, halt) => indexHalt(queues, getOrCreateQueue(queues, halt.queue), halt),
  }),
  collection<Schedule>({
    prefix: 's',
    dirty: ({ schedules }) => schedules.dirty,
    load: (state, schedule) => state.schedules.put(completeSchedule(schedule)),
    logical: toLogicalSchedule,
  }),
  collection<Archive>({
    prefix: 'ta',
    dirty: ({ archives }) => archives.dirty,
    load: ({ archives }, archive) => archives.put(archive),
  }),
  // The changing part of an unfinished workflow.
  collection<WorkflowRecord>({
    prefix: 'g',
    dirty: ({ graph }) => graph.dirty,
    load: ({ graph }, record) => graph.restoreWorkflow(record),
  }),
  // A task that has ended before its own dependencies.
  collection<EarlyEnd>({
    prefix: 'ge',
    dirty: ({ graph }) => graph.dirtyEarlyEnds,
    load: ({ graph }, earlyEnd) => graph.addEarlyEnd(earlyEnd),
  }),
  UNFINISHED_TASKS,
  FINISHED_TASKS,
  // A unique key that stays taken after its task has finished.
  collection<RetainedKey, number>({
    prefix: 'u',
    dirty: ({ uniqueKeys }) => uniqueKeys.dirty,
    load: ({ uniqueKeys }, retained) => uniqueKeys.retain(retained),
  }),
  collection<KeyHistory>({
    prefix: 'uh',
    dirty: ({ uniqueKeys }) => uniqueKeys.dirtyHistories,
    load: ({ uniqueKeys }, history) => uniqueKeys.histories.set(history.id, history),
  }),
  collection<AttemptLogRecord>({
    prefix: 'tl',
    dirty: ({ attemptLogs }) => attemptLogs.dirty,
    load: ({ attemptLogs }, [id, log]) => attemptLogs.add(id, log),
  }),
  SERVICES,
  collection<DeploymentHistory>({
    prefix: 'vd',
    dirty: ({ deployments }) => deployments.dirty,
    load: ({ deployments }, history) => deployments.put(history),
    logical: toLogicalDeployments,
  }),
  collection<Instance>({
    prefix: 'vi',
    dirty: ({ services }) => services.dirtyInstances,
    load: ({ services }, instance) => services.putInstance(instance),
  }),
  SECRETS,
  // These are loaded before the volumes, because a restore keeps a volume from being ready.
  collection<VolumeBackups>({
    prefix: 'vu',
    dirty: ({ volumes }) => volumes.dirtyBackups,
    load: ({ volumes }, record) => volumes.putBackups(record),
  }),
  collection<Volume>({
    prefix: 'vv',
    dirty: ({ volumes }) => volumes.dirty,
    load({ volumes, nodes }, volume) {
      volumes.put(volume);
      const node = nodes.get(volume.nodeId);
      if (node !== undefined) volumes.updateNode(node);
    },
  }),
  // Something for which a handler is waiting, such as a sleep or a signal.
  collection<OpenWait>({
    prefix: 'w',
    dirty: ({ histories }) => histories.dirtyWaits,
    load: ({ histories }, wait) => histories.addWait(wait),
  }),
  // A history of steps whose records have yet to be deleted.
  collection<DroppedHistory, number>({
    prefix: 'wd',
    dirty: ({ histories }) => histories.dirtyDropped,
    load: ({ histories }, rest) => histories.drop(rest),
  }),
];

/** Returns the kind that a key belongs to, or undefined for a payload or a pack of events. */
export const findEntityKind = (key: string): EntityKind | undefined =>
  ENTITY_KINDS.find(({ range }) => key >= range.gte && key < range.lt);

/**
 * Returns the entities in a record as canonical texts (comparable-records.ts). Returns null if the
 * record is not JSON or cannot be decoded. The caller then uses the record's bytes as they are.
 */
export function readLogical(
  key: string,
  value: Uint8Array,
  clusterVersion: number,
): string[] | null {
  try {
    const entities = findEntityKind(key)?.logical?.(value, key, clusterVersion);
    return (entities ?? [[key, codec.decodeRecord(value, key)]]).map(toCanonicalJson);
  } catch (error) {
    if (error instanceof CodecError) return null;
    throw error;
  }
}

interface Singleton<Stored> {
  readonly key: string;
  /** The flag in `state.dirty` that asks for a write. */
  readonly flag: 'access' | 'paused' | 'mute';
  /** Returns the value to store as JSON, or null to delete the record. */
  toStored(state: ClusterState): Stored | null;
  load(state: ClusterState, stored: Stored): void;
}

/** A kind with one record. */
function singleton<Stored>({ key, flag, toStored, load }: Singleton<Stored>): EntityKind {
  return {
    range: onlyKey(key),
    takeDirty(state) {
      if (!state.dirty[flag]) return [];
      state.dirty[flag] = false;
      const stored = toStored(state);
      return [{ key, value: stored === null ? null : codec.encodeRecord(stored) }];
    },
    loader: (state) => ({ add: (value) => load(state, codec.decodeRecord(value, key)) }),
  };
}

interface Collection<Id, Entity> {
  /** The keys are PREFIX/ID. */
  readonly prefix: string;
  /** The entities to write or, with null, to delete. */
  dirty(state: ClusterState): Map<Id, Entity | null>;
  /** Returns the value to store as JSON. Needed if the entity has additional fields in memory. */
  toStored?(entity: Entity): Entity;
  load(state: ClusterState, stored: Entity): void;
  /** As in EntityKind, for one entity. */
  logical?(stored: Entity, clusterVersion: number): unknown[];
}

/**
 * A kind with one record for each entity. Numeric ids are padded, so that their keys sort in
 * numeric order.
 */
function collection<Entity, Id extends string | number = string>(
  kind: Collection<Id, Entity>,
): EntityKind & { decode(value: Uint8Array): Entity } {
  const { prefix, toStored = (entity) => entity, logical } = kind;
  const decode = (value: Uint8Array): Entity => codec.decodeRecord(value, `${prefix}/`);
  const toRecord = ([id, entity]: [Id, Entity | null]): RecordChange => ({
    key: `${prefix}/${typeof id === 'number' ? codec.formatSeq(id) : id}`,
    value: entity === null ? null : codec.encodeRecord(toStored(entity)),
  });

  return {
    range: codec.rangeOf(prefix),
    decode,
    takeDirty(state) {
      const records = Array.from(kind.dirty(state), toRecord);
      kind.dirty(state).clear();
      return records;
    },
    loader: (state) => ({
      add: (value) => kind.load(state, decode(value)),
      // `load` may have marked the entities as dirty, although their records are up to date.
      finish: () => kind.dirty(state).clear(),
    }),
    ...(logical && {
      logical: (value, key, clusterVersion) => [[key, ...logical(decode(value), clusterVersion)]],
    }),
  };
}

/**
 * Loads the unfinished tasks, one range of `queuedSeq` (`groupStart`) at a time. Tasks must be
 * enqueued in order, but the large tasks of a range are stored after the others. So each range is
 * sorted before its tasks are enqueued.
 */
function taskLoader(state: ClusterState): Loader {
  let rangeStart = 0;
  let submitted: Submission | undefined;
  const pending: TaskEntry[] = [];
  const placed: TaskEntry[] = [];

  const enqueuePending = (): void => {
    for (const task of pending.splice(0).sort((a, b) => a.queuedSeq - b.queuedSeq))
      enqueueUnlessBlocked(state, task);
  };

  return {
    add(record, key) {
      const next = codec.groupStart(codec.parsePackKey(key));
      if (next !== rangeStart) enqueuePending();
      rangeStart = next;

      for (const stored of codec.decodePack(record)) {
        // Let the tasks of one batch share a single Submission object, as they did before.
        if (submitted?.revision !== stored.submitted.revision) submitted = stored.submitted;
        const task = createEntry(
          state,
          createTask(stored, submitted, stored.queuedSeq, stored.status),
        );
        state.tasks.restore(task, key);
        if (task.own.links !== null) state.graph.restore(task);
        if (task.status.state === 'pending') pending.push(task);
        else placed.push(task);
      }
      dropStoredTexts(state);
    },
    finish() {
      enqueuePending();
      // Sorted, because `node.assigned` must be in order of epoch.
      for (const task of placed.splice(0).sort((a, b) => a.status.epoch - b.status.epoch))
        attachToNode(state, task);
    },
  };
}

function finishedLoader(state: ClusterState): Loader {
  let newest: Uint8Array | null = null;
  return {
    add(value) {
      const header = codec.decodeFinishedHeader(value);
      restoreFinished(state.finished, header);
      if (state.graph.targets.size > 0) restoreEnds(state, header, value);
      newest = value;
    },
    finish() {
      if (newest !== null) reopenPack(state.finished, newest);

      // Only now does the graph know which dependencies have ended, and so which tasks may start.
      state.graph.finishRestore();
      settleLinkedTasks(state, Number.POSITIVE_INFINITY);
    },
  };
}

/** Tells the restored tasks which of their dependencies have finished in this pack. */
function restoreEnds(
  { graph }: ClusterState,
  { ids, states }: codec.FinishedHeader,
  record: Uint8Array,
): void {
  let pack: FinishedPack | undefined;
  for (const [offset, id] of ids.entries()) {
    if (states[offset] === 'retried' || !graph.targets.has(id)) continue;
    pack ??= FinishedPack.decode(record);
    graph.setEnd(id, pack.getTask(offset));
  }
}

/**
 * Takes over an index of finished tasks that was built in advance. The effect is the same as
 * loading all packs of finished tasks, but only the packs that contain a dependency are read.
 */
export function adoptFinished(
  state: ClusterState,
  finished: FinishedTasks,
  lookup: RecordLookup,
): void {
  Object.assign(state.finished, finished);
  const newest = finished.heads.at(-1);
  if (newest !== undefined) reopenPack(state.finished, readRecord(newest.first, lookup));

  const packStarts = new Set<number>();
  for (const id of state.graph.targets.keys()) {
    for (const first of finished.index.listPacks(id)) packStarts.add(first);
  }

  for (const first of [...packStarts].sort((a, b) => a - b)) {
    const record = readRecord(first, lookup);
    restoreEnds(state, codec.decodeFinishedHeader(record), record);
  }
}

function attachToNode(state: ClusterState, task: TaskEntry): void {
  addQueueUsage(state.queues, task, 1);
  // A revoked attempt was taken off its node, but still counts towards the limits of its queue.
  if (task.status.revocation !== null) {
    state.revoked.add(task);
    return;
  }

  const node = task.status.nodeId === null ? undefined : state.nodes.get(task.status.nodeId);
  invariant(
    node !== undefined,
    'the node of an assigned task has a record',
    task.id,
    task.status.nodeId,
  );

  node.assigned.set(task.id, task);
  if (task.options.preemptible) addTo(state.preemptible, task.options.priority, task);
  addUsage(node, task.schedulingClass, 1);
}
