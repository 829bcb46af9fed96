/** Sends errors as problem documents (RFC 9457). */

import { type IncomingHttpHeaders, type ServerResponse, STATUS_CODES } from 'node:http';
import type { FastifyReply } from 'fastify';
import {
  type ErrorCode,
  errorToProblem,
  type Problem,
  problem,
  QuorateError,
} from '../../../protocol/errors.ts';

export const PROBLEM_TYPE = 'application/problem+json; charset=utf-8';

/** The codes of fastify's errors. Others are mapped by their status. */
const BY_FASTIFY_CODE: { readonly [code: string]: ErrorCode } = {
  FST_ERR_CTP_BODY_TOO_LARGE: 'bodyTooLarge',
  FST_ERR_CTP_INVALID_MEDIA_TYPE: 'unsupportedMediaType',
  FST_ERR_CTP_INVALID_TYPE: 'unsupportedMediaType',
};

export const bodyTooLarge = (maxBodyBytes: number): QuorateError =>
  new QuorateError(
    'bodyTooLarge',
    `the body is larger than ${maxBodyBytes} bytes: send fewer tasks at once, or raise --max-body-bytes`,
  );

/** The problem document for an error, or null for a bug, which must be logged. */
export function toProblem(error: unknown, maxBodyBytes: number): Problem | null {
  if (error instanceof QuorateError) return errorToProblem(error);

  const { code, statusCode, message } = error as {
    code?: unknown;
    statusCode?: unknown;
    message?: unknown;
  };
  const known = typeof code === 'string' ? BY_FASTIFY_CODE[code] : undefined;
  if (known === 'bodyTooLarge') return errorToProblem(bodyTooLarge(maxBodyBytes));
  if (known === 'unsupportedMediaType')
    return problem(known, 'send content-type: application/json');
  if (typeof statusCode === 'number' && statusCode >= 400 && statusCode < 500)
    return problem('invalidRequest', String(message));
  return null;
}

const MAX_UNREAD_BYTES = 1 << 20;

/** Whether the body is larger than `bytes`, or of unknown length. */
export const mayExceed = (headers: IncomingHttpHeaders, bytes: number): boolean =>
  headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > bytes;

/**
 * Closes the connection after the response if the request's body may be large. To keep the
 * connection open, Node.js would read and discard the unwanted body, however large it is.
 */
export function closeIfBodyIsLarge(reply: FastifyReply): void {
  if (mayExceed(reply.request.headers, MAX_UNREAD_BYTES)) reply.header('connection', 'close');
}

export function sendProblem(reply: FastifyReply, response: Problem): void {
  if (reply.sent || reply.raw.headersSent) {
    reply.raw.destroy();
    return;
  }

  if (response.retryAfterMs !== undefined)
    reply.header('retry-after', String(Math.max(1, Math.ceil(response.retryAfterMs / 1000))));
  // RFC 9110, section 15.5.2.
  if (response.status === 401) reply.header('www-authenticate', 'Bearer');
  if (response.status === 401 || response.status === 403) closeIfBodyIsLarge(reply);
  reply.code(response.status).header('content-type', PROBLEM_TYPE).send(JSON.stringify(response));
}

/** Like `sendProblem`, for a request that does not reach fastify. */
export function writeProblem(to: ServerResponse, response: Problem): void {
  const body = JSON.stringify(response);
  const headers = { 'content-type': PROBLEM_TYPE, 'content-length': Buffer.byteLength(body) };
  to.writeHead(response.status, headers).end(body);
}

/** The whole text of a response that ends its connection, for a socket without a valid request. */
export function formatLastResponse(response: Problem): string {
  const body = JSON.stringify(response);
  const head = [
    `HTTP/1.1 ${response.status} ${STATUS_CODES[response.status]}`,
    `content-type: ${PROBLEM_TYPE}`,
    `content-length: ${Buffer.byteLength(body)}`,
    ...(response.code === 'methodNotAllowed' ? ['allow: GET, POST, DELETE'] : []),
    'connection: close',
  ];
  return `${head.join('\r\n')}\r\n\r\n${body}`;
}
