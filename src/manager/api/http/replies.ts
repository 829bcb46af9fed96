import type { FastifyReply, FastifyRequest } from 'fastify';
import type { Clock } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import { type Problem, problem } from '../../../protocol/errors.js';
import { routes } from '../../../protocol/routes.js';
import { createHistogram } from '../../../metrics/page.js';
import { LimitedLog } from '../../shared/log-limit.js';
import { problemOf, sendProblem } from './errors.js';
import { textOf } from './result-text.js';

const REQUEST_BOUNDS_S = [0.005, 0.02, 0.1, 0.5, 2, 10];
const JSON_TYPE = 'application/json; charset=utf-8';

/** The number of answers of a route: 2xx, 4xx, 5xx. */
export interface AnswerCounts {
  ok: number;
  refused: number;
  failed: number;
}

/** The name of a request's route, or `other` if it is not in the table. */
export const nameOf = (request: FastifyRequest): string =>
  (request.routeOptions?.config as { name?: string } | undefined)?.name ?? 'other';

/** Sends and counts all answers. Unexpected errors are also logged. */
export class Replies {
  readonly counts: { readonly [route: string]: AnswerCounts } = Object.fromEntries(
    [...Object.keys(routes), 'other'].map((name) => [name, { ok: 0, refused: 0, failed: 0 }]),
  );
  readonly seconds = createHistogram(
    'http_request_duration_seconds',
    'Time to the response by route, including long polls but not streams',
    REQUEST_BOUNDS_S,
    ['route'],
  );
  readonly log: LimitedLog;
  readonly #clock: Clock;
  readonly #maxBodyBytes: number;

  constructor(logger: Logger, clock: Clock, maxBodyBytes: number) {
    this.log = new LimitedLog(logger, clock);
    this.#clock = clock;
    this.#maxBodyBytes = maxBodyBytes;
  }

  count(name: string, status: number): void {
    const counts = this.counts[name] ?? this.counts['other'];
    if (counts === undefined) return;
    if (status < 400) counts.ok += 1;
    else if (status < 500) counts.refused += 1;
    else counts.failed += 1;
  }

  /** Sends what `result` resolves to as JSON, or its rejection as a problem. */
  send(
    name: string,
    startedMs: number,
    result: Promise<unknown>,
    request: FastifyRequest,
    reply: FastifyReply,
  ): void {
    result
      .then((value) => {
        // A long poll whose credentials became invalid has its response already.
        if (reply.sent) return;
        this.count(name, 200);
        reply.code(200).header('content-type', JSON_TYPE).send(textOf(name, value));
        this.#took(name, startedMs);
      })
      .catch((error: unknown) => {
        if (reply.sent) return;
        this.fail(error, request, reply);
        this.#took(name, startedMs);
      });
  }

  #took(name: string, startedMs: number): void {
    this.seconds.observe({ route: name }, (this.#clock.nowMs() - startedMs) / 1000);
  }

  fail(error: unknown, request: FastifyRequest, reply: FastifyReply): void {
    const name = nameOf(request);
    let answer = this.known(error);
    if (answer === null) {
      this.log.log(
        `internal:${name}`,
        'error',
        `${name} failed: ${(error as Error)?.message ?? String(error)}`,
        { stack: (error as Error)?.stack },
      );
      answer = problem(
        'internal',
        `${name} failed with an unexpected error; the log of the manager has the details`,
      );
    }
    this.count(name, answer.status);
    sendProblem(reply, answer);
  }

  /** Returns the problem document for an error, or null for an unexpected one. */
  known(error: unknown): Problem | null {
    return problemOf(error, this.#maxBodyBytes);
  }
}
