import { chmodSync } from 'node:fs';
import { SALVAGE_ADVICE } from '../../../storage/record.js';
import { computeFingerprint } from '../../client/fetch-ca.js';
import { createHttpTransport } from '../../client/http-call.js';
import { createTrust } from '../../client/trust.js';
import type { WallTime } from '../../model/time.js';
import { isPermanent, type Problem, QuorateError } from '../../protocol/errors.js';
import { parseToken } from '../../protocol/token.js';
import type { Unreachable } from '../../protocol/transport.js';
import { atNextPeriod, type Clock, sleep, type Timer } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import type { Random } from '../../shared/random.js';
import { createCa } from '../keys/certificates.js';
import { isKeyringDamaged, Keyring, readKeyring, writeKeyring } from '../keys/keyring.js';
import type { Replica } from '../replica/replica.js';
import { ConfigError, type ManagerConfig } from '../shared/config.js';

const REQUEST_TIMEOUT_MS = 5000;
const RETRY_MS = 1000;
const SYNC_MS = 500;

/** Creates a new cluster's CA. Returns its fingerprint, which the cluster's tokens contain. */
export function createInitialCa(
  random: Random,
  directory: string,
  clusterId: string,
  nowMs: WallTime,
): string {
  const ca = createCa(random, clusterId, nowMs, null);
  writeKeyring(directory, { cas: [ca], own: null });
  return computeFingerprint(ca.certificate);
}

export interface KeyringSource {
  /** Returns the token for the first certificate. Not called later, when its file may be gone. */
  readonly token: () => string | undefined;
  /** Proves that this disk has joined as its server. Undefined after the first start. */
  readonly joinSecret: () => string | undefined;
  /** API addresses of the other managers. */
  readonly addresses: () => readonly string[];
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly stop: Promise<unknown>;
}

/**
 * Returns the stored keyring, or null if there is none but the token can obtain a certificate.
 * Throws ConfigError if there is neither a keyring nor such a token.
 */
export function requireKeyring(
  directory: string,
  token: KeyringSource['token'],
): ReturnType<typeof readKeyring> {
  const stored = readKeyring(directory);
  if (stored === null && parseToken(token() ?? '')?.caFingerprint == null)
    throw new ConfigError(
      isKeyringDamaged(directory) ? formatKeysDamaged(directory) : formatKeysMissing(directory),
    );
  return stored;
}

/** A certificate request has at most 16 hosts, and the manager's own addresses take six. */
const MAX_ALIASES = 10;
const HOST_NAME = /^[a-z0-9-]+(\.[a-z0-9-]+)*$/i;

/**
 * Returns null without TLS. If this manager cannot sign its own certificate, it waits until another
 * manager signs the certificate.
 */
export async function openKeyring(
  config: ManagerConfig,
  { token, joinSecret, addresses, clock, random, logger, stop }: KeyringSource,
): Promise<Keyring | null> {
  if (config.tls !== true) return null;

  const { directory, clusterId, serverId, listen, at } = config;
  // The log, the state and the snapshots contain the CA's private key.
  chmodSync(directory, 0o700);
  const stored = requireKeyring(directory, token);

  const aliases = (config.allowHosts ?? [])
    .filter((host) => HOST_NAME.test(host))
    .slice(0, MAX_ALIASES);
  const hosts = [
    ...new Set([
      listen.api.host,
      listen.peer.host,
      new URL(at.api).hostname,
      at.peer.replace(/:\d+$/, ''),
      'localhost',
      '127.0.0.1',
      ...aliases,
    ]),
  ]
    .map((host) => host.replace(/^\[|\]$/g, ''))
    .filter((host) => host !== '0.0.0.0' && host !== '::');

  let stopped = false;
  void stop.then(() => {
    stopped = true;
  });

  const options = {
    directory,
    holder: { clusterId, kind: 'manager', name: String(serverId), token: '' },
    hosts,
    clock,
    random,
    logger,
  } as const;
  const keyring = new Keyring(
    {
      ...options,
      requestCertificate: async (local, publicKey) => {
        const joinToken = local.hasCertificate ? undefined : token();
        const secret = local.hasCertificate ? undefined : joinSecret();
        const transport = createHttpTransport({
          clock,
          trust: local.hasCertificate ? local.trust : createTrust(joinToken),
          ...(joinToken === undefined ? {} : { token: joinToken }),
        });

        try {
          for (;;) {
            let reason = 'no other manager is known';
            let permanentError: Problem | null = null;
            for (const address of addresses()) {
              const body = {
                kind: 'manager',
                name: String(serverId),
                publicKey,
                hosts,
                ...(secret === undefined ? {} : { joinSecret: secret }),
              } as const;
              const result = await transport.call(
                address,
                'issueCertificate',
                { params: {}, query: {}, body },
                { timeoutMs: REQUEST_TIMEOUT_MS },
              );
              if (result.kind === 'ok') return result.response;

              const rejection = result.kind === 'rejected' ? result.problem : result.permanent;
              if (rejection !== undefined && isPermanent(rejection.code))
                permanentError = rejection;
              reason = `${address}: ${rejection?.detail ?? (result as Unreachable).reason}`;
            }

            if (permanentError !== null)
              throw new QuorateError(permanentError.code, permanentError.detail);
            if (stopped || local.hasCertificate) throw new Error(reason);
            logger.log('info', `no manager has signed this manager's certificate yet: ${reason}`);
            await sleep(clock, RETRY_MS);
          }
        } finally {
          await transport.close();
        }
      },
    },
    stored ?? { cas: [], own: null },
  );

  await keyring.start();
  return keyring;
}

const formatKeysDamaged = (directory: string): string =>
  `the keys in ${directory} are unreadable. Let the manager join again (\`quorate join ADDRESS --rejoin\`) or, if it is the only one, ${SALVAGE_ADVICE}`;

const formatKeysMissing = (directory: string): string =>
  `this manager listens beyond this machine, which requires TLS, but ${directory} holds no keys for it. Bootstrap a cluster with \`quorate init\`, or join one with a ` +
  'token of the role manager (--token-file). In a network that you trust, give --insecure instead';

export interface KeyringSyncOptions {
  readonly replica: Replica;
  /** Writes a certificate of this manager to the audit log. */
  readonly record: (serial: string) => Promise<unknown>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Keeps the CAs in the state and in the keyring in sync, and records this manager's certificates in
 * the audit log. Returns a function that stops this.
 */
export function syncCas(
  keyring: Keyring,
  { replica, record, clock, logger }: KeyringSyncOptions,
): () => void {
  let timer: Timer | null = null;
  let closed = false;

  const sync = async (): Promise<void> => {
    const { cas } = replica.state.access;
    const [first] = keyring.cas;
    if (cas.length > 0) await keyring.updateCas(cas);
    else if (replica.leadership !== null && first !== undefined && first.key !== '')
      await replica.propose([{ type: 'addCa', ca: first, after: null }], 4096);

    // This fails during every election, and the next pass tries again.
    await keyring
      .audit(record)
      .catch((error: Error) =>
        logger.log('debug', `a certificate is not in the audit log yet: ${error.message}`),
      );
  };

  const next = (): void => {
    if (closed) return;
    timer = atNextPeriod(clock, SYNC_MS, () => {
      sync()
        .catch((error: Error) =>
          logger.log(
            'warn',
            `the cluster's CAs could not be synced, and will be retried: ${error.message}`,
          ),
        )
        .finally(next);
    });
  };

  next();
  return () => {
    closed = true;
    timer?.cancel();
  };
}
