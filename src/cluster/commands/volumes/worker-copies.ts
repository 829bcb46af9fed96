/*
 * Updates the state from what workers *declare*: the directories of volumes that they have on disk.
 * Each directory has a *generation*, which rises when a writer runs. A directory with a lower
 * generation than the state knows is an outdated copy, and must not be used.
 */

import { inScope, scopeOf } from '../../../model/access/scope.ts';
import {
  FOREIGN_ID,
  generationOf,
  isSameVolume,
  MAX_VOLUMES,
  type Volume,
  type VolumeRef,
} from '../../../model/volume.ts';
import { getVolumeClaims } from '../../queries/deployments/applications.ts';
import { markNode } from '../../state/dirty-set.ts';
import { nodeBytes } from '../../state/sizes.ts';
import type { ApplyContext, NodeEntry } from '../../state/state.ts';

/**
 * Stores a volume, and records an event. The event uses the volume's name as its queue, so that the
 * team whose scope covers that name can see the event.
 */
export function putVolume({ state }: ApplyContext, volume: Volume): void {
  const { name, nodeId } = volume;
  const before = state.volumes.get(volume)?.state ?? null;
  // A new volume belongs to the application that has been waiting for it.
  let { application } = volume;
  if (before === null) application ??= getVolumeClaims(state).get(name);
  state.volumes.put(application ? { ...volume, application } : volume);
  state.recorder.record('volume', name, before, volume.state, name, nodeId);
}

/** Compares the volumes that a worker has declared in its registration with those of the state. */
export function applyDeclaredVolumes(context: ApplyContext, node: NodeEntry): void {
  confirmCreationsAndDeletions(context, node);
  adoptUnknownVolumes(context, node);
  for (const declared of node.volumes ?? []) raiseGeneration(context, node, declared);
  context.state.volumes.updateNode(node);
}

function confirmCreationsAndDeletions(context: ApplyContext, node: NodeEntry): void {
  // A worker that cannot keep volumes declares null, which proves nothing about its disk.
  if (node.volumes === null) return;

  const { volumes } = context.state;
  for (const volume of volumes.listOn(node.id)) {
    const isThere = node.volumes.some((declared) => isSameVolume(declared, volume));
    if (volume.state === 'creating' && isThere) putVolume(context, { ...volume, state: 'created' });
    if (volume.state === 'deleting' && !isThere) volumes.remove(volume);
  }
}

/** This is how a restored cluster learns of the volumes that were created after its backup. */
function adoptUnknownVolumes(context: ApplyContext, node: NodeEntry): void {
  const { volumes, nowMs } = context.state;
  for (const { name, id } of node.volumes ?? []) {
    const isKnown = volumes.byName.has(name) || volumes.get({ name, id }) !== undefined;
    // A directory that belongs to another cluster is declared with FOREIGN_ID.
    if (isKnown || id === FOREIGN_ID) continue;
    if (!inScope(scopeOf(node), name) || volumes.byName.size >= MAX_VOLUMES) continue;
    const found = { name, id, nodeId: node.id, isPinned: false, createdAt: nowMs };
    putVolume(context, { ...found, state: 'created' });
  }
}

/** Stores the generations that a worker has written to its volumes since it registered. */
export function applyGenerations(
  context: ApplyContext,
  node: NodeEntry,
  written: readonly VolumeRef[],
): void {
  const { state } = context;
  const byName = new Map(written.map((volume) => [volume.name, volume]));

  state.usage.nodeBytes -= nodeBytes(node);
  node.volumes &&= node.volumes.map((declared) => {
    const reported = byName.get(declared.name);
    if (reported?.id !== declared.id || generationOf(reported) <= generationOf(declared))
      return declared;
    raiseGeneration(context, node, reported);
    return reported;
  });
  state.usage.nodeBytes += nodeBytes(node);

  state.volumes.updateNode(node);
  markNode(state, node);
}

/**
 * Records that a node has a newer generation of a volume than the state knows. That node need not
 * be the volume's own node, because the state may have been restored to a time before a move.
 */
function raiseGeneration({ state }: ApplyContext, node: NodeEntry, declared: VolumeRef): void {
  const volume = state.volumes.get(declared);
  const generation = generationOf(declared);
  if (volume?.state !== 'created' || generation <= generationOf(volume)) return;
  // A volume stays on the name of a removed node, and another team's worker may take that name.
  if (!inScope(scopeOf(node), volume.name)) return;
  // A move has given up the generations up to `abandonedGeneration` on other nodes.
  if (volume.nodeId !== node.id && generation <= (volume.abandonedGeneration ?? 0)) return;

  state.volumes.put({ ...volume, generation });

  // The directory on the volume's own node has just turned out to be outdated.
  const home = state.nodes.get(volume.nodeId);
  if (home === undefined || home === node) return;
  state.volumes.updateNode(home);
  markNode(state, home);
}
