/**
 * Runs the batched handlers of a process pool, with the batcher and the rules of ../batches/.
 *
 * Suppose that the only process needs ten seconds for a batch, and that five more batches are due.
 * If their items had already started, the items would time out without ever reaching the process.
 * So the items are collected *before* their attempts start:
 *
 * 1. The reservation of each item joins a batch. An open batch occupies no process.
 * 2. When the batch is due, it queues for a process like a single task. Until it gets the process,
 *    it takes further items, so a busy process gets full batches even with a short `wait`.
 * 3. All reservations become ready together. The attempts start in a proxy made with `batched`,
 *    whose one call goes to the process.
 * 4. The process is free again when the last item has released its reservation.
 */
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { Executor, Reservation } from '../../executor.ts';
import { batched } from '../batches/batched.ts';
import { type Batch, type BatchLimits, Collector } from '../batches/collector.ts';
import { mustRunAlone } from '../batches/isolation.ts';
import { SingleCalls } from '../batches/single-calls.ts';
import { createStart } from './attempt.ts';
import type { ProcessCall } from './call.ts';

/**
 * How long the call waits for an item that is slow to start, for example because its checkpoints
 * are being fetched. An item that misses the call returns to the cluster, and loses no attempt.
 */
const MAX_START_MS = 100;

/** A slot in a process, for one call. */
export interface ProcessReservation extends Omit<Reservation, 'start'> {
  /** Call this once, after `ready` has resolved with null. */
  createCall(): ProcessCall;
}

interface Item {
  /** Resolves the `ready` of the item's reservation. */
  readonly onReady: (refusal: string | null) => void;
  /** Set when the item's batch has a process. */
  start: Executor['start'] | null;
}

/** The batches of one handler. */
export class ProcessBatches {
  readonly #name: string;
  readonly #limits: BatchLimits;
  readonly #clock: Clock;
  readonly #reserveProcess: () => ProcessReservation;
  readonly #collector: Collector<BatchLimits, Item>;
  readonly #singleCalls: SingleCalls;
  /** The batches that have a process, or are waiting for a process. */
  readonly #due = new Map<Batch<BatchLimits, Item>, ProcessReservation>();

  constructor(
    name: string,
    limits: BatchLimits,
    clock: Clock,
    reserveProcess: () => ProcessReservation,
  ) {
    this.#name = name;
    this.#limits = limits;
    this.#clock = clock;
    this.#reserveProcess = reserveProcess;
    this.#collector = new Collector(clock, (batch) => void this.#onDue(batch));
    this.#singleCalls = new SingleCalls(clock);
  }

  reserve(assignment: Assignment): Reservation {
    const { promise: ready, resolve: onReady } = Promise.withResolvers<string | null>();
    const item: Item = { onReady, start: null };
    const start: Executor['start'] = (...values) => (item.start as Executor['start'])(...values);

    const turn = mustRunAlone(assignment) ? this.#singleCalls.reserve(start) : null;
    const release = turn
      ? this.#joinAlone(assignment, item, turn)
      : this.#join(assignment, item, this.#limits);
    return { ready, start: turn?.start ?? start, release, startsWithBatch: true };
  }

  drain(): void {
    this.#collector.drain();
  }

  /** Returns the function with which the item leaves its batch. */
  #join({ queue, group, secrets = [], timeout }: Assignment, item: Item, limits: BatchLimits) {
    // The values of the secrets are not known yet. The proxy's batcher will compare them.
    const key = JSON.stringify([queue ?? this.#name, group ?? '', [...secrets].sort()]);
    const batch = this.#collector.add(limits, key, item, timeout);

    return (): void => {
      this.#collector.remove(batch, item);
      if (batch.items.size > 0) return;
      this.#due.get(batch)?.release();
      this.#due.delete(batch);
    };
  }

  /** Like `#join`, but the item gets a batch of its own, as soon as it has its `turn`. */
  #joinAlone(assignment: Assignment, item: Item, turn: Reservation) {
    let hasLeft = false;
    let leaveBatch = (): void => {};
    void turn.ready.then(() => {
      if (!hasLeft) leaveBatch = this.#join(assignment, item, { size: 1, waitMs: 0 });
    });

    return (): void => {
      hasLeft = true;
      leaveBatch();
      turn.release();
    };
  }

  async #onDue(batch: Batch<BatchLimits, Item>): Promise<void> {
    const reservation = this.#reserveProcess();
    this.#due.set(batch, reservation);
    const refusal = await reservation.ready;

    this.#collector.close(batch);
    const { size } = batch.items;
    if (size === 0) return;

    const start = refusal === null ? this.#createStart(reservation.createCall(), size) : null;
    for (const item of batch.items) {
      item.start = start;
      item.onReady(refusal);
    }
  }

  #createStart(call: ProcessCall, size: number): Executor['start'] {
    const proxy = batched({
      size,
      wait: MAX_START_MS,
      run: (inputs: unknown[], { items }) => call.runBatch(inputs, items),
    });
    return createStart(call, { [this.#name]: proxy }, this.#clock);
  }
}
