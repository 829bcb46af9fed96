import type { ReportVerdict } from '../../model/command.ts';
import type { InstanceStatus } from '../../model/service.ts';
import type { HistoryWrite } from '../../model/steps/history.ts';
import type { Progress } from '../../model/task.ts';
import type { ChildRequest, ReportsResponse } from '../../protocol/schemas/workers.ts';
import type { ReportedItem } from '../connection/port.ts';
import type { ReportedResult, WriteResult } from '../executors/executor.ts';

export type OutcomeItem = Exclude<ReportedItem, { readonly state: 'running' }>;

/** Receives the state of the task after the cluster has accepted an outcome. */
export type OnDecided = (state: 'succeeded' | 'pending' | 'failed' | 'cancelled') => void;

interface Entry {
  readonly item: ReportedItem;
  readonly bytes: number;
  readonly onDecided?: OnDecided | null;
  readonly expectsWrite?: true;
  /** Set for a write to a history. Each write has its own negative key, so it is never replaced. */
  readonly write?: { readonly key: number; resolve(result: WriteResult): void };
}

const isOutcome = (item: ReportedItem): item is OutcomeItem => item.state !== 'running';
export const isProgress = (item: ReportedItem): boolean =>
  item.state === 'running' && item.progress != null;
/** The approximate size of a `running` item as JSON, without its progress or other content. */
const RUNNING_BYTES = 150;

/**
 * An item replaces the unsent item with the same key. The key for the state of an attempt is its
 * epoch. Progress has a separate key, because the outcome would otherwise replace the last
 * progress.
 */
type Key = number | string;
const toProgressKey = (epoch: number): Key => `progress ${epoch}`;

/**
 * The reports that the cluster still needs: the latest state and progress of each attempt, and its
 * writes. The outcome of an attempt stays here until a leader has acknowledged it, also over a
 * failover. PERF: a few map operations per task.
 */
export class Outbox {
  /**
   * Called for each new item. An item that is not urgent can wait for the next report.
   * `expectsWrite` says that an urgent item will probably follow in a moment.
   */
  onItem: (urgent: boolean, expectsWrite?: boolean) => void = () => {};
  #pending = new Map<Key, Entry>();
  /** Sent and not acknowledged yet. */
  #inFlight: Entry[] = [];
  /** Outcomes that were not acknowledged yet, pending or in flight. */
  readonly #outcomes = new Map<number, Entry>();
  /** Counts down from 0, so that the key of a write never equals an epoch, which is positive. */
  #lastWriteKey = 0;
  readonly #drainWaiters: (() => void)[] = [];

  /** The number of items to send. */
  get size(): number {
    return this.#pending.size;
  }

  /** Whether all the items to send come from `resumed`, and so should wait for a write. */
  get onlyExpectsWrites(): boolean {
    for (const { expectsWrite } of this.#pending.values()) if (!expectsWrite) return false;
    return true;
  }

  hasOutcome(epoch: number): boolean {
    return this.#outcomes.has(epoch);
  }

  /** Whether a listener is waiting to hear what the cluster makes of this attempt's outcome. */
  awaitsDecision(epoch: number): boolean {
    return this.#outcomes.get(epoch)?.onDecided != null;
  }

  /** Attempts that finished here and whose outcome the cluster has not acknowledged. */
  unacknowledged(): { taskId: string; epoch: number }[] {
    return [...this.#outcomes.values()].map(({ item }) => ({
      taskId: item.taskId,
      epoch: item.epoch,
    }));
  }

  /** Reports that an attempt has started, or reports its progress. */
  running(taskId: string, epoch: number, progress: Progress | null): void {
    if (this.#outcomes.has(epoch)) return;

    this.#pending.set(progress === null ? epoch : toProgressKey(epoch), {
      item: { taskId, epoch, state: 'running', progress },
      bytes: RUNNING_BYTES + (progress === null ? 0 : JSON.stringify(progress).length),
    });
    this.onItem(progress === null);
  }

  /**
   * Reports the start of an attempt that replays a history. Its first write would have to wait for
   * the commit of this report, so both share one report, unless the write takes long to come.
   */
  resumed(taskId: string, epoch: number): void {
    this.#pending.set(epoch, {
      item: { taskId, epoch, state: 'running', progress: null },
      bytes: RUNNING_BYTES,
      expectsWrite: true,
    });
    this.onItem(false, true);
  }

  /** Returns the report of an attempt's progress if that report has not been sent yet, or null. */
  findProgress(epoch: number): ReportedItem | null {
    return this.#pending.get(toProgressKey(epoch))?.item ?? null;
  }

  dropProgress(epoch: number): void {
    this.#pending.delete(toProgressKey(epoch));
  }

  /**
   * Reports the health of a service's instance. `onAccepted` is dropped if a newer item replaces
   * it.
   */
  health(taskId: string, epoch: number, instance: InstanceStatus, onAccepted?: () => void): void {
    if (this.#outcomes.has(epoch)) return;
    this.#pending.set(epoch, {
      item: { taskId, epoch, state: 'running', progress: null, instance },
      bytes: RUNNING_BYTES + JSON.stringify(instance).length,
      onDecided: onAccepted ?? null,
    });
    this.onItem(true);
  }

  /** Resolves with the cluster's verdict. The writes of all attempts share the next report. */
  write(taskId: string, epoch: number, write: HistoryWrite<ChildRequest[]>): Promise<WriteResult> {
    return new Promise((resolve) => {
      const key = --this.#lastWriteKey;
      this.#pending.set(key, {
        item: { taskId, epoch, state: 'running', progress: null, write },
        bytes: RUNNING_BYTES + Buffer.byteLength(JSON.stringify(write)),
        write: { key, resolve },
      });
      this.onItem(true);
    });
  }

  /** Reports that the code runs beyond its stop timeout. `bytes` is the size of `stuck`. */
  stuck(taskId: string, epoch: number, stuck: ReportedResult, bytes: number): void {
    this.#pending.set(epoch, {
      item: { taskId, epoch, state: 'running', progress: null, stuck },
      bytes,
    });
    this.onItem(true);
  }

  /** Replaces any earlier state of this attempt. `bytes` is the approximate size as JSON. */
  end(
    item: OutcomeItem,
    bytes: number,
    onDecided = this.#outcomes.get(item.epoch)?.onDecided ?? null,
  ): void {
    const entry = { item, bytes, onDecided };
    // The cluster ignores progress that arrives after the outcome, so the outcome goes to the back.
    if (this.findProgress(item.epoch) !== null) this.#pending.delete(item.epoch);
    this.#pending.set(item.epoch, entry);
    this.#outcomes.set(item.epoch, entry);
    this.onItem(true);
  }

  /** Removes the items of an attempt that no longer counts. Unsent writes resolve with `result`. */
  drop(epoch: number, result: WriteResult = { verdict: 'superseded' }): void {
    // PERF: a worker without writes needs no scan.
    const hasEverWritten = this.#lastWriteKey !== 0;
    if (hasEverWritten) {
      for (const [key, { item, write }] of [...this.#pending]) {
        if (item.epoch !== epoch) continue;
        write?.resolve(result);
        this.#pending.delete(key);
      }
    }

    this.#pending.delete(epoch);
    this.dropProgress(epoch);
    this.#outcomes.delete(epoch);
    this.#wakeIfDrained();
  }

  /** Returns the oldest items. They are in flight until `acknowledge` or `requeue`. */
  take(maxItems: number, maxBytes: number): ReportedItem[] {
    const items: ReportedItem[] = [];
    let bytes = 0;
    for (const [key, entry] of this.#pending) {
      bytes += entry.bytes;
      const isFull = items.length >= maxItems || bytes > maxBytes;
      if (isFull && items.length > 0) break;
      items.push(entry.item);
      this.#inFlight.push(entry);
      this.#pending.delete(key);
    }
    return items;
  }

  /** The items in flight were acknowledged. Whatever the verdicts, they are not sent again. */
  acknowledge({ verdicts, decisions = [], writes }: Omit<ReportsResponse, 'revision'>): void {
    const resultsByEpoch = writes && new Map(writes.map((result) => [result.epoch, result]));
    this.#inFlight.forEach(({ item, onDecided, write }, index) => {
      write?.resolve({
        verdict: verdicts[index] as ReportVerdict,
        ...resultsByEpoch?.get(item.epoch),
      });
      if (isOutcome(item)) this.#outcomes.delete(item.epoch);
      if (onDecided && verdicts[index] === 'accepted') {
        // The response lists no decision for a task that has succeeded.
        const decision = decisions.find(({ epoch }) => epoch === item.epoch);
        onDecided(decision?.state ?? 'succeeded');
      }
    });
    this.#inFlight = [];
    this.#wakeIfDrained();
  }

  /** Moves the items in flight to the front of the queue, unless newer ones replace them. */
  requeue(): void {
    if (this.#inFlight.length === 0) return;

    const requeued = new Map<Key, Entry>();
    for (const entry of this.#inFlight) {
      const { item, write } = entry;
      if (write !== undefined) requeued.set(write.key, entry);
      else if (isProgress(item)) requeued.set(toProgressKey(item.epoch), entry);
      else if (!this.#isReplaced(entry)) requeued.set(item.epoch, entry);
    }
    for (const [key, entry] of this.#pending) requeued.set(key, entry);

    this.#pending = requeued;
    this.#inFlight = [];
    this.#wakeIfDrained();
  }

  /** Whether the state in this sent item has been replaced or dropped since it was sent. */
  #isReplaced(entry: Entry): boolean {
    const { epoch } = entry.item;
    if (isOutcome(entry.item)) return this.#outcomes.get(epoch) !== entry;
    return this.#pending.has(epoch) || this.#outcomes.has(epoch);
  }

  /** Resolves when every outcome has been acknowledged. */
  drained(): Promise<void> {
    if (this.#outcomes.size === 0) return Promise.resolve();
    return new Promise((resolve) => {
      this.#drainWaiters.push(resolve);
    });
  }

  #wakeIfDrained(): void {
    if (this.#outcomes.size === 0 && this.#drainWaiters.length > 0) {
      for (const resolve of this.#drainWaiters.splice(0)) resolve();
    }
  }
}
