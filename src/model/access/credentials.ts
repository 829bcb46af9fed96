/*
 * The credentials that the cluster stores: tokens with their roles, the logins of browsers, the
 * certificate authorities (CAs), and the owners of node names. permissions.ts has the rules.
 */

import type { NodeId } from '../ids.ts';
import type { WallTime } from '../time.ts';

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
/** The roles that can be limited to queues. The other roles apply to the whole cluster. */
export const SCOPABLE_ROLES: readonly Role[] = ['read', 'submit', 'execute', 'operate', 'worker'];

/** The roles that can have the grant `controlsQueues`. The higher roles include that right. */
export const QUEUE_CONTROL_ROLES: readonly Role[] = ['read', 'submit', 'execute'];

/** A token as the cluster stores it, with a hash instead of the secret. */
export interface Token {
  readonly id: string;
  readonly role: Role;
  /** A unique name, by which people recognize the token. */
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
  /** If present, the token is limited to these queues (scope.ts). */
  readonly queues?: readonly string[];
  /** Only with `queues`: the hosts that this token may use in routes of services (route.ts). */
  readonly hosts?: readonly string[];
  /** The token may pause and resume its queues and their groups, and update their limits. */
  readonly controlsQueues?: true;
  /**
   * If present, the token belongs to the agent with this name, and is removed when that agent
   * leaves the cluster.
   */
  readonly manager?: string;
}

/** A browser's login. A login has the rights of its token, and never outlives that token. */
export interface Login {
  /** SHA-256 of the secret that the browser holds, as base64url. */
  readonly hash: string;
  /** Milliseconds since 1970. */
  readonly expiresAt: WallTime;
}

/** When a token has this many logins, a new login ends the oldest login. */
export const MAX_LOGINS_PER_TOKEN = 20;

/** The number of tokens is limited, because one record holds all tokens. */
export const MAX_TOKENS = 1000;
/** The size of one token as JSON, without its logins. */
export const MAX_TOKEN_BYTES = 32 << 10;

export const LEFTOVER_KINDS = [
  'service',
  'schedule',
  'task',
  'backupCommands',
  'rollback',
] as const;
/** From the most urgent to the least urgent. */
export const LEFTOVER_MOMENTS = ['now', 'withDeployment', 'afterRollback'] as const;

/** Something that a revoked token has stored, and that can still run code. */
export interface Leftover {
  /** `service`, `schedule`, `task`, `backupCommands` or `rollback`. A workflow is a `task`. */
  readonly kind: (typeof LEFTOVER_KINDS)[number];
  /** For `backupCommands`, the name of the volume. For a `rollback`, that of the application. */
  readonly id: string;
  /**
   * - now: It is running, or will run by itself.
   * - withDeployment: A deployment can put it into effect, by succeeding or by failing.
   * - afterRollback: It is an earlier version, which runs only if somebody rolls back to it.
   */
  readonly runs: (typeof LEFTOVER_MOMENTS)[number];
}

/** The CA that signs the certificates of a cluster. Texts are PEM. */
export interface CertificateAuthority {
  readonly certificate: string;
  /**
   * The same certificate signed by the previous CA, for machines that trust only the previous CA.
   * Null if there was no previous CA.
   */
  readonly crossSigned: string | null;
  /** The private key. Whoever has this key can impersonate every machine of the cluster. */
  readonly key: string;
}

/** A copy of the token with which a node joined. It outlives the token's expiry. */
export type JoinToken = Omit<Token, 'hash' | 'logins'>;

/** What a worker has authenticated with. */
export interface WorkerCredential {
  readonly tokenId: string;
  /** The fingerprint of the worker's public key, or null in a cluster without TLS. */
  readonly key: string | null;
  /** Set for the worker of an agent without TLS, which is an admin and may take any node name. */
  readonly isAgent?: true;
  /** The key that the worker has used with its previous token, and has proved to hold. */
  readonly previousKey?: string;
}

/**
 * The credential that owns a node's name. This record outlives the node, so that a stopped worker
 * can return with its certificate.
 */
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

/**
 * The maximum number of node names that have an owner. Beyond this limit, each new name evicts a
 * name whose node does not exist.
 */
export const MAX_NODE_OWNERS = 20_000;

/** Replaces a value of `env` that the reader may not see. */
export const HIDDEN = '(hidden)';
