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

/** As many floats as an embedding has. Most of them have 16 or 17 digits. */
export const createFloats = (): object => ({
  rows: Array.from({ length: 1536 }, () => Math.random() * 2 - 1),
});

/** What a system does for a caller. */
export interface Calls {
  submit(id: string, input: object): Promise<unknown>;
  submitMany(ids: readonly string[], input: object): Promise<unknown>;
  /** Submits a task, and waits for its result. */
  run(id: string, input: object): Promise<unknown>;
  /** Waits until this many tasks of the window are complete. */
  drain(tasks: number): Promise<unknown>;
}

export interface PayloadWindow {
  readonly call: 'submit' | 'submitMany' | 'run';
  /** The bytes of an input that consists of rows, or `floats`. */
  readonly input: number | 'floats';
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
const ARRAY_TASKS = 100;

/** Each caller makes one call after another. The window ends when all their tasks are complete. */
export async function runWindow(window: PayloadWindow, calls: Calls): Promise<Completed> {
  const { call, input, callers, seconds, tag } = window;
  // Made beforehand, because making an input costs as much as sending it.
  const inputs = Array.from({ length: 64 }, () =>
    input === 'floats' ? createFloats() : createInput(input),
  );

  let tasks = 0;
  const nextId = (): string => `${tag}-${tasks++}`;
  function callOnce(): Promise<unknown> {
    const value = inputs[tasks % inputs.length] as object;
    if (call === 'submitMany')
      return calls.submitMany(Array.from({ length: ARRAY_TASKS }, nextId), value);
    return calls[call](nextId(), value);
  }

  const startedAt = performance.now();
  await Promise.all(
    Array.from({ length: callers }, async () => {
      while (performance.now() < startedAt + seconds * 1000) await callOnce();
    }),
  );
  await calls.drain(tasks);
  return { tasks, seconds: (performance.now() - startedAt) / 1000 };
}
