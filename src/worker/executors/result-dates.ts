/*
 * Suppose that a child returns `{ expiresAt: new Date(...) }`. Its result must stay plain JSON,
 * because clients, other languages and the text search read it. But a handler that got the text
 * would find `expiresAt < new Date()` false for every coupon.
 *
 * So a result says beside its JSON which of its *timestamps*, the strings in the form of
 * `toISOString`, have been dates. `dateRuns` counts them in the order of the JSON, and alternates
 * between dates and strings: `2,1,5` stands for two dates, one string and five more dates. Paths
 * would grow with every row, and would copy the keys of the result into its task's record.
 */
import { MAX_JSON_DEPTH } from '../../model/task.ts';

const TIMESTAMP = /^(?:\d{4}|[+-]\d{6})-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$/;

/** PERF: the length rules out most strings. */
export const isTimestamp = (part: unknown): part is string =>
  typeof part === 'string' && (part.length === 24 || part.length === 27) && TIMESTAMP.test(part);

/** Gets each timestamp of a result in order, and writes the result's `dateRuns`. */
export class DateRuns {
  readonly #lengths = [0];

  add(isDate: boolean): void {
    const isInDates = this.#lengths.length % 2 === 1;
    const earlier = isDate === isInDates ? (this.#lengths.pop() ?? 0) : 0;
    this.#lengths.push(earlier + 1);
  }

  /** Returns undefined if there was no date. */
  format(): string | undefined {
    const hasDate = this.#lengths.some((length, index) => index % 2 === 0 && length > 0);
    return hasDate ? this.#lengths.join() : undefined;
  }
}

/** Puts the dates back into a decoded value, which it changes. */
export function restoreDates(value: unknown, dateRuns: string): unknown {
  const lengths = dateRuns.split(',').map(Number);
  let run = -1;
  let left = 0;

  function restore(part: unknown, levels: number): unknown {
    if (isTimestamp(part)) {
      while (left === 0) left = lengths[++run] ?? Number.POSITIVE_INFINITY;
      left--;
      return run % 2 === 0 && run < lengths.length ? new Date(part) : part;
    }
    if (typeof part !== 'object' || part === null || ArrayBuffer.isView(part) || levels === 0)
      return part;

    const fields = part as Record<string, unknown>;
    for (const key of Array.isArray(part) ? part.keys() : Object.keys(part))
      fields[key] = restore(fields[key], levels - 1);
    return part;
  }

  return restore(value, MAX_JSON_DEPTH);
}
