import { asBuffer, CodecError } from './bytes.js';
import {
  ACTOR,
  CHANGES_VERSION,
  KNOWN,
  NAMED,
  OTHER,
  POSITION,
  SUBMITTED,
  WORKER_OF_NODE,
} from './event-writer.js';
import type { ClusterTime } from '../../model/time.js';
import {
  type Event,
  type EventPosition,
  TASK_STATE_CODES,
  formatWorkerActor,
} from '../../model/event.js';
import { revision } from '../../model/ids.js';

const STATES: readonly (string | null)[] = Object.entries(TASK_STATE_CODES).reduce<
  (string | null)[]
>(
  (names, [name, code]) => {
    names[code] = name;
    return names;
  },
  [null],
);

interface Submitted {
  readonly id: string;
  readonly handler: string | null;
}

/** Reads one pack of changes (event-writer.ts). The pack may grow between two reads. */
export class ChangeReader {
  #read: Event[] = [];
  #bytes: Buffer = Buffer.alloc(0);
  #at = 0;
  readonly #words: (string | null)[] = [null];
  readonly #submitted: Submitted[] = [];
  #revision = 0;
  #atMs: ClusterTime = 0;
  #place = 0;
  #by: string | null = null;
  #verb = '';

  /**
   * Returns the next changes, at most `max`. `bytes` is the whole pack as it is now. Throws
   * CodecError.
   */
  read(bytes: Uint8Array, max = Number.POSITIVE_INFINITY): Event[] {
    this.#bytes = asBuffer(bytes);
    if (this.#at === 0) this.#at = beginOf(bytes).at;
    this.#read = [];
    while (this.#at < this.#bytes.length && this.#read.length < max) this.#operation();
    return this.#read;
  }

  #operation(): void {
    const lead = this.#bytes[this.#at++] as number;
    switch (lead & 0xc0) {
      case SUBMITTED: {
        const task = { id: this.#text(), handler: this.#word() };
        this.#submitted.push(task);
        this.#task(task, null, lead);
        return;
      }
      case KNOWN: {
        const task = this.#submitted[this.#number()];
        if (task === undefined) throw damaged(this.#bytes);
        this.#task(task, this.#word(), lead);
        return;
      }
      case NAMED: {
        const task = { id: this.#text(), handler: this.#word() };
        this.#task(task, this.#word(), lead);
        return;
      }
    }
    if (lead === POSITION) {
      this.#revision += this.#number();
      this.#atMs += this.#number();
      this.#place = this.#number();
    } else if (lead === ACTOR) {
      this.#by = this.#word();
      this.#verb = this.#word() ?? '';
    } else if (lead === OTHER) {
      const kind = this.#word() ?? '';
      this.#add({
        kind,
        id: this.#text(),
        node: null,
        handler: null,
        before: this.#word(),
        after: this.#word(),
      });
    } else throw damaged(this.#bytes);
  }

  #task({ id, handler }: Submitted, node: string | null, lead: number): void {
    this.#add({
      kind: 'task',
      id,
      node,
      handler,
      before: STATES[(lead >> 3) & 7] ?? null,
      after: STATES[lead & 7] ?? null,
    });
  }

  #add(what: Pick<Event, 'kind' | 'id' | 'node' | 'handler' | 'before' | 'after'>): void {
    const actor = this.#by === WORKER_OF_NODE ? formatWorkerActor(what.node ?? what.id) : this.#by;
    this.#read.push({
      revision: revision(this.#revision),
      index: this.#place++,
      at: this.#atMs,
      actor,
      action: this.#verb,
      ...what,
    });
  }

  #word(): string | null {
    const number = this.#number();
    const known = this.#words[number];
    if (known !== undefined) return known;
    if (number !== this.#words.length) throw damaged(this.#bytes);
    const word = this.#text();
    this.#words.push(word);
    return word;
  }

  #text(): string {
    const length = this.#number();
    const end = this.#at + length;
    if (end > this.#bytes.length) throw damaged(this.#bytes);
    const text = this.#bytes.toString('utf8', this.#at, end);
    this.#at = end;
    return text;
  }

  #number(): number {
    const found = numberAt(this.#bytes, this.#at);
    this.#at = found.end;
    return found.value;
  }
}

/**
 * `end` is where the pack before this one ended; `revision` and `at` belong to the first change
 * of this one.
 */
export interface ChangesHead {
  readonly end: EventPosition;
  readonly revision: number;
  readonly at: ClusterTime;
}

/** Reads the head only. Throws CodecError. */
export function headOfChanges(bytes: Uint8Array): ChangesHead {
  const { end, at } = beginOf(bytes);
  if (bytes[at] !== POSITION) throw damaged(bytes);
  const first = numberAt(bytes, at + 1);
  return { end, revision: first.value, at: numberAt(bytes, first.end).value };
}

/** Reads the version and the end of the pack before. `at` is the offset of the first operation. */
function beginOf(bytes: Uint8Array): { readonly end: EventPosition; readonly at: number } {
  if (bytes[0] !== CHANGES_VERSION)
    throw new CodecError(
      'unknownVersion',
      `A pack of changes has version ${bytes[0]}, this build reads version ${CHANGES_VERSION}: run the build that wrote it`,
    );
  const before = numberAt(bytes, 1);
  const place = numberAt(bytes, before.end);
  return { end: { revision: before.value, index: place.value }, at: place.end };
}

function numberAt(
  bytes: Uint8Array,
  from: number,
): { readonly value: number; readonly end: number } {
  let value = 0;
  let scale = 1;
  for (let at = from; at < bytes.length; at++) {
    const byte = bytes[at] as number;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return { value, end: at + 1 };
    scale *= 0x80;
  }
  throw damaged(bytes);
}

const damaged = (bytes: Uint8Array): CodecError =>
  new CodecError(
    'damaged',
    `A pack of changes of ${bytes.length} bytes cannot be read: the data is damaged`,
  );
