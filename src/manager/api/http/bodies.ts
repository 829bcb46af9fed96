import type { FastifyInstance } from 'fastify';
import { isUtf8 } from 'node:buffer';
import type { IncomingHttpHeaders, ServerResponse } from 'node:http';
import { QuorateError } from '../../../protocol/errors.js';
import { getOldSpaceBytes } from '../../shared/heap-size.js';
import { getRouteName } from './replies.js';
import { isWithinDepth, MAX_TEXT_DEPTH } from './validate.js';
import { MIN_COUNTED_BYTES, ParseBudget } from './parse-budget.js';
import { parseDocument } from '../../../model/json-numbers.js';

const BYTE_ORDER_MARK = '\ufeff';
/** Shorter texts are always parsed quickly: see isWithinDepth. */
const MIN_SCANNED_LENGTH = 256 << 10;

/** A JSON body that is not parsed yet (queueing.ts). */
export class JsonBody {
  readonly #bytes: Buffer;
  readonly #budget: ParseBudget;

  constructor(bytes: Buffer, budget: ParseBudget) {
    this.#bytes = bytes;
    this.#budget = budget;
  }

  /** Holds heap of the budget until `response` has ended. Throws a QuorateError. */
  parse(response: ServerResponse): unknown {
    const budget = this.#budget;
    if (this.#bytes.length >= MIN_COUNTED_BYTES) {
      const reserved = budget.reserve(this.#bytes);
      if (typeof reserved !== 'number') throw reserved;
      // PERF: cheaper than stream.finished.
      response.once('close', () => budget.release(reserved));
    }
    if (!isUtf8(this.#bytes))
      throw new QuorateError('invalidRequest', 'body: not JSON: it is not valid UTF-8');
    const whole = this.#bytes.toString();
    // A byte order mark can be ignored (RFC 8259, section 8.1).
    const text = whole.startsWith(BYTE_ORDER_MARK) ? whole.slice(1) : whole;
    if (text === '') return undefined;
    if (text.length >= MIN_SCANNED_LENGTH && !isWithinDepth(text))
      throw new QuorateError('invalidRequest', `body: nests deeper than ${MAX_TEXT_DEPTH} levels`);
    try {
      return parseDocument(text);
    } catch (error) {
      throw new QuorateError('invalidRequest', `body: not JSON: ${(error as Error).message}`);
    }
  }
}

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
  app.removeAllContentTypeParsers();
  app.addContentTypeParser('application/json', { parseAs: 'buffer' }, (request, body, done) => {
    done(unsupportedBody(request.headers), new JsonBody(body as Buffer, budget));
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
