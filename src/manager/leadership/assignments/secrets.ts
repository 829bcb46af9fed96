import type { ClusterState } from '../../../cluster/state/state.ts';
import { findOutOfScope, scopeOf } from '../../../model/access/scope.ts';
import type { NodeId } from '../../../model/ids.ts';
import { findValue, listSecretIds, type SecretPins } from '../../../model/secret.ts';
import type { Task } from '../../../model/task.ts';
import { isOwnWorker } from '../../../model/worker-features.ts';
import { getRegistry } from '../../../protocol/image-name.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';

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
  // A third party's worker may have taken over the node after the task was placed there.
  const node = nodes.get(status.nodeId as NodeId);
  if (node === undefined || !isOwnWorker(node.capabilities?.features)) return assignment;
  // Placement checks the node's scope too, but a secret that has been sent cannot be taken back.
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
