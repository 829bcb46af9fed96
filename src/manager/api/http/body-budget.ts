import { Transform } from 'node:stream';
import type { FastifyInstance } from 'fastify';
import { QuorateError } from '../../../protocol/errors.ts';
import { getOldSpaceBytes } from '../../../shared/heap-size.ts';
import { ParseBudget } from './parse-budget.ts';

/** How many of the largest bodies can be in memory at once. */
export const MAX_FULL_SIZE_BODIES = 8;
/** PERF: smaller bodies skip the budget. They add up to at most 200 MB. */
export const MIN_HELD_BYTES = 10_000;
const RETRY_MS = 500;

/** Limits the total memory of all request bodies, both as received bytes and as parsed values. */
export class BodyBudget {
  readonly maxBodyBytes: number;
  readonly parsed = new ParseBudget(getOldSpaceBytes() / 4);
  #left: number;

  constructor(maxBodyBytes: number) {
    this.maxBodyBytes = maxBodyBytes;
    this.#left = MAX_FULL_SIZE_BODIES * maxBodyBytes;
  }

  /**
   * Reserves the bytes and returns null, after which the caller must release them. Returns the
   * error `overloaded` if the bytes do not fit.
   */
  hold(bytes: number): QuorateError | null {
    if (bytes > this.#left)
      return new QuorateError(
        'overloaded',
        `this manager has too many large bodies in memory: ${this.#left} bytes are left`,
        RETRY_MS,
      );
    this.#left -= bytes;
    return null;
  }

  release(bytes: number): void {
    this.#left += bytes;
  }
}

/** A request that exceeds the budget gets 429 before its body is read. */
export function limitBodies(app: FastifyInstance, budget: BodyBudget): void {
  app.addHook('preParsing', (request, reply, payload, done) => {
    // fastify never reads the body of a GET or HEAD. Some of these requests need no token, so they
    // must not be able to use up the budget.
    if (request.method === 'GET' || request.method === 'HEAD') return done(null, payload);

    const length = request.headers['content-length'];
    const chunked = request.headers['transfer-encoding'] !== undefined;
    const isSmall = length === undefined || Number(length) < MIN_HELD_BYTES;
    if (!chunked && isSmall) return done(null, payload);

    let held = 0;
    const hold = (bytes: number): QuorateError | null => {
      const rejection = budget.hold(bytes);
      if (rejection === null) held += bytes;
      return rejection;
    };
    reply.raw.once('close', () => {
      budget.release(held);
      held = 0;
    });

    if (!chunked) {
      const bytes = Number(length);
      // fastify rejects a body that is larger than maxBodyBytes.
      const rejection = bytes > budget.maxBodyBytes ? null : hold(bytes);
      return rejection === null ? done(null, payload) : done(rejection);
    }

    // The length is unknown, so each chunk is counted as it arrives.
    const counted = new Transform({
      transform(chunk: Buffer, _encoding, next) {
        const rejection = reply.raw.destroyed ? null : hold(chunk.length);
        if (rejection === null) next(null, chunk);
        else next(rejection);
      },
    });
    // The body's parser normally listens for errors, but a route without a body has no parser.
    counted.on('error', () => {});
    // pipeline() would destroy the socket before the rejection is sent.
    payload.on('error', (error) => counted.destroy(error));
    payload.on('close', () => {
      if (!payload.readableEnded) counted.destroy();
    });
    done(null, payload.pipe(counted));
  });
}
