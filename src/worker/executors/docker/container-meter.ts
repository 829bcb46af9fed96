import { join } from 'node:path';
import { tryReadFile } from '../../../shared/try-read.ts';
import {
  type CgroupPath,
  findCgroupOf,
  measureGroup,
  type ResourceSample,
} from '../../resources/cgroups.ts';
import type { ContainerCalls } from './engine/containers.ts';

/**
 * A container's Linux control groups. Version 1 of control groups counts processor time in a
 * separate group, `accounting`. In version 2, both are the same group.
 */
interface ContainerGroups {
  readonly memory: CgroupPath;
  readonly accounting: CgroupPath;
}

/**
 * Measures the CPU and memory of one running container. The engine's statistics come from the
 * container's control group, so this reads that group directly. Asking the engine costs about 20
 * times the CPU time, and Docker takes a second (bench/meter.ts). The engine is asked only if the
 * worker cannot see the group, for example because the worker runs in a container itself.
 */
export class ContainerMeter {
  readonly #containers: Pick<ContainerCalls, 'inspect' | 'measure'>;
  readonly #id: string;
  #groups: ContainerGroups | 'notLookedUp' | 'invisible' = 'notLookedUp';

  constructor(containers: Pick<ContainerCalls, 'inspect' | 'measure'>, id: string) {
    this.#containers = containers;
    this.#id = id;
  }

  /** Resolves with null if there are no figures. Rejects with the engine's errors. */
  async measure(): Promise<ResourceSample | null> {
    if (this.#groups === 'notLookedUp') {
      const { Pid = 0 } = (await this.#containers.inspect(this.#id)).State;
      const memory = toContainerGroup(findCgroupOf(Pid, 'memory'), this.#id);
      const accounting = toContainerGroup(findCgroupOf(Pid, 'cpuacct'), this.#id);
      this.#groups = memory && accounting ? { memory, accounting } : 'invisible';
    }

    const sample = this.#groups === 'invisible' ? null : readGroups(this.#groups);
    return sample ?? this.#containers.measure(this.#id);
  }
}

/**
 * Returns the outermost group that is named after the container, because a container may move its
 * first process into a subgroup, as systemd does. Returns null if no group has that name: a worker
 * in a container of its own sees other processes under the ids that the engine reports.
 */
export function toContainerGroup(group: CgroupPath | null, id: string): CgroupPath | null {
  if (group === null) return null;
  const names = group.directory.split('/');
  const index = names.findIndex((name) => name.includes(id));
  return index < 0 ? null : { ...group, directory: names.slice(0, index + 1).join('/') };
}

function readGroups({ memory, accounting }: ContainerGroups): ResourceSample | null {
  if (memory.version === 2) return measureGroup(2, memory.directory);
  const nanoseconds = tryReadFile(join(accounting.directory, 'cpuacct.usage'));
  return nanoseconds === null ? null : measureGroup(1, memory.directory, Number(nanoseconds) / 1e6);
}
