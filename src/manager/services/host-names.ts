import {
  findAddresses,
  worksOnEveryNode,
} from '../../cluster/queries/services/private-dependencies.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { toLocalName } from '../../model/application.ts';
import type { Manifest } from '../../protocol/schemas/services.ts';
import type { Change } from './diff.ts';

/**
 * Warns about an address such as `db:5432` that works only if both services land on the same node.
 * This is not an error, because the text may not be an address at all, and constraints may keep the
 * services together.
 */
export function withHostWarnings(
  { nodes }: ClusterState,
  manifest: Manifest,
  changes: Change[],
): Change[] {
  if (manifest.name === undefined || manifest.singleNode) return changes;
  const containerNodes = [...nodes.values()].filter((node) => node.capabilities?.containers);
  if (containerNodes.length < 2) return changes;

  const services = new Map(Object.entries(manifest.services ?? {}));
  return changes.map((change) => {
    const own = change.kind === 'service' && services.get(toLocalName(manifest.name, change.id));
    if (!own) return change;

    for (const address of findAddresses([own.command, own.env, own.files, own.beforeRollout])) {
      const [name = '', port] = address.split(':');
      const other = services.get(name);
      if (other === undefined || other === own || worksOnEveryNode(other, port)) continue;

      const staticPort = port ? `the static port ${port}` : 'a static port';
      const text = `whether it reaches ${address} depends on their nodes: set singleNode: true, or give ${name} one replica and ${staticPort} with bind: advertised and no other containerPort`;
      const warning = { code: 'hostNameLocal', text } as const;
      return { ...change, warnings: [...(change.warnings ?? []), warning] };
    }
    return change;
  });
}
