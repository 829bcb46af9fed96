import { QuorateError } from '../../protocol/errors.ts';
import { needsTls, pinsCa } from '../../protocol/token.ts';

/**
 * Returns the error `wrongScheme` if this token is meant for TLS, and would reach this address in
 * plain text. Loopback is no exception, because another user of the machine could have the port.
 */
export function checkPlainHttp(
  address: string,
  token: string | null | undefined,
): QuorateError | null {
  if (!/^http:/i.test(address) || !needsTls(token)) return null;

  // The first token of a cluster names a CA even if the managers will never use TLS.
  const advice = pinsCa(token)
    ? '. If the managers run without TLS, remove the last _ of the token and what follows it'
    : '';
  return new QuorateError(
    'wrongScheme',
    `${address}: the token is for a cluster with TLS, so it was not sent in plain text; use ${address.replace(/^http/i, 'https')}${advice}`,
  );
}
