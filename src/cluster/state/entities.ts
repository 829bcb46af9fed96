import { pickFields } from '../codec/fields.js';
import { payloadBytes } from '../codec/payload.js';
import * as codec from '../codec/records.js';
import type { KeyRange, RecordChange } from '../codec/records.js';
import { invariant } from '../../model/invariant.js';
import { NEW_TASK, type Task, type TaskStatus } from '../../model/model.js';
import { completeSchedule } from '../../model/schedule.js';
import { toTaskEntry, createNodeEntry } from './entries.js';
import { restoreFinished, takeFinished } from './finished.js';
import { getOrCreateGroup } from './queues/groups.js';
import { addQueueUsage, getOrCreateQueue, joinQueue, toQueueRecord } from './queues/queue-table.js';
import { addUsage } from './fit.js';
import { addLabels } from './labels.js';
import { joinClass } from './queue.js';
import type { ClusterState, TaskEntry } from './state.js';
import { FinishedPack } from './finished-pack.js';
import { enqueueUnlessBlocked, settleLinkedTasks } from './unique-keys.js';
import { nodeBytes, taskBytes } from './sizes.js';

/** How one kind of entity is written and restored. */
interface EntityKind {
  /** The keys that a restart reads. */
  readonly range: KeyRange;
  /** The records that changed since the last call. */
  takeDirty(state: ClusterState): RecordChange[];
  /** The records of all entities in memory. Equal states give equal records. */
  records(state: ClusterState): RecordChange[];
  loader(state: ClusterState): Loader;
}

export interface Loader {
  /** Called for each record of the range, in order of key. Throws CodecError. */
  add(value: Uint8Array, key: string): void;
  /** Called after the records of all kinds were added. */
  finish?(): void;
}

const onlyKey = (key: string): KeyRange => ({ gte: key, lt: `${key}/` });

/** Everything that is stored, in restore order. A new kind of entity needs only a row here. */
export const ENTITY_KINDS: readonly EntityKind[] = [
  singleton(codec.ACCESS_KEY, 'access', {
    encode: ({ access }) =>
      access.tokens.size + access.cas.length === 0 && access.recoveryKey === null
        ? null
        : codec.encodeAccess({ ...access, tokens: [...access.tokens.values()] }),
    load({ access }, value) {
      const { tokens, ...rest } = codec.decodeAccess(value);
      for (const token of tokens) access.tokens.set(token.id, token);
      Object.assign(access, rest);
    },
  }),
  {
    range: onlyKey(codec.EVENT_LOG_KEY),
    takeDirty: ({ recorder, dirty }) => recorder.take(dirty.writeSeq),
    records: () => [],
    loader: ({ recorder }) => ({ add: (value) => recorder.restore(codec.decodeEventLog(value)) }),
  },
  {
    range: onlyKey(codec.META_KEY),
    takeDirty(state) {
      if (state.dirty.takenRevision === state.revision) return [];
      state.dirty.takenRevision = state.revision;
      return this.records(state);
    },
    records: (state) => [
      {
        key: codec.META_KEY,
        value: codec.encodeMeta(state),
      },
    ],
    loader: (state) => ({
      add(value) {
        Object.assign(state, codec.decodeMeta(value));
        state.dirty.takenRevision = state.revision;
        // No event was recorded yet.
        if (state.recorder.all.last === 1)
          state.recorder.all.beginAt({ revision: state.revision + 1, index: 0 });
      },
    }),
  },
  collection(codec.NODE_RANGE, codec.nodeKey, codec.encodeNode, {
    dirty: ({ dirty }) => dirty.nodes,
    entries: ({ nodes }) => nodes,
    load({ nodes, labels, usage, health }, value) {
      const stored = codec.decodeNode(value);
      const node = createNodeEntry(stored, stored.state);
      nodes.set(node.id, node);
      addLabels(labels, node);
      health.update(node, []);
      usage.nodeBytes += nodeBytes(node);
    },
  }),
  collection(codec.NODE_OWNER_RANGE, codec.nodeOwnerKey, codec.encodeNodeOwner, {
    dirty: ({ dirty }) => dirty.nodeOwners,
    entries: ({ access }) => access.nodeOwners,
    load({ access }, value) {
      const owner = codec.decodeNodeOwner(value);
      access.nodeOwners.set(owner.nodeId, owner);
    },
  }),
  singleton(codec.PAUSED_KEY, 'paused', {
    encode: ({ paused }) => (paused.size === 0 ? null : codec.encodePaused(paused)),
    load({ paused }, value) {
      for (const [name, sinceMs] of codec.decodePaused(value)) paused.set(name, sinceMs);
    },
  }),
  collection({ gte: 'q/', lt: 'q0' }, codec.queueKey, codec.encodeQueue, {
    dirty: ({ queues }) => queues.dirty,
    *entries({ queues }) {
      for (const queue of queues.byName.values()) {
        const record = toQueueRecord(queue);
        if (record !== null) yield [queue.name, record];
      }
    },
    load({ queues }, value) {
      const { name, settings, ...fields } = codec.decodeQueue(value);
      const queue = Object.assign(getOrCreateQueue(queues, name), fields);
      if (settings !== null) queue.settings = pickFields(queue.settings, settings);
      queues.touched.add(queue);
    },
  }),
  collection({ gte: 'qg/', lt: 'qg0' }, (key: string) => key, codec.encodeGroup, {
    dirty: ({ queues }) => queues.dirtyGroups,
    *entries({ queues }) {
      for (const [queue, { groups }] of queues.byName)
        for (const { name, bucket } of groups.values())
          if (bucket !== null) yield [codec.groupKey(queue, name), { queue, name, bucket }];
    },
    load({ queues }, value) {
      const { queue, name, bucket } = codec.decodeGroup(value);
      getOrCreateGroup(queues, getOrCreateQueue(queues, queue), name).bucket = bucket;
    },
  }),
  collection({ gte: 's/', lt: 's0' }, codec.scheduleKey, codec.encodeSchedule, {
    dirty: ({ schedules }) => schedules.dirty,
    entries: ({ schedules }) =>
      Array.from(schedules.values(), (schedule) => [schedule.id, schedule]),
    load: ({ schedules }, value) => schedules.put(completeSchedule(codec.decodeSchedule(value))),
  }),
  collection(codec.WORKFLOW_RANGE, codec.workflowKey, codec.encodeWorkflow, {
    dirty: ({ graph }) => graph.dirty,
    entries: ({ graph }) => Array.from(graph.workflows, ([id, { record }]) => [id, record]),
    load: ({ graph }, value) => graph.restoreWorkflow(codec.decodeWorkflow(value)),
  }),
  {
    range: codec.UNFINISHED_RANGE,
    takeDirty: ({ tasks }) => tasks.takeDirty(),
    records: ({ tasks }) => tasks.records(),
    loader: taskLoader,
  },
  {
    range: codec.FINISHED_RANGE,
    takeDirty: ({ dirty, finished }) => takeFinished(finished, dirty.writeSeq),
    records: () => [],
    loader: (state) => ({
      add(value) {
        const header = codec.decodeFinishedHeader(value);
        restoreFinished(state.finished, header);
        if (state.graph.targets.size > 0) restoreEnds(state, header, value);
      },
      finish() {
        state.graph.finishRestore();
        settleLinkedTasks(state, Number.POSITIVE_INFINITY);
      },
    }),
  },
  collection({ gte: 'u/', lt: 'u0' }, codec.retainedKeyKey, codec.encodeRetainedKey, {
    dirty: ({ uniqueKeys }) => uniqueKeys.dirty,
    entries: ({ uniqueKeys }) =>
      uniqueKeys.retained.map((retained) => [retained.queuedSeq, retained]),
    load: ({ uniqueKeys }, value) => uniqueKeys.retain(codec.decodeRetainedKey(value)),
  }),
  collection({ gte: 'v/', lt: 'v0' }, codec.serviceKey, codec.encodeService, {
    dirty: ({ services }) => services.dirty,
    entries: ({ services }) => services.byId,
    load: ({ services }, value) => services.put(codec.decodeService(value)),
  }),
  collection({ gte: 'vi/', lt: 'vi0' }, codec.instanceKey, codec.encodeInstance, {
    dirty: ({ services }) => services.dirtyInstances,
    entries: ({ services }) => services.instances,
    load: ({ services }, value) => services.putInstance(codec.decodeInstance(value)),
  }),
];

type Load = (state: ClusterState, value: Uint8Array) => void;

/** One record, written when its flag in `state.dirty` is set. A null from `encode` deletes it. */
function singleton(
  key: string,
  flag: 'access' | 'paused',
  { encode, load }: { encode(state: ClusterState): Uint8Array | null; load: Load },
): EntityKind {
  return {
    range: onlyKey(key),
    takeDirty(state) {
      if (!state.dirty[flag]) return [];
      state.dirty[flag] = false;
      return [{ key, value: encode(state) }];
    },
    records: (state) => [{ key, value: encode(state) }].filter(({ value }) => value !== null),
    loader: (state) => ({ add: (value) => load(state, value) }),
  };
}

interface Collection<Id, Entity> {
  /** The entities to write or, with null, to delete. */
  dirty(state: ClusterState): Map<Id, Entity | null>;
  entries(state: ClusterState): Iterable<[Id, Entity]>;
  load: Load;
}

/** A kind with one record for each entity. */
function collection<Id, Entity>(
  range: KeyRange,
  toKey: (id: Id) => string,
  encode: (entity: Entity) => Uint8Array,
  kind: Collection<Id, Entity>,
): EntityKind {
  const toRecord = ([id, entity]: [Id, Entity | null]): RecordChange => ({
    key: toKey(id),
    value: entity === null ? null : encode(entity),
  });
  return {
    range,
    takeDirty(state) {
      const records = Array.from(kind.dirty(state), toRecord);
      kind.dirty(state).clear();
      return records;
    },
    records: (state) => Array.from(kind.entries(state), toRecord),
    loader: (state) => ({
      add: (value) => kind.load(state, value),
      finish: () => kind.dirty(state).clear(),
    }),
  };
}

/** Loads a group at a time: tasks are enqueued in order, but its large ones are stored last. */
function taskLoader(state: ClusterState): Loader {
  let group = 0;
  const packs: { tasks: TaskEntry[]; record: Uint8Array }[] = [];
  const pending: TaskEntry[] = [];
  const placed: TaskEntry[] = [];
  const finishGroup = (): void => {
    for (const task of pending.splice(0).sort((a, b) => a.queuedSeq - b.queuedSeq))
      enqueueUnlessBlocked(state, task);
    for (const { tasks, record } of packs.splice(0)) state.tasks.restored(tasks, record);
  };
  return {
    add(record, key) {
      const next = codec.groupStart(codec.parsePackKey(key));
      if (next !== group) finishGroup();
      group = next;
      const tasks = codec.decodePack(record).map((stored) => loadTask(state, stored));
      for (const task of tasks) (task.state === 'pending' ? pending : placed).push(task);
      packs.push({ tasks, record });
    },
    finish() {
      finishGroup();
      // `assigned` of a node is in order of epoch.
      for (const task of placed.splice(0).sort((a, b) => a.epoch - b.epoch))
        attachToNode(state, task);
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

function loadTask(state: ClusterState, stored: Task): TaskEntry {
  const task = toTaskEntry(stored, joinClass(state.queues, stored.spec));
  Object.assign(task, pickFields<TaskStatus>(NEW_TASK, stored));
  task.revision = stored.revision;
  state.tasks.restore(task);
  joinQueue(state.queues, task);
  state.deadlines.update(task);
  state.uniqueKeys.acquire(task);
  if (task.spec.links !== null) state.graph.add(task, null);
  state.usage.taskBytes += taskBytes(task);
  state.usage.payloadBytes += payloadBytes(task.spec);
  return task;
}

function attachToNode(state: ClusterState, task: TaskEntry): void {
  addQueueUsage(state.queues, task, 1);
  if (task.revocation !== null) {
    state.revoked.add(task);
    return;
  }
  const node = task.nodeId === null ? undefined : state.nodes.get(task.nodeId);
  invariant(
    node !== undefined,
    'the node of an assigned task has a record',
    task.spec.id,
    task.nodeId,
  );
  task.nodeId = node.id;
  node.assigned.set(task.spec.id, task);
  addUsage(node, task.schedulingClass, 1);
}
