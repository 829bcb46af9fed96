import { createSecureContext } from 'node:tls';
import { readTextFile } from '../../shared/text-file.ts';
import type { PemFiles } from '../shared/config.ts';

/** Throws if a file cannot be read, or if the key does not match the certificate. */
export function readPem(files: PemFiles): { readonly cert: string; readonly key: string } {
  const pem = { cert: readTextFile(files.cert), key: readTextFile(files.key) };
  createSecureContext(pem);
  return pem;
}
