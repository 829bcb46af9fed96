import type { CallResult, Unreachable } from '../protocol/transport.js';
import {
  ERROR_STATUS,
  type ErrorCode,
  GIVE_TOKEN,
  type Problem,
  problem,
  QuorateError,
} from '../protocol/errors.js';
import type { AnswerOf } from '../protocol/http.js';
import type { RouteName } from '../protocol/routes.js';

export const unreachable = (sent: boolean, reason: string): Unreachable => ({
  kind: 'unreachable',
  sent,
  reason,
});

/** The result of a call whose connection to `address` could not be made, or broke. */
export function broken(sent: boolean, error: unknown, address: string): Unreachable {
  const lasting = lastingProblem(error, address);
  return lasting === null ? unreachable(sent, messageOf(error)) : neverReachable(lasting);
}

const neverReachable = (lasting: Problem): Unreachable => ({
  kind: 'unreachable',
  sent: false,
  reason: lasting.detail,
  lasting,
});

/** The errors of OpenSSL when a server answers a TLS handshake with plain HTTP. */
const PLAIN_ANSWER = /wrong version number|packet length too long|http request/i;
/** The codes of OpenSSL for a certificate of an unknown CA. */
const UNKNOWN_AUTHORITY: ReadonlySet<string> = new Set([
  'SELF_SIGNED_CERT_IN_CHAIN',
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'CERT_SIGNATURE_FAILURE',
]);

/**
 * Returns the problem if another try cannot succeed, such as an untrusted certificate. Otherwise
 * returns null.
 */
export function lastingProblem(error: unknown, address: string): Problem | null {
  if (!(error instanceof Error)) return null;
  if (error instanceof QuorateError)
    return problem(error.code, error.message, error.retryAfterMs ?? undefined);
  const code = 'code' in error ? String(error.code) : '';
  if (PLAIN_ANSWER.test(error.message))
    return problem(
      'wrongScheme',
      `${address}: this manager does not use TLS; use ${address.replace(/^https/, 'http')}`,
    );
  if (UNKNOWN_AUTHORITY.has(code))
    return problem(
      'certificateForeign',
      `${address}: its certificate is from an unknown authority (${messageOf(error)}). A token of the cluster names the authority to trust: ${GIVE_TOKEN}`,
    );
  return code === 'ERR_TLS_CERT_ALTNAME_INVALID'
    ? problem(
        'certificateForeign',
        `${address}: its certificate is for other addresses (${messageOf(error)})`,
      )
    : null;
}

export function readAnswer<Name extends RouteName>(
  label: string,
  status: number,
  chunks: readonly Buffer[],
  bytes: number,
): CallResult<Name> {
  const text = (
    chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks, bytes)
  ).toString('utf8');
  if (status >= 200 && status < 300) {
    try {
      return { kind: 'ok', answer: JSON.parse(text) as AnswerOf<Name> };
    } catch (error) {
      return {
        kind: 'refused',
        problem: problem(
          'internal',
          `${label}: the answer is not JSON (${messageOf(error)}): ${start(text)}`,
        ),
      };
    }
  }
  const refusal = readProblem(label, status, text);
  return refusal.code === 'wrongScheme'
    ? neverReachable(refusal)
    : { kind: 'refused', problem: refusal };
}

/**
 * Reads the problem document of a refusal. An answer without one, for example of a proxy, becomes
 * `internal` with the beginning of its text.
 */
export function readProblem(label: string, status: number, text: string): Problem {
  try {
    const value = JSON.parse(text) as Partial<Problem> | null;
    if (
      value !== null &&
      typeof value === 'object' &&
      typeof value.code === 'string' &&
      Object.hasOwn(ERROR_STATUS, value.code) &&
      typeof value.detail === 'string'
    ) {
      const { retryAfterMs, cursor } = value;
      return problem(
        value.code as ErrorCode,
        value.detail,
        typeof retryAfterMs === 'number' ? retryAfterMs : undefined,
        typeof cursor === 'string' ? cursor : undefined,
      );
    }
  } catch {
    // Not JSON: reported below.
  }
  return problem(
    'internal',
    `${label}: answered with status ${status} and no problem document. Is this a Quorate manager? Its answer: ${start(text)}`,
  );
}

const start = (text: string): string => (text.length > 200 ? `${text.slice(0, 200)}...` : text);

/** The message of an error, or its code or name if the message is empty. */
export function messageOf(error: unknown): string {
  if (error instanceof AggregateError && error.errors.length > 0) return messageOf(error.errors[0]);
  if (!(error instanceof Error)) return String(error);
  return error.message === ''
    ? ((error as { readonly code?: string }).code ?? error.name)
    : error.message;
}
