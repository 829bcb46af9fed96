/*
 * A *pack* is one record with up to 64 finished tasks (finished.ts). Each task has a *slot*, which
 * consists of one entry in each list of the pack's header, and one line of text with the encoded
 * task. A slot is addressed by its `offset` in the pack. A line is decoded only when its task is
 * needed.
 */

import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import type { FinishedState, FullTask } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { asBuffer } from '../../codec/bytes.ts';
import { REFERENCE_MARK } from '../../codec/payload.ts';
import {
  decodeFinishedHeader,
  encodeFinishedPack,
  type FinishedHeader,
  holdsTask,
  LINE_FEED,
  type SlotState,
} from '../../codec/records.ts';
import { decodeTask, encodeTask } from '../../codec/task-record.ts';
import { addHashes, UNTIL_RELEASED } from './pack-header.ts';

/** Limits of a pack. PERF: the whole record is read to find one task. */
const FINISHED_PACK_TASKS = 64;
export const PACK_BYTES = 32 << 10;

const NO_BYTES = Buffer.alloc(0);
const SEPARATOR = Buffer.of(LINE_FEED);

/**
 * Searches encoded tasks for signs of a payload or a history. A user's text may match by chance.
 */
const hasReference = (lines: Buffer): boolean =>
  lines.includes(REFERENCE_MARK) || lines.includes('"history":');

/**
 * What stays in the slot of a removed task. A `deleted` slot keeps the task without its data, a
 * `retried` slot keeps only the header's entries, and an `empty` slot keeps nothing.
 */
export interface Tombstone {
  readonly state: Exclude<SlotState, FinishedState>;
  /** The slot does not expire before this time. */
  readonly heldUntil: ClusterTime;
  readonly task: FullTask | null;
}

/** The part of a pack's record that follows the header. */
export function getLines(record: Uint8Array): Buffer {
  const bytes = asBuffer(record);
  return bytes.subarray(bytes.indexOf(LINE_FEED) + 1);
}

/** A pack of finished tasks in memory. Its tasks stay encoded. */
export class FinishedPack {
  readonly header: FinishedHeader;
  /** The write that makes the pack's content durable, or Infinity until a write takes the pack. */
  writeSeq = Number.POSITIVE_INFINITY;
  /** The first `#length` bytes are the lines of the slots, separated by line feeds. */
  #bytes: Buffer;
  #length: number;
  /**
   * The new lines of replaced slots, which `#bytes` does not have yet. PERF: a bulk change replaces
   * one slot after another, and would otherwise copy the whole pack for each slot.
   */
  #newLines: Map<number, Buffer> | null = null;
  /** Where the first lines begin in `#bytes`, as far as they have been looked for. */
  #lineStarts = [0];
  /** Whether `#bytes` may refer to a payload or a history. Null until the bytes have been searched. */
  #hasPayloads: boolean | null = null;
  #hasReplacingKeys: boolean | null = null;

  constructor(header: FinishedHeader, bytes: Buffer, length: number) {
    this.header = header;
    this.#bytes = bytes;
    this.#length = length;
  }

  /** `first` is the number of the pack's first task, in the order in which tasks have finished. */
  static create(first: number): FinishedPack {
    return new FinishedPack(
      {
        first,
        ids: [],
        states: [],
        kinds: [],
        queues: [],
        finishedAt: [],
        heldUntil: [],
        members: [],
        hashes: [],
        shortHashes: '',
      },
      // The last task may cross the limit, so the buffer has some spare room.
      Buffer.allocUnsafeSlow(PACK_BYTES + (4 << 10)),
      0,
    );
  }

  /** Throws CodecError. */
  static decode(record: Uint8Array): FinishedPack {
    const lines = getLines(record);
    return new FinishedPack(decodeFinishedHeader(record), lines, lines.length);
  }

  get full(): boolean {
    this.#mergeNewLines();
    return this.header.ids.length >= FINISHED_PACK_TASKS || this.#length >= PACK_BYTES;
  }

  /** Slots have consecutive numbers, so a pack cannot continue if the next pack has been deleted. */
  accepts(finishedSeq: number): boolean {
    return !this.full && finishedSeq === this.header.first + this.header.ids.length;
  }

  get lines(): Buffer {
    this.#mergeNewLines();
    return this.#oldLines;
  }

  get #oldLines(): Buffer {
    return this.#bytes.subarray(0, this.#length);
  }

  /** False only if the task refers to no payload or history, whatever the other slots hold. */
  mayHavePayloads(offset: number): boolean {
    this.#hasPayloads ??= hasReference(this.#oldLines);
    const isRuledOut = !this.#hasPayloads && !this.#newLines?.has(offset);
    return !isRuledOut && hasReference(this.#getLine(offset));
  }

  /** False only if the task has no unique key with `replace` or `coalesce`. */
  mayReplaceOthers(offset: number): boolean {
    this.#hasReplacingKeys ??= hasReplacingKey(this.#oldLines);
    const isRuledOut = !this.#hasReplacingKeys && !this.#newLines?.has(offset);
    return !isRuledOut && hasReplacingKey(this.#getLine(offset));
  }

  add(task: FullTask, queue: string, heldUntil: ClusterTime, mayShareErrors: boolean): void {
    this.#mergeNewLines();
    const { header } = this;
    const line = encodeTask(task, mayShareErrors);
    this.#append(header.ids.length === 0 ? line : `\n${line}`);

    const parentOrOwner = task.own.links?.parent ?? task.own.links?.owner;
    if (parentOrOwner) header.members.push(header.ids.length);
    header.ids.push(task.id);
    header.states.push(task.status.state as FinishedState);
    header.kinds.push(task.options.kind);
    header.queues.push(queue);
    header.finishedAt.push(task.status.finishedAt as ClusterTime);
    header.heldUntil.push(heldUntil);
    addHashes(header, task);

    // PERF: trim the buffer of a full pack, which stays in memory until it is written. V8 runs a
    // major collection for each 64 MiB of long-lived buffers.
    if (this.full && this.#length < PACK_BYTES) this.#bytes = Buffer.from(this.lines);
  }

  /** Decodes the task of a slot. The slot must hold a task, or be `deleted`. */
  getTask(offset: number): FullTask {
    const line = this.#getLine(offset);
    return decodeTask(line, 0, line.length);
  }

  /** The tasks by offset. A slot gives null if it has no task. */
  getTasks(): (FullTask | null)[] {
    return this.header.states.map((state, offset) =>
      holdsTask(state) ? this.getTask(offset) : null,
    );
  }

  /** Replaces the slots at these offsets. A pack that becomes empty must not be used again. */
  replace(tombstones: ReadonlyMap<number, Tombstone>): void {
    const { header } = this;
    for (const [offset, { state, heldUntil, task }] of tombstones) {
      header.states[offset] = state;
      header.heldUntil[offset] = heldUntil;
      // A retried task is still listed, and a kept one is counted. The others get a neutral kind and
      // queue.
      if (state !== 'retried') {
        const kept = heldUntil === UNTIL_RELEASED ? task : null;
        header.kinds[offset] = kept?.options.kind ?? 'job';
        header.queues[offset] = kept === null ? '' : queueOf(kept);
      }
      if (state === 'empty') header.ids[offset] = '' as TaskId;
    }
    if (header.states.every((state) => state === 'empty')) return;

    const isSearchable = header.states.some((state) => holdsTask(state) || state === 'retried');
    if (!isSearchable) header.hashes.length = 0;

    for (const [offset, { task }] of tombstones) this.replaceLine(offset, task);
  }

  /** The header stays as it is, so it must also describe the new task. */
  replaceLine(offset: number, task: FullTask | null): void {
    this.#newLines ??= new Map();
    this.#newLines.set(offset, task === null ? NO_BYTES : Buffer.from(encodeTask(task)));
  }

  /** The size of the encoded task in a slot. */
  measure(offset: number): number {
    return this.#getLine(offset).length;
  }

  encode(): Uint8Array {
    return encodeFinishedPack(this.header, this.lines);
  }

  #append(line: string): void {
    // A UTF-16 unit takes three bytes at most.
    if (this.#length + 3 * line.length > this.#bytes.length) {
      const needed = this.#length + Buffer.byteLength(line);
      if (needed > this.#bytes.length) this.#bytes = Buffer.concat([this.#bytes], needed);
    }

    this.#hasPayloads = null;
    this.#hasReplacingKeys = null;
    this.#length += this.#bytes.write(line, this.#length);
  }

  #mergeNewLines(): void {
    if (this.#newLines === null) return;
    const parts = this.header.ids.flatMap((_, offset) => [this.#getLine(offset), SEPARATOR]);
    this.#bytes = Buffer.concat(parts);
    this.#length = this.#bytes.length - 1;

    this.#newLines = null;
    this.#lineStarts = [0];
    this.#hasPayloads = null;
    this.#hasReplacingKeys = null;
  }

  #getLine(offset: number): Buffer {
    const newLine = this.#newLines?.get(offset);
    if (newLine !== undefined) return newLine;

    const starts = this.#lineStarts;
    while (starts.length <= offset) starts.push(this.#findLineEnd(starts.at(-1) as number) + 1);
    const start = starts[offset] as number;
    return this.#bytes.subarray(start, this.#findLineEnd(start));
  }

  #findLineEnd(start: number): number {
    const end = this.#bytes.indexOf(LINE_FEED, start);
    return end < 0 ? this.#length : Math.min(end, this.#length);
  }
}

const hasReplacingKey = (lines: Buffer): boolean =>
  lines.includes('"replace"') || lines.includes('"coalesce"');
