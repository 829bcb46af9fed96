import { toSecretId } from '../../model/secret.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { SecretView, SetSecretsResult } from '../../protocol/schemas/secrets.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import type { List } from '../list.ts';

/**
 * `client.secrets`: the secrets of applications (docs/guides/secrets.md). No call returns a value.
 * A change needs the role execute for the whole application.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class SecretsApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** The secrets of one application or of all, sorted by application and name. */
  list(filter: { readonly application?: string | undefined } = {}): List<SecretView> {
    checkOptions('secrets.list', filter, { application: true });
    const { application } = filter;
    const query = application === undefined ? {} : { application };
    return this.#caller.list('listSecrets', { query }, (page) => page.secrets);
  }

  /**
   * Sets the values of secrets by name. Either all values are set or none. Each value is a text of
   * at most 64 KiB. The application does not have to exist yet. Services keep their old values
   * until they are next applied or restarted.
   * @throws QuorateError invalidRequest, permissionDenied; secretConflict if the
   * secrets would take too much space.
   */
  async set(
    application: string,
    values: Readonly<Record<string, string>>,
  ): Promise<SetSecretsResult> {
    // Reject undefined, as from an unset environment variable. JSON would drop the entry, and the
    // secret would silently keep its old value.
    for (const [name, value] of Object.entries(values)) {
      if (value === undefined)
        throw new QuorateError('invalidRequest', `values.${name} is undefined: give a text`);
    }
    return this.#caller.request('setSecrets', { body: { application, values } });
  }

  /**
   * Makes `to`, which is one of the secret's `storedVersions`, the current version. The default is
   * the previous version. Nothing is restarted.
   * @throws QuorateError secretNotFound; secretConflict if it has no such value.
   */
  async revert(
    application: string,
    name: string,
    options: { readonly to?: number | undefined } = {},
  ): Promise<SecretView> {
    checkOptions('secrets.revert', options, { to: true });
    const { to } = options;
    const id = toSecretId(application, name);
    // Always send an explicit version. A retry of "the previous version" would undo the revert.
    const secret = (await this.list({ application })).find((stored) => stored.name === name);
    if (to === undefined && secret?.previousVersion === null)
      throw new QuorateError(
        'secretConflict',
        `secret ${id} has no previous value: set a new value instead`,
      );

    // If the secret does not exist, any version will do, and the manager responds `secretNotFound`.
    const body = { version: to ?? secret?.previousVersion ?? 1 };
    return this.#caller.request('revertSecret', { params: { id }, body });
  }

  /**
   * Deletes a secret with all its values.
   *
   * @throws QuorateError secretNotFound; secretConflict while it is in use.
   */
  delete(application: string, name: string): Promise<void> {
    return this.#caller.remove('removeSecret', toSecretId(application, name), 'secretNotFound');
  }
}
