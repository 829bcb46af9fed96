import type { NodeId } from './ids.js';
import type { WallTime } from './time.js';

/** Each role up to `admin` includes those before it. `worker` and `manager` only allow joining. */
export const ROLES = [
  'metrics',
  'read',
  'submit',
  'execute',
  'operate',
  'admin',
  'worker',
  'manager',
] as const;
export type Role = (typeof ROLES)[number];
/** The other roles exist only for the whole cluster. */
export const SCOPABLE_ROLES: readonly Role[] = ['read', 'submit', 'execute', 'operate', 'worker'];

/** A token as the cluster stores it, with a hash instead of the secret. */
export interface Token {
  readonly id: string;
  readonly role: Role;
  /** For people. Unique. */
  readonly name: string;
  /** SHA-256 of the secret, as base64url. */
  readonly hash: string;
  readonly createdAt: WallTime;
  /** null if it never expires. */
  readonly expiresAt: WallTime | null;
  /** The browsers that are logged in with this token, oldest first. */
  readonly logins?: readonly Login[];
  /** If present, nodes that join with this token have exactly these labels. */
  readonly labels?: { readonly [label: string]: string };
  /** If present, it is limited to these queues (scope.ts). */
  readonly queues?: readonly string[];
  /** With `queues`: the hosts that the routes of its services may have (service.ts). */
  readonly hosts?: readonly string[];
  /** If present, it is the token of the agent with this name, and ends when that leaves the cluster. */
  readonly manager?: string;
}

/** A browser's login. It has the rights of its token, and ends with it at the latest. */
export interface Login {
  /** SHA-256 of the secret that the browser holds, as base64url. */
  readonly hash: string;
  /** Milliseconds since 1970. */
  readonly expiresAt: WallTime;
}

/** One more login ends the oldest. */
export const MAX_LOGINS_PER_TOKEN = 20;

/** Limited, because one record holds all tokens. */
export const MAX_TOKENS = 1000;
/** The size of one token as JSON, without its logins. */
export const MAX_TOKEN_BYTES = 32 << 10;

/** The CA that signs the certificates of a cluster. Texts are PEM. */
export interface CertificateAuthority {
  readonly certificate: string;
  /** The same certificate signed by the previous CA, if any, for machines that trust only that. */
  readonly crossSigned: string | null;
  /** The private key. With it one can impersonate every machine of the cluster. */
  readonly key: string;
}

/** A copy of the token with which a node joined. It outlives the token's expiry. */
export type JoinToken = Omit<Token, 'hash' | 'logins'>;

/** What a worker has authenticated with. */
export interface WorkerCredential {
  readonly tokenId: string;
  /** The fingerprint of its public key, or null in a cluster without TLS. */
  readonly key: string | null;
  /** Set for the worker of an agent without TLS, which as an admin may take any name. */
  readonly isAgent?: true;
}

/** Owns a node's name. Outlives the node, so a stopped worker can return with its certificate. */
export interface NodeOwner {
  readonly nodeId: NodeId;
  readonly key: WorkerCredential['key'];
  readonly token: JoinToken;
  /** The cluster's time. */
  readonly claimedAt: number;
  readonly hasRegistered: boolean;
  /** Whether an earlier key of the same token has registered under this name. */
  readonly isInherited: boolean;
}

/** The most node names with an owner. Beyond it, each new name evicts one that has no node. */
export const MAX_NODE_OWNERS = 20_000;

/** Replaces a value of `env` that the reader may not see. */
export const HIDDEN = '(hidden)';
