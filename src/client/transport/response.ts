/*
 * Turns an HTTP response or a network error into the result of a call: `ok`, `rejected` or
 * `unreachable`. A manager sends its errors as *problem documents*, which are JSON with a `code`
 * and a `detail`. An error in any other format comes from a proxy, or from an unrelated server.
 */

import {
  API_ERRORS,
  type ErrorCode,
  errorToProblem,
  PROXY_HINT,
  type Problem,
  problem,
  QuorateError,
  TOKEN_HINT,
} from '../../protocol/errors.ts';
import type { ResponseOf } from '../../protocol/http.ts';
import { LOG_FRAME_TYPE } from '../../protocol/log-frames.ts';
import type { RouteName } from '../../protocol/routes.ts';
import type { LeaderResponse } from '../../protocol/schemas/cluster.ts';
import type { RequestResult, Unreachable } from '../../protocol/transport.ts';
import { decodeFrame } from '../../shared/log-frames.ts';
import { tryParseObject } from '../../shared/try-read.ts';

/**
 * Whether repeating the request would give the same error. That holds for the statuses below 429
 * (Too Many Requests). The result is false for a code that only a newer manager knows.
 */
export const isRequestAtFault = (code: ErrorCode): boolean => API_ERRORS[code]?.status < 429;

/** `sent` is false if the request has certainly not reached a manager. */
export const unreachable = (sent: boolean, reason: string): Unreachable => ({
  kind: 'unreachable',
  sent,
  reason,
});

export const rejected = (code: ErrorCode, detail: string) =>
  ({ kind: 'rejected', problem: problem(code, detail) }) as const;

/** The result of a call whose connection to `address` could not be made, or broke. */
export function toUnreachable(sent: boolean, error: unknown, address: string): Unreachable {
  const permanent = toPermanentProblem(error, address);
  if (permanent !== null) return neverReachable(permanent);
  return unreachable(sent, explainNetworkError(error));
}

/** A manager that has reached its limit of connections hangs up without any response. */
export function explainNetworkError(error: unknown): string {
  const hasHungUp = error instanceof Error && 'code' in error && error.code === 'ECONNRESET';
  const hint = hasHungUp ? ': the manager may have stopped, or may have too many connections' : '';
  return errorMessage(error) + hint;
}

const neverReachable = (permanent: Problem): Unreachable => ({
  kind: 'unreachable',
  sent: false,
  reason: permanent.detail,
  permanent,
});

/** The errors of OpenSSL when a server answers a TLS handshake with plain HTTP. */
const PLAINTEXT_RESPONSE =
  /SSL routines:\w*:(wrong version number|packet length too long|http request)/i;
/** The codes of OpenSSL for a certificate of an unknown CA. */
const UNKNOWN_CA_CODES: ReadonlySet<string> = new Set([
  'SELF_SIGNED_CERT_IN_CHAIN',
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'CERT_SIGNATURE_FAILURE',
]);

/** Returns the problem if no retry can succeed, as with an untrusted certificate, or else null. */
export function toPermanentProblem(error: unknown, address: string): Problem | null {
  if (!(error instanceof Error)) return null;
  if (error instanceof QuorateError) return errorToProblem(error);

  const code = 'code' in error ? String(error.code) : '';
  if (PLAINTEXT_RESPONSE.test(error.message))
    return problem(
      'wrongScheme',
      `${address}: this manager does not use TLS; use ${address.replace(/^https/, 'http')}`,
    );
  if (UNKNOWN_CA_CODES.has(code))
    return problem(
      'certificateUntrusted',
      `${address}: its certificate is from an unknown CA (${errorMessage(error)}). A token of the cluster names the CA to trust: ${TOKEN_HINT}. ${PROXY_HINT}, and NODE_EXTRA_CA_CERTS for a private CA`,
    );
  return code === 'ERR_TLS_CERT_ALTNAME_INVALID'
    ? problem(
        'certificateUntrusted',
        `${address}: its certificate is for other addresses (${errorMessage(error)})`,
      )
    : null;
}

interface ResponseContext {
  readonly contentType?: string | undefined;
  /** The header Retry-After. */
  readonly retryAfter?: string | undefined;
  /** Whether this address has served a call before. */
  readonly hasServed?: boolean;
}

/** `label` names the request in error messages, and `bytes` is the total length of `chunks`. */
export function parseResponse<Name extends RouteName>(
  label: string,
  status: number,
  chunks: readonly Buffer[],
  bytes: number,
  { contentType, retryAfter, hasServed }: ResponseContext = {},
): RequestResult<Name> {
  const body = chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks, bytes);
  const frame = contentType?.startsWith(LOG_FRAME_TYPE) ? decodeFrame(body) : null;
  if (frame !== null) {
    const page = { ...frame.head, outputBytes: frame.bytes };
    return { kind: 'ok', response: page as unknown as ResponseOf<Name> };
  }

  const text = body.toString('utf8');
  if (status >= 200 && status < 300) {
    try {
      return { kind: 'ok', response: JSON.parse(text) as ResponseOf<Name> };
    } catch (error) {
      const detail = `${label}: the response is not JSON (${errorMessage(error)}): ${excerpt(text)}`;
      return rejected('internal', detail);
    }
  }

  const isFromProxy = readProblemDocument(text) === null;
  if (isFromProxy) {
    // A 404 from an address that has worked before comes from a proxy that is restarting.
    const isRouteMissing = status === 404 && hasServed;
    // The proxy may have passed the request on before it failed.
    if (isTemporaryProxyStatus(status) || isRouteMissing)
      return {
        ...unreachable(true, `a proxy responded with status ${status}`),
        retryAfterMs: /^\d+$/.test(retryAfter ?? '') ? 1000 * Number(retryAfter) : 0,
      };
    if (status === 413)
      return rejected(
        'bodyTooLarge',
        `${label}: the body is too large for a proxy: raise the body size limit of the proxy`,
      );
  }

  const rejection = parseProblem(label, status, text);
  return rejection.code === 'wrongScheme'
    ? neverReachable(rejection)
    : { kind: 'rejected', problem: rejection };
}

/** Besides 502 to 504, proxies use 500 and numbers of their own, such as 520, for a lost server. */
const isTemporaryProxyStatus = (status: number): boolean =>
  status === 408 || status === 429 || (status >= 500 && status !== 501);

/**
 * Returns null unless the text is a problem document. The document may have a code that this
 * release does not know, and its other fields are unchecked.
 */
function readProblemDocument(text: string): Problem | null {
  const document = tryParseObject<Problem>(text);
  const isProblem = typeof document?.code === 'string' && typeof document.detail === 'string';
  return isProblem ? (document as Problem) : null;
}

/** Parses a problem document. Any other body becomes `internal`. */
export function parseProblem(label: string, status: number, text: string): Problem {
  const document = readProblemDocument(text);
  if (document !== null && Object.hasOwn(API_ERRORS, document.code)) {
    const { code, detail, retryAfterMs, cursor, term, path, reason } = document;
    return {
      ...problem(code, detail, typeof retryAfterMs === 'number' ? retryAfterMs : undefined),
      ...(typeof cursor === 'string' && { cursor }),
      ...(typeof term === 'number' && { term }),
      ...(Array.isArray(path) && typeof reason === 'string' && { path, reason }),
    };
  }

  return problem(
    'internal',
    `${label}: responded with status ${status} and no problem document. Is this a Quorate manager? Its response: ${excerpt(text)}`,
  );
}

/** A wrong address may belong to any HTTP server. */
export const isLeaderResponse = (response: Partial<LeaderResponse> | null): boolean =>
  typeof response?.term === 'number' &&
  typeof response.cluster?.id === 'string' &&
  typeof response.cluster.timeline === 'string' &&
  (response.leader === null || typeof response.leader?.address === 'string');

const excerpt = (text: string): string => (text.length > 200 ? `${text.slice(0, 200)}...` : text);

/** The message of an error, or its code or name if the message is empty. */
export function errorMessage(error: unknown): string {
  if (error instanceof AggregateError && error.errors.length > 0)
    return errorMessage(error.errors[0]);
  if (!(error instanceof Error)) return String(error);
  return error.message === ''
    ? ((error as { readonly code?: string }).code ?? error.name)
    : error.message;
}
