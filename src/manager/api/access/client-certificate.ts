/**
 * Identifies workers and managers by their TLS certificates. The machine that presents a
 * certificate is its holder. The caller is usually the holder too. But when a follower forwards a
 * worker's request to the leader, the holder is the follower, and the authorization header names
 * the worker.
 */

import { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { serverId } from '../../../../raft/ids.ts';
import { ownsNode } from '../../../cluster/commands/nodes/owners.ts';
import type { CertificateAuthority } from '../../../model/access/credentials.ts';
import { nodeId } from '../../../model/ids.ts';
import { parseCertificateSubject } from '../../../protocol/certificate-subject.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../shared/clock.ts';
import { formatValidityError } from '../../keys/certificate-time.ts';
import { keyFingerprint } from '../../keys/certificates.ts';
import type { Keyring } from '../../keys/keyring.ts';
import { wasRemoved } from '../../membership/address-book.ts';
import type { Replica } from '../../replica/replica.ts';
import type { Caller } from '../../shared/roles.ts';

/**
 * A client's certificate. PERF: the certificate is parsed once per connection. Whether it is valid
 * can change, so its validity is not cached.
 */
interface PeerCertificate {
  readonly x509: X509Certificate;
  /** null if the certificate names no holder in this cluster. */
  readonly caller: Caller | null;
  readonly notBefore: number;
  readonly notAfter: number;
  /** The certificate of the CA that signed this certificate, or null until that CA is found. */
  issuer: string | null;
}

interface VerifierOptions {
  readonly replica: Replica;
  readonly ring: Keyring | null;
  readonly clock: Clock;
}

/** A certificate is valid while its CA is trusted, its dates fit, and its holder is a member. */
export class CertificateVerifier {
  readonly #options: VerifierOptions;
  readonly #certificates = new WeakMap<Socket, PeerCertificate | null>();

  constructor(options: VerifierOptions) {
    this.#options = options;
  }

  /**
   * Returns the holder of the connection's certificate, or the caller for which a manager forwards
   * the request. Returns null if the request does not rely on a certificate. Throws or rejects with
   * a QuorateError. Dates do not matter for a renewal, so that machines can return after a long
   * time.
   */
  authenticate(
    socket: Socket | null,
    authorization: string | undefined,
    isRenewal: boolean,
  ): Caller | Promise<Caller> | null {
    const hasToken = authorization !== undefined && !authorization.startsWith(FORWARDED_SCHEME);
    if (hasToken || !(socket instanceof TLSSocket)) return null;

    const certificate = this.#certificateOn(socket);
    if (certificate === null) return null;
    const holder = certificate.caller;
    if (holder === null) throw this.#untrusted();
    // Reject at once if neither the TLS handshake nor the current CAs accept the certificate. If
    // only the handshake did, `#checkState` decides below, and may read the latest state first.
    if (!socket.authorized && !this.#isTrusted(certificate)) throw this.#untrusted();

    const caller = findCaller(holder, authorization);
    if (caller === null) return null;

    const { clock, replica } = this.#options;
    const nowMs = clock.wallMs();
    const isTooEarly = nowMs < certificate.notBefore;
    const hasWrongDates = isTooEarly || nowMs > certificate.notAfter;
    const isOwnRenewal = isRenewal && caller === holder;
    if (hasWrongDates && !isOwnRenewal)
      throw new QuorateError(
        isTooEarly ? 'certificateNotYetValid' : 'certificateExpired',
        formatValidityError(`the certificate of ${holder.name}`, certificate.x509, clock),
      );

    if (this.#checkState(certificate, holder, caller) === null) return caller;
    // The member or the CA may be newer than this manager's state.
    return replica.read().then(() => {
      const error = this.#checkState(certificate, holder, caller);
      if (error !== null) throw error;
      return caller;
    });
  }

  /**
   * Returns an error unless the current state trusts the certificate, its holder and the caller.
   */
  #checkState(certificate: PeerCertificate, holder: Caller, caller: Caller): QuorateError | null {
    if (!this.#isTrusted(certificate)) return this.#untrusted();
    return this.#checkMember(holder) ?? this.#checkMember(caller) ?? checkForwarder(holder, caller);
  }

  #certificateOn(socket: TLSSocket): PeerCertificate | null {
    return this.#certificates.getOrInsertComputed(socket, () => {
      const x509 = socket.getPeerX509Certificate();
      return x509 === undefined ? null : parse(x509, this.#options.replica);
    });
  }

  /**
   * Whether a trusted CA has signed the certificate directly. The TLS handshake does not prove
   * this, because the CAs may have changed since then, and the handshake accepts intermediate CAs.
   */
  #isTrusted(peer: PeerCertificate): boolean {
    const cas = getTrustedCas(this.#options.replica, this.#options.ring);
    if (peer.issuer === null) {
      const signer = cas.find((ca) =>
        peer.x509.verify(new X509Certificate(ca.certificate).publicKey),
      );
      peer.issuer = signer?.certificate ?? null;
    }
    return cas.some(({ certificate }) => certificate === peer.issuer);
  }

  #untrusted(): QuorateError {
    const { clusterId } = this.#options.replica.config;
    return new QuorateError(
      'certificateUntrusted',
      `the certificate is not from a CA that cluster ${clusterId} trusts: connect with a token of this cluster`,
    );
  }

  /**
   * Returns an error if the machine no longer belongs to the cluster. `boundTo` is the node id of a
   * worker, or the server id of a manager.
   */
  #checkMember({ name, role, boundTo, token, key = '' }: Caller): QuorateError | null {
    if (boundTo === null) return null;
    const { replica } = this.#options;
    if (role === 'worker')
      return ownsNode(replica.state, nodeId(boundTo), { tokenId: token, key })
        ? null
        : certificateRevoked(boundTo);

    const id = serverId(Number(boundTo));
    if (replica.members.entry(id) !== null) return null;
    const status = wasRemoved(replica.members.book, id) ? 'was removed from' : 'is not a member of';
    return new QuorateError(
      'certificateUntrusted',
      `${name} ${status} the cluster, so its certificate is not valid: run quorate join --rejoin`,
    );
  }
}

/** The caller is the certificate's holder, unless a manager names another caller in the header. */
function findCaller(holder: Caller, authorization: string | undefined): Caller | null {
  if (authorization === undefined) return holder;
  return holder.role === 'manager' ? parseForwardedCaller(authorization) : null;
}

function parse(x509: X509Certificate, { config, members }: Replica): PeerCertificate {
  const facts = {
    x509,
    notBefore: Date.parse(x509.validFrom),
    notAfter: Date.parse(x509.validTo),
    issuer: null,
  };

  const holder = parseCertificateSubject(x509.subjectAltName);
  if (holder?.clusterId !== config.clusterId) return { ...facts, caller: null };
  const { kind, name, token } = holder;
  // A manager's certificate has its server id.
  const member = kind === 'manager' ? members.entry(serverId(Number(name))) : null;

  const caller: Caller = {
    name: `${kind} ${member?.name ?? name}`,
    role: kind,
    boundTo: name,
    token,
    key: keyFingerprint(x509.publicKey),
    authorization: null,
  };
  // Set `authorization` for renewals too, or the leader would see the forwarder as the caller.
  return { ...facts, caller: { ...caller, authorization: formatForwardedCaller(caller) } };
}

export const certificateRevoked = (node: string): QuorateError =>
  new QuorateError(
    'certificateRevoked',
    `the certificate of node ${node} is no longer valid: its join token was revoked, or the node was removed or has a new worker. Join again with a valid token`,
  );

/** Returns the CAs in the state, or those of the keyring while a new cluster has stored none. */
export const getTrustedCas = (
  replica: Replica,
  keyring: Keyring | null | undefined,
): readonly CertificateAuthority[] =>
  replica.state.access.cas.length > 0 ? replica.state.access.cas : (keyring?.cas ?? []);

const FORWARDED_SCHEME = 'Quorate ';

/** Identifies a caller without a token to the leader. Valid only with a manager's certificate. */
export const formatForwardedCaller = (caller: Caller): string =>
  FORWARDED_SCHEME +
  Buffer.from(JSON.stringify({ ...caller, authorization: null })).toString('base64url');

/**
 * Returns null unless the header describes the holder of a certificate. Users are forwarded with
 * their own tokens, so a manager can choose neither a user's role nor a name for the audit log.
 */
function parseForwardedCaller(authorization: string): Caller | null {
  try {
    const json = Buffer.from(authorization.slice(FORWARDED_SCHEME.length), 'base64url').toString();
    const { role, boundTo, token, key } = JSON.parse(json) as Required<Caller>;
    if (role !== 'worker' && role !== 'manager') return null;
    if ([boundTo, token, key].some((field) => typeof field !== 'string')) return null;
    return { name: `${role} ${boundTo}`, role, boundTo, token, key, authorization };
  } catch {
    return null;
  }
}

/**
 * Returns an error if a manager forwards a call in the name of another manager. The forwarder could
 * otherwise obtain the other manager's certificate, and so keep access after being removed.
 */
const checkForwarder = (holder: Caller, caller: Caller): QuorateError | null =>
  caller.role === 'manager' && caller.boundTo !== holder.boundTo
    ? new QuorateError(
        'permissionDenied',
        `${holder.name} may not act for ${caller.name}: send the request directly to the leader`,
      )
    : null;
