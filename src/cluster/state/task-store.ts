import { isLargeRun } from '../codec/json.js';
import {
  decodeTaskIds,
  encodeUnfinishedPack,
  groupStart,
  packKey,
  type RecordChange,
  decodePack,
} from '../codec/records.js';
import { isUntouched } from '../codec/task-record.js';
import type { TaskId } from '../../model/ids.js';
import { TASKS_PER_UNFINISHED_PACK, type Task, type TaskSpec } from '../../model/model.js';
import {
  toTaskEntry,
  type PriorityQueue,
  type SchedulingClass,
  type TaskEntry,
  type TaskRange,
} from './entries.js';
import { findQueueIndex, linkBefore, unlink } from './queue.js';
import { TaskTable } from './task-table.js';

/** A small cluster starts this many tasks in half a second; later ones are not placed soon. */
const HOT_TASKS = 10_000;

/**
 * Unfinished tasks that share one record on disk, because a record for each would cost more than
 * the task itself takes in memory. The queuedSeq determines the pack, so every replica has the same
 * packs. A change of one task writes the whole pack again. That costs little, because tasks that
 * were submitted together usually run together. A large task has a pack of its own.
 */
export interface TaskPack {
  /** The lowest queuedSeq it may hold. */
  readonly first: number;
  readonly large: boolean;
  /** In order of queuedSeq; empty while the pack is dehydrated. */
  tasks: TaskEntry[];
  dehydrated: Dehydrated | null;
  dirty: boolean;
  /** It has a record on disk, or one that is being written. */
  stored: boolean;
}

interface Dehydrated {
  readonly record: Uint8Array;
  readonly ranges: readonly PackRange[];
}

export interface PackRange extends TaskRange {
  readonly pack: TaskPack;
  readonly queue: PriorityQueue;
  /** A bit mask of indexes in the pack. */
  members: number;
}

/** The position of an unfinished task in its queue. */
export interface QueuePosition {
  readonly schedulingClass: SchedulingClass;
  readonly queued: TaskEntry['queued'];
}

/**
 * The unfinished tasks. To save memory, a pack far back in a long backlog is *dehydrated*: its
 * record replaces the objects of its tasks until one of them must change
 * (docs/decisions/0009-dehydrated-packs.md). That changes no outcome, record or plan, and replicas
 * may differ in it.
 */
export class TaskStore {
  /** An upper bound on the tasks that the next `takeDirty` encodes. */
  dirtyCount = 0;
  /** The id of a dehydrated task leads to its pack. */
  readonly #table = new TaskTable<TaskEntry | TaskPack>(hasId);
  /** By `first`, without the packs of large tasks. */
  readonly #packs = new Map<number, TaskPack>();
  readonly #dirty: TaskPack[] = [];
  /** The records for the next `takeDirty` by key; null deletes one. */
  #encoded = new Map<string, Uint8Array | null>();
  /** Packs that became full since the last `compact`. */
  readonly #closed: TaskPack[] = [];
  readonly #lastSeq: () => number;
  readonly #hotTasks: number;

  /** `lastSeq` returns the highest queuedSeq. Only classes beyond `hotTasks` are dehydrated. */
  constructor(lastSeq: () => number, hotTasks = HOT_TASKS) {
    this.#lastSeq = lastSeq;
    this.#hotTasks = hotTasks;
  }

  get size(): number {
    return this.#table.size;
  }

  has(id: TaskId): boolean {
    return this.#table.get(id) !== undefined;
  }

  /** The task, read-only and possibly a copy. `hash` is idHash(id), if known. */
  get(id: TaskId, hash?: number): Task | undefined {
    const entry = this.#table.get(id, hash);
    return entry !== undefined && isPack(entry)
      ? decode(entry).find(({ spec }) => spec.id === id)
      : entry;
  }

  /** The task as the object in the state. */
  getForUpdate(id: TaskId): TaskEntry | undefined {
    const entry = this.#table.get(id);
    if (entry === undefined || !isPack(entry)) return entry;
    this.#hydrate(entry);
    return this.#table.get(id) as TaskEntry;
  }

  /** All tasks, unordered and possibly copies. The store must not change meanwhile. */
  *values(): Generator<Task, void, undefined> {
    for (const pack of this.#usedPacks())
      yield* pack.dehydrated === null ? pack.tasks : decode(pack);
  }

  getPosition(id: TaskId): QueuePosition | undefined {
    const entry = this.#table.get(id);
    if (entry === undefined || !isPack(entry)) return entry;
    const index = decode(entry).findIndex(({ spec }) => spec.id === id);
    return { schedulingClass: rangeAt(entry, index).schedulingClass, queued: 'listed' };
  }

  /** Adds a task with a new id, and the highest queuedSeq or that of a deleted task. */
  add(task: TaskEntry): void {
    const neighbours = task.inheritsSeq ? this.#packs.get(groupStart(task.queuedSeq)) : undefined;
    if (neighbours?.dehydrated != null) this.#hydrate(neighbours);
    this.restore(task);
    neighbours?.tasks.sort((a, b) => a.queuedSeq - b.queuedSeq);
    const pack = getPack(task);
    if (pack.dirty) this.dirtyCount++;
    else this.markDirty(task);
    if (pack.large) this.#closed.push(pack);
    if (task.queuedSeq % TASKS_PER_UNFINISHED_PACK !== TASKS_PER_UNFINISHED_PACK - 1) return;
    const group = this.#packs.get(groupStart(task.queuedSeq));
    if (group !== undefined) this.#closed.push(group);
  }

  /** Adds a task without marking it dirty. Add a record's tasks in order, then call `restored`. */
  restore(task: TaskEntry): void {
    const large = isLargeRun(task.spec.run) || hasLargeLinks(task.spec);
    const first = large ? task.queuedSeq : groupStart(task.queuedSeq);
    let pack = large ? undefined : this.#packs.get(first);
    if (pack === undefined) {
      pack = { first, large, tasks: [], dehydrated: null, dirty: false, stored: false };
      if (!large) this.#packs.set(first, pack);
    }
    pack.tasks.push(task);
    task.pack = pack;
    this.#table.add(task, task.idHash);
  }

  /** Called once the tasks of `record` are queued. PERF: dehydrates a backlog while it is read. */
  restored([task]: readonly TaskEntry[], record: Uint8Array): void {
    if (task === undefined) return;
    const pack = getPack(task);
    pack.stored = true;
    // A small part of a larger buffer is copied, or the whole buffer would stay in memory.
    if (this.#isCold(pack))
      this.#dehydrate(
        pack,
        record.byteLength * 2 > record.buffer.byteLength ? record : new Uint8Array(record),
      );
  }

  markDirty(task: TaskEntry): void {
    const pack = getPack(task);
    if (pack.dirty) return;
    pack.dirty = true;
    this.#dirty.push(pack);
    this.dirtyCount += pack.tasks.length;
  }

  /** An empty pack stays until its record is deleted, because another task may still join it. */
  delete(task: TaskEntry): void {
    this.#table.delete(task.spec.id, task.idHash);
    this.markDirty(task);
    const { tasks } = getPack(task);
    tasks.splice(tasks.indexOf(task), 1);
    this.dirtyCount--;
  }

  get needsCompaction(): boolean {
    return this.#closed.length > 0;
  }

  /** Frees new tasks that will not run soon. Only between entries: invalidates `getForUpdate`. */
  compact(): void {
    if (!this.needsCompaction) return;
    for (const pack of this.#closed) if (this.#isCold(pack)) this.#dehydrate(pack, encode(pack));
    this.#closed.length = 0;
  }

  get dirtyPacks(): number {
    return this.#dirty.length;
  }

  /** Does a part of `takeDirty` in advance: encodes and compacts the packs that changed first. */
  encodeDirty(maxPacks: number): void {
    for (const pack of this.#dirty.splice(0, maxPacks)) {
      const value = pack.dehydrated === null && pack.tasks.length === 0 ? null : encode(pack);
      if (value !== null || pack.stored) this.#encoded.set(packKey(pack.first, pack.large), value);
      if (value === null && !pack.large) this.#packs.delete(pack.first);
      if (value !== null && this.#isCold(pack)) this.#dehydrate(pack, value);
      pack.stored = value !== null;
      pack.dirty = false;
    }
  }

  /** The records that changed since the last call. Compacts their tasks too. */
  takeDirty(): RecordChange[] {
    this.encodeDirty(this.#dirty.length);
    const changes = Array.from(this.#encoded, ([key, value]) => ({ key, value }));
    this.#encoded = new Map();
    this.dirtyCount = 0;
    return changes;
  }

  records(): RecordChange[] {
    return Array.from(this.#usedPacks(), (pack) => ({
      key: packKey(pack.first, pack.large),
      value: encode(pack),
    }));
  }

  /** The internal structures, for checking invariants. */
  inspect() {
    return { table: this.#table, packs: this.#packs, dirty: this.#dirty };
  }

  #usedPacks(): Set<TaskPack> {
    const packs = new Set<TaskPack>();
    for (const entry of this.#table.values()) packs.add(isPack(entry) ? entry : getPack(entry));
    return packs;
  }

  /** Whether the pack is closed, and all its tasks are untouched and in long queues. */
  #isCold({ first, large, tasks }: TaskPack): boolean {
    const isOpen = !large && this.#lastSeq() < first + TASKS_PER_UNFINISHED_PACK - 1;
    if (isOpen || tasks.length === 0) return false;
    for (const task of tasks)
      if (
        task.queued !== 'listed' ||
        task.schedulingClass.placeable <= this.#hotTasks ||
        !isUntouched(task)
      )
        return false;
    return true;
  }

  /** `record` must be that of the pack's current tasks. */
  #dehydrate(pack: TaskPack, record: Uint8Array): void {
    const ranges: PackRange[] = [];
    pack.tasks.forEach((task, index) => {
      const { schedulingClass, spec, queuedSeq } = task;
      const previous = task.previous as TaskEntry | PackRange | null;
      let range = previous?.queued === 'range' && previous.pack === pack ? previous : null;
      if (range === null) {
        const queue = schedulingClass.priorityQueues[
          findQueueIndex(schedulingClass.priorityQueues, spec.priority)
        ] as PriorityQueue;
        range = {
          queued: 'range',
          pack,
          schedulingClass,
          queue,
          members: 0,
          count: 0,
          queuedSeq,
          previous: null,
          next: null,
          tasks: tasksInRange,
        };
        linkBefore(queue, task, range);
        ranges.push(range);
      }
      range.members |= 1 << index;
      range.count++;
      range.queuedSeq = queuedSeq;
      unlink(range.queue, task);
      this.#table.replace(task, pack, task.idHash);
    });
    // PERF: the array is emptied, not replaced. V8 allocates these arrays among old objects, where
    // an unused one would keep its tasks alive for long.
    pack.tasks.length = 0;
    pack.dehydrated = { record, ranges };
  }

  /** Turns the tasks back into objects, at the same positions in their queues. */
  #hydrate(pack: TaskPack): void {
    pack.tasks = decode(pack).map((stored, index) => {
      const range = rangeAt(pack, index);
      const task = toTaskEntry(stored, range.schedulingClass);
      task.pack = pack;
      task.queued = 'listed';
      linkBefore(range.queue, range, task);
      this.#table.replace(pack, task, task.idHash);
      return task;
    });
    for (const range of (pack.dehydrated as Dehydrated).ranges) unlink(range.queue, range);
    pack.dehydrated = null;
  }
}

/** Must never change: record keys depend on it. */
const hasLargeLinks = ({ kind, links }: TaskSpec): boolean =>
  links !== null && (kind === 'workflow' || links.dependsOn.length > 16);

const getPack = (task: TaskEntry): TaskPack => task.pack as TaskPack;
const isPack = (entry: TaskEntry | TaskPack): entry is TaskPack =>
  (entry as TaskPack).first !== undefined;
const hasId = (entry: TaskEntry | TaskPack, id: TaskId): boolean =>
  isPack(entry) ? decodeTaskIds(encode(entry)).includes(id) : entry.spec.id === id;
const encode = (pack: TaskPack): Uint8Array =>
  pack.dehydrated?.record ?? encodeUnfinishedPack(pack.tasks);
const rangeAt = (pack: TaskPack, index: number): PackRange =>
  pack.dehydrated?.ranges.find(({ members }) => (members & (1 << index)) !== 0) as PackRange;

/** Copies of a dehydrated pack's tasks. PERF: caches the last pack for sequential reads. */
function decode(pack: TaskPack): readonly Task[] {
  const { record } = pack.dehydrated as Dehydrated;
  if (record !== cached?.record) cached = { record, tasks: decodePack(record) };
  return cached.tasks;
}
let cached: { readonly record: Uint8Array; readonly tasks: readonly Task[] } | undefined;

function tasksInRange(this: PackRange): Task[] {
  return decode(this.pack).filter((_, index) => (this.members & (1 << index)) !== 0);
}
