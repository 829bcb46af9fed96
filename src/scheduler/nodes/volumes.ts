/*
 * Decides when and where new volumes are created. Suppose that a job or a service writes to a
 * volume that does not exist yet. Once the volume is created, this *writer* can run only on the
 * volume's node. So if several nodes qualify (volume-nodes.ts), the creation waits until one of
 * them has room:
 *
 * - A service first gets a *place* on the best node, which reserves room for a replica. The volume
 *   is created when that room is free.
 * - A job is listed as a *first writer* (new-volume-jobs.ts), and waits for its *turn* like any
 *   other task. The scheduler then reserves room on some node, and the volume is created there.
 *
 * A task is placed only when its volumes exist, so no data is lost if a creation fails.
 * Reasons: docs/decisions/services.md#places.
 *
 * A node is suitable only once its worker has declared the new volume. So a volume that was never
 * declared has no data, and may be tried elsewhere, while a declared volume is never created again.
 */

import { needsOnlyRoom } from '../../cluster/queries/tasks/preemption.ts';
import { mounts } from '../../cluster/queries/volumes.ts';
import type { Requirements, SchedulingClass } from '../../cluster/state/entries.ts';
import { firstWaiting } from '../../cluster/state/queues/start-order.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.ts';
import type { CommandOf } from '../../model/command.ts';
import type { NodeId } from '../../model/ids.ts';
import { getVersion, type Service, toInstanceSpec } from '../../model/service.ts';
import { MAX_VOLUMES, type Volume, volumesOf } from '../../model/volume.ts';
import type { FirstWriters } from '../capacity/new-volume-jobs.ts';
import type { Preemptions } from '../capacity/preemptions.ts';
import { NO_CHANGE } from '../services/reconcile.ts';
import {
  hasRoom,
  type JobWriter,
  type RankingContext,
  rankNodes,
  type ServiceWriter,
  type Writer,
  withoutVolumes,
} from './volume-nodes.ts';

interface Context extends RankingContext {
  readonly nowMs: number;
  readonly firstWriters: FirstWriters;
  readonly preemptions: Preemptions;
}

type VolumeCommand = CommandOf<'createVolume'> | CommandOf<'reconcileService'>;

/** If a worker has not created a volume within this time, the volume is tried on another node. */
const CREATE_TIMEOUT_MS = 10_000;
/** The writers per pass are limited, because each writer needs a look at every node. */
const MAX_WRITERS_PER_PASS = 16;

/**
 * Returns the next commands. `pass` counts the calls, so that every writer is looked at in time.
 */
export function planVolumes(context: Context, pass: number): VolumeCommand[] {
  const { state, firstWriters } = context;
  const allWriters = state.settings.autoCreateVolumes ? listWriters(state) : [];

  const creations = createForServedJobs(context, allWriters);
  if (creations.length > 0) return creations;

  const lacking = allWriters.filter(
    ({ requirements }) => listNewVolumes(context, requirements).length > 0,
  );
  for (const writer of selectWriters(firstWriters, lacking, pass)) {
    const commands =
      writer.service === null
        ? planForJob(context, writer, allWriters)
        : planForService(context, writer, allWriters);
    if (commands.length > 0) return commands;
  }
  return [];
}

function listWriters({ services, queues }: ClusterState): Writer[] {
  const writers: Writer[] = [];
  for (const service of services.byId.values()) {
    const version = getVersion(service);
    if (service.isRemoving || volumesOf(version.template.task).length === 0) continue;

    const hasReplicas = (service.replicas ?? 0) > 0;
    // A version that is held for its `beforeRollout` task needs the volumes even without replicas.
    const awaitsBeforeRollout = version.hold && version.template.beforeRollout;
    if (hasReplicas || awaitsBeforeRollout)
      writers.push({ service, requirements: toInstanceSpec(service, version) });
  }

  for (const requirements of queues.volumeClasses) {
    const hasDueJobs = requirements.options.kind === 'job' && requirements.placeable > 0;
    if (hasDueJobs) writers.push({ service: null, requirements });
  }
  return writers;
}

/** The volumes to create for a writer, including those that a worker has not created in time. */
function listNewVolumes({ state, nowMs }: Context, { options }: Requirements): string[] {
  const { byName } = state.volumes;
  const mustCreate = (name: string): boolean => {
    // A restore from a backup will create this volume itself.
    if (state.volumes.findRestoreTask(name) !== null) return false;
    const volume = byName.get(name);
    if (volume === undefined) return byName.size < MAX_VOLUMES;
    // A pinned volume stays on the node that a user has chosen, however late it is.
    return volume.state === 'creating' && !volume.isPinned && isLate(volume, nowMs);
  };

  const written = options.volumes.filter(({ readOnly }) => !readOnly);
  return written.map(({ name }) => name).filter(mustCreate);
}

/** Selects the next writers in a rotation, and the oldest jobs that are not first writers yet. */
function selectWriters({ waiting }: FirstWriters, writers: readonly Writer[], pass: number) {
  const start = (pass * MAX_WRITERS_PER_PASS) % writers.length;
  const rotated = [...writers.slice(start), ...writers.slice(0, start)];
  const newJobs = writers.filter(
    (writer) => writer.service === null && !waiting.has(writer.requirements),
  );
  return new Set([
    ...rotated.slice(0, MAX_WRITERS_PER_PASS),
    ...newJobs.slice(0, MAX_WRITERS_PER_PASS),
  ]);
}

/**
 * Creates the volumes of the jobs that have had their turn, and forgets jobs that no longer wait.
 */
function createForServedJobs(context: Context, allWriters: readonly Writer[]): VolumeCommand[] {
  const { firstWriters } = context;
  const commands: VolumeCommand[] = [];

  for (const jobClass of firstWriters.waiting.keys()) {
    const node = firstWriters.turns.get(jobClass)?.node;
    const names = listNewVolumes(context, jobClass);
    if (!awaitsVolumes(context, jobClass, names, node)) {
      firstWriters.delete(jobClass);
      continue;
    }

    if (node === undefined || names.length === 0) continue;
    const sharesPlannedVolume = commands.some(({ id }) => mounts(jobClass.options, id));
    if (sharesPlannedVolume || commands.length >= MAX_WRITERS_PER_PASS) continue;

    const writer = { service: null, requirements: jobClass };
    const stillQualifies = rankNodes(context, writer, names, allWriters).includes(node);
    if (stillQualifies) commands.push(...toCreateCommands(names, node.id));
    else firstWriters.delete(jobClass);
  }
  return commands;
}

/** `node` is the node on which the job has had its turn, if any. */
function awaitsVolumes(
  context: Context,
  jobClass: SchedulingClass,
  newVolumes: readonly string[],
  node: NodeEntry | undefined,
): boolean {
  const isDue = jobClass.placeable > 0;
  if (!isDue || !context.state.settings.autoCreateVolumes) return false;
  return newVolumes.length > 0 || isBeingCreatedOn(context, jobClass, node);
}

function isBeingCreatedOn(
  { state, nowMs }: Context,
  { options }: SchedulingClass,
  node: NodeEntry | undefined,
): boolean {
  return options.volumes.some(({ name }) => {
    const volume = state.volumes.byName.get(name);
    return volume !== undefined && volume.nodeId === node?.id && !isLate(volume, nowMs);
  });
}

/**
 * Creates the job's volumes at once if only one node qualifies. If several do, lists the job as a
 * first writer instead, and returns no command.
 */
function planForJob(
  context: Context,
  writer: JobWriter,
  allWriters: readonly Writer[],
): VolumeCommand[] {
  const { firstWriters } = context;
  const { waiting } = firstWriters;
  const jobClass = writer.requirements;
  // No more volumes than this could be created anyway, and each first writer costs the scheduler
  // time in every pass.
  if (waiting.size >= MAX_VOLUMES && !waiting.has(jobClass)) return [];

  const names = listNewVolumes(context, jobClass);
  const nodes = narrowByPreemption(context, writer, rankNodes(context, writer, names, allWriters));
  if (nodes.length > 1) {
    waiting.set(jobClass, { requirements: withoutVolumes(jobClass), nodes: new Set(nodes) });
    return [];
  }

  firstWriters.delete(jobClass);
  const [onlyNode] = nodes;
  if (onlyNode === undefined || !context.isConnected(onlyNode.id)) return [];
  return toCreateCommands(names, onlyNode.id);
}

/** Creates the service's volumes on the best node, or first asks for a place there. */
function planForService(
  context: Context,
  writer: ServiceWriter,
  allWriters: readonly Writer[],
): VolumeCommand[] {
  const { state } = context;
  const { service, requirements } = writer;
  const names = listNewVolumes(context, requirements);
  const nodes = narrowByPreemption(context, writer, rankNodes(context, writer, names, allWriters));
  const [best] = nodes;
  if (best === undefined) return [];

  const { replicas, places = [] } = service;
  const hasPlace = state.services.placesOn(best.id).has(service.id);
  const isDecided =
    nodes.length === 1 || hasRoom(state, best, withoutVolumes(requirements), service);

  // Another node may have room first, so a replica waits in a place, which can still move.
  if (!isDecided && (replicas ?? 0) > 0) {
    if (hasPlace) return [];
    const isTiedToOtherNode =
      places.length > 0 || names.some((name) => state.volumes.byName.has(name));
    if (!isTiedToOtherNode) return [toPlaceCommand(service, best.id)];
  }

  const commands = toCreateCommands(names, best.id);
  const waitsOnOtherNode = !hasPlace && places.some(({ awaited }) => awaited);
  if (waitsOnOtherNode) commands.push(toPlaceCommand(service, best.id));
  return commands;
}

/**
 * A writer can preempt other jobs only on the node that has its volumes. So if the writer will have
 * to preempt, this narrows `nodes` to the node on which the least work would be lost.
 */
function narrowByPreemption(context: Context, writer: Writer, nodes: NodeEntry[]): NodeEntry[] {
  const { state, nowMs, preemptions } = context;
  if (nodes.length < 2 || state.preemptible.size === 0) return nodes;

  // Do this for only one new volume at a time. Otherwise many writers would count on preempting the
  // same job.
  for (const volume of state.volumes.byName.values()) {
    if (volume.state === 'creating' && !isLate(volume, nowMs)) return nodes;
  }

  const task = writer.service === null ? findJobWithoutRoom(context, writer) : writer.requirements;
  if (task === null) return nodes;
  const node = preemptions.findNode(withoutVolumes(task), nodes, nowMs);
  return node === null ? nodes : [node];
}

/** The writer's next job, if nothing but a lack of room holds that job back. */
function findJobWithoutRoom(
  { state, nowMs, firstWriters }: Context,
  { requirements }: JobWriter,
): TaskEntry | null {
  if (firstWriters.turns.has(requirements)) return null;
  const job = firstWaiting(requirements) as TaskEntry | null;
  return job !== null && needsOnlyRoom(state, job, nowMs) ? job : null;
}

const isLate = ({ createdAt }: Volume, nowMs: number): boolean =>
  nowMs - createdAt >= CREATE_TIMEOUT_MS;

const toCreateCommands = (names: readonly string[], nodeId: NodeId): VolumeCommand[] =>
  names.map((id) => ({ type: 'createVolume', id, nodeId, isPinned: false }));

const toPlaceCommand = ({ id, revision }: Service, nodeId: NodeId): VolumeCommand => ({
  type: 'reconcileService',
  id,
  revision,
  change: { ...NO_CHANGE, newPlaces: [nodeId] },
});
