import { QuorateError } from '../../protocol/errors.js';
import { needsTls, pinsCa } from '../../protocol/token.js';
import type { RequestOptions } from '../../protocol/transport.js';
import { isLoopback } from '../transport/loopback.js';
import { callUnverified } from './fetch-ca.js';
import { listPortOwners } from './port-owners.js';

const TIMEOUT_MS = 5000;
/** A manager that gives these answers may give a proper answer later. */
const BUSY_CODES = ['overloaded', 'shuttingDown'];
const WITHOUT_TLS = 'remove the last _ of the token and what follows it';
const ROOT = 0;

/** Whether this token is meant for TLS, and would reach this address in plain text. */
export const wouldLackTls = (address: string, token: string | null | undefined): boolean =>
  /^http:/i.test(address) && needsTls(token);

/**
 * Call this before a token for which `wouldLackTls` holds is sent. Rejects with `wrongScheme` if the
 * token must not be sent, or with another error if the address does not respond.
 *
 * The first token of a cluster always names a CA, because `quorate init` cannot know whether the
 * managers will use TLS. So a manager on this machine is first asked, without the token. Any
 * local user could give that answer on a free port, so the port must belong to this user or to root.
 */
export async function checkPlainHttp(
  address: string,
  token: string | null | undefined,
  limits: Pick<RequestOptions, 'signal' | 'isBackground'> = {},
): Promise<void> {
  const refusal = `${address}: the token is for a cluster with TLS, so it was not sent in plain text; use ${address.replace(/^http/i, 'https')}`;
  if (!pinsCa(token)) throw new QuorateError('wrongScheme', refusal);
  if (!isLoopback(address))
    throw new QuorateError(
      'wrongScheme',
      `${refusal}. If the managers run with --insecure, ${WITHOUT_TLS}`,
    );

  const result = await callUnverified(address, 'getCa', { timeoutMs: TIMEOUT_MS, ...limits });
  if (result.kind === 'unreachable' && result.permanent === undefined)
    throw new Error(result.reason);
  if (result.kind === 'rejected' && BUSY_CODES.includes(result.problem.code))
    throw new Error(`${address} is not ready (${result.problem.code})`);

  const isManagerWithoutTls = result.kind === 'ok' && Array.isArray(result.response?.certificates);
  if (!isManagerWithoutTls) throw new QuorateError('wrongScheme', refusal);

  const owners = await listPortOwners(Number(new URL(address).port || 80));
  if (owners === null) return;
  const advice = `${refusal}. If the manager there has no TLS, ${WITHOUT_TLS}`;
  // The manager may just have stopped, so this error is not permanent.
  if (owners.length === 0) throw new Error(`${advice}. No process is known to have that port`);
  if (owners.some((owner) => owner !== ROOT && owner !== process.geteuid?.()))
    throw new QuorateError('wrongScheme', `${advice}. That port belongs to another user`);
}
