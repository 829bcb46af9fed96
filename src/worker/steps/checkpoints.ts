/**
 * The checkpoints of a task, as one run of its handler sees them. A checkpoint is a named value
 * that survives the attempt. Only its latest value is stored, together with `seen`: the handler's
 * *position* in its history (replay.ts) at the time of the write.
 *
 * Code inside a step is never replayed, and simply uses the latest value. Code outside the steps
 * runs again in every replay, and must take the same path each time. It follows three rules:
 *
 * 1. A read is recorded in the history, and the same read in a replay gets the recorded value.
 *    If the first run read 3 and then set 4, the replay must still read 3.
 * 2. A write is dropped if an earlier run has made the same write, or one from a later position.
 *    Otherwise a replay would move the checkpoint backwards.
 * 3. A *cursor* is the exception to rule 1. No step records the work of the following loop, so a
 *    later run must read the latest value to continue where the loop was:
 *
 *      for (let page = getCheckpoint('page') ?? 0; page < 100; page++) {
 *        await importPage(page);
 *        await setCheckpoint('page', page + 1);
 *      }
 *
 *    A checkpoint becomes a cursor when it is read, and then set repeatedly at the same position,
 *    with other awaits in between. When it is set from another position, the loop is over, and the
 *    loop's last value becomes the recorded value of the read.
 */
import { isDeepStrictEqual } from 'node:util';
import type { CheckpointValue, ChunkMark } from '../../model/steps/history.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { hashEmitter } from './chunk-marks.ts';
import type { Note, Replay } from './replay.ts';

/** The value of a checkpoint, or null if the checkpoint has never been set. */
type Payload = SerializedValue | null;

type NewValue = Omit<CheckpointValue, 'seen'>;

const MIN_WRITES_OF_LOOP = 2;

/** The latest read of a checkpoint outside the steps. */
interface Read {
  /** The reads of each checkpoint are numbered from 0, and have the same numbers in every run. */
  readonly number: number;
  readonly seen: number;
  /** How often the handler has since set the checkpoint at that position, after another await. */
  loopWrites: number;
}

/** All maps and sets are by the name of the checkpoint. */
export class Checkpoints {
  readonly #latest: Map<string, CheckpointValue>;
  readonly #recordedReads: Replay['reads'];
  /** For each cursor, the number of the read with which its loop began. */
  readonly #cursors: Replay['cursors'];
  readonly #record: (name: string, note: Note) => void;
  readonly #lastReads = new Map<string, Read>();
  /** What the handler has last read or set outside its steps, even if rule 2 dropped the write. */
  readonly #handlerView = new Map<string, { readonly payload: Payload; readonly seen: number }>();
  readonly #writtenInThisRun = new Set<string>();
  /** The mark that covers the most chunks of each step, by its `emitter` (chunk-marks.ts). */
  readonly #marks = new Map<string, ChunkMark>();

  /** `record` appends a note to the history. */
  constructor(
    values: readonly CheckpointValue[],
    { reads, cursors }: Replay,
    record: (name: string, note: Note) => void,
  ) {
    this.#latest = new Map(values.map((value) => [value.name, value]));
    this.#recordedReads = reads;
    this.#cursors = new Map(cursors);
    this.#record = record;
    for (const value of values) this.#addMark(value);
  }

  /** Whether this run has read any checkpoint outside its steps. */
  get wasRead(): boolean {
    return this.#lastReads.size > 0;
  }

  getLatest(name: string): Payload {
    return this.#latest.get(name)?.payload ?? null;
  }

  findMark(step: string): ChunkMark | undefined {
    return this.#marks.size === 0 ? undefined : this.#marks.get(hashEmitter(step));
  }

  /** Replaces or removes the marks of a step, and returns the values that must be written again. */
  changeMarks(step: string, mark: ChunkMark | null): CheckpointValue[] {
    const emitter = this.findMark(step)?.emitter;
    if (emitter === undefined) return [];
    this.#marks.delete(emitter);

    const changed = [...this.#latest.values()].flatMap(({ chunkMark, ...value }) =>
      chunkMark?.emitter === emitter ? { ...value, ...(mark && { chunkMark: mark }) } : [],
    );
    for (const value of changed) {
      this.#latest.set(value.name, value);
      this.#addMark(value);
    }
    return changed;
  }

  #addMark({ chunkMark }: CheckpointValue): void {
    if (chunkMark === undefined) return;
    const earlierLength = this.#marks.get(chunkMark.emitter)?.length ?? 0;
    if (chunkMark.length >= earlierLength) this.#marks.set(chunkMark.emitter, chunkMark);
  }

  /** Returns the value to write, positioned after everything that the handler has done so far. */
  setInStep(value: NewValue, seen: number): CheckpointValue {
    return this.#store({ ...value, seen: seen + 1 });
  }

  getOutsideSteps(name: string, seen: number): Payload {
    // While the handler stays at one position, it keeps seeing what it has last read or set there.
    const view = this.#handlerView.get(name);
    if (view?.seen === seen) return view.payload;

    const previous = this.#lastReads.get(name);
    const read = { number: previous === undefined ? 0 : previous.number + 1, seen, loopWrites: 0 };
    this.#lastReads.set(name, read);

    const payload = this.#answerRead(name, read);
    this.#handlerView.set(name, { payload, seen });
    return payload;
  }

  #answerRead(name: string, { number, seen }: Read): Payload {
    const beginsLoop = this.#cursors.get(name) === number;
    if (beginsLoop) return this.getLatest(name);

    const recorded = this.#recordedReads.get(name)?.[number];
    if (recorded !== undefined) return recorded;

    // No run has made this read before. If possible, it must not get a value from a later position.
    const view = this.#handlerView.get(name);
    const keepsView = view !== undefined && this.#isEarlierRunAhead(name, seen);
    const payload = keepsView ? view.payload : this.getLatest(name);
    this.#record(name, { type: 'read', payload });
    return payload;
  }

  /** Returns the value to write, or null if rule 2 drops the write. */
  setOutsideSteps(newValue: NewValue, seen: number): CheckpointValue | null {
    const { name, payload } = newValue;
    this.#handlerView.set(name, { payload, seen });

    const value = { ...newValue, seen };
    const isRepeat = isDeepStrictEqual(this.#getFromEarlierRun(name), value);
    if (isRepeat || this.#isEarlierRunAhead(name, seen)) return null;
    return this.#store(value);
  }

  /** Detects the loop of rule 3. Call this for a write that follows an await outside the steps. */
  onSetAfterAwait(name: string, seen: number): void {
    const read = this.#lastReads.get(name);
    if (read?.seen !== seen) return;

    read.loopWrites += 1;
    if (read.loopWrites < MIN_WRITES_OF_LOOP || this.#cursors.has(name)) return;

    this.#cursors.set(name, read.number);
    this.#record(name, { type: 'cursor', read: read.number });
  }

  /** The value that an earlier run has left, unless this run has replaced it. */
  #getFromEarlierRun(name: string): CheckpointValue | undefined {
    return this.#writtenInThisRun.has(name) ? undefined : this.#latest.get(name);
  }

  #isEarlierRunAhead(name: string, seen: number): boolean {
    return (this.#getFromEarlierRun(name)?.seen ?? 0) > seen;
  }

  #store(value: CheckpointValue): CheckpointValue {
    const { name, seen } = value;
    const cursorRead = this.#cursors.get(name);
    const endsLoop = cursorRead !== undefined && this.#latest.get(name)?.seen !== seen;
    if (endsLoop) {
      this.#cursors.delete(name);
      this.#record(name, { type: 'cursor', read: cursorRead, payload: this.getLatest(name) });
    }

    this.#writtenInThisRun.add(name);
    this.#latest.set(name, value);
    this.#addMark(value);
    return value;
  }
}
