import { getVolumeClaims } from '../queries/applications.js';
import { inScope } from '../../model/scope.js';
import { isSameVolume, MAX_VOLUMES, type Volume } from '../../model/volume.js';
import type { ApplyContext, NodeEntry } from '../state/state.js';

/** Stores a volume, with an event. Its name stands for a queue, so that its team sees the event. */
export function putVolume({ state }: ApplyContext, volume: Volume): void {
  const { name, nodeId } = volume;
  const before = state.volumes.get(volume)?.state ?? null;
  // A new volume belongs to the application that has been waiting for it.
  const application = volume.application ?? (before === null && getVolumeClaims(state).get(name));
  state.volumes.put(application ? { ...volume, application } : volume);
  state.recorder.record('volume', name, before, volume.state, name, nodeId);
}

/** Compares the volumes that a worker has declared in its registration with those of the state. */
export function applyDeclaredVolumes(context: ApplyContext, node: NodeEntry): void {
  const { volumes, nowMs } = context.state;
  for (const volume of node.volumes === null ? [] : volumes.listOn(node.id)) {
    const isThere = node.volumes?.some((each) => isSameVolume(each, volume));
    if (volume.state === 'creating' && isThere) putVolume(context, { ...volume, state: 'created' });
    if (volume.state === 'deleting' && !isThere) volumes.remove(volume);
  }
  // A cluster that was restored from a backup learns of younger volumes in this way.
  for (const { name, id } of node.volumes ?? []) {
    if (volumes.byName.has(name) || volumes.get({ name, id }) !== undefined) continue;
    if (!inScope(node.queues, name) || volumes.byName.size >= MAX_VOLUMES) continue;
    const found = { name, id, nodeId: node.id, isPinned: false, createdAt: nowMs };
    putVolume(context, { ...found, state: 'created' });
  }
  volumes.updateNode(node);
}
