import type { ClusterState } from '../../cluster/state/state.js';
import type { NodeId } from '../../model/ids.js';
import type { Task } from '../../model/model.js';
import { findOutOfScope, scopeOf } from '../../model/scope.js';
import { findValue, listSecretIds, type SecretPins } from '../../model/secret.js';
import { getRegistry } from '../../protocol/image-name.js';
import type { Assignment } from '../../protocol/schemas/workers.js';

/**
 * Adds the secret values that an attempt needs, and the registry login for its image. If `pins` has
 * no version for a secret, the attempt gets that secret's current value.
 */
export function withSecrets(
  assignment: Assignment,
  task: Task,
  { secrets, nodes }: ClusterState,
  pins: SecretPins = {},
): Assignment {
  const { options, status } = task;
  // Secrets belong to applications, so a task outside of an application has none.
  if (options.application === '') return assignment;
  // A third-party worker gets secrets only if it has declared that it can handle them.
  const node = nodes.get(status.nodeId as NodeId);
  if (!node?.capabilities?.features?.includes('applicationSecrets')) return assignment;
  // Before cluster version 8, a node could pass to a narrower token together with its attempts.
  if (findOutOfScope(scopeOf(node), task) !== null) return assignment;

  const values = listSecretIds(options).flatMap((id) => {
    const value = findValue(secrets.byId.get(id), pins[id]);
    return value === undefined ? [] : [[id, value]];
  });

  const { run } = assignment;
  const registry = run.type === 'container' ? getRegistry(run.image) : '';
  const secret = secrets.findPassword(options.application, registry);
  const user = secret?.logins.find((login) => login.registry === registry);
  const password = findValue(secret);

  return {
    ...assignment,
    ...(values.length > 0 && { secretValues: Object.fromEntries(values) }),
    ...(user && password !== undefined && { registryLogin: { ...user, password } }),
  };
}
