/**
 * Keeps an attempt's copy of its task's history in step with the cluster. The attempt writes three
 * kinds of items: entries of the history, values of checkpoints, and segments with the chunks that
 * steps emit. They are sent in order, one write at a time. Between writes, the attempt reads the
 * entries that managers have appended, such as a signal or a cancel.
 */
import {
  type CheckpointValue,
  type EntryWrite,
  type HistoryEntry,
  type HistoryPage,
  type HistoryWrite,
  MAX_WRITE_ENTRIES,
} from '../../model/steps/history.ts';
import { measureName } from '../../model/steps/names.ts';
import { describeEmitter, type Segment } from '../../model/steps/stream.ts';
import { measureSegments } from '../../model/steps/stream-size.ts';
import type { ChildRequest } from '../../protocol/schemas/workers.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { codedError } from '../executors/errors.ts';
import type { HistoryPort } from '../executors/executor.ts';

/** The size limit of a write. A single value that is larger gets a write of its own. */
const MAX_WRITE_CHARS = 1 << 20;
/**
 * The leader parses every chunk, so it needs more time for chunks than for values of the same size.
 */
const MAX_STREAM_WRITE_BYTES = 128 << 10;
/** How often a write is repeated while the state of the cluster is full. */
const NO_ROOM_DELAY_MS = 1000;

export type NewEntry = EntryWrite<ChildRequest[]>;
export type StoredHistory = Pick<HistoryPage, 'entries' | 'values'>;

export const NO_HISTORY: StoredHistory = { entries: [], values: [] };

/** Fetches the pages that follow the one in an assignment. */
export async function loadHistory(first: HistoryPage, port: HistoryPort): Promise<StoredHistory> {
  let { entries, values, length } = first;
  while (entries.length < length || values.length < first.valueCount) {
    const page = await port.read(entries.length, values.length);
    entries = entries.concat(page.entries);
    values = values.concat(page.values);
    length = page.length;
  }
  return { entries, values };
}

export interface HistoryListener {
  /** Called for each new entry in order, whoever has appended it. */
  onEntry(entry: HistoryEntry, index: number): void;
  onIdle(): void;
  /** A write will never be stored. Later ones are still tried. */
  onRefused(error: Error): void;
  /** The attempt does not count any more. */
  onSuperseded(): void;
}

/** Keeps the chunks of the step `name`. One write stores that together with the checkpoint. */
export interface KeptChunks {
  readonly name: string;
  readonly checkpoint: CheckpointValue | null;
}

type Item = NewEntry | CheckpointValue | Segment | KeptChunks;

interface Queued {
  readonly item: Item;
  readonly onDone: ((isStored: boolean) => void) | undefined;
}

export class HistorySync {
  #port: HistoryPort;
  readonly #clock: Clock;
  readonly #listener: HistoryListener;
  #length: number;
  /** The greatest length that a manager has announced. */
  #remoteLength = 0;
  #queue: Queued[] = [];
  #inFlight: Queued[] = [];
  readonly #stepsWithLostChunks = new Set<string>();
  /** The number of the last write. Managers recognize a repeated write by its number. */
  #seq = 0;
  /** Whether the loop in `#run` is under way. */
  #isRunning = false;
  #isClosed = false;

  constructor(length: number, port: HistoryPort, clock: Clock, listener: HistoryListener) {
    this.#length = length;
    this.#port = port;
    this.#clock = clock;
    this.#listener = listener;
    port.watch((grown) => this.#onGrown(grown));
  }

  /** How many entries the attempt has. */
  get length(): number {
    return this.#length;
  }

  get nextSeq(): number {
    return this.#seq + 1;
  }

  get isBusy(): boolean {
    return this.#isRunning && !this.#isClosed;
  }

  /** Whether the managers have refused chunks of this step, which fails the attempt. */
  hasLostChunks(step: string): boolean {
    return this.#stepsWithLostChunks.has(step);
  }

  write(item: Item, onDone?: Queued['onDone']): void {
    if (this.#isClosed || this.#followsLostChunks(item)) {
      onDone?.(false);
    } else {
      this.#queue.push({ item, onDone });
      this.#start();
    }
  }

  /** Drops the unsent entries that would start child tasks. */
  dropChildren(): void {
    this.#queue = this.#queue.filter(({ item }) => !('children' in item));
  }

  #onGrown(length: number): void {
    this.#remoteLength = Math.max(this.#remoteLength, length);
    if (length > this.#length) this.#start();
  }

  /** Gives up all writes. */
  close(): void {
    this.#isClosed = true;
    for (const { onDone } of [...this.#inFlight.splice(0), ...this.#queue.splice(0)])
      onDone?.(false);
  }

  /** Goes on in another attempt. `entries` have been appended since `close`. */
  reopen(port: HistoryPort, entries: readonly HistoryEntry[]): void {
    this.#port = port;
    this.#seq = 0;
    this.#isClosed = false;
    this.#add(entries);
    port.watch((grown) => this.#onGrown(grown));
  }

  #start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    // Calls that the handler makes together share a write.
    void Promise.resolve().then(() => this.#run());
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isClosed) {
        if (this.#length < this.#remoteLength)
          this.#add((await this.#port.read(this.#length)).entries);
        else if (this.#queue.length > 0) await this.#send();
        else break;
      }
    } catch {
      // The port waits for a leader, and rejects only if the attempt is over.
      this.#listener.onSuperseded();
    }

    this.#isRunning = false;
    this.#listener.onIdle();
  }

  async #send(): Promise<void> {
    this.#inFlight = this.#queue.splice(0, countNextWrite(this.#queue));
    this.#seq += 1;
    const write = toWrite(this.#seq, this.#inFlight);

    let result = await this.#port.write(write);
    while (result.verdict === 'stateFull') {
      await sleep(this.#clock, NO_ROOM_DELAY_MS);
      if (this.#isClosed) return;
      result = await this.#port.write(write);
    }

    const { verdict, length = 0, error = verdict } = result;
    if (verdict === 'accepted') this.#onAccepted(write.entries, length);
    else if (verdict === 'superseded' || verdict === 'unknown') this.#listener.onSuperseded();
    else if (write.segments !== undefined) this.#onChunksRefused(write.segments, error);
    else this.#onEntriesRefused(verdict, error);

    for (const { onDone } of this.#inFlight.splice(0)) onDone?.(verdict === 'accepted');
  }

  #onAccepted(entries: readonly NewEntry[], remoteLength: number): void {
    const expectedLength = this.#length + entries.length;
    // PERF: if nothing else was appended, the entries need not be read back.
    if (remoteLength === expectedLength) this.#add(entries);
    else this.#onGrown(Math.max(remoteLength, expectedLength));
  }

  #onEntriesRefused(verdict: string, reason: string): void {
    const code = verdict === 'tooLarge' ? 'checkpointsTooLarge' : verdict;
    const name = this.#inFlight.at(-1)?.item.name;
    const summary =
      code === 'childRefused' ? `children '${name}' were refused` : `'${name}' was not stored`;
    this.#listener.onRefused(codedError(code, `${summary}: ${reason}`));
  }

  #onChunksRefused(segments: readonly Segment[], reason: string): void {
    for (const { name } of segments) this.#stepsWithLostChunks.add(name);
    // Queueing the items again drops those that would follow the lost chunks.
    for (const { item, onDone } of this.#queue.splice(0)) this.write(item, onDone);

    const emitter = describeEmitter(segments.at(-1)?.name ?? '');
    const message = `the chunks of ${emitter} were not stored: ${reason}. Emit less, or use continueAsNew`;
    this.#listener.onRefused(codedError('checkpointsTooLarge', message));
  }

  /**
   * Later chunks would leave a gap in the stream, and the step's value would make the gap final.
   * So would a checkpoint that keeps the chunks.
   */
  #followsLostChunks(item: Item): boolean {
    const isStepValue = isEntry(item) && item.kind === 'step';
    return (isSegment(item) || isStepValue || keepsChunks(item)) && this.hasLostChunks(item.name);
  }

  #add(entries: readonly HistoryEntry[]): void {
    for (const entry of entries) this.#listener.onEntry(entry, this.#length++);
  }
}

const isEntry = (item: Item): item is NewEntry => 'kind' in item;
const isSegment = (item: Item): item is Segment => 'chunks' in item;
const keepsChunks = (item: Item): item is KeptChunks => 'checkpoint' in item;

function toWrite(seq: number, queued: readonly Queued[]): HistoryWrite<ChildRequest[]> {
  const entries: NewEntry[] = [];
  const values = new Map<string, CheckpointValue>();
  const segments: Segment[] = [];
  const keptSteps: string[] = [];
  for (const { item } of queued) {
    if (isSegment(item)) {
      segments.push(item);
    } else if (isEntry(item)) {
      entries.push(item);
    } else if (keepsChunks(item)) {
      keptSteps.push(item.name);
      if (item.checkpoint !== null) values.set(item.checkpoint.name, item.checkpoint);
    } else {
      values.set(item.name, item);
    }
  }

  return {
    seq,
    entries,
    values: [...values.values()],
    ...(segments.length > 0 && { segments }),
    ...(keptSteps.length > 0 && { keptSteps }),
  };
}

/**
 * Returns how many items go into the next write. A write is refused as a whole. So children are
 * sent alone, and chunks only with other chunks, or their refusal would lose the value of another
 * step.
 */
function countNextWrite(queue: readonly Queued[]): number {
  const isForStream = queue[0] !== undefined && isSegment(queue[0].item);
  const maxSize = isForStream ? MAX_STREAM_WRITE_BYTES : MAX_WRITE_CHARS;

  let count = 0;
  let size = 0;
  for (const { item } of queue) {
    size += measureItem(item);
    const needsOtherWrite = 'children' in item || isSegment(item) !== isForStream;
    if (needsOtherWrite || size > maxSize || count === MAX_WRITE_ENTRIES) break;
    count++;
  }
  // If the first item starts children or is too large, it goes alone.
  return Math.max(1, count);
}

function measureItem(item: Item): number {
  if (isSegment(item)) return measureSegments([item]);
  if (keepsChunks(item))
    return measureName(item.name) + (item.checkpoint === null ? 0 : measureItem(item.checkpoint));

  const { name, payload = '' } = item;
  return measureName(name) + (typeof payload === 'string' ? payload.length : payload.data.length);
}
