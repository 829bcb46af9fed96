/*
 * Collects the tasks from the records of a damaged disk. Tasks are stored in *packs*, and any pack
 * may be missing or outdated. So the same task can appear twice: as running in an old pack of
 * unfinished tasks, and as succeeded in a *slot* of a pack of finished tasks.
 *
 * 1. The constructor finds the newest version of each task, and handles the tasks whose input,
 *    result or history is unreadable.
 * 2. The rules of reconcile.ts call `fail` for the tasks that cannot continue.
 * 3. `write` rewrites the packs, so that each task is stored exactly once.
 */

import { crc32 } from 'node:zlib';
import type { Event } from '../../model/event.ts';
import { epoch, type TaskId } from '../../model/ids.ts';
import {
  type FullTask,
  NEW_STATUS,
  NO_INPUT,
  NO_RESULT,
  RECORD_LOST,
  type Task,
} from '../../model/task.ts';
import { getArchiveSha256 } from '../../model/tasks/archive.ts';
import { isJob } from '../../model/tasks/kind.ts';
import { createSpec, createTask, withOptions, withStatus } from '../../model/tasks/spec.ts';
import { NO_TALLY } from '../../model/workflow.ts';
import * as codec from '../codec/records.ts';
import { encodeTask } from '../codec/task-record.ts';
import type { Archive } from '../state/archives.ts';
import { createState } from '../state/state.ts';
import { addFinished, createFinishedTasks, takeFinished } from '../state/tasks/finished.ts';
import { FinishedPack } from '../state/tasks/finished-pack.ts';
import {
  dropTexts,
  findSubmit,
  hasTexts,
  textsOf,
  withTexts,
} from '../state/tasks/inputs-on-disk.ts';
import { payloadsOf } from '../state/tasks/payloads.ts';
import type { Records } from './records.ts';
import { readHistory } from './steps.ts';

export interface TaskLoss {
  readonly id: TaskId;
  /** False for a finished task that keeps its outcome. */
  readonly isFailed: boolean;
  readonly reason: string;
}

/** The meta record while it is being corrected. */
export type Counters = { -readonly [Name in keyof codec.Meta]: codec.Meta[Name] };

interface Slot {
  readonly key: string;
  readonly offset: number;
}

/** Is called for each task that stays in the state, so that the task's payloads stay too. */
type KeepTask = (task: Task, isDeleted?: boolean) => void;

/** Whether the input, result or history of any task is unreadable. May change `records`. */
export const hasIncompleteTask = (records: Records): boolean =>
  new SalvagedTasks(records, createState()).losses.length > 0;

/** The newest readable version of each task. `write` stores the changes. */
export class SalvagedTasks {
  /** These tasks are kept without their texts (input, labels and headers), to save memory. */
  readonly unfinished = new Map<TaskId, Task>();
  readonly losses: TaskLoss[] = [];
  readonly #records: Records;
  readonly #counters: Counters;
  /**
   * Where each finished task is stored. A task is in only one of this, `unfinished` and `#failed`.
   */
  readonly #slots = new Map<TaskId, Slot>();
  /** The tasks of which some version refers to an unreadable payload or history. */
  readonly #incomplete = new Set<TaskId>();
  /** The tasks that `fail` has ended. They are in no pack until `write`. */
  readonly #failed = new Map<TaskId, FullTask>();
  /** The key of the pack of each unfinished task. */
  readonly #packKeys = new Map<TaskId, string>();

  /** Raises the counters to the values that the tasks show. */
  constructor(records: Records, counters: Counters) {
    this.#records = records;
    this.#counters = counters;

    this.#loadFinished();
    this.#loadUnfinished();
    for (const id of this.#incomplete) this.#handleUnreadableParts(id);
  }

  /**
   * Raises the counters to the task's values, and notes whether a part of the task is unreadable.
   */
  #observe(task: Task): void {
    const counters = this.#counters;
    const { status, submitted, queuedSeq } = task;
    counters.queuedSeq = Math.max(counters.queuedSeq, queuedSeq);
    counters.epoch = epoch(Math.max(counters.epoch, status.epoch));
    counters.nowMs = Math.max(counters.nowMs, submitted.at, status.finishedAt ?? 0);
    if (!this.#isComplete(task)) this.#incomplete.add(task.id);
  }

  #loadFinished(): void {
    const counters = this.#counters;

    for (const { key, pack, length } of this.#readFinished()) {
      counters.finishedSeq = Math.max(counters.finishedSeq, pack.header.first + length - 1);
      counters.nowMs = Math.max(counters.nowMs, ...pack.header.finishedAt);
      for (let offset = 0; offset < length; offset++) {
        if (!hasLine(pack.header.states[offset])) continue;
        const task = pack.getTask(offset);
        this.#observe(task);
        this.#slots.set(task.id, { key, offset });
      }
    }
  }

  #loadUnfinished(): void {
    for (const [key, value] of this.#records.scan(codec.UNFINISHED_RANGE)) {
      for (const task of codec.decodePack(value)) {
        this.#observe(task);
        const known = this.unfinished.get(task.id);
        const hasNewerVersion = known !== undefined && getRevision(known) > getRevision(task);
        if (this.#hasFinished(task) || hasNewerVersion) continue;

        this.#slots.delete(task.id);
        dropTexts(task);
        this.unfinished.set(task.id, task);
        this.#packKeys.set(task.id, key);
      }
    }
  }

  /** Whether anything is stored under this id, even a tombstone. */
  has(id: TaskId): boolean {
    return this.unfinished.has(id) || this.#slots.has(id) || this.#failed.has(id);
  }

  /**
   * Returns the task, or null. A deleted task is found only if its outcome was kept for other
   * tasks.
   */
  find(id: TaskId): Task | null {
    const task = this.unfinished.get(id) ?? this.#failed.get(id);
    if (task !== undefined) return task;
    const finished = this.#readSlot(id);
    // A deleted task whose outcome was not kept has the finishedSeq 0.
    return finished?.status.finishedSeq ? finished : null;
  }

  /** Ends the task with `recordLost`. If it is missing, its last event tells what it was. */
  fail(id: TaskId, reason: string, event?: Event): void {
    const counters = this.#counters;
    const { nowMs: at, revision } = counters;
    const found = this.find(id);
    const task = found === null ? this.#createPlaceholder(id, event) : this.#readTexts(found);
    counters.finishedSeq++;

    const { attempt, attempts } = task.status;
    this.unfinished.delete(id);
    this.#slots.delete(id);
    this.#failed.set(
      id,
      withStatus(this.#withReadableInput(task), {
        ...NEW_STATUS,
        state: 'failed',
        revision,
        epoch: task.status.epoch,
        attempt,
        attempts: attempts.map((run) =>
          run.outcome === null ? { ...run, outcome: 'lost', finishedAt: at, reason } : run,
        ),
        finishedAt: at,
        finishedSeq: counters.finishedSeq,
        result: {
          ...NO_RESULT,
          value: task.options.kind === 'workflow' ? NO_TALLY : null,
          error: `${RECORD_LOST.code}: ${reason}`,
          errors: [{ ...RECORD_LOST, message: reason }],
        },
      }),
    );
    this.losses.push({ id, isFailed: true, reason });
  }

  /** Makes a task that stands in for a task whose record is missing. */
  #createPlaceholder(id: TaskId, lastEvent: Event | undefined): FullTask {
    this.#counters.queuedSeq++;
    const { nowMs: at, revision, queuedSeq } = this.#counters;
    const bare = createSpec(id, { type: 'handler', name: lastEvent?.handler ?? 'unknown' });
    const spec = withOptions(bare, { queue: lastEvent?.queue ?? undefined });
    return createTask(spec, { at, revision }, queuedSeq);
  }

  /**
   * Stores the changes. Also counts the jobs, and deletes the payloads and histories that no task
   * refers to.
   */
  write(): void {
    const records = this.#records;
    const counters = this.#counters;
    const { counts } = createState();
    const unused = new Set(records.keys(codec.PAYLOAD_RANGE));
    const archiveOwners = new Set<TaskId>();
    const keep: KeepTask = (task, isDeleted = false) => {
      if (!isDeleted && getArchiveSha256(task) !== null) archiveOwners.add(task.id);
      if (!isDeleted && isJob(task.options)) counts[task.status.state]++;
      for (const key of readHistory(records, task)?.keys ?? []) unused.delete(key);
      counters.payloadSeq = Math.max(counters.payloadSeq, task.status.history?.id ?? 0);
      for (const { id } of payloadsOf(task)) {
        unused.delete(codec.payloadKey(id));
        counters.payloadSeq = Math.max(counters.payloadSeq, id);
      }
    };

    this.#writeFinished(keep);
    this.#writeFailed(keep);
    this.#writeUnfinished(keep);

    // An attempt or a retry that lacks its archive fails, and says so.
    for (const [key, { id, payload }] of records.entities<Archive>('ta')) {
      if (archiveOwners.has(id) && this.#isReadable(payload))
        unused.delete(codec.payloadKey(payload.id));
      else records.set(key, null);
      counters.payloadSeq = Math.max(counters.payloadSeq, payload.id);
    }

    // The `wd` records list histories that await deletion, which `unused` already covers.
    const droppedHistories = records.keys(codec.rangeOf('wd'));
    for (const key of [...unused, ...droppedHistories]) records.set(key, null);
    counters.counts = counts;
  }

  /** Empties the slots that hold an outdated version of a task. */
  #writeFinished(keep: KeepTask): void {
    for (const { key, pack, length } of this.#readFinished()) {
      const { ids, states } = pack.header;
      const outdated: number[] = [];
      for (const [offset, id] of ids.entries()) {
        const slot = this.#slots.get(id);
        const isNewest = slot?.key === key && slot.offset === offset;
        if (isNewest) keep(pack.getTask(offset), states[offset] === 'deleted');
        else if (hasLine(states[offset]) || offset >= length) outdated.push(offset);
      }
      if (outdated.length === 0) continue;

      pack.replace(
        new Map(outdated.map((offset) => [offset, { state: 'empty', heldUntil: 0, task: null }])),
      );
      const isEmpty = states.every((state) => state === 'empty');
      this.#records.set(key, isEmpty ? null : encodeFirstSlots(pack, length));
    }
  }

  #writeFailed(keep: KeepTask): void {
    const finished = createFinishedTasks();
    for (const task of this.#failed.values()) {
      keep(task);
      addFinished(finished, task, 0);
    }
    this.#records.write(takeFinished(finished, 0));
  }

  /**
   * The new packs are encoded only when they are read, because they may not all fit into memory.
   */
  #writeUnfinished(keep: KeepTask): void {
    const records = this.#records;
    const packs = new Map(records.keys(codec.UNFINISHED_RANGE).map((key) => [key, [] as Task[]]));
    for (const task of [...this.unfinished.values()].sort((a, b) => a.queuedSeq - b.queuedSeq)) {
      keep(task);
      packs.get(this.#packKeys.get(task.id) as string)?.push(task);
    }
    for (const [key, tasks] of packs) {
      const read = records.readers.get(key) as () => Uint8Array;
      if (tasks.length === 0) records.set(key, null);
      else records.readers.set(key, () => codec.encodeUnfinishedPack(withTextsFrom(read(), tasks)));
    }
  }

  /**
   * Yields the packs of finished tasks. A pack that was rebuilt from the log can overlap the next
   * pack, so only its first `length` slots count.
   */
  *#readFinished(): Generator<{ key: string; pack: FinishedPack; length: number }> {
    const keys = this.#records.keys(codec.FINISHED_RANGE);
    for (const [index, key] of keys.entries()) {
      const pack = this.#readPack(key);
      const next = keys[index + 1];
      const end = next === undefined ? Number.POSITIVE_INFINITY : codec.parsePackKey(next);
      yield { key, pack, length: Math.min(pack.header.ids.length, end - pack.header.first) };
    }
  }

  #readPack(key: string): FinishedPack {
    return FinishedPack.decode(this.#records.get(key) as Uint8Array);
  }

  #readTexts(task: Task): FullTask {
    if (hasTexts(task)) return task;
    const record = this.#records.get(this.#packKeys.get(task.id) as string) as Uint8Array;
    return withTextsFrom(record, [task])[0] as FullTask;
  }

  #readSlot(id: TaskId): FullTask | null {
    const slot = this.#slots.get(id);
    return slot === undefined ? null : this.#readPack(slot.key).getTask(slot.offset);
  }

  /** Whether this is an old version of a finished task. A retry or a new submit is newer. */
  #hasFinished(task: Task): boolean {
    const finished = this.#readSlot(task.id);
    return (
      finished !== null &&
      finished.queuedSeq >= task.queuedSeq &&
      finished.submitted.revision >= task.submitted.revision
    );
  }

  #isReadable(value: Task['input'] | undefined): boolean {
    // Only a large value is an object, which refers to a record of its own.
    if (typeof value !== 'object') return true;
    const data = this.#records.get(codec.payloadKey(value.id));
    return data !== undefined && crc32(data) === value.checksum;
  }

  #isComplete(task: Task): boolean {
    return (
      payloadsOf(task).every((payload) => this.#isReadable(payload)) &&
      readHistory(this.#records, task) !== null
    );
  }

  #withReadableInput(task: FullTask): FullTask {
    return this.#isReadable(task.input) ? task : { ...task, input: NO_INPUT };
  }

  #findUnreadablePart(incomplete: Task): 'result' | 'input' | 'history' {
    if (!this.#isReadable(incomplete.status.result?.payload)) return 'result';
    return this.#isReadable(incomplete.input) ? 'history' : 'input';
  }

  /**
   * If a part of the task is unreadable, an unfinished task fails. A finished task fails only if it
   * has lost its result, and otherwise just loses the unreadable part.
   */
  #handleUnreadableParts(id: TaskId): void {
    const task = this.unfinished.get(id) ?? (this.#readSlot(id) as Task);
    // The unreadable part may have belonged only to an older version of the task.
    if (this.#isComplete(task)) return;

    const part = this.#findUnreadablePart(task);
    const reason = `its ${part} is unreadable`;
    const slot = this.#slots.get(id);
    const isFinished = slot !== undefined;
    if (isFinished && part !== 'result') this.#dropUnreadableParts(task, slot, reason);
    else this.fail(id, reason);
  }

  /** Rewrites a finished task, which keeps its outcome. The added error only prevents a retry. */
  #dropUnreadableParts(task: Task, slot: Slot, reason: string): void {
    const { id } = task;
    const { result, history } = task.status;
    const rest = this.#withReadableInput(this.#readTexts(task));
    const kept = withStatus(rest, {
      history: this.#isComplete(rest) ? history : null,
      result: {
        ...(result ?? NO_RESULT),
        errors: [...(result?.errors ?? []), { ...RECORD_LOST, message: reason }],
      },
    });

    const pack = this.#readPack(slot.key);
    const lines = pack.lines.toString().split('\n').with(slot.offset, encodeTask(kept));
    this.#records.set(
      slot.key,
      codec.encodeFinishedPack(pack.header, Buffer.from(lines.join('\n'))),
    );
    this.losses.push({ id, isFailed: false, reason });
  }
}

function withTextsFrom(record: Uint8Array, tasks: readonly Task[]): FullTask[] {
  const stored = codec.decodePack(record);
  return tasks.map((task) => withTexts(task, textsOf(findSubmit(stored, task) as FullTask)));
}

const getRevision = ({ status, submitted }: Task): number =>
  Math.max(status.revision, submitted.revision);

/** Whether a slot in this state has an encoded task, which is one line of its pack. */
const hasLine = (state: codec.SlotState | undefined): boolean =>
  state === 'deleted' || codec.holdsTask(state);

/** The record of the first slots of a pack. The others must be empty. */
function encodeFirstSlots({ header, lines }: FinishedPack, length: number): Uint8Array {
  const { ids, states, kinds, queues, finishedAt, heldUntil, members } = header;
  // Each empty slot has left only its line feed.
  const emptySlots = ids.length - length;
  const rest = lines.subarray(0, lines.length - emptySlots);
  for (const column of [ids, states, kinds, queues, finishedAt, heldUntil]) column.length = length;
  return codec.encodeFinishedPack(
    { ...header, members: members.filter((offset) => offset < length) },
    rest,
  );
}
