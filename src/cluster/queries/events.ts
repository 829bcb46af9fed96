import { asBuffer } from '../codec/bytes.js';
import { ChangeReader, type ChangesHead, headOfChanges } from '../codec/event-reader.js';
import type { ClusterTime } from '../../model/time.js';
import type { ChangeLog } from '../state/event-log.js';
import type { FinishedLookup } from '../state/finished.js';
import { type Event, type EventPosition, isBefore, getEventType } from '../../model/event.js';

/** Selects changes of the record. Undefined fields match everything. */
export interface ChangeFilter {
  /** `-` selects changes by the managers themselves. */
  readonly actor?: string | undefined;
  readonly action?: string | undefined;
  readonly task?: string | undefined;
  /** Selects changes of the node, and of tasks on it. */
  readonly node?: string | undefined;
  readonly handler?: string | undefined;
  /** Types (`task.succeeded`) or kinds (`task`), of which one must match. */
  readonly types?: readonly string[] | undefined;
}

export const BY_MANAGERS = '-';

export function fits(
  change: Event,
  { actor, action, task, node, handler, types }: ChangeFilter,
): boolean {
  const { kind, id } = change;
  if (actor !== undefined && (change.actor ?? BY_MANAGERS) !== actor) return false;
  if (action !== undefined && change.action !== action) return false;
  if (task !== undefined && (kind !== 'task' || id !== task)) return false;
  if (node !== undefined && change.node !== node && (kind !== 'node' || id !== node)) return false;
  if (handler !== undefined && change.handler !== handler) return false;
  return types === undefined || types.includes(kind) || types.includes(getEventType(change));
}

/**
 * Returns false if no change in this pack can match. PERF: searches the bytes for the names, which
 * saves decoding the pack.
 */
export function packMayMatch(
  pack: Uint8Array,
  { actor, action, task, node, handler }: ChangeFilter,
): boolean {
  const bytes = asBuffer(pack);
  const person = actor === undefined || actor === BY_MANAGERS || actor.includes(' ') ? undefined : actor;
  for (const text of [person, action, task, node, handler])
    if (text !== undefined && !bytes.includes(text)) return false;
  return true;
}

/** The number of the pack that has the changes of a revision, if there are any. */
export const changePackAt = (log: ChangeLog, revision: number, lookup: FinishedLookup): number =>
  lastPackWhere(log, lookup, (head) => head.revision <= revision);

/** A position before all changes since `at`, and after most older ones. */
export function positionSince(
  log: ChangeLog,
  atMs: ClusterTime,
  lookup: FinishedLookup,
): EventPosition {
  const pack = log.pack(
    lastPackWhere(log, lookup, (head) => head.at < atMs),
    lookup,
  );
  return pack === null ? log.begin : headOfChanges(pack).end;
}

/**
 * Binary search for the last pack whose head satisfies `isSo`, or else the first pack. `isSo` must
 * hold for a prefix of the packs.
 */
function lastPackWhere(
  log: ChangeLog,
  lookup: FinishedLookup,
  isSo: (head: ChangesHead) => boolean,
): number {
  let low = log.first;
  let high = log.last;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    const pack = log.pack(middle, lookup);
    if (pack !== null && isSo(headOfChanges(pack))) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Reads a log of changes from a position on, and continues with changes that are added later. */
export class ChangeTail {
  readonly log: ChangeLog;
  readonly #lookup: FinishedLookup;
  readonly #filter: ChangeFilter;
  #position: EventPosition;
  #pack: number;
  /** Decodes packs that the log does not share. */
  #reader = new ChangeReader();
  /** How many changes of a shared pack were read. */
  #read = 0;

  constructor(log: ChangeLog, from: EventPosition, filter: ChangeFilter, lookup: FinishedLookup) {
    this.log = log;
    this.#lookup = lookup;
    this.#filter = filter;
    this.#position = from;
    this.#pack = changePackAt(log, from.revision, lookup);
  }

  /** The position of the next change to read. */
  get position(): EventPosition {
    return this.#position;
  }

  /** Whether the next changes were deleted. The remaining ones begin at `log.begin`. */
  get isLost(): boolean {
    return isBefore(this.#position, this.log.begin);
  }

  /** Whether all changes were read. */
  get atEnd(): boolean {
    return !isBefore(this.#position, this.log.end);
  }

  /** Reads at most `max` changes, and returns those that match. */
  next(max: number): Event[] {
    const { log } = this;
    // The current pack was read and has been deleted since.
    if (this.#pack < log.first)
      this.#enter(changePackAt(log, this.#position.revision, this.#lookup));
    const isComplete = this.#pack < log.last;
    const pack = log.pack(this.#pack, this.#lookup);
    if (pack === null) return [];
    const shared = log.shared(this.#pack)?.slice(this.#read, this.#read + max);
    const read =
      shared ??
      (isComplete && !packMayMatch(pack, this.#filter) ? [] : this.#reader.read(pack, max));
    this.#read += read.length;
    const found = read.filter(
      (change) => !isBefore(change, this.#position) && fits(change, this.#filter),
    );
    const last = read.at(-1);
    if (last !== undefined && !isBefore(last, this.#position))
      this.#position = { revision: last.revision, index: last.index + 1 };
    if (read.length < max && isComplete) {
      this.#enter(this.#pack + 1);
      // Needed if the pack was skipped.
      const next = log.pack(this.#pack, this.#lookup);
      const { end } = next === null ? log : headOfChanges(next);
      if (isBefore(this.#position, end)) this.#position = end;
    }
    return found;
  }

  #enter(pack: number): void {
    this.#pack = pack;
    this.#reader = new ChangeReader();
    this.#read = 0;
  }
}
