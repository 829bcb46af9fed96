/** The notes and warnings about a container's ports, image and dependencies, and about schedules. */

import { isDeployed } from '../../cluster/commands/deployments/begin.ts';
import { listParts, type Manifest } from '../../cluster/commands/deployments/manifest-parts.ts';
import { dropsHandler, findPlan } from '../../cluster/queries/deployments/deployments.ts';
import {
  isPlacedOn,
  listPrivateDependencies,
} from '../../cluster/queries/services/private-dependencies.ts';
import {
  findEligibleNodes,
  type ObservedInstance,
} from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import { MEMORY_LIMIT_ADVICE } from '../../model/nodes/usage.ts';
import { getVersion, type Service, toInstanceSpec, toPortKind } from '../../model/service.ts';
import { isWildcardAddress } from '../../model/services/addresses.ts';
import { withOptions } from '../../model/tasks/spec.ts';
import { formatNames } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { Replica } from '../replica/replica.ts';
import type { ParsedService } from './definition.ts';
import type { Change } from './diff.ts';

type Remarks = Required<Pick<Change, 'notes' | 'warnings'>>;

const formatNodes = (ids: readonly NodeId[]): string => formatNames('node', ids);

/** The nodes that have the service, or may get it. PERF: O(nodes). */
function listPossibleNodes({ state }: Replica, { settings, template }: ParsedService): NodeId[] {
  const spec = toInstanceSpec(settings, { template, tokenId: '' });
  // A volume that does not exist yet does not restrict the choice of nodes.
  const volumes = spec.options.volumes.filter(
    ({ name }) => state.volumes.byName.get(name)?.state === 'created',
  );
  const eligible = findEligibleNodes(state, withOptions(spec, { volumes, application: '' }));
  const placed = state.services.byId.get(settings.id)?.places ?? [];
  return [...new Set([...eligible.map(({ id }) => id), ...placed.map(({ nodeId }) => nodeId)])];
}

/** Names the ports that open on every interface. */
export function describePorts(replica: Replica, service: ParsedService): Remarks['notes'] {
  const { ports, task } = service.template;
  const { run } = task;
  const bindAddresses = replica.leadership?.bindAddresses;
  const publishesPorts = ports.length > 0 && run.type === 'container' && run.network !== 'host';
  if (!bindAddresses || !publishesPorts) return [];

  const nodeIds = listPossibleNodes(replica, service).filter((id) => bindAddresses.has(id));
  const open = nodeIds.filter((id) => isWildcardAddress(bindAddresses.get(id) ?? ''));

  return ports.flatMap(({ name, bind, static: number, protocol }) => {
    if (bind || open.length === 0) return [];
    const port = number ? `port ${name} (${toPortKind(number, protocol)})` : `port ${name}`;
    const text = `${port} is open on every interface of ${formatNodes(open)}: to limit that, give it bind: advertised or bind: loopback`;
    return { code: 'portPublic', text } as const;
  });
}

/** Warns if a container that asks for memory may get a node whose engine ignores that limit. */
export function describeMemoryLimit(replica: Replica, service: ParsedService): Remarks['warnings'] {
  const { run, resources } = service.template.task;
  if (run.type !== 'container' || !resources?.memoryMiB) return [];

  const nodeIds = listPossibleNodes(replica, service).filter(
    (id) => replica.leadership?.nodeProblems.get(id)?.limitsContainerMemory === false,
  );
  if (nodeIds.length === 0) return [];

  const text = `the container engine of ${formatNodes(nodeIds)} cannot enforce resources.memory, so an instance there can use more: ${MEMORY_LIMIT_ADVICE}`;
  return [{ code: 'memoryLimitUnenforced', text }];
}

/**
 * For a service whose instances are not replaced, notes that the image's tag may have moved. Only a
 * node could find out whether it has.
 */
export function describeTag(service: Service): Remarks['notes'] {
  const { template, localImages } = getVersion(service);
  const { run } = template.task;
  // An image with a digest (`@sha256:...`) cannot move.
  if (run.type !== 'container' || run.image.includes('@')) return [];
  // `localImages` is set for an image that has no digest from a registry, such as a local build.
  if (run.pull !== 'always' && localImages === undefined) return [];

  // A restart skips the migration unless it is asked for, and the new image may need that migration.
  const words = template.beforeRollout === undefined ? [service.id] : [service.id, '--migrate'];
  const remedy =
    run.pull === 'always'
      ? shell`quorate services restart ${words} pulls and deploys it`
      : 'to deploy a new build, give it a new tag';
  const text = `apply has not checked whether the tag of ${run.image} has moved: ${remedy}`;
  return [{ code: 'tagNotChecked', text }];
}

/** Adds a note to each schedule that the file's deployment will pause because its handler changes. */
export function withPauseNotes(
  state: ClusterState,
  manifest: Manifest,
  changes: Change[],
): Change[] {
  const changesServices = changes.some(
    ({ kind, action }) => kind === 'service' && (action === 'create' || action === 'update'),
  );
  const hasRollouts = changesServices || findPlan(state, manifest.application) !== null;
  if (!hasRollouts || !isDeployed(state, manifest)) return changes;

  const paused = new Set<string>();
  for (const { schedule } of listParts(manifest, 'upsertSchedule')) {
    const isOwn =
      state.schedules.get(schedule.id)?.task.options.application === manifest.application;
    if (isOwn && dropsHandler(state, schedule)) paused.add(schedule.id);
  }

  const text =
    'its handler changes, so it starts no run until the deployment has ended. Its catchUp then decides about the runs that it has missed';
  return changes.map((change) =>
    change.kind === 'schedule' && paused.has(change.id)
      ? { ...change, notes: [{ code: 'schedulePaused', text }] }
      : change,
  );
}

/**
 * A private dependency can be reached only from its own node. This warns of instances on other
 * nodes, which may look healthy nonetheless.
 */
export function describeDependencies(
  { state }: Replica,
  service: Service,
  instances: readonly ObservedInstance[],
): Remarks['warnings'] {
  // The services of a `singleNode` application are on different nodes only during a move.
  if (service.applicationNodeId !== undefined) return [];
  return listPrivateDependencies(state, service).flatMap((id) => {
    const apart = instances.flatMap(({ nodeId, state: instanceState }) => {
      if (nodeId === null || instanceState === 'stopping') return [];
      return isPlacedOn(state, id, nodeId) ? [] : nodeId;
    });
    if (apart.length === 0) return [];
    const text = `on ${formatNodes([...new Set(apart)])} it cannot reach ${id} by its host name, because that runs elsewhere: set singleNode: true, or give ${id} one replica and a static port with bind: advertised and no other containerPort`;
    return { code: 'dependencyElsewhere', text } as const;
  });
}
