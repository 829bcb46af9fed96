/**
 * Reads JSON bodies. A body stays unparsed until its request gets a turn in the work queue. A large
 * array, such as a batch of tasks, is then parsed in parts, so that it does not block the manager.
 */

import { isUtf8 } from 'node:buffer';
import type { IncomingHttpHeaders } from 'node:http';
import type { FastifyInstance } from 'fastify';
import { parseDocument } from '../../../model/util/json-numbers.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { keepInputTexts } from '../../../shared/input-texts.ts';
import { MAX_TEXT_DEPTH, tooDeep } from '../../shared/json-size.ts';
import { MIN_COUNTED_BYTES, type ParseBudget, scanJson } from './parse-budget.ts';

const BYTE_ORDER_MARK = '\ufeff';
/** Shorter texts are always parsed quickly, however deep they nest. */
export const MIN_SCANNED_LENGTH = 256 << 10;
/** Parsing this much takes about one slice of the work queue. */
export const PART_BYTES = 512 << 10;

/** The pending response to the request that a body came with, over HTTP or within the process. */
export interface OpenResponse {
  readonly destroyed: boolean;
  once(event: 'close', listener: () => void): unknown;
}

/** A JSON body that is not parsed yet (queueing.ts). */
export class JsonBody {
  readonly #bytes: Buffer;
  readonly #budget: ParseBudget;

  constructor(bytes: Buffer, budget: ParseBudget) {
    this.#bytes = bytes;
    this.#budget = budget;
  }

  get isLarge(): boolean {
    return this.#bytes.length > PART_BYTES;
  }

  /**
   * Parses the body, and reserves heap from the budget until `response` ends. Throws QuorateError.
   */
  parse(response: OpenResponse): unknown {
    const bytes = this.#bytes;
    const scan = bytes.length >= MIN_SCANNED_LENGTH ? scanJson(bytes) : null;
    if (scan !== null && scan.depth > MAX_TEXT_DEPTH) throw tooDeep();
    if (bytes.length >= MIN_COUNTED_BYTES) this.#reserve(response, scan?.heapBytes);
    return parseText(decode(this.#bytes), 'body');
  }

  /** Like `parse`, but an array is parsed in parts, with a `pause` after each. */
  async parseInParts(response: OpenResponse, pause: () => Promise<void>): Promise<unknown> {
    const parts: Buffer[] = [];
    let heapBytes = 0;
    for (let start = 0; start <= this.#bytes.length;) {
      const scan = scanJson(this.#bytes, start, PART_BYTES);
      if (scan.depth > MAX_TEXT_DEPTH) throw tooDeep();
      parts.push(this.#bytes.subarray(start, scan.end));
      heapBytes += scan.heapBytes;
      start = scan.end + 1;
      await pause();
    }

    // If the response is already closed, the reserved budget would never be released.
    if (response.destroyed) return undefined;
    this.#reserve(response, heapBytes);
    if (parts.length === 1) {
      const whole = parseText(decode(this.#bytes), 'body');
      await pause();
      return whole;
    }

    const items: unknown[] = [];
    for (const [index, part] of parts.entries()) {
      // The array was cut at commas, so each part needs the brackets that it lacks.
      const opening = index > 0 ? '[' : '';
      const closing = index < parts.length - 1 ? ']' : '';
      const text = opening + decode(part) + closing;
      const where = index > 0 ? `body, from item ${items.length} on` : 'body';
      const parsed = parseText(text, where) as unknown[];
      if (parsed.length === 0)
        throw new QuorateError('invalidRequest', `${where}: not JSON: a comma has no item`);
      for (const item of parsed) items.push(item);
      await pause();
      if (response.destroyed) return undefined;
    }
    return items;
  }

  #reserve(response: OpenResponse, heapBytes?: number): void {
    const budget = this.#budget;
    const reserved = budget.reserve(this.#bytes, heapBytes);
    if (typeof reserved !== 'number') throw reserved;
    // PERF: cheaper than stream.finished.
    response.once('close', () => budget.release(reserved));
  }
}

function decode(bytes: Buffer): string {
  if (!isUtf8(bytes))
    throw new QuorateError('invalidRequest', 'body: not JSON: it is not valid UTF-8');
  return bytes.toString();
}

function parseText(whole: string, where: string): unknown {
  // A byte order mark can be ignored (RFC 8259, section 8.1).
  const text = whole.startsWith(BYTE_ORDER_MARK) ? whole.slice(1) : whole;
  if (text === '') return undefined;

  const value = parseJson(text, where);
  // A script whose variable is unset sends `null`. As a missing body, that would select everything.
  if (value === null)
    throw new QuorateError('invalidRequest', `${where}: is null: send an object, or no body`);

  keepInputTexts(value, text);
  return value;
}

function parseJson(text: string, where: string): unknown {
  try {
    return parseDocument(text);
  } catch (error) {
    // V8 quotes the text around an unexpected token, which may be a secret.
    const reason = (error as Error).message.replace(/, (\.{3})?".* is not valid JSON$/s, '');
    throw new QuorateError('invalidRequest', `${where}: not JSON: ${reason}`);
  }
}

export function registerBodies(app: FastifyInstance, budget: ParseBudget): void {
  app.removeAllContentTypeParsers();
  app.addContentTypeParser('application/json', { parseAs: 'buffer' }, (request, body, done) => {
    done(unsupportedBody(request.headers), new JsonBody(body as Buffer, budget));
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
