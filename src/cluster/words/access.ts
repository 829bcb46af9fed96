/** Roles of tokens. Each one up to `admin` includes those before it. `worker` and `manager` only allow a machine to join. */
export const ROLES = ['metrics', 'read', 'submit', 'execute', 'operate', 'admin', 'worker', 'manager'] as const;
export type Role = (typeof ROLES)[number];

/** A token as the cluster stores it, with a hash instead of the secret. */
export interface Token {
  readonly id: string;
  readonly role: Role;
  /** For people. Unique. */
  readonly name: string;
  /** SHA-256 of the secret, as base64url. */
  readonly hash: string;
  readonly madeAtMs: number;
  /** null if it never expires. */
  readonly endsAtMs: number | null;
  /** The browsers that are logged in with this token, oldest first. */
  readonly logins?: readonly Login[];
}

/** A browser's login. It has the rights of its token, and ends with it at the latest. */
export interface Login {
  /** SHA-256 of the secret in the cookie, as base64url. */
  readonly hash: string;
  /** Milliseconds since 1970. */
  readonly expiresAt: number;
}

/** One more login ends the oldest. */
export const MAX_LOGINS_PER_TOKEN = 20;

/** Limited, because one record holds all tokens. */
export const TOKENS_MAX = 1000;

/** The authority that signs the certificates of a cluster. Texts are PEM. */
export interface Authority {
  readonly certificate: string;
  /** The same certificate signed by the authority before it, for machines that trust only that one; null if there is none. */
  readonly crossed: string | null;
  /** The private key. With it one can impersonate every machine of the cluster. */
  readonly key: string;
}

/** How many revoked tokens of workers are remembered. */
export const REVOKED_MAX = 10_000;

/** Replaces a value of `env` that the reader may not see. */
export const HIDDEN = '(hidden)';
