/**
 * A reusable buffer of numbers for `encode` to write into. Only the first `length` values are
 * valid.
 * PERF: to write many numbers, reserve room once and write directly into the array. One call per
 * number costs three times as much.
 */
export class Numbers {
  values = new Float64Array(1024);
  length = 0;

  clear(): void {
    this.length = 0;
  }

  put(value: number): void {
    this.room(1)[this.length] = value;
    this.length += 1;
  }

  /** Returns `values`, with room for `count` more numbers after `length`. */
  room(count: number): Float64Array {
    if (this.length + count > this.values.length) this.#grow(this.length + count);
    return this.values;
  }

  #grow(least: number): void {
    const larger = new Float64Array(Math.max(least, this.values.length * 2));
    larger.set(this.values);
    this.values = larger;
  }
}
