import type { Clock } from '../../../clock.js';
import { sleep } from '../../../clock.js';
import { QuorateError, formatFieldProblem } from '../../../protocol/errors.js';
import { LineSplitter, type NdjsonLine } from '../../../protocol/ndjson.js';
import type { SubmitResult, TaskRequest } from '../../../protocol/schemas/tasks.js';
import { type ParseBudget, parsedBytes } from './parse-budget.js';
import type { Validator } from './validate.js';
import { parseDocument } from '../../../model/json-numbers.js';

const MAX_BATCH_TASKS = 1000;
const MAX_BATCH_HEAP_BYTES = 4 << 20;
/** The heap for the command and the result of a line. */
const LINE_HEAP_BYTES = 512;
/** How long a batch is retried while the manager is overloaded. */
const MAX_RETRY_MS = 30_000;

export interface NdjsonSubmitOptions {
  readonly maxLineBytes: number;
  readonly budget: ParseBudget;
  readonly validate: Validator;
  readonly submit: (tasks: TaskRequest[]) => Promise<readonly SubmitResult[]>;
  readonly clock: Clock;
  /** Converts an error of `submit` into a code and a text. */
  readonly explain: (error: unknown) => { readonly code: string; readonly detail: string };
}

/**
 * Submits tasks from NDJSON, and returns a result line for each in order. Lines that arrive while a
 * batch is in flight form the next one, so at most two batches are in memory. An invalid line gets
 * an error, and the others are submitted. Only the first batch can reject. The input is not read
 * while the budget is exhausted.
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
  let results: string | null = null;
  const { budget } = options;
  try {
    for (;;) {
      if (inFlight === null && batch.size > 0) {
        const { heapBytes } = batch;
        inFlight = batch.run(options, first).finally(() => budget.release(heapBytes));
        inFlight.catch(() => {});
        batch = new Batch();
        first = false;
      }
      // Yield only after the next batch has started, so that a client that is not reading holds no
      // budget.
      if (results !== null) yield results;
      results = null;
      if (next === null && inFlight === null) return;
      const settled: string | IteratorResult<Uint8Array> = await Promise.race([
        ...(next === null || batch.full ? [] : [next]),
        ...(inFlight === null ? [] : [inFlight]),
      ]);
      if (typeof settled === 'string') {
        inFlight = null;
        results = settled;
      } else if (!budget.admitsStreams) {
        next = budget.waitForSpace().then(() => settled);
      } else if (settled.done === true) {
        next = null;
        batch.add(lines.end(), options);
      } else {
        batch.add(lines.push(settled.value), options);
        next = chunks.next();
        next.catch(() => {});
      }
    }
  } finally {
    budget.release(batch.heapBytes);
  }
}

class Batch {
  /** Charged to the budget. */
  heapBytes = 0;
  #tasks: TaskRequest[] = [];
  /** One entry for each line. null means that the result is that of the next task in `#tasks`. */
  readonly #results: (SubmitResult | null)[] = [];

  get size(): number {
    return this.#results.length;
  }
  get full(): boolean {
    return this.#results.length >= MAX_BATCH_TASKS || this.heapBytes >= MAX_BATCH_HEAP_BYTES;
  }

  /** Empties `lines`, because a suspended generator keeps its temporary values alive. */
  add(lines: NdjsonLine[], options: NdjsonSubmitOptions): void {
    for (const { text, number } of lines.splice(0)) {
      const bytes = LINE_HEAP_BYTES + parsedBytes(Buffer.from(text ?? ''));
      options.budget.charge(bytes);
      this.heapBytes += bytes;
      const read = readTask(text, options);
      if ('task' in read) {
        this.#tasks.push(read.task);
        this.#results.push(null);
      } else this.#results.push(failed('', { ...read, detail: `line ${number}: ${read.detail}` }));
    }
  }

  async run(options: NdjsonSubmitOptions, mayReject: boolean): Promise<string> {
    const responses = this.#tasks.length === 0 ? [] : await this.#submit(options, mayReject);
    this.#tasks = [];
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
        return this.#tasks.map((task) => failed(task.id ?? '', { code, detail }));
      }
    }
  }
}

function readTask(
  line: string | null,
  { validate, maxLineBytes }: NdjsonSubmitOptions,
): { readonly task: TaskRequest } | NonNullable<SubmitResult['error']> {
  if (line === null) return { code: 'bodyTooLarge', detail: `longer than ${maxLineBytes} bytes` };
  let task: unknown;
  try {
    task = parseDocument(line);
  } catch (error) {
    return { code: 'invalidRequest', detail: `not JSON: ${(error as Error).message}` };
  }
  const validationError = validate(task);
  return validationError === null
    ? { task: task as TaskRequest }
    : {
        code: 'invalidRequest',
        detail: formatFieldProblem(validationError, 'task'),
        ...validationError,
      };
}

const failed = (id: string, error: SubmitResult['error']): SubmitResult => ({
  id,
  state: null,
  existing: false,
  revision: 0,
  error,
});
