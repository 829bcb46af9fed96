import { findValue, type Secret, toSecretOwner } from '../../../model/secret.ts';

const RECORD_BYTES = 512;

/** What a secret counts towards the limits in commands/services/secrets.ts. */
export const secretBytes = (secret: Secret | undefined): number =>
  secret === undefined ? 0 : RECORD_BYTES + Buffer.byteLength(JSON.stringify(secret.values));

/** The secrets of all applications. The objects are immutable: a change replaces them. */
export class Secrets {
  /** Its order differs after a restart, so no outcome may depend on it. */
  readonly byId = new Map<string, Secret>();
  /** The ids of the secrets whose current version has a value. */
  readonly available = new Set<string>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, Secret | null>();
  bytes = 0;
  /** By application and registry. */
  readonly #passwords = new Map<string, Secret>();

  /** Sorted by name. PERF: O(secrets). */
  listOf(application: string): Secret[] {
    return [...this.byId.values()]
      .filter(({ id }) => toSecretOwner(id) === application)
      .sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** The secret with which an application logs in to a registry, if any. */
  findPassword(application: string, registry: string): Secret | undefined {
    return this.#passwords.get(`${application} ${registry}`);
  }

  put(secret: Secret): void {
    const { id, logins } = secret;
    this.remove(id);
    this.byId.set(id, secret);
    this.dirty.set(id, secret);
    this.bytes += secretBytes(secret);
    if (findValue(secret) !== undefined) this.available.add(id);
    for (const { registry } of logins)
      this.#passwords.set(`${toSecretOwner(id)} ${registry}`, secret);
  }

  remove(id: string): void {
    const secret = this.byId.get(id);
    for (const { registry } of secret?.logins ?? [])
      this.#passwords.delete(`${toSecretOwner(id)} ${registry}`);
    this.bytes -= secretBytes(secret);
    this.byId.delete(id);
    this.available.delete(id);
    this.dirty.set(id, null);
  }
}
