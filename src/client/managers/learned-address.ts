import { getSocketPath } from '../transport/unix-socket.ts';

/**
 * Managers tell a client the addresses of other managers. This policy decides which of those
 * learned addresses may be sent a credential (docs/decisions/operations.md#proxies).
 */
export interface AddressPolicy {
  /** Whether only the given addresses are used. */
  readonly isFixed: boolean;
  allows(address: string): boolean;
}

const isHttps = (address: string): boolean => /^https:/i.test(address);

/**
 * A learned address must never be less secure than the addresses that the user has given:
 *
 * - If all given addresses use TLS, a learned address must use TLS too.
 * - If that TLS relies on the system's CAs, nothing is learned, because those CAs also vouch for
 *   hosts outside the cluster.
 * - If all given addresses are Unix sockets, nothing is learned either. Such a manager has no
 *   peers, and the path that it reports for itself is wrong under a bind mount.
 */
export function createAddressPolicy(
  given: readonly string[],
  usesSystemCas: boolean,
): AddressPolicy {
  const needsTls = given.every(isHttps);
  const usesOnlySockets = given.every((address) => getSocketPath(address) !== null);
  const isFixed = (needsTls && usesSystemCas) || usesOnlySockets;
  return {
    isFixed,
    allows: (address) => (isFixed ? given.includes(address) : !needsTls || isHttps(address)),
  };
}
