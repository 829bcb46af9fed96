import { readFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import type { PemFiles } from '../shared/config.js';

/** Throws if a file cannot be read, or if the key does not match the certificate. */
export function readPem(files: PemFiles): { readonly cert: string; readonly key: string } {
  const pem = { cert: readFileSync(files.cert, 'utf8'), key: readFileSync(files.key, 'utf8') };
  createSecureContext(pem);
  return pem;
}
