/*
 * Decodes the records of the event log, which are called packs. event-writer.ts describes the
 * format.
 *
 * A pack is a sequence of operations, each with a lead byte. Most operations are events. The others
 * set the position or the author of the following events. Texts that repeat are *interned*: their
 * first use gives them a number, and later uses have only that number.
 */

import {
  type Event,
  type EventPosition,
  formatWorkerActor,
  TASK_STATE_CODES,
} from '../../model/event.ts';
import { revision } from '../../model/ids.ts';
import type { ClusterTime } from '../../model/time.ts';
import { asBuffer, CodecError } from './bytes.ts';
import {
  ACTOR,
  EVENTS_VERSION,
  OTHER,
  OTHER_ON_NODE,
  POSITION,
  QUEUE_SEPARATOR,
  SUBMITTED,
  TASK_BY_ID,
  TASK_BY_ORDINAL,
  WORKER_OF_NODE,
} from './event-writer.ts';

/** The lead byte of a task's event has two bits for the operation, and three for each state. */
const OPERATION_MASK = 0xc0;
const STATE_BITS = 3;
const STATE_MASK = 0b111;
const STATES = new Map(Object.entries(TASK_STATE_CODES).map(([state, code]) => [code, state]));

type SubmittedTask = Pick<Event, 'kind' | 'id' | 'handler' | 'queue'>;

/** Reads one pack of events (event-writer.ts). The pack may grow between two reads. */
export class EventReader {
  #events: Event[] = [];
  #bytes: Buffer = Buffer.alloc(0);
  #offset = 0;
  /** The interned texts, by their number. */
  readonly #strings: (string | null)[] = [null];
  /** The tasks that were queued within this pack, by their ordinal. */
  readonly #submitted: SubmittedTask[] = [];
  // The position and the author of the next event.
  #revision = 0;
  #at: ClusterTime = 0;
  #index = 0;
  #actor: string | null = null;
  #action = '';

  /** Returns up to `max` more events. `bytes` is the whole pack. Throws CodecError. */
  read(bytes: Uint8Array, max = Number.POSITIVE_INFINITY): Event[] {
    this.#bytes = asBuffer(bytes);
    if (this.#offset === 0) this.#offset = readPreamble(bytes).offset;
    this.#events = [];
    while (this.#offset < this.#bytes.length && this.#events.length < max) this.#readOperation();
    return this.#events;
  }

  #readOperation(): void {
    const opcode = this.#bytes[this.#offset++] as number;
    switch (opcode & OPERATION_MASK) {
      case SUBMITTED: {
        const task = this.#readTask();
        this.#submitted.push(task);
        this.#addTaskEvent(task, null, opcode);
        return;
      }
      case TASK_BY_ORDINAL: {
        const task = this.#submitted[this.#readVarint()];
        if (task === undefined) throw damaged(this.#bytes);
        this.#addTaskEvent(task, this.#readInterned(), opcode);
        return;
      }
      case TASK_BY_ID: {
        const task = this.#readTask();
        this.#addTaskEvent(task, this.#readInterned(), opcode);
        return;
      }
      default:
        this.#readNonTaskOperation(opcode);
    }
  }

  #readNonTaskOperation(opcode: number): void {
    if (opcode === POSITION) {
      this.#revision += this.#readVarint();
      this.#at += this.#readVarint();
      this.#index = this.#readVarint();
    } else if (opcode === ACTOR) {
      this.#actor = this.#readInterned();
      this.#action = this.#readInterned() ?? '';
    } else if (opcode === OTHER || opcode === OTHER_ON_NODE) {
      const kind = this.#readInterned() ?? '';
      this.#addEvent({
        kind,
        id: this.#readText(),
        handler: null,
        queue: this.#readInterned(),
        before: this.#readInterned(),
        after: this.#readInterned(),
        node: opcode === OTHER ? null : this.#readInterned(),
      });
    } else throw damaged(this.#bytes);
  }

  #readTask(): SubmittedTask {
    return {
      kind: this.#readInterned() ?? '',
      id: this.#readText(),
      handler: this.#readInterned(),
      queue: this.#readInterned(),
    };
  }

  #addTaskEvent(
    { kind, id, handler, queue }: SubmittedTask,
    node: string | null,
    opcode: number,
  ): void {
    this.#addEvent({
      kind,
      id,
      node,
      handler,
      // The writer leaves out a queue that is named after the handler.
      queue: queue ?? handler,
      before: STATES.get((opcode >> STATE_BITS) & STATE_MASK) ?? null,
      after: STATES.get(opcode & STATE_MASK) ?? null,
    });
  }

  #addEvent(
    subject: Pick<Event, 'kind' | 'id' | 'node' | 'handler' | 'queue' | 'before' | 'after'>,
  ): void {
    const actor =
      this.#actor === WORKER_OF_NODE ? formatWorkerActor(subject.node ?? subject.id) : this.#actor;
    this.#events.push({
      revision: revision(this.#revision),
      index: this.#index++,
      at: this.#at,
      actor,
      action: this.#action,
      ...subject,
      ...(subject.queue?.includes(QUEUE_SEPARATOR) && splitQueues(subject.queue)),
    });
  }

  #readInterned(): string | null {
    const number = this.#readVarint();
    const interned = this.#strings[number];
    if (interned !== undefined) return interned;

    // The first use of a text has the next free number, followed by the text.
    if (number !== this.#strings.length) throw damaged(this.#bytes);
    const text = this.#readText();
    this.#strings.push(text);
    return text;
  }

  #readText(): string {
    const length = this.#readVarint();
    const end = this.#offset + length;
    if (end > this.#bytes.length) throw damaged(this.#bytes);
    const text = this.#bytes.toString('utf8', this.#offset, end);
    this.#offset = end;
    return text;
  }

  #readVarint(): number {
    const found = readVarint(this.#bytes, this.#offset);
    this.#offset = found.nextOffset;
    return found.value;
  }
}

function splitQueues(list: string): Required<Pick<Event, 'queue' | 'otherQueues'>> {
  const [queue = null, ...otherQueues] = list.split(QUEUE_SEPARATOR);
  return { queue, otherQueues };
}

/** `end` is where the previous pack ended; `revision` and `at` are those of the first event. */
export interface EventPackHeader {
  readonly end: EventPosition;
  readonly revision: number;
  readonly at: ClusterTime;
}

/** Reads only the header. Throws CodecError. */
export function readEventPackHeader(bytes: Uint8Array): EventPackHeader {
  const { end, offset } = readPreamble(bytes);
  if (bytes[offset] !== POSITION) throw damaged(bytes);
  const firstRevision = readVarint(bytes, offset + 1);
  const firstTime = readVarint(bytes, firstRevision.nextOffset);
  return { end, revision: firstRevision.value, at: firstTime.value };
}

/** Reads the version and the previous pack's end. `offset` is that of the first operation. */
function readPreamble(bytes: Uint8Array): { end: EventPosition; offset: number } {
  if (bytes[0] !== EVENTS_VERSION)
    throw new CodecError(
      'unknownVersion',
      `A pack of events has version ${bytes[0]}, this build reads version ${EVENTS_VERSION}: run the build that wrote it`,
    );

  const endRevision = readVarint(bytes, 1);
  const endIndex = readVarint(bytes, endRevision.nextOffset);
  const end = { revision: endRevision.value, index: endIndex.value };
  return { end, offset: endIndex.nextOffset };
}

/** Reads a LEB128 number: seven bits a byte, lowest first. The top bit says that more follow. */
function readVarint(
  bytes: Uint8Array,
  from: number,
): { readonly value: number; readonly nextOffset: number } {
  let value = 0;
  let scale = 1;
  for (let offset = from; offset < bytes.length; offset++) {
    const byte = bytes[offset] as number;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return { value, nextOffset: offset + 1 };
    scale *= 0x80;
  }
  throw damaged(bytes);
}

const damaged = (bytes: Uint8Array): CodecError =>
  new CodecError(
    'damaged',
    `A pack of events of ${bytes.length} bytes cannot be read: the data is damaged`,
  );
