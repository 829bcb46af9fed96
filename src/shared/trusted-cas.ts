/*
 * Node.js keeps the list of trusted CAs for each thread. A new thread knows nothing of
 * `tls.setDefaultCACertificates`, and learns of `--use-system-ca` only if it inherits the flags.
 * So whoever gives a thread work that needs TLS sends the list along.
 */
import type { SecureContext } from 'node:tls';

/** Certificates in the format PEM. */
export type TrustedCas = readonly string[];

// Loaded on demand, so that a process without TLS starts sooner.
const loadTls = () => process.getBuiltinModule('node:tls');

/** The CAs that this thread trusts by default. */
export const listTrustedCas = (): TrustedCas => loadTls().getCACertificates('default');

/** Makes this thread trust the result of `listTrustedCas` in another thread. */
export function adoptTrustedCas(cas: TrustedCas): void {
  // Setting the same list would cost time, and would drop the store of `--use-openssl-ca`, whose
  // certificates Node.js cannot list.
  const own = new Set(listTrustedCas());
  const isSame = own.size === new Set(cas).size && cas.every((ca) => own.has(ca));
  if (!isSame) loadTls().setDefaultCACertificates(cas);
}

/** Parsing the CAs takes tens of milliseconds. Node.js returns the same list until it changes. */
const systemContexts = new WeakMap<TrustedCas, SecureContext>();

/** Trusts the operating system's store, which Node.js ignores by default, and the default CAs. */
export function getSystemContext(): SecureContext {
  const tls = loadTls();
  return systemContexts.getOrInsertComputed(listTrustedCas(), (defaults) =>
    tls.createSecureContext({
      ca: [...new Set([...defaults, ...tls.getCACertificates('system')])],
    }),
  );
}
