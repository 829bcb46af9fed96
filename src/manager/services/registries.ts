import type { ClusterState } from '../../cluster/state/state.ts';
import type { RegistryChange } from '../../model/command.ts';
import { MAX_REGISTRIES, toSecretId, toSecretName } from '../../model/secret.ts';
import { fieldError } from '../../protocol/errors.ts';
import { getRegistry } from '../../protocol/image-name.ts';
import type { ApplyResult, Manifest } from '../../protocol/schemas/services.ts';
import { type Caller, getActor, requireRole } from '../shared/roles.ts';
import { chooseAction, diff } from './diff.ts';

type Login = NonNullable<Manifest['registries']>[string];

/**
 * Compares a file's `registries` with the stored logins. A login that is no longer in the file is
 * removed only if `prunes` is set. Returns the `changes` that the user sees, and the `updates` for
 * the command.
 */
export function planRegistries(
  { secrets }: ClusterState,
  { name = '', registries = {} }: Manifest,
  prunes: boolean,
  caller: Caller | null,
) {
  const given = new Map(Object.entries(registries));
  for (const registry of given.keys()) {
    // The key is valid only if an image that begins with it would be pulled from that registry.
    if (getRegistry(`${registry}/image`) !== registry)
      throw fieldError(
        ['registries', registry],
        'expected the host with which its images begin, such as ghcr.io, or docker.io for Docker Hub',
      );
  }

  const stored = new Map<string, Login>();
  for (const { id, logins } of secrets.listOf(name)) {
    for (const { registry, username } of logins)
      stored.set(registry, { username, password: { secret: toSecretName(id) } });
  }

  const changes: ApplyResult['changes'] = [];
  const actor = getActor(caller);
  const updates: RegistryChange[] = [];
  for (const [registry, { username, password }] of given) {
    const fields = diff(stored.get(registry), { username, password });
    const action = chooseAction(!stored.has(registry), fields.length > 0);
    changes.push({ kind: 'registry', id: registry, action, fields });
    const login = { username, secret: toSecretId(name, password.secret) };
    if (action !== 'none') updates.push({ registry, login, actor });
  }

  for (const registry of stored.keys()) {
    if (given.has(registry)) continue;
    changes.push({
      kind: 'registry',
      id: registry,
      action: prunes ? 'remove' : 'keep',
      fields: [],
    });
    if (prunes) updates.push({ registry, login: null, actor });
  }

  if (updates.length > 0) requireRole(caller, 'execute');
  if (!prunes && changes.length > MAX_REGISTRIES)
    throw fieldError(
      ['registries'],
      `an application may have ${MAX_REGISTRIES} logins: remove those that have left the file with --prune`,
    );
  return { changes, updates };
}
