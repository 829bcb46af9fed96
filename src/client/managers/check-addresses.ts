import { shareAcrossCopies } from '../../model/util/instanceof.js';
import { parseEndpoint } from '../../shared/endpoint.js';

/** An address of a manager is not valid. */
export class AddressError extends TypeError {
  /** A stable code that programs can check, like the `code` of a QuorateError. */
  readonly code = 'invalidConfig';
}
// This makes `instanceof` work even if a program has loaded two copies of the package.
shareAcrossCopies(AddressError, 'AddressError');

function isBaseUrl({ protocol, pathname, search, hash }: URL): boolean {
  const endsAfterHost = /^\/*$/.test(pathname) && search === '' && hash === '';
  return /^http(s|\+unix)?:$/.test(protocol) && endsAfterHost;
}

function toBaseUrl(address: string, scheme: string): string {
  const whole = parseEndpoint(address) === null ? address : `${scheme}://${address}`;
  const url = URL.canParse(whole) ? new URL(whole) : null;
  if (url === null || !isBaseUrl(url))
    throw new AddressError(
      `managers: ${JSON.stringify(address)} is not the base URL of a manager, or its HOST:PORT, such as http://127.0.0.1:7101`,
    );

  // The address is not in the message, because the password would end up in logs.
  if (url.username !== '' || url.password !== '')
    throw new AddressError(
      'managers: an address contains a user or password: remove it, and use a token instead',
    );
  return whole;
}

/** Returns the base URLs for the option `managers` of a client or worker. Throws AddressError. */
export function parseAddresses(addresses: readonly string[], usesTls: boolean): string[] {
  // Callers without TypeScript can pass anything.
  if (!Array.isArray(addresses))
    throw new AddressError(
      'managers: expected an array of base URLs, such as http://127.0.0.1:7101',
    );
  if (addresses.length === 0)
    throw new AddressError('managers: give at least one address, such as http://127.0.0.1:7101');
  return addresses.map((address) => toBaseUrl(address, usesTls ? 'https' : 'http'));
}
