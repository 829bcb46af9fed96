import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { CLUSTER_NAME, isManager, type TlsOptions } from '../../client/access/trust.ts';
import type { CertificateAuthority } from '../../model/access/credentials.ts';
import {
  type CertificateSubject,
  parseCertificateSubject,
} from '../../protocol/certificate-subject.ts';
import type { CertificateResponse } from '../../protocol/schemas/access.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { Random } from '../../shared/random.ts';
import { CERTIFICATE_TTL_MS, issueCertificate } from './certificates.ts';
import { isSecretDamaged, readSecret, writeSecret } from './secrets.ts';

/** The contents of the file `keys/ring`. */
export interface StoredKeyring {
  /**
   * The trusted certificate authorities (CAs), newest last. A manager that has just joined lacks
   * their private keys, so each `key` is empty.
   */
  readonly cas: readonly CertificateAuthority[];
  /** This manager's own certificate, PEM; null if it has none yet. */
  readonly own: {
    readonly key: string;
    readonly certificate: string;
    readonly chain: readonly string[];
  } | null;
  /** Serial numbers of self-issued certificates that are not in the audit log yet. */
  readonly unaudited?: readonly string[];
}

export interface KeyringOptions {
  readonly directory: string;
  /** Who this manager is, as its certificate must state it. */
  readonly holder: CertificateSubject;
  /** Names and addresses at which this manager is reached. */
  readonly hosts: readonly string[];
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Asks another manager to sign a certificate. Called if the CA's private key is not here. */
  readonly requestCertificate: (
    keyring: Keyring,
    publicKey: string,
  ) => Promise<CertificateResponse>;
}

const FILE = 'ring';
const RENEW_BEFORE_MS = CERTIFICATE_TTL_MS / 3;
/** Short, because a corrected clock can make the certificate invalid at any moment. */
const CHECK_INTERVAL_MS = 10_000;

export const writeKeyring = (directory: string, stored: StoredKeyring): void =>
  writeSecret(directory, FILE, stored);
export const isKeyringDamaged = (directory: string): boolean => isSecretDamaged(directory, FILE);
export const readKeyring = (directory: string): StoredKeyring | null =>
  readSecret<StoredKeyring>(directory, FILE);

/** This manager's certificate and the CAs that it trusts. Renews the certificate in time. */
export class Keyring {
  readonly #options: KeyringOptions;
  readonly #listeners: (() => void)[] = [];
  #stored: StoredKeyring;
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: KeyringOptions, stored: StoredKeyring) {
    this.#options = options;
    // The keys may be those of an earlier server on this disk, which peers would reject.
    const holder =
      stored.own === null
        ? null
        : parseCertificateSubject(new X509Certificate(stored.own.certificate).subjectAltName);
    this.#stored = holder?.name === options.holder.name ? stored : { cas: stored.cas, own: null };
  }

  get cas(): readonly CertificateAuthority[] {
    return this.#stored.cas;
  }

  /** TLS options for both servers and clients. */
  get tls(): { readonly ca: string[]; readonly cert: string; readonly key: string } {
    const { own, cas } = this.#stored;
    return {
      ca: cas.map(({ certificate }) => certificate),
      cert: [own?.certificate ?? '', ...(own?.chain ?? [])].join('\n'),
      key: own?.key ?? '',
    };
  }

  /** TLS options for calls to the API of another manager. */
  readonly trust = async (): Promise<TlsOptions> => ({
    ...this.tls,
    servername: CLUSTER_NAME,
    checkServerIdentity: isManager,
  });

  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  get hasCertificate(): boolean {
    return this.#stored.own !== null;
  }

  /** Resolves once there is a certificate. An expired one may be renewed in the background. */
  async start(): Promise<void> {
    const canSign = this.#signingCa !== null;
    if (this.#needsRenewal && (canSign || !this.hasCertificate)) await this.#renew();
    this.#scheduleCheck(this.#needsRenewal ? 0 : CHECK_INTERVAL_MS);
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  /** Adopts the CAs of the cluster's state, and renews the certificate if one is new. */
  async updateCas(cas: readonly CertificateAuthority[]): Promise<void> {
    if (cas.length === 0 || JSON.stringify(cas) === JSON.stringify(this.#stored.cas)) return;
    // Copied, because the state changes its list in place.
    this.#save({ ...this.#stored, cas: [...cas] });
    if (this.#needsRenewal) await this.#renew();
  }

  /** Calls `record` for each self-issued certificate not yet audited. Rejects if `record` does. */
  async audit(record: (serial: string) => Promise<unknown>): Promise<void> {
    for (const serial of this.#stored.unaudited ?? []) {
      await record(serial);
      if (this.#closed) return;
      this.#stored = {
        ...this.#stored,
        unaudited: this.#stored.unaudited?.filter((item) => item !== serial) ?? [],
      };
      writeKeyring(this.#options.directory, this.#stored);
    }
  }

  /** The newest CA, or null if its private key is not here. */
  get #signingCa(): CertificateAuthority | null {
    const newest = this.#stored.cas.at(-1);
    return newest === undefined || newest.key === '' ? null : newest;
  }

  get #needsRenewal(): boolean {
    const { own, cas } = this.#stored;
    if (own === null) return true;

    const certificate = new X509Certificate(own.certificate);
    const newest = cas.at(-1);
    const isSignedByNewest =
      newest !== undefined && certificate.verify(new X509Certificate(newest.certificate).publicKey);
    if (!isSignedByNewest) return true;
    if (!this.#options.hosts.every((host) => isValidFor(certificate, host))) return true;

    const nowMs = this.#options.clock.wallMs();
    const isNotYetValid = nowMs < Date.parse(certificate.validFrom);
    const expiresSoon = Date.parse(certificate.validTo) - nowMs < RENEW_BEFORE_MS;
    return isNotYetValid || expiresSoon;
  }

  async #renew(): Promise<void> {
    const { requestCertificate, logger } = this.#options;
    const pair = generateKeyPairSync('ec', {
      namedCurve: 'P-256',
      publicKeyEncoding: { type: 'spki', format: 'pem' },
      privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
    });

    const ca = this.#signingCa;
    if (ca !== null) {
      this.#issueOwnCertificate(ca, pair);
    } else {
      const { certificate, chain, cas } = await requestCertificate(this, pair.publicKey);
      this.#save({
        cas: cas.map(withoutKey),
        own: { key: pair.privateKey, certificate, chain },
      });
    }

    logger.log('info', 'the certificate of this manager was renewed', {
      until: new X509Certificate(this.#stored.own?.certificate ?? '').validTo,
    });
  }

  #issueOwnCertificate(
    ca: CertificateAuthority,
    { publicKey, privateKey }: { readonly publicKey: string; readonly privateKey: string },
  ): void {
    const { random, holder, hosts, clock } = this.#options;
    const nowMs = clock.wallMs();
    const certificate = issueCertificate(random, ca, { holder, publicKey, hosts, nowMs });
    const { serialNumber } = new X509Certificate(certificate);
    this.#save({
      ...this.#stored,
      unaudited: [...(this.#stored.unaudited ?? []), serialNumber],
      own: { key: privateKey, certificate, chain: buildChain(this.#stored.cas) },
    });
  }

  #save(stored: StoredKeyring): void {
    this.#stored = stored;
    writeKeyring(this.#options.directory, stored);
    for (const listener of this.#listeners) listener();
  }

  #scheduleCheck(ms: number): void {
    if (this.#closed) return;
    this.#timer = this.#options.clock.after(ms, () => {
      const renewed = this.#needsRenewal ? this.#renew() : Promise.resolve();
      renewed.then(
        () => this.#scheduleCheck(CHECK_INTERVAL_MS),
        (error: Error) => {
          this.#options.logger.log(
            'warn',
            `the certificate of this manager could not be renewed, and will be tried again: ${error.message}`,
          );
          this.#scheduleCheck(CHECK_INTERVAL_MS);
        },
      );
    });
  }
}

const withoutKey = (certificate: string): CertificateAuthority => ({
  certificate,
  key: '',
  crossSigned: null,
});

/** The cross-signed certificates of the CAs, for peers that know only an older one. */
export const buildChain = (cas: readonly CertificateAuthority[]): string[] =>
  cas.flatMap(({ crossSigned }) => crossSigned ?? []).reverse();

const isValidFor = (certificate: X509Certificate, host: string): boolean =>
  (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined;
