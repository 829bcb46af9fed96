import { shareAcrossCopies } from '../model/shared-class.js';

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

function checkAddress(address: string): void {
  const url = URL.canParse(address) ? new URL(address) : null;
  if (url === null || !isBaseUrl(url))
    throw new AddressError(
      `managers: ${JSON.stringify(address)} is not the base URL of a manager, such as http://127.0.0.1:7101`,
    );

  // The address is not in the message, because the password would end up in logs.
  if (url.username !== '' || url.password !== '')
    throw new AddressError(
      'managers: an address contains a user or password: remove it, and use a token instead',
    );
}

/** Checks the option `managers` of a client or worker. Throws AddressError. */
export function checkAddresses(addresses: readonly string[]): void {
  // Callers without TypeScript can pass anything.
  if (!Array.isArray(addresses))
    throw new AddressError(
      'managers: expected an array of base URLs, such as http://127.0.0.1:7101',
    );
  for (const address of addresses) checkAddress(address);
  if (addresses.length === 0)
    throw new AddressError('managers: give at least one address, such as http://127.0.0.1:7101');
}
