import type { ClusterState } from '../../../cluster/state/state.ts';
import type { TaskSpec } from '../../../model/task.ts';
import { toVolumeRef } from '../../../model/volume.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';

/**
 * Adds the ids of the volumes. A volume is neither moved nor deleted while a task is assigned to
 * it.
 */
export const withVolumes = (assignment: Assignment, spec: TaskSpec, { volumes }: ClusterState) => ({
  ...assignment,
  volumes: spec.options.volumes.map((use) => ({
    ...use,
    ...toVolumeRef(volumes.byName.get(use.name) ?? { name: use.name, id: '' }),
  })),
});
