import type { FastifyInstance, FastifyRequest } from 'fastify';
import type { IncomingHttpHeaders, ServerResponse } from 'node:http';
import { finished } from 'node:stream';
import { QuorateError } from '../../../protocol/errors.js';
import { getOldSpaceBytes } from '../../shared/heap-size.js';
import { getRouteName } from './replies.js';
import { isWithinDepth, MAX_TEXT_DEPTH } from './validate.js';
import { MIN_COUNTED_BYTES, ParseBudget } from './parse-budget.js';

const BYTE_ORDER_MARK = '\ufeff';
/** Shorter texts are always parsed quickly: see isWithinDepth. */
const MIN_SCANNED_LENGTH = 256 << 10;

/** A body parser gets only the request. */
type WithResponse = FastifyRequest & { response: ServerResponse };

/** An NDJSON body, which is read as a stream. */
export class NdjsonBody {
  readonly payload: AsyncIterable<Uint8Array>;
  readonly budget: ParseBudget;
  constructor(payload: AsyncIterable<Uint8Array>, budget: ParseBudget) {
    this.payload = payload;
    this.budget = budget;
  }
}

/** Accepts JSON bodies, and NDJSON for submits. */
export function registerBodies(app: FastifyInstance): void {
  const budget = new ParseBudget(getOldSpaceBytes() / 4);
  app.decorateRequest('response', null);
  app.addHook('onRequest', (request, reply, done) => {
    (request as WithResponse).response = reply.raw;
    done();
  });
  app.removeAllContentTypeParsers();
  app.addContentTypeParser('application/json', { parseAs: 'buffer' }, (request, body, done) => {
    const unsupported = unsupportedBody(request.headers);
    if (unsupported !== null) return done(unsupported, undefined);
    if (body.length >= MIN_COUNTED_BYTES) {
      const reserved = budget.reserve(body as Buffer);
      if (typeof reserved !== 'number') return done(reserved, undefined);
      finished((request as WithResponse).response, () => budget.release(reserved));
    }
    const whole = body.toString();
    // A byte order mark can be ignored (RFC 8259, section 8.1).
    const text = whole.startsWith(BYTE_ORDER_MARK) ? whole.slice(1) : whole;
    if (text === '') return done(null, undefined);
    if (text.length >= MIN_SCANNED_LENGTH && !isWithinDepth(text))
      return done(
        new QuorateError('invalidRequest', `body: nests deeper than ${MAX_TEXT_DEPTH} levels`),
        undefined,
      );
    let value: unknown;
    try {
      value = JSON.parse(text);
    } catch (error) {
      return done(
        new QuorateError('invalidRequest', `body: not JSON: ${(error as Error).message}`),
        undefined,
      );
    }
    done(null, value);
  });
  app.addContentTypeParser('application/x-ndjson', (request, payload, done) => {
    const unsupported = unsupportedBody(request.headers);
    if (unsupported !== null) done(unsupported, undefined);
    else if (getRouteName(request) === 'submitTasks') done(null, new NdjsonBody(payload, budget));
    else
      done(
        new QuorateError(
          'unsupportedMediaType',
          'application/x-ndjson is supported only for submits',
        ),
        undefined,
      );
  });
}

/** Returns an error if the body is compressed or not in UTF-8, or null. */
function unsupportedBody(headers: IncomingHttpHeaders): QuorateError | null {
  const encoding = headers['content-encoding'];
  if (encoding !== undefined && encoding.toLowerCase() !== 'identity')
    return new QuorateError(
      'unsupportedMediaType',
      `header content-encoding: ${encoding.slice(0, 100)} is not supported: send the body uncompressed`,
    );
  // PERF: most content types have no parameter.
  const type = headers['content-type'] ?? '';
  const charset = type.includes(';')
    ? /;\s*charset\s*=\s*"?([^";\s]*)/i.exec(type)?.[1]
    : undefined;
  if (charset !== undefined && !/^utf-?8$/i.test(charset))
    return new QuorateError(
      'unsupportedMediaType',
      `header content-type: charset ${charset.slice(0, 100)} is not supported: send JSON as UTF-8`,
    );
  return null;
}
