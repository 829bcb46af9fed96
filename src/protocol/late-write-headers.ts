/**
 * A request that its client has given up can still reach the leader later. So clients *stamp* each
 * write with two headers, by which the leader recognizes such a request and refuses it
 * (src/manager/api/handlers/late-writes.ts). The id of the call also lets the cluster recognize a
 * repeat whose first try has taken effect (model/repeated-call.ts). Both headers are optional.
 */

import { QuorateError } from './errors.ts';
import { isWrite, type RouteName, routes } from './routes.ts';

/** The Raft term in which the write may be carried out. */
export const TERM_HEADER = 'x-quorate-term';
const TERM_PATTERN = /^\d{1,15}$/;
/** `ID.TRY`, such as `k3v9x2m7q8w4z6nd.2` for the second try of a call. */
export const CALL_HEADER = 'x-quorate-call';
export const CALL_PATTERN = /^([\w-]{16,64})\.(\d{1,9})$/;
export const CALL_ID_LENGTH = 20;

/** No leader has this term, so a write that names it is refused with the current term. */
export const UNKNOWN_TERM = 0;

export interface CallTry {
  /** A random id, which all tries of one call share. */
  readonly id: string;
  /** Starts at 1, and rises with each try. */
  readonly tryNumber: number;
}

export interface WriteStamp {
  readonly term: number | null;
  readonly call: CallTry | null;
}

export const takesStamp = (name: RouteName): boolean =>
  isWrite(name) && routes[name].where === 'leader';

export function toStampHeaders({ term, call }: WriteStamp): Record<string, string> {
  const headers: Record<string, string> = {};
  if (term !== null) headers[TERM_HEADER] = String(term);
  if (call !== null) headers[CALL_HEADER] = `${call.id}.${call.tryNumber}`;
  return headers;
}

/** Returns undefined if neither header is set. Throws `invalidRequest` for a malformed header. */
export function parseStamp(headers: Readonly<Record<string, unknown>>): WriteStamp | undefined {
  const { [TERM_HEADER]: term, [CALL_HEADER]: call } = headers;
  if (term === undefined && call === undefined) return undefined;

  return {
    term: term === undefined ? null : parseTerm(String(term)),
    call: call === undefined ? null : parseCall(String(call)),
  };
}

function parseTerm(text: string): number {
  if (TERM_PATTERN.test(text)) return Number(text);
  throw new QuorateError(
    'invalidRequest',
    `header ${TERM_HEADER}: expected the term from GET /v1/leader, such as 7`,
  );
}

function parseCall(text: string): CallTry {
  const [, id, tryNumber] = CALL_PATTERN.exec(text) ?? [];
  if (id !== undefined) return { id, tryNumber: Number(tryNumber) };
  throw new QuorateError(
    'invalidRequest',
    `header ${CALL_HEADER}: expected a random id of 16 to 64 letters, digits or dashes, then a dot and the number of the try, such as k3v9x2m7q8w4z6nd.1`,
  );
}
