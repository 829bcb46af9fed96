import { createPublicKey, generateKeyPair, sign, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import { promisify } from 'node:util';
import { replaceFileSync } from '../../../storage/files.ts';
import { clusterDigest } from '../../client/access/fetch-ca.ts';
import {
  CLUSTER_NAME,
  createTrust,
  isManager,
  type TlsOptions,
} from '../../client/access/trust.ts';
import {
  createHttpTransport,
  type HttpTransportOptions,
} from '../../client/transport/http-call.ts';
import type { WallTime } from '../../model/time.ts';
import { parseCertificateSubject } from '../../protocol/certificate-subject.ts';
import { type ErrorCode, fromProblem, isPermanent, QuorateError } from '../../protocol/errors.ts';
import type { RequestInput } from '../../protocol/http.ts';
import type { CertificateBody } from '../../protocol/schemas/access.ts';
import { parseToken, pinsCa } from '../../protocol/token.ts';
import type { RequestResult, Unreachable } from '../../protocol/transport.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { describeRefusal, isRefusal, type Warn } from './token-rotation.ts';

/** The credentials of a worker. */
export interface WorkerCredentials {
  readonly token: string | null;
  /** The node that the certificate is for. */
  readonly nodeId: string;
  /** The file for the certificate, or null to keep it in memory only. */
  readonly file: string | null;
}

interface StoredKeys {
  readonly nodeId: string;
  readonly key: string;
  readonly certificate: string;
  readonly chain: readonly string[];
  /** The CAs that the worker trusts, newest last. */
  readonly cas: readonly string[];
}

/** PERF: cached, because parsing costs milliseconds for each connection attempt. */
interface ParsedKeys {
  readonly cas: readonly string[];
  readonly tls: TlsOptions;
  /** The id of the join token that has obtained the certificate. */
  readonly tokenId: string | undefined;
  /** All in milliseconds since 1970. */
  readonly validAt: number;
  readonly renewAt: WallTime;
  readonly expiresAt: WallTime;
}

const REQUEST_TIMEOUT_MS = 5000;
/** A certificate is renewed when less than a third of its lifetime is left. */
const RENEWAL_FRACTION = 1 / 3;
const CHECK_INTERVAL_MS = 3_600_000;
/** Limits renewals, because while a clock is wrong every new certificate looks invalid too. */
const MIN_RENEWAL_INTERVAL_MS = 10_000;

/**
 * The certificate of a worker. The worker gets the first one with its token, and renews it in time.
 * It checks the certificate when it opens a connection, and every hour. The node's name belongs to
 * the worker's key, so the key stays the same until it is revoked or the worker gets a new token
 * (token-rotation.ts), and a request whose response was lost can be repeated.
 */
export class WorkerKeys {
  #credentials: WorkerCredentials;
  readonly #clock: Clock;
  #current: ParsedKeys | null;
  #renewing: Promise<void> | null = null;
  /** The manager that was dialled last. */
  #address = '';
  #checkTimer: Timer;
  /** The private key as PEM, or null if the next certificate request must generate a new key. */
  #privateKey: string | null;
  /** Why a manager rejected the current certificate, or null. */
  #rejection: ErrorCode | null = null;
  #renewedAt = Number.NEGATIVE_INFINITY;
  /** The key for the certificate of a new token. It stays the same if that request is repeated. */
  #nextKey: string | null = null;
  /** The new token to which the cluster has refused to move the node, or null. */
  #refusedToken: string | null = null;
  readonly #warn: Warn;

  constructor(credentials: WorkerCredentials, clock: Clock, warn: Warn = () => {}) {
    this.#credentials = credentials;
    this.#clock = clock;
    this.#warn = warn;
    this.#current = credentials.file === null ? null : read(credentials.file, credentials);
    this.#privateKey = this.#current?.tls.key ?? null;
    this.#checkTimer = clock.after(CHECK_INTERVAL_MS, () => this.#check());
  }

  get token(): string | null {
    return this.#credentials.token;
  }

  setToken(token: string): void {
    this.#credentials = { ...this.#credentials, token };
  }

  close(): void {
    this.#checkTimer.cancel();
  }

  #check(): void {
    this.#checkTimer = this.#clock.after(CHECK_INTERVAL_MS, () => this.#check());
    // After a failure the next check follows in an hour, or when a connection is opened.
    this.#renewIfOutdated().catch(() => {});
  }

  /** Returns the TLS options for this manager. Rejects if no certificate can be obtained. */
  async tls(address: string): Promise<TlsOptions> {
    // If the token names no CA, the managers have publicly trusted certificates, and the
    // worker authenticates with its token.
    if (!this.usesCertificate) return {};
    this.#address = address;
    if (this.#hasNewToken) await this.#runAlone(() => this.#rotateToken(address));

    if (this.#current === null || this.#needsToken) {
      await this.#renew(address);
    } else if (this.#isRenewalDue(this.#current)) {
      const renewed = this.#renew(address);
      // A certificate that is still valid can be used meanwhile.
      if (this.#hasWrongDates(this.#current)) await renewed;
      else renewed.catch(() => {});
    }
    return (this.#current as ParsedKeys).tls;
  }

  /** Records a rejected connection. If the certificate was the cause, the retry replaces it. */
  onRejected(tls: TlsOptions, code: ErrorCode): void {
    const usedCurrentCertificate = tls === this.#current?.tls;
    const isCertificateAtFault = isPermanent(code) || isDateError(code);
    if (!usedCurrentCertificate || !isCertificateAtFault) return;

    this.#rejection = code;
    const isKeyRevoked = code === 'certificateRevoked' && this.#privateKey === tls.key;
    if (isKeyRevoked && this.#hasJoinToken) this.#privateKey = null;
  }

  /** Whether the certificate was rejected for good, so that only the token can obtain another. */
  get #needsToken(): boolean {
    return this.#rejection !== null && isPermanent(this.#rejection) && this.#hasJoinToken;
  }

  get #hasNewToken(): boolean {
    const { token } = this.#credentials;
    if (this.#current === null || !this.#hasJoinToken || this.#needsToken) return false;
    return token !== this.#refusedToken && parseToken(token ?? '')?.id !== this.#current.tokenId;
  }

  #hasWrongDates({ validAt, expiresAt }: ParsedKeys): boolean {
    const nowMs = this.#clock.wallMs();
    const isOutOfDate = nowMs < validAt || nowMs >= expiresAt;
    return isOutOfDate || isDateError(this.#rejection);
  }

  /** Whether the worker authenticates with a certificate instead of its token. */
  get usesCertificate(): boolean {
    return this.#current !== null || this.#hasJoinToken;
  }

  /**
   * Renews the certificate if it is due, or if the cluster's CAs have changed. A worker that missed
   * a CA rotation would be locked out once the old CA is removed.
   */
  async #renewIfOutdated(): Promise<void> {
    const current = this.#current;
    const address = this.#address;
    if (current === null) return;
    const result = await this.#call(address, 'getCa', null, { trust: async () => current.tls });
    if (result.kind !== 'ok') return;

    const haveCasChanged = result.response.certificates.join() !== current.cas.join();
    if (this.#isRenewalDue(current) || haveCasChanged) await this.#renew(address);
  }

  /** A token can obtain a certificate only if it names the cluster's CA. */
  get #hasJoinToken(): boolean {
    return pinsCa(this.#credentials.token);
  }

  #isRenewalDue(current: ParsedKeys): boolean {
    if (this.#clock.nowMs() < this.#renewedAt + MIN_RENEWAL_INTERVAL_MS) return false;
    return this.#clock.wallMs() > current.renewAt || this.#hasWrongDates(current);
  }

  #renew(address: string): Promise<void> {
    return this.#runAlone(() => this.#requestCertificate(address));
  }

  /** The connections to all managers share one request for a certificate. */
  #runAlone(request: () => Promise<void>): Promise<void> {
    this.#renewing ??= request().finally(() => {
      this.#renewing = null;
    });
    return this.#renewing;
  }

  /** Authenticates with the current certificate, or the token if that is missing or rejected. */
  async #requestCertificate(address: string): Promise<void> {
    const current = this.#current;
    const usesToken = current === null || this.#needsToken;
    this.#privateKey ??= await generateKey();

    const credentials = usesToken ? this.#withToken() : { trust: async () => current.tls };
    try {
      await this.#obtainCertificate(address, this.#privateKey, credentials);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (usesToken) this.#onTokenRejected(error.code);
      else this.onRejected(current.tls, error.code);
      throw error;
    }
  }

  async #rotateToken(address: string): Promise<void> {
    const { token } = this.#credentials;
    const previousKey = (this.#current as ParsedKeys).tls.key as string;
    this.#nextKey ??= await generateKey();

    const signature = sign('sha256', Buffer.from(toPublicKey(this.#nextKey)), previousKey);
    const previous = {
      publicKey: toPublicKey(previousKey),
      signature: signature.toString('base64'),
    };
    try {
      await this.#obtainCertificate(address, this.#nextKey, this.#withToken(), { previous });
      this.#nextKey = null;
    } catch (error) {
      if (!isRefusal(error)) throw error;
      this.#refusedToken = token;
      this.#warn(describeRefusal(error));
    }
  }

  #withToken(): HttpTransportOptions {
    const { token } = this.#credentials;
    return { trust: createTrust(token ?? undefined), ...(token !== null && { token }) };
  }

  /** Gets a certificate for `key`, and stores both. Rejects with a QuorateError if it is refused. */
  async #obtainCertificate(
    address: string,
    key: string,
    credentials: HttpTransportOptions,
    proof: Pick<CertificateBody, 'previous'> = {},
  ): Promise<void> {
    const { nodeId, file } = this.#credentials;
    const body = { kind: 'worker', name: nodeId, publicKey: toPublicKey(key), ...proof } as const;
    const result = await this.#call(address, 'issueCertificate', body, credentials);

    if (result.kind !== 'ok') {
      const rejection = result.kind === 'rejected' ? result.problem : result.permanent;
      if (rejection === undefined) throw new Error((result as Unreachable).reason);
      throw fromProblem(rejection);
    }

    const { certificate, chain, cas } = result.response;
    const issued = { nodeId, key, certificate, chain, cas };
    this.#current = parse(issued);
    // `onRejected` may have dropped the key during the request.
    this.#privateKey = key;
    this.#rejection = null;
    this.#renewedAt = this.#clock.nowMs();
    if (file !== null) write(file, issued);
  }

  /**
   * The token may have expired long ago, so go back to the certificate, which other managers may
   * still accept.
   */
  #onTokenRejected(code: ErrorCode): void {
    if (isPermanent(code) && this.#rejection !== 'certificateRevoked') this.#rejection = null;
  }

  /** Makes one call, on a connection of its own. */
  #call<Name extends 'getCa' | 'issueCertificate'>(
    address: string,
    route: Name,
    body: RequestInput<Name>['body'],
    credentials: HttpTransportOptions,
  ): Promise<RequestResult<Name>> {
    const transport = createHttpTransport({ clock: this.#clock, ...credentials });
    const input = { params: {}, query: {}, body } as RequestInput<Name>;
    return transport
      .call(address, route, input, { timeoutMs: REQUEST_TIMEOUT_MS })
      .finally(() => transport.close());
  }
}

async function generateKey(): Promise<string> {
  const { privateKey } = await promisify(generateKeyPair)('ec', { namedCurve: 'P-256' });
  return privateKey.export({ type: 'pkcs8', format: 'pem' }) as string;
}

const toPublicKey = (key: string): string =>
  createPublicKey(key).export({ type: 'spki', format: 'pem' }) as string;

const isDateError = (code: ErrorCode | null): boolean =>
  code === 'certificateExpired' || code === 'certificateNotYetValid';

/** Throws if the key or the certificate is damaged. */
function parse({ key, certificate, chain, cas }: StoredKeys): ParsedKeys {
  const pem = { ca: [...cas], cert: [certificate, ...chain].join('\n'), key };
  const { validFrom, validTo, subjectAltName } = new X509Certificate(certificate);
  const expiresAt = Date.parse(validTo);
  return {
    cas,
    tls: {
      ...pem,
      secureContext: createSecureContext(pem),
      servername: CLUSTER_NAME,
      checkServerIdentity: isManager,
    },
    tokenId: parseCertificateSubject(subjectAltName)?.token,
    renewAt: expiresAt - (expiresAt - Date.parse(validFrom)) * RENEWAL_FRACTION,
    validAt: Date.parse(validFrom),
    expiresAt,
  };
}

/**
 * Reads the stored keys. Returns null if the file is missing, damaged or for another node. Keys of
 * a different cluster than the token names are ignored too, because the CA of that old cluster may
 * have been stolen.
 */
function read(file: string, { nodeId, token }: WorkerCredentials): ParsedKeys | null {
  try {
    const current = JSON.parse(readFileSync(file, 'utf8')) as StoredKeys;
    const subject = parseCertificateSubject(
      new X509Certificate(current.certificate).subjectAltName,
    );
    const cluster = parseToken(token ?? '')?.cluster;
    if (cluster !== undefined && cluster !== clusterDigest(subject?.clusterId ?? '')) return null;
    return current.nodeId === nodeId ? parse(current) : null;
  } catch {
    return null;
  }
}

function write(file: string, current: StoredKeys): void {
  replaceFileSync(file, `${JSON.stringify(current)}\n`, 0o600);
}
