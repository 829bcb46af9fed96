/** Inputs and timed loops that Quorate's load shares with the loads in bench/peers. */
import { randomUUID } from 'node:crypto';

const ROW_BYTES = 128;

/** JSON of `bytes` and a few more: rows of 128 bytes, each with a random id. */
export const createInput = (bytes: number): object => ({
  rows: Array.from({ length: Math.ceil(bytes / ROW_BYTES) }, (_, row) => ({
    id: randomUUID(),
    sku: `SKU-${1000 + Math.floor(Math.random() * 9000)}`,
    name: 'Widget, yellow, medium sized',
    quantity: 1 + (row % 9),
    price: 19.99,
  })),
});

export interface PayloadWindow {
  /** lifecycle: submits, and waits for all at the end. run: each caller waits for its result. */
  readonly type: 'lifecycle' | 'run';
  readonly inputBytes: number;
  readonly callers: number;
  /** How long the callers begin new tasks. */
  readonly seconds: number;
  readonly tag: string;
}

export interface Completed {
  readonly tasks: number;
  readonly seconds: number;
}

export const WORKERS = 4;
export const SLOTS = 25;

/** Calls `call` in closed loops, then waits for `drain`, which gets the number of calls. */
export async function runWindow(
  { inputBytes, callers, seconds, tag }: PayloadWindow,
  call: (id: string, input: object) => Promise<unknown>,
  drain: (tasks: number) => Promise<unknown>,
): Promise<Completed> {
  // Made beforehand, because making an input costs as much as sending it.
  const inputs = Array.from({ length: 64 }, () => createInput(inputBytes));
  const startedAt = performance.now();
  let tasks = 0;
  await Promise.all(
    Array.from({ length: callers }, async () => {
      while (performance.now() < startedAt + seconds * 1000)
        await call(`${tag}-${tasks++}`, inputs[tasks % inputs.length] as object);
    }),
  );
  await drain(tasks);
  return { tasks, seconds: (performance.now() - startedAt) / 1000 };
}
