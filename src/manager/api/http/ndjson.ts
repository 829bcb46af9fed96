import type { Clock } from '../../../clock.js';
import { sleep } from '../../../clock.js';
import { type ErrorCode, QuorateError } from '../../../protocol/errors.js';
import { LineSplitter } from '../../../protocol/ndjson.js';
import type { SubmitResult, TaskRequest } from '../../../protocol/schemas.js';
import { measureJson } from '../../shared/json-size.js';
import { MAX_TEXT_DEPTH, type Validator } from './validate.js';

const MAX_BATCH_TASKS = 1000;
const MAX_BATCH_BYTES = 1 << 20;
/** How long a batch is retried while the manager is overloaded. */
const MAX_RETRY_MS = 30_000;

export interface NdjsonSubmitOptions {
  readonly maxLineBytes: number;
  readonly validate: Validator;
  readonly submit: (tasks: TaskRequest[]) => Promise<readonly SubmitResult[]>;
  readonly clock: Clock;
  /** Converts an error of `submit` into a code and a text. */
  readonly explain: (error: unknown) => { readonly code: string; readonly detail: string };
}

/**
 * Submits tasks from NDJSON, and returns a result line for each in order. Lines that arrive while a
 * batch is in flight form the next one, so at most two batches are in memory. An invalid line gets
 * an error, and the others are submitted. Only the first batch can reject.
 */
export async function* submitLines(
  input: AsyncIterable<Uint8Array>,
  options: NdjsonSubmitOptions,
): AsyncGenerator<string> {
  const lines = new LineSplitter(options.maxLineBytes);
  const chunks = input[Symbol.asyncIterator]();
  let next: Promise<IteratorResult<Uint8Array>> | null = chunks.next();
  let inFlight: Promise<string> | null = null;
  let batch = new Batch();
  let first = true;
  for (;;) {
    if (inFlight === null && batch.size > 0) {
      inFlight = batch.run(options, first);
      inFlight.catch(() => {});
      batch = new Batch();
      first = false;
    }
    if (next === null && inFlight === null) return;
    const settled: string | IteratorResult<Uint8Array> = await Promise.race([
      ...(next === null || batch.full ? [] : [next]),
      ...(inFlight === null ? [] : [inFlight]),
    ]);
    if (typeof settled === 'string') {
      inFlight = null;
      yield settled;
    } else if (settled.done === true) {
      next = null;
      for (const { text, number } of lines.end()) batch.add(text, number, options);
    } else {
      for (const { text, number } of lines.push(settled.value)) batch.add(text, number, options);
      next = chunks.next();
      next.catch(() => {});
    }
  }
}

class Batch {
  #bytes = 0;
  readonly #tasks: TaskRequest[] = [];
  /** One entry for each line. null means that the result is that of the next task in `#tasks`. */
  readonly #results: (SubmitResult | null)[] = [];

  get size(): number {
    return this.#results.length;
  }
  get full(): boolean {
    return this.#results.length >= MAX_BATCH_TASKS || this.#bytes >= MAX_BATCH_BYTES;
  }

  /** `line` is null if it was too long. */
  add(line: string | null, number: number, options: NdjsonSubmitOptions): void {
    const read = readTask(line, options);
    if ('task' in read) {
      this.#bytes += Math.max((line as string).length, measureJson(read.task, MAX_TEXT_DEPTH));
      this.#tasks.push(read.task);
      this.#results.push(null);
    } else this.#results.push(failed('', read.code, `line ${number}: ${read.detail}`));
  }

  async run(options: NdjsonSubmitOptions, mayReject: boolean): Promise<string> {
    const responses = this.#tasks.length === 0 ? [] : await this.#submit(options, mayReject);
    let index = 0;
    let text = '';
    for (const result of this.#results) {
      text += `${JSON.stringify(result ?? responses[index])}\n`;
      if (result === null) index += 1;
    }
    return text;
  }

  async #submit(
    { submit, clock, explain }: NdjsonSubmitOptions,
    mayReject: boolean,
  ): Promise<readonly SubmitResult[]> {
    const deadline = clock.nowMs() + MAX_RETRY_MS;
    for (;;) {
      try {
        return await submit(this.#tasks);
      } catch (error) {
        if (
          error instanceof QuorateError &&
          error.code === 'overloaded' &&
          clock.nowMs() < deadline
        ) {
          await sleep(clock, error.retryAfterMs ?? 100);
          continue;
        }
        if (mayReject) throw error;
        const { code, detail } = explain(error);
        return this.#tasks.map((task) => failed(task.id ?? '', code, detail));
      }
    }
  }
}

function readTask(
  line: string | null,
  { validate, maxLineBytes }: NdjsonSubmitOptions,
): { readonly task: TaskRequest } | { readonly code: ErrorCode; readonly detail: string } {
  if (line === null) return { code: 'bodyTooLarge', detail: `longer than ${maxLineBytes} bytes` };
  let task: unknown;
  try {
    task = JSON.parse(line);
  } catch (error) {
    return { code: 'invalidRequest', detail: `not JSON: ${(error as Error).message}` };
  }
  const validationError = validate(task);
  return validationError === null
    ? { task: task as TaskRequest }
    : { code: 'invalidRequest', detail: validationError };
}

const failed = (id: string, code: string, detail: string): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error: { code, detail },
});
