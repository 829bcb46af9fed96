import { crc32 } from 'node:zlib';
import type { Event } from '../../model/event.js';
import { epoch, type TaskId } from '../../model/ids.js';
import { isJob } from '../../model/kind.js';
import {
  type FullTask,
  NEW_STATUS,
  NO_INPUT,
  NO_RESULT,
  RECORD_LOST,
  type Task,
} from '../../model/model.js';
import { createSpec, createTask, withOptions, withStatus } from '../../model/spec.js';
import { NO_TALLY } from '../../model/workflow.js';
import * as codec from '../codec/records.js';
import { encodeTask } from '../codec/task-record.js';
import { addFinished, createFinishedTasks, takeFinished } from '../state/finished.js';
import { FinishedPack } from '../state/finished-pack.js';
import { payloadsOf } from '../state/payloads.js';
import { createState } from '../state/state.js';
import { dropTexts, findSubmit, hasTexts, textsOf, withTexts } from '../state/texts.js';
import { readHistory } from './histories.js';
import type { Records } from './records.js';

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

/** The newest readable version of each task. `write` stores the changes. */
export class SalvagedTasks {
  /** These tasks are kept without their texts, which may not fit into memory. */
  readonly unfinished = new Map<TaskId, Task>();
  readonly losses: TaskLoss[] = [];
  readonly #records: Records;
  readonly #counters: Counters;
  readonly #slots = new Map<TaskId, Slot>();
  readonly #failed = new Map<TaskId, FullTask>();
  /** The key of the pack of each unfinished task. */
  readonly #packKeys = new Map<TaskId, string>();

  /** Raises the counters to the values that the tasks show. */
  constructor(records: Records, counters: Counters) {
    this.#records = records;
    this.#counters = counters;

    const incomplete = new Set<TaskId>();
    const observe = (task: Task): void => {
      const { status, submitted, queuedSeq } = task;
      counters.queuedSeq = Math.max(counters.queuedSeq, queuedSeq);
      counters.epoch = epoch(Math.max(counters.epoch, status.epoch));
      counters.nowMs = Math.max(counters.nowMs, submitted.at, status.finishedAt ?? 0);
      if (!this.#isComplete(task)) incomplete.add(task.id);
    };

    for (const { key, pack, length } of this.#readFinished()) {
      counters.finishedSeq = Math.max(counters.finishedSeq, pack.header.first + length - 1);
      counters.nowMs = Math.max(counters.nowMs, ...pack.header.finishedAt);
      for (let offset = 0; offset < length; offset++) {
        if (!hasLine(pack.header.states[offset])) continue;
        const task = pack.getTask(offset);
        observe(task);
        this.#slots.set(task.id, { key, offset });
      }
    }

    for (const [key, value] of records.scan(codec.UNFINISHED_RANGE))
      for (const task of codec.decodePack(value)) {
        observe(task);
        const other = this.unfinished.get(task.id);
        if (this.#hasFinished(task) || (other && getRevision(other) > getRevision(task))) continue;
        this.#slots.delete(task.id);
        dropTexts(task);
        this.unfinished.set(task.id, task);
        this.#packKeys.set(task.id, key);
      }

    for (const id of incomplete) this.#dropLostPayloads(id);
  }

  /** Whether anything is stored under this id, even a tombstone. */
  has(id: TaskId): boolean {
    return this.unfinished.has(id) || this.#slots.has(id) || this.#failed.has(id);
  }

  /** The task, or what is kept of a deleted one for other tasks; or null. */
  find(id: TaskId): Task | null {
    const task = this.unfinished.get(id) ?? this.#failed.get(id);
    if (task !== undefined) return task;
    const finished = this.#readSlot(id);
    return finished?.status.finishedSeq ? finished : null;
  }

  /** Ends the task with `recordLost`. If it is missing, its last event tells what it was. */
  fail(id: TaskId, reason: string, event?: Event): void {
    const counters = this.#counters;
    const { nowMs: at, revision } = counters;
    const found = this.find(id);
    const task =
      (found && this.#readTexts(found)) ??
      createTask(
        withOptions(createSpec(id, { type: 'handler', name: event?.handler ?? 'unknown' }), {
          queue: event?.queue ?? undefined,
        }),
        { at, revision },
        ++counters.queuedSeq,
      );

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
        attempts: attempts.map((each) =>
          each.outcome === null ? { ...each, outcome: 'lost', finishedAt: at, reason } : each,
        ),
        finishedAt: at,
        finishedSeq: ++counters.finishedSeq,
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

  /**
   * Stores the changes. Also counts the jobs, and deletes the payloads and histories that no task
   * refers to.
   */
  write(): void {
    const records = this.#records;
    const counters = this.#counters;
    const { counts } = createState();
    const unused = new Set(records.keys(codec.PAYLOAD_RANGE));
    const keep = (task: Task, isDeleted = false): void => {
      if (!isDeleted && isJob(task.options)) counts[task.status.state]++;
      for (const key of readHistory(records, task)?.keys ?? []) unused.delete(key);
      counters.payloadSeq = Math.max(counters.payloadSeq, task.status.history?.id ?? 0);
      for (const { id } of payloadsOf(task)) {
        unused.delete(codec.payloadKey(id));
        counters.payloadSeq = Math.max(counters.payloadSeq, id);
      }
    };

    for (const { key, pack, length } of this.#readFinished()) {
      const { ids, states } = pack.header;
      const outdated: number[] = [];
      for (const [offset, id] of ids.entries()) {
        const slot = this.#slots.get(id);
        if (slot?.key === key && slot.offset === offset)
          keep(pack.getTask(offset), states[offset] === 'deleted');
        else if (hasLine(states[offset]) || offset >= length) outdated.push(offset);
      }
      if (outdated.length === 0) continue;

      pack.replace(
        new Map(outdated.map((offset) => [offset, { state: 'empty', heldUntil: 0, task: null }])),
      );
      records.set(
        key,
        states.every((state) => state === 'empty') ? null : encodeFirst(pack, length),
      );
    }

    const finished = createFinishedTasks();
    for (const task of this.#failed.values()) {
      keep(task);
      addFinished(finished, task, 0);
    }
    records.write(takeFinished(finished, 0));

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

    for (const key of [...unused, ...records.keys(codec.rangeOf('wd'))]) records.set(key, null);
    counters.counts = counts;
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

  #dropLostPayloads(id: TaskId): void {
    const task = this.unfinished.get(id) ?? (this.#readSlot(id) as Task);
    if (this.#isComplete(task)) return;

    const { result, history } = task.status;
    const hasResult = this.#isReadable(result?.payload);
    const part = !hasResult ? 'result' : this.#isReadable(task.input) ? 'history' : 'input';
    const reason = `its ${part} is unreadable`;
    const slot = this.#slots.get(id);
    if (slot === undefined || !hasResult) {
      this.fail(id, reason);
      return;
    }

    // The finished task keeps its outcome. The added error only prevents a retry.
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

const hasLine = (state: codec.SlotState | undefined): boolean =>
  state === 'deleted' || codec.holdsTask(state);

/** The record of the first slots of a pack. The others must be empty. */
function encodeFirst({ header, lines }: FinishedPack, length: number): Uint8Array {
  const { ids, states, kinds, queues, finishedAt, heldUntil, members } = header;
  const rest = lines.subarray(0, lines.length - (ids.length - length));
  for (const column of [ids, states, kinds, queues, finishedAt, heldUntil]) column.length = length;
  return codec.encodeFinishedPack(
    { ...header, members: members.filter((offset) => offset < length) },
    rest,
  );
}
