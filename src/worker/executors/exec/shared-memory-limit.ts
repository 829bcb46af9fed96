import {
  countOomKills,
  readLimit,
  findOwnCgroup,
  type CgroupPath,
} from '../../resources/cgroups.js';
import type { AttemptCgroup } from './limits.js';

/**
 * Detects out-of-memory kills for a worker that cannot create control groups, but has a memory
 * limit itself, as in a container. The kernel counts kills only for the whole container. So a kill
 * is attributed to an attempt that finished by SIGKILL, or that was running alone at the time.
 */
export class SharedMemoryLimit {
  readonly #cgroup: CgroupPath;
  readonly #running = new Set<{ possible: boolean; certain: boolean }>();
  #kills = 0;

  /** Returns null if the worker's own control group has no memory limit. */
  static open(cgroup = findOwnCgroup('memory')): SharedMemoryLimit | null {
    // Version 1 shows a huge number for no limit.
    return cgroup !== null &&
      Number.isSafeInteger(readLimit('memory', cgroup.version, cgroup.directory))
      ? new SharedMemoryLimit(cgroup)
      : null;
  }

  private constructor(cgroup: CgroupPath) {
    this.#cgroup = cgroup;
  }

  create(): AttemptCgroup {
    this.#attributeKills();
    const victim = { possible: false, certain: false };
    this.#running.add(victim);
    return {
      directories: [],
      outOfMemory: (killed) => {
        this.#attributeKills();
        return victim.certain || (victim.possible && killed) ? 'node' : null;
      },
      remove: () => {
        this.#attributeKills();
        this.#running.delete(victim);
      },
    };
  }

  #attributeKills(): void {
    const kills = countOomKills(this.#cgroup.version, this.#cgroup.directory);
    if (kills <= this.#kills) return;
    this.#kills = kills;
    for (const victim of this.#running) {
      victim.possible = true;
      victim.certain ||= this.#running.size === 1;
    }
  }
}
