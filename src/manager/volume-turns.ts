import { isSuitable } from '../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { TaskId } from '../model/ids.js';
import { NO_VOLUMES, type StoredRun } from '../model/model.js';
import { createSpec, withOptions } from '../model/spec.js';

/**
 * The nodes of an agent's directory take turns at its volumes. Returns the first of `others` that has
 * work on them which `keeper` cannot do; or `keeper` if there is none, or if it still uses its turn.
 */
export function chooseVolumeKeeper(
  { queues, volumes }: ClusterState,
  keeper: NodeEntry,
  others: readonly NodeEntry[],
  isTurnOver: boolean,
): NodeEntry {
  const isHere = ({ name }: { name: string }): boolean => {
    const volume = volumes.byName.get(name);
    return volume === undefined || [keeper, ...others].some(({ id }) => id === volume.nodeId);
  };
  const due = [...queues.volumeClasses]
    .filter(({ placeable, options }) => placeable > 0 && options.volumes.every(isHere))
    .map(({ run, options }) =>
      withOptions(createSpec('' as TaskId, run as StoredRun), { ...options, volumes: NO_VOLUMES }),
    );
  const canRun = (node: NodeEntry, spec: (typeof due)[number]): boolean =>
    !node.paused && node.capacity.slots > 0 && isSuitable(node, spec);
  const hasWork = (node: NodeEntry, specs: typeof due): boolean =>
    specs.some((spec) => canRun(node, spec)) ||
    volumes.listOn(node.id).some(({ state }) => state === 'deleting');
  if (!isTurnOver && hasWork(keeper, due)) return keeper;
  const unserved = due.filter((spec) => !canRun(keeper, spec));
  return others.find((node) => node.state === 'ready' && hasWork(node, unserved)) ?? keeper;
}
