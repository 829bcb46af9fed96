import {
  type CheckpointValue,
  type EntryWrite,
  type HistoryEntry,
  type HistoryPage,
  MAX_WRITE_ENTRIES,
} from '../../../../model/history.js';
import type { ChildRequest } from '../../../../protocol/schemas/workers.js';
import { type Clock, sleep } from '../../../../shared/clock.js';
import { codedError } from '../../errors.js';
import type { HistoryPort } from '../../executor.js';

/** Only a write with a single value is larger. */
const MAX_WRITE_CHARS = 1 << 20;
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

interface Queued {
  readonly item: NewEntry | CheckpointValue;
  readonly onDone: ((isStored: boolean) => void) | undefined;
}

/** Writes an attempt's entries and values in order, and reads what managers append meanwhile. */
export class HistorySync {
  readonly #port: HistoryPort;
  readonly #clock: Clock;
  readonly #listener: HistoryListener;
  #length: number;
  /** The greatest length that a manager has announced. */
  #remoteLength = 0;
  #queue: Queued[] = [];
  #inFlight: Queued[] = [];
  #seq = 0;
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

  write(item: Queued['item'], onDone?: Queued['onDone']): void {
    if (this.#isClosed) onDone?.(false);
    else {
      this.#queue.push({ item, onDone });
      this.#start();
    }
  }

  /** Drops the children that have not been sent. */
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
    const entries: NewEntry[] = [];
    const values = new Map<string, CheckpointValue>();
    for (const { item } of this.#inFlight)
      if ('kind' in item) entries.push(item);
      else values.set(item.name, item);
    const write = { seq: ++this.#seq, entries, values: [...values.values()] };
    let result = await this.#port.write(write);
    while (result.verdict === 'stateFull') {
      await sleep(this.#clock, NO_ROOM_DELAY_MS);
      if (this.#isClosed) return;
      result = await this.#port.write(write);
    }
    const { verdict, length = 0, error = verdict } = result;
    if (verdict === 'accepted') {
      // PERF: if nothing else was appended, the entries need not be read back.
      if (length === this.#length + entries.length) this.#add(entries);
      else this.#onGrown(Math.max(length, this.#length + entries.length));
    } else if (verdict === 'superseded' || verdict === 'unknown') this.#listener.onSuperseded();
    else {
      const code = verdict === 'tooLarge' ? 'checkpointsTooLarge' : verdict;
      const name = this.#inFlight.at(-1)?.item.name;
      const what =
        code === 'childRefused' ? `children '${name}' were refused` : `'${name}' was not stored`;
      this.#listener.onRefused(codedError(code, `${what}: ${error}`));
    }
    for (const { onDone } of this.#inFlight.splice(0)) onDone?.(verdict === 'accepted');
  }

  #add(entries: readonly HistoryEntry[]): void {
    for (const entry of entries) this.#listener.onEntry(entry, this.#length++);
  }
}

/** Children are sent alone, so that their refusal does not take the value of a step with it. */
function countNextWrite(queue: readonly Queued[]): number {
  let count = 0;
  let chars = 0;
  for (const { item } of queue) {
    const { payload = '' } = item;
    chars += typeof payload === 'string' ? payload.length : payload.data.length;
    if ('children' in item || chars > MAX_WRITE_CHARS || count === MAX_WRITE_ENTRIES) break;
    count++;
  }
  return Math.max(1, count);
}
