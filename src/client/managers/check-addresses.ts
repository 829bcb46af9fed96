import { shareAcrossCopies } from '../../model/util/instanceof.ts';
import { parseEndpoint } from '../../shared/endpoint.ts';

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
  return whole;
}

/**
 * Returns the base URLs for the option `managers` of a client or worker. As on the command line, a
 * text may have several addresses with commas between them. Throws AddressError.
 */
export function parseAddresses(managers: string | readonly string[], usesTls: boolean): string[] {
  const texts = [managers].flat();
  // Callers without TypeScript can pass anything.
  if (!texts.every((text) => typeof text === 'string'))
    throw new AddressError(
      'managers: expected an array of base URLs, such as http://127.0.0.1:7101, or a text with commas between them',
    );

  const addresses = texts
    .flatMap((text) => text.split(','))
    .map((address) => address.trim())
    .filter((address) => address !== '');
  if (addresses.length === 0)
    throw new AddressError('managers: give at least one address, such as http://127.0.0.1:7101');
  // This comes before the errors that quote an address, because a password would end up in logs.
  if (addresses.some((address) => address.includes('@')))
    throw new AddressError(
      'managers: an address contains a user or password: remove it, and use a token instead',
    );
  return addresses.map((address) => toBaseUrl(address, usesTls ? 'https' : 'http'));
}
