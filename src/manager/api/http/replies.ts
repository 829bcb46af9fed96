import type { FastifyReply, FastifyRequest } from 'fastify';
import { Histogram } from '../../../metrics/histogram.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import { type Problem, problem } from '../../../protocol/errors.ts';
import { LOG_FRAME_TYPE, type RawOutput } from '../../../protocol/log-frames.ts';
import { PAYLOADS_HEADER, routes } from '../../../protocol/routes.ts';
import type { Clock } from '../../../shared/clock.ts';
import { encodeFrame } from '../../../shared/log-frames.ts';
import type { Logger } from '../../../shared/logger.ts';
import { decodeToJson, findHolders } from '../../../shared/payload-holders.ts';
import type { WorkClass, WorkQueue } from '../../overload/work-queue.ts';
import { LimitedLog } from '../../shared/log-limit.ts';
import { sendProblem, toProblem } from './errors.ts';

const REQUEST_BOUNDS_S = [0.005, 0.02, 0.1, 0.5, 2, 10];
const JSON_TYPE = 'application/json; charset=utf-8';

/** The number of responses of a route: 2xx, 4xx, 5xx. */
export interface ResponseCounts {
  ok: number;
  rejected: number;
  failed: number;
}

/** The name of a request's route, or `other` if it is not in the table. */
export const getRouteName = (request: FastifyRequest): string =>
  (request.routeOptions?.config as { name?: string } | undefined)?.name ?? 'other';

/** Whether the response has payloads that the caller does not decode itself. */
export const needsDecoding = ({ headers }: FastifyRequest, response: unknown): boolean =>
  headers[PAYLOADS_HEADER] !== '1' && findHolders(response).length > 0;

function toBody(name: string, value: unknown): { type: string; body: string | Buffer } {
  if (name === 'getLog' || name === 'getFiles') {
    const { outputBytes, ...page } = value as RawOutput;
    if (outputBytes) return { type: LOG_FRAME_TYPE, body: encodeFrame(page, outputBytes) };
  }
  return { type: JSON_TYPE, body: stringifyJson(value) };
}

/** Sends and counts all responses. Unexpected errors are also logged. */
export class Replies {
  readonly counts: { readonly [route: string]: ResponseCounts } = Object.fromEntries(
    [...Object.keys(routes), 'other'].map((name) => [name, { ok: 0, rejected: 0, failed: 0 }]),
  );
  readonly seconds = new Histogram(
    'http_request_duration_seconds',
    'Time to the response by route, including long polls but not streams',
    REQUEST_BOUNDS_S,
    'route',
  );
  readonly log: LimitedLog;
  readonly #clock: Clock;
  readonly #work: WorkQueue;
  readonly #maxBodyBytes: number;

  constructor(logger: Logger, clock: Clock, work: WorkQueue, maxBodyBytes: number) {
    this.log = new LimitedLog(logger, clock);
    this.#clock = clock;
    this.#work = work;
    this.#maxBodyBytes = maxBodyBytes;
  }

  count(name: string, status: number): void {
    const counts = this.counts[name] ?? this.counts['other'];
    if (counts === undefined) return;
    if (status < 400) counts.ok += 1;
    else if (status < 500) counts.rejected += 1;
    else counts.failed += 1;
  }

  /** Replaces payloads by JSON. Waits for its turn, as many responses can be ready at once. */
  async decode(response: unknown, workClass: WorkClass): Promise<void> {
    await this.#work.resume(workClass);
    decodeToJson(response, { keepsText: true });
  }

  /** Sends what `result` resolves to as JSON, or its rejection as a problem. */
  send(name: string, startedAt: number, result: Promise<unknown>, reply: FastifyReply): void {
    const { request } = reply;
    result
      .then(async (value) => {
        if (needsDecoding(request, value)) await this.decode(value, 'request');
        // A long poll whose credentials became invalid has its response already.
        if (reply.sent) return;
        this.count(name, 200);
        const { type, body } = toBody(name, value);
        reply.code(200).header('content-type', type).send(body);
        this.observeDuration(name, startedAt);
      })
      .catch((error: unknown) => {
        if (reply.sent) return;
        this.fail(error, request, reply);
        this.observeDuration(name, startedAt);
      });
  }

  observeDuration(name: string, startedAt: number): void {
    this.seconds.observe((this.#clock.nowMs() - startedAt) / 1000, name);
  }

  fail(error: unknown, request: FastifyRequest, reply: FastifyReply): void {
    sendProblem(reply, this.reject(getRouteName(request), error));
  }

  /** Counts a failed call of this route, and returns its response. */
  reject(name: string, error: unknown): Problem {
    let response = toProblem(error, this.#maxBodyBytes);
    if (response === null) {
      this.log.log(
        `internal:${name}`,
        'error',
        `${name} failed: ${(error as Error)?.message ?? String(error)}`,
        { stack: (error as Error)?.stack },
      );
      response = problem(
        'internal',
        `${name} failed with an unexpected error; the log of the manager has the details`,
      );
    }

    this.count(name, response.status);
    return response;
  }

  /** Takes the response over from fastify, and begins a stream of lines. */
  beginStream(name: string, contentType: string, reply: FastifyReply): void {
    reply.hijack();
    this.count(name, 200);
    reply.raw.writeHead(200, {
      'content-type': contentType,
      'cache-control': 'no-store',
      // nginx would otherwise hold lines back until its buffer is full.
      'x-accel-buffering': 'no',
    });
  }

  /** Like `fail`, for a stream of `what`. A stream that has already begun can only be cut off. */
  failStream(what: string, error: unknown, reply: FastifyReply, fields = {}): void {
    const { raw, request } = reply;
    if (!raw.headersSent) this.fail(error, request, reply);
    else if (!raw.destroyed) {
      const message = `a stream of ${what} failed: ${(error as Error).message}`;
      this.log.log(what, 'error', message, fields);
      raw.destroy();
    }
  }
}
