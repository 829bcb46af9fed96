/**
 * A file with `singleNode: true` keeps all its services, schedules and volumes on one node. This
 * module checks that this is possible when the file is applied.
 */

import {
  getParts,
  listDataNodes,
  listFittingNodes,
} from '../../cluster/queries/deployments/single-node.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { toLocalName } from '../../model/application.ts';
import type { CommandOf } from '../../model/command.ts';
import { fieldError } from '../../protocol/errors.ts';
import type { ServiceDefinition } from '../../protocol/schemas/services.ts';
import { describeNoSingleNode } from '../../scheduler/services/obstacles.ts';
import { type Change, diff } from './diff.ts';

/**
 * A container without listed ports is reached only by its host name, and many clients resolve that
 * name only once. So by default the container stops before its replacement starts, which lets the
 * replacement get the same IP address.
 */
export function withSingleNodeDefaults(definition: ServiceDefinition): ServiceDefinition {
  const { image, network, ports = [], update } = definition;
  const isPrivate = image !== undefined && network == null && ports.length === 0;
  return isPrivate && update?.maxUnavailable !== 0
    ? { ...definition, update: { maxSurge: 0, ...update } }
    : definition;
}

/** Adds the effects of `singleNode` to a file's changes. Throws if it cannot be honoured. */
export function withSingleNode(
  state: ClusterState,
  command: CommandOf<'applyManifest'>,
  changes: readonly Change[],
): Change[] {
  const { application, singleNode = false } = command;
  const wasSingle = state.services.applicationNodes.has(application);
  const fields = diff({ singleNode: wasSingle }, { singleNode });
  const detail = singleNode ? checkSingleNode(state, command, wasSingle) : null;

  return changes.map((change) => {
    // Only the changes of the file's services have a `fit`.
    if (change.fit === undefined) return change;

    const result = { ...change };
    if (fields.length > 0 && change.action !== 'create') {
      result.action = 'update';
      result.fields = [...change.fields, ...fields];
    }
    if (detail !== null && change.fit.fits) result.fit = { fits: false, detail };
    return result;
  });
}

/**
 * Returns the reason why no node can hold the whole application now, or null if a node can. Throws
 * if the file must be refused.
 */
function checkSingleNode(
  state: ClusterState,
  command: CommandOf<'applyManifest'>,
  wasSingle: boolean,
): string | null {
  const refuse = (reason: string) => fieldError(['singleNode'], reason);
  if (command.application === '')
    throw refuse('only an application can have it: give the file a name');

  const workloads = getFutureWorkloads(state, command);
  if (workloads.services.size === 0)
    throw refuse('it needs a service: give the schedules a constraint on node.id instead');
  checkMountWriters(command);

  // If the application already has data, it must run on the node with that data: its home.
  const [home, other] = listDataNodes(state, workloads);
  if (other !== undefined)
    throw refuse(
      `its data is on the nodes ${home} and ${other}: first bring it to one of them (quorate volumes move)`,
    );
  if (listFittingNodes(state, workloads).some((id) => home === undefined || id === home))
    return null;

  const misfit = describeNoSingleNode(command.application, home);
  // Refuse to turn `singleNode` on, because the existing instances could no longer be replaced.
  const hasInstances = [...workloads.services.keys()].some(
    (id) => state.services.instancesOf(id).size > 0,
  );
  if (!wasSingle && hasInstances) throw refuse(misfit);
  return misfit;
}

/** The application's services and scheduled tasks, as they will be once the file is stored. */
function getFutureWorkloads(state: ClusterState, command: CommandOf<'applyManifest'>) {
  const workloads = getParts(state, command.application);
  const { services, tasks } = workloads;
  for (const part of command.parts) {
    if (part.type === 'upsertService') services.set(part.settings.id, part);
    else if (part.type === 'upsertSchedule') tasks.set(part.schedule.id, part.schedule.task);
    else if (part.type === 'removeService') services.delete(part.id);
    else if (part.type === 'removeSchedule') tasks.delete(part.id);
  }
  return workloads;
}

/** Throws for a service that would wait for ever, because another one writes to its mount. */
function checkMountWriters({ application, parts }: CommandOf<'applyManifest'>): void {
  const writers = new Map<string, { readonly id: string; readonly shared: boolean }>();
  for (const part of parts) {
    if (part.type !== 'upsertService' || part.settings.replicas === 0) continue;
    const { id } = part.settings;
    const { run } = part.template.task;
    const mounts = run.type === 'container' ? (run.mounts ?? []) : [];
    for (const { source, shared = false } of mounts.filter(({ readOnly }) => !readOnly)) {
      const rival = writers.get(source);
      const hasOtherWriter = rival !== undefined && rival.id !== id;
      const bothShare = shared && rival?.shared;
      if (hasOtherWriter && !bothShare)
        throw fieldError(
          ['services', toLocalName(application, id), 'mounts'],
          `service ${rival.id} writes to ${source} too: give one readOnly: true, or both shared: true`,
        );
      writers.set(source, { id, shared });
    }
  }
}
