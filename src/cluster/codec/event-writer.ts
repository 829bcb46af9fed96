import { type EventPosition, TASK_STATE_CODES } from '../../model/event.js';
import type { ClusterTime } from '../../model/time.js';
import type { TaskState } from '../../model/model.js';

/*
 * A pack of changes is a version byte, the position at which the pack before it ended (revision,
 * place), and a list of operations. The first operation is a position. Numbers are LEB128 varints.
 * A text that repeats is a *word*: a pack holds it once, and refers to it by its number afterwards.
 * A task that was queued within the pack is named by its ordinal among those, any other by its id.
 *
 *   operation              lead byte                     then
 *   a task was queued      0 | before << 3 | after       id, handler
 *   a task changed         0x40 | before << 3 | after    its ordinal, node
 *   the same, by its id    0x80 | before << 3 | after    id, handler, node
 *   a position 0xc0 revision and time since the last position, place
 *   who does what          0xc1                          by, verb
 *   another thing changed  0xc2                          kind, id, before, after
 */
export const CHANGES_VERSION = 1;
export const SUBMITTED = 0;
export const KNOWN = 0x40;
export const NAMED = 0x80;
export const POSITION = 0xc0;
export const ACTOR = 0xc1;
export const OTHER = 0xc2;

/** A value of `actor`: the worker of the node that the change names. */
export const WORKER_OF_NODE = '*';

const INITIAL_BYTES = 32 << 10;

/**
 * Writes one pack. PERF: each task causes four changes that are rarely read, so a usual change
 * takes four bytes and allocates nothing.
 */
export class ChangeWriter {
  #bytes = Buffer.allocUnsafeSlow(INITIAL_BYTES);
  #at = 0;
  readonly #words = new Map<string, number>();
  #revision = 0;
  #atMs: ClusterTime = 0;
  #place = 0;
  #by: string | null = '';
  #verb = '';
  /** Tasks with #first <= queuedSeq < #next were submitted in this pack. */
  #first = 0;
  #next = 0;

  /**
   * Starts a new pack. `end` is where the pack before ended; `nextSeq` is the queuedSeq that the
   * next submitted task gets.
   */
  begin(end: EventPosition, nextSeq: number): void {
    this.#at = 0;
    this.#words.clear();
    this.#revision = 0;
    this.#atMs = 0;
    this.#place = 0;
    this.#by = '';
    this.#verb = '';
    this.#first = nextSeq;
    this.#next = nextSeq;
    this.#bytes[this.#at++] = CHANGES_VERSION;
    this.#number(end.revision);
    this.#number(end.index);
  }

  /** In bytes; 0 before begin() and after clear(). */
  get length(): number {
    return this.#at;
  }

  clear(): void {
    this.#at = 0;
  }

  /** The position after the last change. */
  get end(): EventPosition {
    return { revision: this.#revision, index: this.#place };
  }

  /** The revision of the last change. */
  get revision(): number {
    return this.#revision;
  }

  /** A view, valid until the next change is written. */
  get written(): Uint8Array {
    return this.#bytes.subarray(0, this.#at);
  }

  /** Sets the position of the next change. Neither revision nor time may decrease. */
  position(revision: number, atMs: ClusterTime, place: number): void {
    if (revision === this.#revision && place === this.#place) return;
    this.#reserve(1 + 3 * NUMBER_BYTES);
    this.#bytes[this.#at++] = POSITION;
    this.#number(revision - this.#revision);
    this.#number(atMs - this.#atMs);
    this.#number(place);
    this.#revision = revision;
    this.#atMs = atMs;
    this.#place = place;
  }

  actor(by: string | null, verb: string): void {
    if (verb === this.#verb && by === this.#by) return;
    this.#reserve(1);
    this.#bytes[this.#at++] = ACTOR;
    this.#word(by);
    this.#word(verb);
    this.#by = by;
    this.#verb = verb;
  }

  /** `node` is where the task runs or last ran. */
  task(
    id: string,
    queuedSeq: number,
    handler: string | null,
    node: string | null,
    before: TaskState | null,
    after: TaskState,
  ): void {
    this.#place++;
    const states = (before === null ? 0 : TASK_STATE_CODES[before] << 3) | TASK_STATE_CODES[after];
    this.#reserve(1 + NUMBER_BYTES);
    if (node === null && queuedSeq === this.#next) {
      this.#next++;
      this.#bytes[this.#at++] = SUBMITTED | states;
      this.#text(id);
      this.#word(handler);
    } else if (queuedSeq >= this.#first && queuedSeq < this.#next) {
      this.#bytes[this.#at++] = KNOWN | states;
      this.#number(queuedSeq - this.#first);
      this.#word(node);
    } else {
      this.#bytes[this.#at++] = NAMED | states;
      this.#text(id);
      this.#word(handler);
      this.#word(node);
    }
  }

  other(kind: string, id: string, before: string | null, after: string | null): void {
    this.#place++;
    this.#reserve(1);
    this.#bytes[this.#at++] = OTHER;
    this.#word(kind);
    this.#text(id);
    this.#word(before);
    this.#word(after);
  }

  #word(word: string | null): void {
    this.#reserve(NUMBER_BYTES);
    if (word === null) {
      this.#bytes[this.#at++] = 0;
      return;
    }
    const known = this.#words.get(word);
    if (known !== undefined) {
      this.#number(known);
      return;
    }
    const number = this.#words.size + 1;
    this.#words.set(word, number);
    this.#number(number);
    this.#text(word);
  }

  #text(text: string): void {
    const { length } = text;
    this.#reserve(NUMBER_BYTES + 3 * length);
    const from = this.#at;
    const bytes = this.#bytes;
    if (length < 0x80) {
      let at = from;
      bytes[at++] = length;
      let place = 0;
      for (; place < length; place++) {
        const unit = text.charCodeAt(place);
        if (unit > 0x7f) break;
        bytes[at++] = unit;
      }
      if (place === length) {
        this.#at = at;
        return;
      }
    }
    this.#number(Buffer.byteLength(text));
    this.#at += bytes.write(text, this.#at);
  }

  /**
   * Writes a varint; values above 2^53 - 1 are clamped. The caller must have reserved the space.
   */
  #number(value: number): void {
    const bytes = this.#bytes;
    let rest = value <= Number.MAX_SAFE_INTEGER ? value : Number.MAX_SAFE_INTEGER;
    while (rest > 0x7fff_ffff) {
      bytes[this.#at++] = (rest % 0x80) | 0x80;
      rest = Math.floor(rest / 0x80);
    }
    while (rest > 0x7f) {
      bytes[this.#at++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    bytes[this.#at++] = rest;
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(Math.max(this.#at + bytes, this.#bytes.length * 2));
    this.#bytes.copy(larger, 0, 0, this.#at);
    this.#bytes = larger;
  }
}

const NUMBER_BYTES = 8;
