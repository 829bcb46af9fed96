/*
 * Sends the chunks that the steps of one run emit. A model produces a token every few milliseconds,
 * and a commit for each token would overload the managers. So the writer collects the chunks, and
 * sends them at the next multiple of a period. All the streams of a thread are due at the same
 * moment, which lets them share a report. If the managers are slow, the writer waits for its
 * previous write and takes a longer period, so the next write simply has more chunks.
 *
 * The chunks take the same queue as the entries of the history. A try flushes its chunks before its
 * outcome is appended, so a step whose value is stored has all of its chunks stored too.
 */

import { explainNonJson } from '../../client/tasks/check-input.ts';
import { HISTORY_LIMITS, MAX_HISTORY_BYTES } from '../../model/steps/history.ts';
import { describeEmitter, MAX_CHUNK_BYTES } from '../../model/steps/stream.ts';
import { measureChunk } from '../../model/steps/stream-size.ts';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import { stringifyPayload } from '../../model/util/json-numbers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { atNextPeriod } from '../../shared/clock.ts';
import { codedError } from '../executors/errors.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { hasExactValues } from '../executors/value-rule.ts';
import type { StepsHost } from './calls.ts';
import type { Checkpoints } from './checkpoints.ts';
import type { HistorySync } from './history.ts';
import { type TryHooks, TryStream } from './try-stream.ts';

const MIN_PERIOD_MS = 50;
const MAX_PERIOD_MS = 200;
/** A segment is stored and read as a whole, so a burst of chunks is split into several segments. */
const FULL_SEGMENT_BYTES = 32 << 10;

export class StreamWriter {
  readonly #host: StepsHost;
  readonly #sync: HistorySync;
  readonly #mask: SecretMask;
  readonly #checkpoints: Checkpoints;
  /** The chunks that have not been sent, by the name of their step. */
  readonly #buffers = new Map<string, { readonly chunks: string[]; bytes: number }>();
  /** The steps that have emitted a chunk in this run. */
  readonly #emittingSteps = new Set<string>();
  /** The size of the chunks that are buffered or on their way. */
  #unstoredBytes = 0;
  #openWrites = 0;
  #lastWriteMs = 0;
  #isFlushScheduled = false;

  constructor(host: StepsHost, sync: HistorySync, checkpoints: Checkpoints) {
    this.#host = host;
    this.#sync = sync;
    this.#mask = host.mask;
    this.#checkpoints = checkpoints;
  }

  beginTry(name: string, hooks: TryHooks): TryStream {
    return new TryStream(name, hooks, {
      needsDeclaration: hasTaskRule(this.#host.assignment, 'declaredChunks'),
      usesMarks: hasTaskRule(this.#host.assignment, 'chunkMarks'),
      earlierMark: this.#checkpoints.findMark(name),
      changeMarks: (mark) => {
        for (const value of this.#checkpoints.changeMarks(name, mark)) this.#sync.write(value);
      },
      reset: () => this.reset(name),
      encode: (chunk) => encodeChunk(name, chunk, this.#mask, this.#host.assignment),
      append: (json) => this.#emit(name, json),
      flush: () => this.flush(name),
      write: (kept) => this.#sync.write(kept),
    });
  }

  /** Withdraws the chunks that the step has not kept. A reset is a write without chunks. */
  reset(name: string): void {
    const { streamLength = 0 } = this.#host.assignment;
    const mayHaveChunks = streamLength > 0 || this.#emittingSteps.has(name);
    if (mayHaveChunks) this.#sync.write({ name, chunks: [] });
  }

  #emit(name: string, json: string): void {
    const bytes = measureChunk(json);
    if (this.#unstoredBytes + bytes > MAX_HISTORY_BYTES || this.#sync.hasLostChunks(name))
      throw codedError(
        'checkpointsTooLarge',
        `the stream has no room for a chunk of ${describeEmitter(name)}: ${HISTORY_LIMITS}. Emit less, or use continueAsNew`,
      );

    const buffer = this.#buffers.get(name) ?? { chunks: [], bytes: 0 };
    buffer.chunks.push(json);
    buffer.bytes += bytes;
    this.#buffers.set(name, buffer);
    this.#emittingSteps.add(name);
    this.#unstoredBytes += bytes;

    if (buffer.bytes >= FULL_SEGMENT_BYTES) this.flush(name);
    else this.#scheduleFlush();
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled || this.#openWrites > 0 || this.#buffers.size === 0) return;
    this.#isFlushScheduled = true;

    const { clock, port } = this.#host;
    const flushAll = (): void => {
      this.#isFlushScheduled = false;
      for (const name of this.#buffers.keys()) this.flush(name);
    };
    if (port.sendsChunksAtOnce) clock.soon(flushAll);
    else atNextPeriod(clock, choosePeriodMs(this.#lastWriteMs), flushAll);
  }

  flush(name: string): void {
    const buffer = this.#buffers.get(name);
    if (buffer === undefined) return;
    this.#buffers.delete(name);

    const { clock } = this.#host;
    const sentAt = clock.nowMs();
    this.#openWrites++;
    this.#sync.write({ name, chunks: buffer.chunks }, () => {
      this.#openWrites--;
      this.#lastWriteMs = clock.nowMs() - sentAt;
      this.#unstoredBytes -= buffer.bytes;
      this.#scheduleFlush();
    });
  }
}

/**
 * Hundreds of streams would keep the leader busy all the time. A period of twice the duration of a
 * write leaves time for other tasks. The period doubles, so that all streams stay in step.
 */
function choosePeriodMs(lastWriteMs: number): number {
  let periodMs = MIN_PERIOD_MS;
  while (periodMs < 2 * lastWriteMs && periodMs < MAX_PERIOD_MS) periodMs *= 2;
  return periodMs;
}

function encodeChunk(
  step: string,
  chunk: unknown,
  mask: SecretMask,
  assignment: Assignment,
): string {
  const invalidChunk = (reason: string): Error =>
    codedError('invalidChunk', `${describeEmitter(step)} cannot emit this chunk: ${reason}`);

  const problem = explainNonJson('chunk', chunk, { isLoose: !hasExactValues(assignment) });
  if (problem !== null) throw invalidChunk(`it is not JSON: ${problem}`);

  const json = stringifyPayload(chunk);
  const bytes = Buffer.byteLength(json);
  if (bytes > MAX_CHUNK_BYTES)
    throw invalidChunk(
      `it has ${bytes} bytes of JSON, and the limit is ${MAX_CHUNK_BYTES}. Split it into smaller chunks`,
    );

  const secret = mask.findLeak(json);
  if (secret !== null) throw invalidChunk(`it contains the secret ${secret}. Remove the secret`);

  return json;
}
