/** What a row of bench/width.ts is, and the data and loops that many rows use. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { waitFor } from '../../test/support/processes.ts';

/** Times `call`, and divides the time by `repeats`. */
export type Time = (call: () => Promise<unknown>, repeats?: number) => Promise<void>;

/** Passes the part that counts to `time`. If it does not call `time`, all of it counts. */
export type Measure = (time: Time) => Promise<unknown>;

/** BullMQ, a plain program, or Quorate's own fastest interface for the same job. */
export interface Yardstick {
  readonly name: string;
  readonly measure: Measure;
}

export type Row = readonly [title: string, measure: Measure, yardstick: Yardstick];

/** The result of a program that has timed itself, so that its start does not count. */
export class OwnTime {
  readonly ms: number;

  constructor(ms: number) {
    this.ms = ms;
  }
}

export const yardstick = (name: string, measure: Measure): Yardstick => ({ name, measure });

export const bullmq = (measure: Measure): Yardstick => yardstick('BullMQ', measure);

/**
 * Marks a yardstick that calls `runBullProgram`. A command has to start a process and load its
 * code, so it is compared with a program that has to do the same.
 */
export const asProgram = ({ measure }: Yardstick): Yardstick =>
  yardstick('BullMQ in a new process', measure);

/** A yardstick whose data is prepared once, and only if a selected row needs that data. */
export function withPrepared<Data>(
  prepare: () => Promise<Data>,
): (call: (data: Data) => Promise<unknown>, repeats?: number) => Yardstick {
  let prepared: Promise<Data> | null = null;
  return (call, repeats = 1) =>
    bullmq(async (time) => {
      prepared ??= prepare();
      const data = await prepared;
      await repeat(repeats, () => call(data))(time);
    });
}

/** Measures the mean of `count` calls. */
export function repeat(count: number, call: (at: number) => Promise<unknown>): Measure {
  return (time) => time(() => inParallel(count, 1, call), count);
}

export const times = <Item>(count: number, make: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at));

export async function inParallel(
  count: number,
  callers: number,
  call: (at: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  await Promise.all(
    times(callers, async () => {
      while (next < count) await call(next++);
    }),
  );
}

export async function until(what: string, holds: () => Promise<boolean>): Promise<void> {
  await waitFor(what, async () => ((await holds()) ? true : null), 300_000);
}

export type Order = { order: number; to: string; items: { sku: string; count: number }[] };

export const order = (at: number): Order => ({
  order: at,
  to: `user${at}@example.org`,
  items: [{ sku: `sku-${at % 977}`, count: 1 + (at % 3) }],
});

/** A file for `quorate submit --file`. */
export const orderLines = (name: string, count: number): string =>
  times(count, (at) => `${JSON.stringify({ name, input: order(at) })}\n`).join('');

export const echo = <Input>(input: Input): Input => input;

export const countLines = (file: string): number =>
  Number.parseInt(execFileSync('wc', ['-l', file], { encoding: 'utf8' }), 10);

export async function expectLines(output: Promise<string>, count: number): Promise<void> {
  assert.equal(countLines(await output), count);
}

/** Wraps a line of Python, so that `client` is the async client. */
export const inAsync = (line: string): string => `
async def main():
    async with AsyncQuorateClient() as client:
        ${line}
asyncio.run(main())`;
