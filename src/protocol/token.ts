import { ROLES, type Role } from '../model/access/credentials.ts';

/**
 * The parts of a token: `quorate_ROLE_CLUSTER_ID_SECRET`, and with TLS `_FINGERPRINT` or `_system`.
 */
export interface ParsedToken {
  readonly role: Role;
  /** Eight hexadecimal digits that are computed from the cluster's id. */
  readonly cluster: string;
  readonly id: string;
  readonly secret: string;
  /** The first 32 hex digits of the CA certificate's SHA-256, to verify the first contact. */
  readonly caFingerprint: string | null;
}

/** 40 characters from an alphabet of 31 give 198 random bits. */
export const SECRET_LENGTH = 40;

/** Captures the fields of ParsedToken, in their order. */
const TOKEN = new RegExp(
  `^quorate_(${ROLES.join('|')})_([0-9a-f]{8})_([a-z0-9]{8})_([a-z0-9]{40})(?:_([0-9a-f]{32})|_system)?$`,
);

/** Returns null if the text is not a token. */
export function parseToken(text: string): ParsedToken | null {
  const [, role, cluster, id, secret, caFingerprint = null] = TOKEN.exec(text) ?? [];
  return secret === undefined
    ? null
    : { role: role as Role, cluster: cluster as string, id: id as string, secret, caFingerprint };
}

export const formatToken = ({ role, cluster, id, secret, caFingerprint }: ParsedToken): string =>
  `quorate_${role}_${cluster}_${id}_${secret}${caFingerprint === null ? '' : `_${caFingerprint}`}`;

/** Whether the token names the CA that a server's certificate must come from. */
export const pinsCa = (token: string | null | undefined): boolean =>
  parseToken(token ?? '')?.caFingerprint != null;

/** Marks a token so that its holder trusts the system's CAs instead of the cluster's CA. */
export const withSystemCa = (token: string): string =>
  `${token.replace(/_([0-9a-f]{32}|system)$/, '')}_system`;

export const hasSystemCa = (token: string | null | undefined): boolean =>
  token?.endsWith('_system') === true;

/** Whether the token belongs to a cluster that is reached over TLS. */
export const needsTls = (token: string | null | undefined): boolean =>
  pinsCa(token) || hasSystemCa(token);

/** The authorization header of a worker that has a node token in place of a certificate. */
export const nodeHeader = (nodeId: string, secret: string): string => `Node ${nodeId} ${secret}`;

/** The authorization header with a token (RFC 6750). */
export const bearer = (token: string): string => `Bearer ${token}`;

/** The authorization header with the credential of a dashboard login. */
export const loginHeader = (credential: string): string => `Login ${credential}`;
