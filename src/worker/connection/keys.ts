import { createPublicKey, generateKeyPair, X509Certificate } from 'node:crypto';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import { promisify } from 'node:util';
import { createHttpCall } from '../../client/http-call.js';
import { CLUSTER_NAME, isManager, type TlsOptions, trustOf } from '../../client/trust.js';
import type { Clock, Timer } from '../../clock.js';
import type { WallTime } from '../../model/time.js';
import type { Unreachable } from '../../protocol/transport.js';
import { type ErrorCode, isLasting, QuorateError } from '../../protocol/errors.js';
import { parseToken } from '../../protocol/token.js';

/** The credentials of a worker. */
export interface Pass {
  readonly token: string | null;
  /** The node that the certificate is for. */
  readonly nodeId: string;
  /** The file for the certificate, or null to keep it in memory only. */
  readonly file: string | null;
}

interface Kept {
  readonly nodeId: string;
  readonly key: string;
  readonly certificate: string;
  readonly chain: readonly string[];
  /** The certificate authorities that the worker trusts, newest last. */
  readonly authorities: readonly string[];
}

/**
 * PERF: parsed once, because parsing keys and certificates costs milliseconds, also for a
 * connection that is refused.
 */
interface Parsed {
  readonly authorities: readonly string[];
  readonly tls: TlsOptions;
  /** All in milliseconds since 1970. */
  readonly validFromMs: number;
  readonly renewAtMs: WallTime;
  readonly expiresAtMs: WallTime;
}

const ASK_MS = 5000;
/** A certificate is renewed when less than a third of its lifetime is left. */
const LEFT_MIN = 1 / 3;
const LOOK_MS = 3_600_000;
/** While a clock is wrong, a new certificate is no better than the last. */
const MIN_RENEWAL_INTERVAL_MS = 10_000;

/**
 * The certificate of a worker. The worker gets the first one with its token, and renews it in time.
 * It checks the certificate when it opens a line, and every hour. The node's name belongs to the
 * worker's key, so the key stays the same until it is revoked, and a request whose response was
 * lost can be repeated.
 */
export class WorkerKeys {
  readonly #pass: Pass;
  readonly #clock: Clock;
  #kept: Parsed | null;
  #renewing: Promise<void> | null = null;
  /** The manager that was dialled last. */
  #address = '';
  #looking: Timer;
  /** PEM, or null until one is needed. */
  #privateKey: string | null;
  /** Why a manager rejected the current certificate, or null. */
  #rejection: ErrorCode | null = null;
  #renewedAtMs = Number.NEGATIVE_INFINITY;

  constructor(pass: Pass, clock: Clock) {
    this.#pass = pass;
    this.#clock = clock;
    this.#kept = pass.file === null ? null : read(pass.file, pass.nodeId);
    this.#privateKey = this.#kept?.tls.key ?? null;
    this.#looking = clock.after(LOOK_MS, () => this.#look());
  }

  close(): void {
    this.#looking.cancel();
  }

  #look(): void {
    this.#looking = this.#clock.after(LOOK_MS, () => this.#look());
    // After a failure the next check follows in an hour, or when a line is opened.
    this.#follow().catch(() => {});
  }

  /**
   * Returns the TLS options for the manager at this address. Rejects if the worker gets no
   * certificate.
   */
  async tls(address: string): Promise<TlsOptions> {
    // If the token names no authority, the managers have publicly trusted certificates, and the
    // worker authenticates with its token.
    if (!this.certified) return {};
    this.#address = address;
    if (this.#kept === null || this.#needsToken) await this.#renew(address);
    else if (this.#due(this.#kept)) {
      const renewed = this.#renew(address);
      // A certificate that is still valid can be used meanwhile.
      if (this.#hasWrongDates(this.#kept)) await renewed;
      else renewed.catch(() => {});
    }
    return (this.#kept as Parsed).tls;
  }

  /**
   * A manager rejected a connection with these options. If the certificate is the reason, the next
   * try replaces it.
   */
  refused(tls: TlsOptions, code: ErrorCode): void {
    if (tls !== this.#kept?.tls || !(isLasting(code) || code === 'certificateTime')) return;
    this.#rejection = code;
    if (code === 'certificateRevoked' && this.#privateKey === tls.key && this.#invited)
      this.#privateKey = null;
  }

  get #needsToken(): boolean {
    return this.#rejection !== null && isLasting(this.#rejection) && this.#invited;
  }

  #hasWrongDates({ validFromMs, expiresAtMs }: Parsed): boolean {
    const nowMs = this.#clock.wallMs();
    return nowMs < validFromMs || nowMs >= expiresAtMs || this.#rejection === 'certificateTime';
  }

  /**
   * Whether the worker has a certificate or can get one. Then it does not send its token with each
   * connection.
   */
  get certified(): boolean {
    return this.#kept !== null || this.#invited;
  }

  /**
   * Renews the certificate if the cluster has new authorities. A worker that trusts only a removed
   * authority could not connect any more.
   */
  async #follow(): Promise<void> {
    const kept = this.#kept;
    const address = this.#address;
    if (kept === null) return;
    const call = createHttpCall({ clock: this.#clock, trust: async () => kept.tls });
    try {
      const result = await call.call(
        address,
        'getAuthority',
        { params: {}, query: {}, body: null },
        { timeoutMs: ASK_MS },
      );
      if (
        result.kind === 'ok' &&
        (this.#due(kept) || result.answer.certificates.join() !== kept.authorities.join())
      )
        await this.#renew(address);
    } finally {
      await call.close();
    }
  }

  get #invited(): boolean {
    return this.#pass.token !== null && parseToken(this.#pass.token)?.authority != null;
  }

  #due(kept: Parsed): boolean {
    if (this.#clock.nowMs() < this.#renewedAtMs + MIN_RENEWAL_INTERVAL_MS) return false;
    return this.#clock.wallMs() > kept.renewAtMs || this.#hasWrongDates(kept);
  }

  #renew(address: string): Promise<void> {
    this.#renewing ??= this.#certify(address).finally(() => {
      this.#renewing = null;
    });
    return this.#renewing;
  }

  /**
   * Gets a new certificate with the current one, or with the token if there is none or it was
   * rejected.
   */
  async #certify(address: string): Promise<void> {
    const { token, nodeId, file } = this.#pass;
    const kept = this.#needsToken ? null : this.#kept;
    this.#privateKey ??= (
      await promisify(generateKeyPair)('ec', { namedCurve: 'P-256' })
    ).privateKey.export({ type: 'pkcs8', format: 'pem' }) as string;
    const key = this.#privateKey;
    const publicKey = createPublicKey(key).export({ type: 'spki', format: 'pem' }) as string;
    const call = createHttpCall({
      clock: this.#clock,
      ...(kept === null
        ? { trust: trustOf(token ?? undefined), ...(token === null ? {} : { token }) }
        : { trust: async () => kept.tls }),
    });
    try {
      const result = await call.call(
        address,
        'certify',
        { params: {}, query: {}, body: { kind: 'worker', name: nodeId, publicKey } },
        { timeoutMs: ASK_MS },
      );
      if (result.kind !== 'ok') {
        const refusal = result.kind === 'refused' ? result.problem : result.lasting;
        if (refusal === undefined) throw new Error((result as Unreachable).reason);
        if (kept !== null) this.refused(kept.tls, refusal.code);
        // The token may have expired long ago, while other managers still accept the certificate.
        else if (isLasting(refusal.code) && this.#rejection !== 'certificateRevoked')
          this.#rejection = null;
        throw new QuorateError(refusal.code, refusal.detail, refusal.retryAfterMs ?? null);
      }
      const { certificate, chain, authorities } = result.answer;
      const issued = { nodeId, key, certificate, chain, authorities };
      this.#kept = parse(issued);
      this.#privateKey = key;
      this.#rejection = null;
      this.#renewedAtMs = this.#clock.nowMs();
      if (file !== null) write(file, issued);
    } finally {
      await call.close();
    }
  }
}

/** Throws if the key or the certificate is damaged. */
function parse({ key, certificate, chain, authorities }: Kept): Parsed {
  const pem = { ca: [...authorities], cert: [certificate, ...chain].join('\n'), key };
  const { validFrom, validTo } = new X509Certificate(certificate);
  const expiresAtMs = Date.parse(validTo);
  return {
    authorities,
    tls: {
      ...pem,
      secureContext: createSecureContext(pem),
      servername: CLUSTER_NAME,
      checkServerIdentity: isManager,
    },
    renewAtMs: expiresAtMs - (expiresAtMs - Date.parse(validFrom)) * LEFT_MIN,
    validFromMs: Date.parse(validFrom),
    expiresAtMs,
  };
}

/** Returns null if the file is missing, damaged, or for another node. */
function read(file: string, nodeId: string): Parsed | null {
  try {
    const kept = JSON.parse(readFileSync(file, 'utf8')) as Kept;
    return kept.nodeId === nodeId ? parse(kept) : null;
  } catch {
    return null;
  }
}

function write(file: string, kept: Kept): void {
  writeFileSync(`${file}.new`, `${JSON.stringify(kept)}\n`, { mode: 0o600 });
  renameSync(`${file}.new`, file);
}
