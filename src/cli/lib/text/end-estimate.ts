/**
 * Estimates when a job will end, from its pace since this command first saw it at work. The time
 * that the job has spent in a queue before that says nothing about its pace.
 */
export class EndEstimate {
  #start: { readonly done: number; readonly atMs: number } | null = null;
  #hasBegun = false;

  /** Takes the latest progress, and returns the milliseconds that are left, or null if unknown. */
  update(done: number, total: number, isAtWork: boolean, nowMs: number): number | null {
    // A retry takes progress back, and so does a parent's next group of children.
    if (this.#start === null || done < this.#start.done) {
      this.#start = { done, atMs: nowMs };
      this.#hasBegun = false;
    }
    this.#hasBegun ||= isAtWork || done > this.#start.done;
    if (!this.#hasBegun) this.#start = { done, atMs: nowMs };

    const gained = done - this.#start.done;
    if (gained === 0 || done >= total) return null;
    return ((total - done) * (nowMs - this.#start.atMs)) / gained;
  }
}
