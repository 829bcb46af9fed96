import {
  STORE_URL_PATTERN,
  type StoreAddress,
  type StoreCredentials,
} from '../model/backups/store.ts';
import { fieldError } from '../protocol/errors.ts';
import type { ObjectStore, StoreOptions } from './object-store.ts';
import { ThreadedStore } from './threaded-store.ts';

const isPlainUrl = (text: string): boolean =>
  /^https?:\/\/[^@?#\s]+$/.test(text) && URL.canParse(text);

/** Throws a QuorateError with the code invalidRequest if the address cannot be that of a store. */
export function checkAddress({ to, endpoint }: StoreAddress): void {
  if (!new RegExp(STORE_URL_PATTERN).test(to))
    throw fieldError(
      ['to'],
      'write s3://BUCKET or s3://BUCKET/PREFIX, with only letters, digits and . _ = - in the prefix',
      '',
    );
  if (endpoint !== null && !isPlainUrl(endpoint))
    throw fieldError(
      ['endpoint'],
      'write a URL without a password or a query, such as https://s3.example.com',
      '',
    );
}

/** Sends no request. The caller must close the store. */
export async function openStore(
  address: StoreAddress,
  credentials: StoreCredentials,
  options: StoreOptions = {},
): Promise<ObjectStore> {
  checkAddress(address);
  return ThreadedStore.open(address, credentials, options);
}
