import { Transform } from 'node:stream';
import type { FastifyInstance } from 'fastify';
import { QuorateError } from '../../../protocol/errors.js';

/** How many of the largest bodies can be in memory at once. */
export const MAX_FULL_SIZE_BODIES = 8;
/** PERF: bodies under 10,000 bytes skip the budget. They add up to at most 200 MB. */
const MAX_UNCOUNTED_DIGITS = 4;
const RETRY_MS = 500;

/** Limits the memory for bodies. A request that exceeds it gets 429 before its body is read. */
export function limitBodies(app: FastifyInstance, maxBodyBytes: number): void {
  let left = MAX_FULL_SIZE_BODIES * maxBodyBytes;
  app.addHook('preParsing', (request, reply, payload, done) => {
    const length = request.headers['content-length'];
    const chunked = request.headers['transfer-encoding'] !== undefined;
    if (!chunked && (length === undefined || length.length <= MAX_UNCOUNTED_DIGITS))
      return done(null, payload);
    let held = 0;
    const hold = (bytes: number): QuorateError | null => {
      if (bytes > left)
        return new QuorateError(
          'overloaded',
          `this manager has too many large bodies in memory: ${left} bytes are left`,
          RETRY_MS,
        );
      left -= bytes;
      held += bytes;
      return null;
    };
    reply.raw.once('close', () => {
      left += held;
      held = 0;
    });
    if (!chunked) {
      const bytes = Number(length);
      // fastify rejects a body that is larger than maxBodyBytes.
      const rejection = bytes > maxBodyBytes ? null : hold(bytes);
      return rejection === null ? done(null, payload) : done(rejection);
    }
    const counted = new Transform({
      transform(chunk: Buffer, _encoding, next) {
        const rejection = reply.raw.destroyed ? null : hold(chunk.length);
        if (rejection === null) next(null, chunk);
        else next(rejection);
      },
    });
    // The parser of the body handles errors, but a route without a body has none.
    counted.on('error', () => {});
    // pipeline() would destroy the socket before the rejection is sent.
    payload.on('error', (error) => counted.destroy(error));
    payload.on('close', () => {
      if (!payload.readableEnded) counted.destroy();
    });
    done(null, payload.pipe(counted));
  });
}
