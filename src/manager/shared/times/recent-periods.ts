import type { ClusterTime } from '../../../model/time.ts';

const PERIOD_MS = 300_000;
const PERIODS = 3;

const toPeriodNumber = (nowMs: ClusterTime): number => Math.floor(nowMs / PERIOD_MS);

/**
 * Keeps one record for each of the last three periods of five minutes. The newest period is still
 * in progress, so together the records cover the last 10 to 15 minutes.
 */
export class RecentPeriods<Record> {
  readonly #create: () => Record;
  /** Oldest first, without the periods in which nothing was recorded. */
  readonly #periods: { readonly number: number; readonly record: Record }[] = [];

  constructor(create: () => Record) {
    this.#create = create;
  }

  /** The record of the period in progress. `nowMs` must never decrease. */
  getCurrent(nowMs: ClusterTime): Record {
    const number = toPeriodNumber(nowMs);
    const newest = this.#periods.at(-1);
    if (newest?.number === number) return newest.record;

    const record = this.#create();
    this.#periods.push({ number, record });
    if (this.#periods.length > PERIODS) this.#periods.shift();
    return record;
  }

  /** The records that are still recent, oldest first. */
  list(nowMs: ClusterTime): Record[] {
    const oldest = toPeriodNumber(nowMs) - PERIODS + 1;
    return this.#periods.filter(({ number }) => number >= oldest).map(({ record }) => record);
  }
}
