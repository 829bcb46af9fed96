import { X509Certificate } from 'node:crypto';
import { request } from 'node:https';
import { QuorateError } from '../protocol/errors.js';
import { routes } from '../protocol/routes.js';

const ANSWER_MS = 5000;
const BYTES_MAX = 256 << 10;

/** The first 128 bits of the certificate's SHA-256 in hexadecimal digits, as in a token. */
export const fingerprintOf = (certificate: string): string => new X509Certificate(certificate).fingerprint256.replaceAll(':', '').toLowerCase().slice(0, 32);

/**
 * Gets the certificate with this fingerprint from a manager that is not trusted yet. It ignores the rest of the answer, and sends nothing secret. Rejects if the
 * manager has no such certificate: it belongs to another cluster, or this is an attack.
 */
export function authorityAt(address: string, fingerprint: string, signal?: AbortSignal): Promise<string> {
  return new Promise((resolve, reject) => {
    const asked = request(new URL(routes.getAuthority.path, address), { rejectUnauthorized: false, agent: false, timeout: ANSWER_MS, signal }, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (part: string) => {
        text += part;
        if (text.length > BYTES_MAX) asked.destroy(new Error('its answer is too long'));
      });
      response.on('error', reject);
      response.on('end', () => {
        const found = certificatesIn(text).find((certificate) => fingerprintOf(certificate) === fingerprint);
        if (found !== undefined) resolve(found);
        else if (response.statusCode !== 200) reject(new Error(`${address} did not return the authorities of its cluster (status ${response.statusCode})`));
        else
          reject(
            new QuorateError(
              'certificateForeign',
              `${address} does not know the authority that the token names (${fingerprint}): it belongs to another cluster, or its cluster has removed that authority, and you need a new token`,
            ),
          );
      });
    });
    asked.on('timeout', () => asked.destroy(new Error(`no answer within ${ANSWER_MS} ms`)));
    asked.on('error', reject);
    asked.end();
  });
}

function certificatesIn(text: string): string[] {
  try {
    const { certificates } = JSON.parse(text) as { readonly certificates?: unknown };
    return Array.isArray(certificates) ? certificates.filter((each): each is string => typeof each === 'string' && isCertificate(each)) : [];
  } catch {
    return [];
  }
}

function isCertificate(text: string): boolean {
  try {
    return new X509Certificate(text).ca;
  } catch {
    return false;
  }
}
