import { type Device, toRange } from './device.ts';
import { generationEnd, logKey, stateKey } from './keys.ts';

const BATCH_RECORDS = 256;
const PAGE_BYTES = 64 << 10;
const UNSYNCED = false;

type SweepJob = {
  readonly kind: 'log' | 'generations';
  readonly from: number;
  readonly to: number;
};

/**
 * Deletes compacted log records, and unused copies of the state (*generations*). The sweeper
 * uses small unsynced batches beside the normal writes. If a crash brings deleted records back,
 * they are deleted again after the next open. Their keys are never reused.
 */
export class Sweeper {
  readonly #device: Device;
  readonly #onError: (error: unknown) => void;
  readonly #jobs: SweepJob[] = [];
  #running: Promise<void> | null = null;
  #started = false;
  #halted = false;

  constructor(device: Device, onError: (error: unknown) => void) {
    this.#device = device;
    this.#onError = onError;
  }

  /** Deletes log records with from <= index < to. */
  addLog(from: number, to: number): void {
    this.#add({ kind: 'log', from, to });
  }

  /** Deletes the state of generations with from <= generation < to. */
  addGenerations(from: number, to: number): void {
    this.#add({ kind: 'generations', from, to });
  }

  start(): void {
    this.#started = true;
    this.#wake();
  }

  /** Stops the sweeper from starting any further batch. */
  halt(): void {
    this.#halted = true;
  }

  /** Resolves when no job is left. Rejects if the sweeper was halted, and may have left some. */
  async untilIdle(): Promise<void> {
    while (this.#running !== null) await this.#running;
    if (this.#halted) throw new Error('the storage has stopped');
  }

  async stop(): Promise<void> {
    this.halt();
    await this.#running;
  }

  #add(job: SweepJob): void {
    if (job.from >= job.to || this.#halted) return;
    this.#jobs.push(job);
    this.#wake();
  }

  #wake(): void {
    const isEnabled = this.#started && !this.#halted;
    const isIdle = this.#running === null;
    if (!isEnabled || !isIdle || this.#jobs.length === 0) return;

    this.#running = this.#run()
      .catch((error: unknown) => {
        this.#onError(error);
      })
      .finally(() => {
        this.#running = null;
        this.#wake();
      });
  }

  async #run(): Promise<void> {
    while (!this.#halted) {
      const job = this.#jobs.shift();
      if (job === undefined) return;
      if (job.kind === 'log') await this.#sweepLog(job.from, job.to);
      else await this.#sweepGenerations(job.from, job.to);
    }
  }

  async #sweepLog(from: number, to: number): Promise<void> {
    for (let offset = from; offset < to && !this.#halted; offset += BATCH_RECORDS) {
      const batch = this.#device.batch();
      for (let index = offset; index < Math.min(to, offset + BATCH_RECORDS); index += 1)
        batch.delete(logKey(index));
      await batch.write(UNSYNCED);
    }
  }

  async #sweepGenerations(from: number, to: number): Promise<void> {
    const range = toRange(stateKey(from, ''), generationEnd(to - 1), PAGE_BYTES);
    for await (const page of this.#device.pages({ ...range, keysOnly: true }, null)) {
      for (let offset = 0; offset < page.length && !this.#halted; offset += BATCH_RECORDS) {
        const batch = this.#device.batch();
        for (const [key] of page.slice(offset, offset + BATCH_RECORDS)) batch.delete(key);
        await batch.write(UNSYNCED);
      }
      if (this.#halted) return;
    }
  }
}
