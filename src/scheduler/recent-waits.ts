import type { Explanation } from '../protocol/schemas/tasks.js';

const MAX_SAMPLES = 100;
/** Beyond this, the queue that was added first is dropped. */
const MAX_QUEUES = 2048;

/** How long the last tasks of each queue were due before they were assigned. */
export class RecentWaits {
  readonly #queues = new Map<string, { readonly samples: number[]; next: number }>();

  record(queue: string, waitedMs: number): void {
    let ring = this.#queues.get(queue);
    if (ring === undefined) {
      if (this.#queues.size >= MAX_QUEUES)
        this.#queues.delete(this.#queues.keys().next().value as string);
      ring = { samples: [], next: 0 };
      this.#queues.set(queue, ring);
    }
    ring.samples[ring.next] = waitedMs;
    ring.next = (ring.next + 1) % MAX_SAMPLES;
  }

  summarize(queue: string): Explanation['recentWaits'] {
    const sorted = this.#queues.get(queue)?.samples.toSorted((a, b) => a - b);
    if (sorted === undefined) return null;
    const at = (share: number): number =>
      Math.round(sorted[Math.ceil(share * sorted.length) - 1] as number);
    return { count: sorted.length, medianMs: at(0.5), maxMs: at(1) };
  }
}
