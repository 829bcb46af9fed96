/*
 * A worker that restarts with a new join token still has the credential that its old token has
 * obtained, and revoking the old token would end that credential. So before the worker connects, it
 * proves that it holds the old credential, and gets a new credential with the new token.
 *
 * If the cluster refuses that, for example because the new token has expired, the worker goes on with
 * the old credential.
 */

import { isRequestAtFault } from '../../client/transport/response.ts';
import { QuorateError } from '../../protocol/errors.ts';

/** Gets a text for the worker's log. */
export type Warn = (text: string) => void;

/** Whether asking again would not help. A conflict that will pass comes with `retryAfterMs`. */
export const isRefusal = (error: unknown): error is QuorateError =>
  error instanceof QuorateError && isRequestAtFault(error.code) && error.retryAfterMs == null;

export const describeRefusal = ({ code, message }: QuorateError): string =>
  `this worker has a new token, but its node stays tied to the old token, and revoking the old token would interrupt its tasks (${code}: ${message})`;
