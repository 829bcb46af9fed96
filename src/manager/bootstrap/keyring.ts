/**
 * Gives a starting manager its *keyring*, which holds its TLS certificate and the cluster's
 * certificate authorities (CAs). The manager that creates the cluster creates the first CA, and
 * signs its own certificate. A manager that joins has no CA yet, so it asks another manager to
 * sign. Once a manager runs, `syncCas` copies the CAs from the replicated state into its keyring.
 */

import { chmodSync } from 'node:fs';
import { SALVAGE_ADVICE } from '../../../storage/record.ts';
import { computeFingerprint } from '../../client/access/fetch-ca.ts';
import { createTrust } from '../../client/access/trust.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import type { WallTime } from '../../model/time.ts';
import { isPermanent, type Problem, QuorateError } from '../../protocol/errors.ts';
import type { CertificateBody } from '../../protocol/schemas/access.ts';
import { parseToken } from '../../protocol/token.ts';
import type { Unreachable } from '../../protocol/transport.ts';
import { atNextPeriod, type Clock, sleep, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { Random } from '../../shared/random.ts';
import { createCa } from '../keys/certificates.ts';
import {
  isKeyringDamaged,
  Keyring,
  type KeyringOptions,
  readKeyring,
  writeKeyring,
} from '../keys/keyring.ts';
import type { Replica } from '../replica/replica.ts';
import { ConfigError, type ManagerConfig } from '../shared/config.ts';

const REQUEST_TIMEOUT_MS = 5000;
const RETRY_MS = 1000;
const SYNC_MS = 500;
const ADD_CA_COMMAND_BYTES = 4096;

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
  /** When this promise resolves, the manager stops waiting for its first certificate. */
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
  if (stored !== null) return stored;

  const hasTokenWithCa = parseToken(token() ?? '')?.caFingerprint != null;
  if (hasTokenWithCa) return null;
  throw new ConfigError(
    isKeyringDamaged(directory) ? formatKeysDamaged(directory) : formatKeysMissing(directory),
  );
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
  source: KeyringSource,
): Promise<Keyring | null> {
  if (config.tls !== true) return null;

  const { directory, clusterId, serverId } = config;
  const { token, clock, random, logger, stop } = source;
  // The log, the state and the snapshots contain the CA's private key.
  chmodSync(directory, 0o700);
  const stored = requireKeyring(directory, token);

  const name = String(serverId);
  const hosts = listCertificateHosts(config);

  let isStopped = false;
  void stop.then(() => {
    isStopped = true;
  });

  const options: KeyringOptions = {
    directory,
    holder: { clusterId, kind: 'manager', name, token: '' },
    hosts,
    clock,
    random,
    logger,
    requestCertificate: (requester, publicKey) =>
      requestCertificate(
        requester,
        { kind: 'manager', name, publicKey, hosts },
        source,
        () => isStopped,
      ),
  };
  const keyring = new Keyring(options, stored ?? { cas: [], own: null });
  await keyring.start();
  return keyring;
}

/** The names and IP addresses for which this manager's certificate must be valid. */
function listCertificateHosts({ listen, at, allowHosts = [] }: ManagerConfig): string[] {
  const aliases = allowHosts.filter((host) => HOST_NAME.test(host)).slice(0, MAX_ALIASES);
  const hosts = new Set([
    listen.api.host,
    listen.peer.host,
    new URL(at.api).hostname,
    at.peer.replace(/:\d+$/, ''),
    'localhost',
    '127.0.0.1',
    ...aliases,
  ]);

  // URLs put IPv6 addresses in brackets, but certificates do not. Wildcard addresses name no host.
  const withoutBrackets = [...hosts].map((host) => host.replace(/^\[|\]$/g, ''));
  return withoutBrackets.filter((host) => host !== '0.0.0.0' && host !== '::');
}

/**
 * Has another manager sign a certificate. For its first certificate, this manager identifies itself
 * by its join token, and keeps trying. For a renewal, it shows its old certificate and tries each
 * manager only once, because the keyring will ask again later.
 */
async function requestCertificate(
  keyring: Keyring,
  request: CertificateBody,
  { token, joinSecret, addresses, clock, logger }: KeyringSource,
  isStopped: () => boolean,
) {
  const { transport, body } = keyring.hasCertificate
    ? { transport: createHttpTransport({ clock, trust: keyring.trust }), body: request }
    : prepareFirstRequest(request, { token, joinSecret, clock });

  try {
    for (;;) {
      const answer = await askManagers(transport, addresses(), body);
      if (answer.isSigned) return answer.response;

      const { reason } = answer;
      if (isStopped() || keyring.hasCertificate) throw new Error(reason);
      logger.log('info', `no manager has signed this manager's certificate yet: ${reason}`);
      await sleep(clock, RETRY_MS);
    }
  } finally {
    await transport.close();
  }
}

function prepareFirstRequest(
  request: CertificateBody,
  source: Pick<KeyringSource, 'token' | 'joinSecret' | 'clock'>,
) {
  const token = source.token();
  const joinSecret = source.joinSecret();
  const transport = createHttpTransport({
    clock: source.clock,
    trust: createTrust(token),
    ...(token !== undefined && { token }),
  });
  return { transport, body: joinSecret === undefined ? request : { ...request, joinSecret } };
}

/**
 * Asks one manager after another, until one signs. Throws a QuorateError if none does, and any of
 * them has refused permanently.
 */
async function askManagers(
  transport: ReturnType<typeof createHttpTransport>,
  addresses: readonly string[],
  body: CertificateBody,
) {
  let reason = 'no other manager is known';
  let permanentError: Problem | null = null;

  for (const address of addresses) {
    const result = await transport.call(
      address,
      'issueCertificate',
      { params: {}, query: {}, body },
      { timeoutMs: REQUEST_TIMEOUT_MS },
    );
    if (result.kind === 'ok') return { isSigned: true, response: result.response } as const;

    const rejection = result.kind === 'rejected' ? result.problem : result.permanent;
    if (rejection !== undefined && isPermanent(rejection.code)) permanentError = rejection;
    reason = `${address}: ${rejection?.detail ?? (result as Unreachable).reason}`;
  }

  if (permanentError !== null) throw new QuorateError(permanentError.code, permanentError.detail);
  return { isSigned: false, reason } as const;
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
    const [initialCa] = keyring.cas;
    const hasPrivateKey = initialCa !== undefined && initialCa.key !== '';
    if (cas.length > 0) {
      await keyring.updateCas(cas);
    } else if (hasPrivateKey && replica.leadership !== null) {
      // The cluster is new, and its CA exists only on this disk so far.
      await replica.propose([{ type: 'addCa', ca: initialCa, after: null }], ADD_CA_COMMAND_BYTES);
    }

    // This fails during every election, and the next pass tries again.
    await keyring
      .audit(record)
      .catch((error: Error) =>
        logger.log('debug', `a certificate is not in the audit log yet: ${error.message}`),
      );
  };

  const scheduleSync = (): void => {
    if (closed) return;
    timer = atNextPeriod(clock, SYNC_MS, () => {
      sync()
        .catch((error: Error) =>
          logger.log(
            'warn',
            `the cluster's CAs could not be synced, and will be retried: ${error.message}`,
          ),
        )
        .finally(scheduleSync);
    });
  };

  scheduleSync();
  return () => {
    closed = true;
    timer?.cancel();
  };
}
