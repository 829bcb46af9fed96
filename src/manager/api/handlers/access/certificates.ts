/**
 * The routes of the cluster's certificate authority (CA), which issues certificates to workers and
 * managers. After a rotation there are several CAs: all are trusted, and the newest signs.
 *
 * A caller authenticates with a token, or with a certificate. In the latter case, `caller.boundTo`
 * is the node id or server id in that certificate. It is null for a token.
 */

import { verify, X509Certificate } from 'node:crypto';
import { computeFingerprint } from '../../../../client/access/fetch-ca.ts';
import type { CertificateAuthority } from '../../../../model/access/credentials.ts';
import { type FieldPath, fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { CertificateBody } from '../../../../protocol/schemas/access.ts';
import {
  createCa,
  issueCertificate,
  keyFingerprint,
  parsePublicKey,
} from '../../../keys/certificates.ts';
import { buildChain } from '../../../keys/keyring.ts';
import { isPublicKey } from '../../../keys/recovery-key.ts';
import { deriveJoinKey } from '../../../keys/token.ts';
import { parseAddressBook } from '../../../membership/address-book.ts';
import { OnePerPass } from '../../../overload/burst-throttle.ts';
import type { Replica } from '../../../replica/replica.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { type Caller, permissionDenied } from '../../../shared/roles.ts';
import { getTrustedCas } from '../../access/client-certificate.ts';
import { toNodeKey } from '../../access/node-token.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeForRevision, proposeOrThrow } from '../propose.ts';
import { identifyCall } from '../repeated-calls.ts';
import { listOldCaUsers } from './ca-users.ts';
import { requireWorkerClaim } from './worker-claim.ts';

/** Signing takes milliseconds, so callers in a longer queue would time out. */
const MAX_WAITING = 100;

export function certificateHandlers({
  replica,
  storeBackups,
  config,
  clock,
  random,
  ring: keyring,
}: HandlersOptions) {
  // Only one certificate is signed per pass of the event loop, so that Raft is not delayed.
  const signing = new OnePerPass(clock);
  const cas = (): readonly CertificateAuthority[] => replica.state.access.cas;
  const toResponse = (all: readonly CertificateAuthority[]): { certificates: string[] } => ({
    certificates: all.map(({ certificate }) => certificate),
  });
  const requireNewestCa = (): CertificateAuthority => {
    const ca = cas().at(-1);
    if (ca === undefined)
      throw new QuorateError(
        'invalidRequest',
        'this cluster has no CA, because it was not bootstrapped with quorate init',
      );
    return ca;
  };

  return implement({
    getCa: async () => toResponse(getTrustedCas(replica, keyring)),

    issueCertificate: async ({ body }, { caller = null }) => {
      if (caller === null)
        throw new QuorateError(
          'invalidRequest',
          'this manager requires no tokens, so it issues no certificates',
        );
      requireOwnIdentity(caller, body);

      if (signing.waiting >= MAX_WAITING)
        throw tooManyCalls(`${MAX_WAITING} certificates are waiting to be signed: try again later`);
      await signing.wait();
      if (!replica.leadershipConfirmed) await replica.read();

      const { kind, name, publicKey, hosts = [] } = body;
      const key = requireKeyFingerprint(publicKey, ['publicKey']);
      if (kind === 'manager') requireMember(replica, caller, body);
      // A new cluster commits its CA shortly after its first token.
      if (cas().length === 0 && keyring != null)
        throw new QuorateError(
          'noLeader',
          'this cluster is new, and can issue certificates in a moment',
          200,
        );

      const ca = requireNewestCa();
      const keys = { key, previousKey: requirePreviousKey(body) };
      const worker = kind === 'worker' ? requireWorkerClaim(replica, caller, name, keys) : null;
      const holder = { clusterId: config.clusterId, kind, name, token: worker?.tokenId ?? '' };
      const certificate = issueCertificate(random, ca, {
        holder,
        publicKey,
        hosts: kind === 'manager' ? hosts : [],
        nowMs: clock.wallMs(),
      });

      // The certificate leaves this manager only after it is committed to the audit log.
      const id = `${kind}/${name}/${new X509Certificate(certificate).serialNumber}`;
      await proposeOrThrow(
        replica,
        { type: 'issueCertificate', id, ...(worker === null ? {} : { worker }) },
        caller,
      );
      const all = cas();
      return { certificate, chain: buildChain(all), cas: toResponse(all).certificates };
    },

    // Like `issueCertificate`, for a worker that proves its identity with a secret. The same
    // command records who owns the node's name.
    createNodeToken: async ({ body }, { caller = null }) => {
      const { nodeId: name, secret, previousSecret } = body;
      if (caller === null)
        throw new QuorateError(
          'invalidRequest',
          'this manager requires no tokens: connect without one',
        );
      requireOwnIdentity(caller, { kind: 'worker', name });

      if (!replica.leadershipConfirmed) await replica.read();
      const worker = requireWorkerClaim(replica, caller, name, {
        key: toNodeKey(secret),
        previousKey: previousSecret === undefined ? null : toNodeKey(previousSecret),
      });
      const id = `worker/${name}/node-token`;
      return proposeForRevision(replica, { type: 'issueCertificate', id, worker }, caller);
    },

    // Only adds a manager's certificate to the audit log.
    recordCertificate: async ({ body: { serial } }, { caller }) => {
      if (caller?.boundTo == null)
        throw new QuorateError(
          'invalidRequest',
          'only a manager can report its certificates: connect with its certificate, not a token',
        );
      const id = `manager/${caller.boundTo}/${serial}`;
      return proposeForRevision(replica, { type: 'issueCertificate', id }, caller);
    },

    rotateCa: async (_input, context) => {
      const previous = requireNewestCa();
      const ca = createCa(random, config.clusterId, clock.wallMs(), previous);
      // `after` makes the command fail if another rotation is committed first.
      const command = { type: 'addCa', ca, after: previous.certificate } as const;
      const call = identifyCall(context, 'rotateCa');
      await proposeOrThrow(replica, { ...command, ...(call && { call }) }, context.caller);
      return toResponse(cas());
    },

    pruneCa: async ({ query }, { caller }) => {
      await replica.read();
      const users = query.force === 'true' ? [] : listOldCaUsers(replica);
      if (users.length > 0)
        throw new QuorateError(
          'caInUse',
          `an older CA may still be needed by ${users.join('; and by ')}. To lock them out, use force`,
        );

      await proposeOrThrow(replica, { type: 'pruneCa' }, caller);
      return toResponse(cas());
    },

    setRecoveryKey: async ({ body: { publicKey } }, { caller }) => {
      if (!isPublicKey(publicKey))
        throw fieldError(['publicKey'], 'this is not the public half of a recovery key');
      const outcome = await proposeOrThrow(replica, { type: 'setRecoveryKey', publicKey }, caller);
      storeBackups?.wake();
      return { revision: outcome.revision };
    },
  });
}

/** A join token obtains certificates only for its role. Only its owner can renew a certificate. */
function requireOwnIdentity(
  caller: Caller,
  { kind, name }: Pick<CertificateBody, 'kind' | 'name'>,
): void {
  if (caller.role !== 'admin' && caller.role !== kind) throw permissionDenied(caller, kind);
  if (caller.boundTo !== null && caller.boundTo !== name)
    throw new QuorateError(
      'certificateUntrusted',
      `the certificate of ${caller.name} can be renewed only for its owner, not for ${kind} ${name}`,
    );
}

function requireKeyFingerprint(publicKey: string, path: FieldPath): string {
  try {
    return keyFingerprint(parsePublicKey(publicKey));
  } catch (error) {
    throw fieldError(path, `${(error as Error).message}`);
  }
}

/** Returns the fingerprint of a worker's previous key. A public key alone would prove nothing. */
function requirePreviousKey({ publicKey, previous }: CertificateBody): string | null {
  if (previous === undefined) return null;

  const fingerprint = requireKeyFingerprint(previous.publicKey, ['previous', 'publicKey']);
  const signature = Buffer.from(previous.signature, 'base64');
  if (!verify('sha256', Buffer.from(publicKey), previous.publicKey, signature))
    throw fieldError(['previous', 'signature'], 'the previous key has not signed this public key');
  return fingerprint;
}

/**
 * Throws unless the caller proves, by certificate or join secret, that it is the named manager.
 * Even an admin token is not enough, because its holder would gain a certificate that outlives the
 * token and bears somebody else's name.
 */
function requireMember(
  replica: Replica,
  caller: Caller,
  { name, joinSecret }: CertificateBody,
): void {
  const entry = parseAddressBook(replica.status().configuration).managers.find(
    ({ id }) => String(id) === name,
  );
  if (entry !== undefined) {
    if (caller.boundTo === name) return;
    if (joinSecret !== undefined && deriveJoinKey(joinSecret) === entry.key) return;
  }

  const reason =
    entry === undefined
      ? `server ${name} is not a member of the cluster`
      : `a token obtains the certificate of server ${name} only while that server joins`;
  throw new QuorateError(
    'certificateUntrusted',
    `${reason}: join as a new server with quorate join --rejoin`,
  );
}

/** The fingerprint of the CA that new tokens refer to, or null if the cluster has no CA. */
export const newestCaFingerprint = (cas: readonly CertificateAuthority[]): string | null => {
  const newest = cas.at(-1);
  return newest === undefined ? null : computeFingerprint(newest.certificate);
};
