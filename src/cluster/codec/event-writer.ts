/*
 * Writes the event log in a compact binary form. Many events share one record, called a *pack*.
 *
 * A pack begins with a version byte, and the position (revision, index) at which the previous pack
 * ended. Then follow the operations of the table below, of which the first is always a position.
 * Several things keep a pack small:
 *
 * - Numbers are LEB128 varints.
 * - A position or an author is written only when it changes, and applies to the following events.
 * - Texts other than ids are *interned*. The first use writes a new number and the text, and later
 *   uses write only that number. The number 0 means null.
 * - The tasks that were queued within the pack are numbered from 0. Later events of such a task
 *   give this *ordinal* instead of the id.
 * - A task's queue is written as null if the queue has the name of the task's handler.
 *
 *   operation              lead byte                     then
 *   a task was queued      0 | before << 3 | after       kind, id, handler, queue
 *   a task changed         0x40 | before << 3 | after    its ordinal, node
 *   the same, by its id    0x80 | before << 3 | after    kind, id, handler, queue, node
 *   a position             0xc0                          revision and time as deltas, index
 *   the author             0xc1                          actor, action
 *   another entity changed 0xc2                          kind, id, queue, before, after
 *   the same, on a node    0xc3                          the same, node
 */

import { type EventPosition, TASK_STATE_CODES } from '../../model/event.ts';
import type { TaskState } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';

export const EVENTS_VERSION = 2;
export const SUBMITTED = 0;
export const TASK_BY_ORDINAL = 0x40;
export const TASK_BY_ID = 0x80;
export const POSITION = 0xc0;
export const ACTOR = 0xc1;
export const OTHER = 0xc2;
export const OTHER_ON_NODE = 0xc3;

/** The event of a workflow can have several queues, whose names are joined by this separator. */
export const QUEUE_SEPARATOR = ' ';

/** A value of `actor`: the worker of the node that the event names. */
export const WORKER_OF_NODE = '*';

const INITIAL_BYTES = 32 << 10;
const MAX_VARINT_BYTES = 8;

/** Writes one pack. PERF: a task causes four events; a usual one takes 4 bytes, no allocation. */
export class EventWriter {
  #bytes = Buffer.allocUnsafeSlow(INITIAL_BYTES);
  #offset = 0;
  /** The number of each interned text. */
  readonly #strings = new Map<string, number>();
  // The position and author in effect, which are written again only when they change.
  #revision = 0;
  #at: ClusterTime = 0;
  #index = 0;
  #actor: string | null = '';
  #action = '';
  /**
   * The cluster numbers all tasks in the order in which they are queued (`queuedSeq`). The tasks
   * with #firstSeq <= queuedSeq < #nextSeq were queued within this pack.
   */
  #firstSeq = 0;
  #nextSeq = 0;

  /** Starts a pack. `end` is where the previous one ended; `nextSeq` is the next queuedSeq. */
  begin(end: EventPosition, nextSeq: number): void {
    this.#offset = 0;
    this.#strings.clear();
    this.#revision = 0;
    this.#at = 0;
    this.#index = 0;
    this.#actor = '';
    this.#action = '';
    this.#firstSeq = nextSeq;
    this.#nextSeq = nextSeq;

    this.#bytes[this.#offset++] = EVENTS_VERSION;
    this.#writeVarint(end.revision);
    this.#writeVarint(end.index);
  }

  /** In bytes; 0 before begin() and after clear(). */
  get length(): number {
    return this.#offset;
  }

  clear(): void {
    this.#offset = 0;
  }

  /** The position after the last event. */
  get end(): EventPosition {
    return { revision: this.#revision, index: this.#index };
  }

  /** The revision of the last event. */
  get revision(): number {
    return this.#revision;
  }

  /** A view, valid until the next event is written. */
  get written(): Uint8Array {
    return this.#bytes.subarray(0, this.#offset);
  }

  /** Sets the position of the next event. Neither revision nor time may decrease. */
  position(revision: number, at: ClusterTime, index: number): void {
    // A reader counts the index up by itself, and all events of a revision have the same time.
    if (revision === this.#revision && index === this.#index) return;

    this.#reserve(1 + 3 * MAX_VARINT_BYTES);
    this.#bytes[this.#offset++] = POSITION;
    this.#writeVarint(revision - this.#revision);
    this.#writeVarint(at - this.#at);
    this.#writeVarint(index);

    this.#revision = revision;
    this.#at = at;
    this.#index = index;
  }

  /** Sets the author of the following events. */
  actor(actor: string | null, action: string): void {
    if (action === this.#action && actor === this.#actor) return;
    this.#reserve(1);
    this.#bytes[this.#offset++] = ACTOR;
    this.#writeInterned(actor);
    this.#writeInterned(action);
    this.#actor = actor;
    this.#action = action;
  }

  /** Writes the event of a task. `node` is where the task runs or last ran. */
  task(
    kind: string,
    id: string,
    queuedSeq: number,
    handler: string | null,
    queue: string,
    node: string | null,
    before: TaskState | null,
    after: TaskState,
  ): void {
    this.#index++;
    const states = (before === null ? 0 : TASK_STATE_CODES[before] << 3) | TASK_STATE_CODES[after];
    this.#reserve(1 + MAX_VARINT_BYTES);

    const isNewTask = node === null && queuedSeq === this.#nextSeq;
    if (isNewTask) {
      this.#nextSeq++;
      this.#bytes[this.#offset++] = SUBMITTED | states;
      this.#writeInterned(kind);
      this.#writeText(id);
      this.#writeInterned(handler);
      this.#writeInterned(queue === handler ? null : queue);
    } else if (queuedSeq >= this.#firstSeq && queuedSeq < this.#nextSeq) {
      this.#bytes[this.#offset++] = TASK_BY_ORDINAL | states;
      this.#writeVarint(queuedSeq - this.#firstSeq);
      this.#writeInterned(node);
    } else {
      this.#bytes[this.#offset++] = TASK_BY_ID | states;
      this.#writeInterned(kind);
      this.#writeText(id);
      this.#writeInterned(handler);
      this.#writeInterned(queue === handler ? null : queue);
      this.#writeInterned(node);
    }
  }

  /** Writes the event of anything but a task, such as a node or a token. */
  other(
    kind: string,
    id: string,
    queue: string | null,
    before: string | null,
    after: string | null,
    node: string | null = null,
  ): void {
    this.#index++;
    this.#reserve(1);
    this.#bytes[this.#offset++] = node === null ? OTHER : OTHER_ON_NODE;
    this.#writeInterned(kind);
    this.#writeText(id);
    this.#writeInterned(queue);
    this.#writeInterned(before);
    this.#writeInterned(after);
    if (node !== null) this.#writeInterned(node);
  }

  #writeInterned(text: string | null): void {
    this.#reserve(MAX_VARINT_BYTES);
    if (text === null) {
      this.#bytes[this.#offset++] = 0;
      return;
    }

    const interned = this.#strings.get(text);
    if (interned !== undefined) {
      this.#writeVarint(interned);
      return;
    }

    const number = this.#strings.size + 1;
    this.#strings.set(text, number);
    this.#writeVarint(number);
    this.#writeText(text);
  }

  #writeText(text: string): void {
    // A UTF-16 unit takes at most three bytes.
    this.#reserve(MAX_VARINT_BYTES + 3 * text.length);
    if (this.#tryWriteShortAscii(text)) return;

    this.#writeVarint(Buffer.byteLength(text));
    this.#offset += this.#bytes.write(text, this.#offset);
  }

  /** PERF: most texts are short ids, for which this loop saves two calls into native code. */
  #tryWriteShortAscii(text: string): boolean {
    const { length } = text;
    if (length >= 0x80) return false;

    const bytes = this.#bytes;
    let offset = this.#offset;
    bytes[offset++] = length;
    for (let index = 0; index < length; index++) {
      const unit = text.charCodeAt(index);
      if (unit > 0x7f) return false;
      bytes[offset++] = unit;
    }
    this.#offset = offset;
    return true;
  }

  /** Writes a varint, clamped to 2^53 - 1. The caller must have reserved the space. */
  #writeVarint(value: number): void {
    const bytes = this.#bytes;
    let rest = value <= Number.MAX_SAFE_INTEGER ? value : Number.MAX_SAFE_INTEGER;
    // Shifts work only on 32 bits, so a larger number is divided first.
    while (rest > 0x7fff_ffff) {
      bytes[this.#offset++] = (rest % 0x80) | 0x80;
      rest = Math.floor(rest / 0x80);
    }
    while (rest > 0x7f) {
      bytes[this.#offset++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    bytes[this.#offset++] = rest;
  }

  #reserve(bytes: number): void {
    if (this.#offset + bytes <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(Math.max(this.#offset + bytes, this.#bytes.length * 2));
    this.#bytes.copy(larger, 0, 0, this.#offset);
    this.#bytes = larger;
  }
}
