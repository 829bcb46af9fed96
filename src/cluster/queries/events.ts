/*
 * Searches and follows the event log. Events are stored in numbered *packs*, of which only the last
 * can grow. The log keeps some packs decoded, and *shares* those among its readers. The `end` in a
 * pack's header is the position at which the previous pack ends.
 */

import {
  type Event,
  type EventPosition,
  getEventType,
  isBefore,
  isUndrain,
  mergePostponements,
} from '../../model/event.ts';
import { isTaskEvent } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import { asBuffer } from '../codec/bytes.ts';
import { type EventPackHeader, EventReader, readEventPackHeader } from '../codec/event-reader.ts';
import type { EventLog } from '../state/events/log.ts';
import type { RecordLookup } from '../state/tasks/finished.ts';

/** Selects events of the log. Undefined fields match everything. */
export interface EventLogFilter {
  /** `-` selects events by the managers themselves. */
  readonly actor?: string | undefined;
  readonly action?: string | undefined;
  readonly task?: string | undefined;
  /** Selects events of the node, and of tasks on it. */
  readonly node?: string | undefined;
  readonly handler?: string | undefined;
  readonly queue?: string | undefined;
  /** Types (`task.succeeded`) or kinds (`task`), of which one must match. */
  readonly types?: readonly string[] | undefined;
}

export const BY_MANAGERS = '-';

export function matchesEvent(
  event: Event,
  { actor, action, task, node, handler, queue, types }: EventLogFilter,
): boolean {
  const { kind, id } = event;
  if (actor !== undefined && (event.actor ?? BY_MANAGERS) !== actor) return false;
  if (action !== undefined && event.action !== action) return false;
  if (task !== undefined && (!isTaskEvent(event) || id !== task)) return false;
  if (node !== undefined && event.node !== node && (kind !== 'node' || id !== node)) return false;
  if (handler !== undefined && event.handler !== handler) return false;
  if (queue !== undefined && event.queue !== queue) return false;
  return types === undefined || types.includes(kind) || types.includes(getEventType(event));
}

/** False if no event in the pack can match. PERF: searches the bytes instead of decoding them. */
export function packMayMatch(
  pack: Uint8Array,
  { actor, action, task, node, handler, queue }: EventLogFilter,
): boolean {
  const bytes = asBuffer(pack);
  // Only the names of users are sure to be stored as text. The names of workers and managers have a
  // space, and a worker's name is derived from its node.
  const user =
    actor === undefined || actor === BY_MANAGERS || actor.includes(' ') ? undefined : actor;
  for (const text of [user, action, task, node, handler, queue]) {
    if (text !== undefined && !bytes.includes(Buffer.from(text))) return false;
  }
  return true;
}

/** The number of the pack that has the events of a revision, if there are any. */
export const findEventPack = (log: EventLog, revision: number, lookup: RecordLookup): number =>
  lastPackWhere(log, lookup, (head) => head.revision <= revision);

/** A position before all events since `at`, and after most older ones. */
export function positionSince(log: EventLog, at: ClusterTime, lookup: RecordLookup): EventPosition {
  const pack = log.pack(
    lastPackWhere(log, lookup, (head) => head.at < at),
    lookup,
  );
  return pack === null ? log.begin : readEventPackHeader(pack).end;
}

/** Binary search for the last pack that satisfies `predicate`. Returns the first if none does. */
function lastPackWhere(
  log: EventLog,
  lookup: RecordLookup,
  predicate: (head: EventPackHeader) => boolean,
): number {
  let low = log.first;
  let high = log.last;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    const pack = log.pack(middle, lookup);
    if (pack !== null && predicate(readEventPackHeader(pack))) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Reads a log from a position on, and continues with events that are added later. */
export class EventTail {
  readonly log: EventLog;
  /** Whether other readers get the same objects as the last call of `next` has returned. */
  isSharing = false;
  readonly #lookup: RecordLookup;
  readonly #filter: EventLogFilter;
  #position: EventPosition;
  #packNumber: number;
  /** Decodes packs that the log does not share. */
  #reader = new EventReader();
  /** How many events of a shared pack were read. */
  #readCount = 0;

  constructor(log: EventLog, from: EventPosition, filter: EventLogFilter, lookup: RecordLookup) {
    this.log = log;
    this.#lookup = lookup;
    this.#filter = filter;
    this.#position = from;
    this.#packNumber = findEventPack(log, from.revision, lookup);
  }

  /** The position of the next event to read. */
  get position(): EventPosition {
    return this.#position;
  }

  /** Whether the next events were deleted. The remaining ones begin at `log.begin`. */
  get isTruncated(): boolean {
    return isBefore(this.#position, this.log.begin);
  }

  /** Whether all events were read. */
  get atEnd(): boolean {
    return !isBefore(this.#position, this.log.end);
  }

  /** Reads at most `max` events, and returns those that match. */
  next(max: number): Event[] {
    const { log } = this;
    // The current pack was read and has been deleted since.
    if (this.#packNumber < log.first)
      this.#enter(findEventPack(log, this.#position.revision, this.#lookup));
    // Every pack but the last is complete, so the tail can move on when it has read that pack.
    const isComplete = this.#packNumber < log.last;
    const pack = log.pack(this.#packNumber, this.#lookup);
    if (pack === null) return [];

    let read = this.#readEvents(pack, isComplete, max);
    // The two events of a postponement must be read together. They are always in the same pack.
    if (isUndrain(read.at(-1))) read = read.concat(this.#readEvents(pack, isComplete, Infinity));
    const found = mergePostponements(read).filter(
      (event) => !isBefore(event, this.#position) && matchesEvent(event, this.#filter),
    );

    const last = read.at(-1);
    if (last !== undefined && !isBefore(last, this.#position))
      this.#position = { revision: last.revision, index: last.index + 1 };
    if (read.length < max && isComplete) this.#enterNextPack();
    return found;
  }

  #enterNextPack(): void {
    const { log } = this;
    this.#enter(this.#packNumber + 1);
    // If the previous pack was skipped unread, the position must still advance to its end.
    const pack = log.pack(this.#packNumber, this.#lookup);
    const end = pack === null ? log.end : readEventPackHeader(pack).end;
    if (isBefore(this.#position, end)) this.#position = end;
  }

  #readEvents(pack: Uint8Array, isComplete: boolean, max: number): readonly Event[] {
    const shared = this.log.shared(this.#packNumber);
    this.isSharing = Boolean(shared);
    if (!shared && isComplete && !packMayMatch(pack, this.#filter)) return [];

    const read =
      shared?.slice(this.#readCount, this.#readCount + max) ?? this.#reader.read(pack, max);
    this.#readCount += read.length;
    return read;
  }

  #enter(pack: number): void {
    this.#packNumber = pack;
    this.#reader = new EventReader();
    this.#readCount = 0;
  }
}
