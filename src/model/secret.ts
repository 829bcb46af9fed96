/*
 * The secrets of applications (docs/decisions/services.md#secrets).
 *
 * Suppose that the file of the application `shop` declares the secret DB_PASSWORD. `apply` then
 * stores each use of that name as the id `shop:DB_PASSWORD`. The id goes into the option `secrets`,
 * which also holds the names of secret files on workers. No request may put a name with a colon
 * into that option, so no other task can get the value.
 *
 * - `set` adds a version of the secret, and makes it the current version. Nothing restarts.
 * - `apply` pins the current versions of the secrets in a new version of the service. A restart
 *   does the same.
 * - When the leader assigns a task, it adds the pinned values to the assignment. A job gets the
 *   current values instead.
 *
 * The value of a secret appears only in its record, in the command that set it, and in assignments.
 */

import { shell } from './text/shell.ts';
import type { ClusterTime } from './time.ts';

/** A name cannot end in `.url`, because `${secrets.NAME.url}` means the URL-encoded value. */
export const APPLICATION_SECRET_PATTERN = '^(?!.*\\.url$)[A-Za-z0-9_][A-Za-z0-9._-]{0,89}$';
/** Linux limits an environment variable to 128 KiB. */
export const MAX_SECRET_BYTES = 65_536;
/** The most names in one request or file. */
export const MAX_SECRET_NAMES = 256;
/** The maximum number of registry logins of one application. */
export const MAX_REGISTRIES = 16;

/** Says that a secret is the password of this user at a registry, such as `ghcr.io`. */
export interface RegistryUser {
  readonly registry: string;
  readonly username: string;
}

export interface Secret {
  /** `APPLICATION:NAME` */
  readonly id: string;
  /** The version that new work gets. */
  readonly version: number;
  /** The version that was current before `version`, or null. */
  readonly previousVersion: number | null;
  /** The highest version number so far. */
  readonly lastVersion: number;
  /**
   * The values of the current version, the previous version and all pinned versions, oldest first.
   * The list may be empty after a restore.
   */
  readonly values: readonly { readonly version: number; readonly value: string }[];
  /** Sorted by registry. */
  readonly logins: readonly RegistryUser[];
  /** When `version` last changed. */
  readonly updatedAt: ClusterTime;
}

/** The version of each secret, by id. */
export type SecretPins = { readonly [id: string]: number };

export const toSecretId = (application: string, name: string): string => `${application}:${name}`;
/** Whether an entry of the option `secrets` is an application's secret, and not a worker's file. */
export const isSecretId = (entry: string): boolean => entry.includes(':');
/** Removes the application from a secret's id. The name of a worker's file stays unchanged. */
export const toSecretName = (entry: string): string => entry.slice(entry.indexOf(':') + 1);
export const toSecretOwner = (id: string): string => id.split(':', 1)[0] as string;
/** `shop DB_PASSWORD`, as the command line takes it. */
export const toSecretArguments = (id: string): string[] => id.split(':');

/** The ids of the application secrets that a task uses, or that a workflow's members use. */
export const listSecretIds = (options: { readonly secrets?: readonly string[] | undefined }) =>
  options.secrets?.filter(isSecretId) ?? [];

/** The value of a version, by default the current one, if it is stored. */
export const findValue = (secret: Secret | undefined, version = secret?.version) =>
  secret?.values.find((stored) => stored.version === version)?.value;

/** The ids of the secrets that `before` and `after` pin to different versions. */
export const listChangedPins = (before: SecretPins = {}, after: SecretPins = {}): string[] =>
  Object.keys(after).filter((id) => id in before && before[id] !== after[id]);

export const describeUnset = (id: string): string =>
  `secret ${toSecretName(id)} has no value: ${shell`quorate secrets set ${toSecretArguments(id)}`}`;

/** `${secrets.NAME}` or `${secrets.NAME.url}`, or its escape, which begins with `$$`. */
export const SECRET_REFERENCE = /\$?\$\{secrets\.([\w.-]*?)(\.url)?\}/g;

/** Percent-encodes all but the unreserved characters (RFC 3986, 2.3), for any part of a URL. */
export const encodeForUrl = (value: string): string =>
  encodeURIComponent(value).replace(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );
