import { type CgroupPath, countOomKills, findOwnCgroup } from '../../resources/cgroups.ts';
import type { AttemptCgroup } from './limits.ts';

/** Out-of-memory kills from a period in which no attempt started or ended. */
interface Kills {
  /** How many of the kills have not yet been matched to an attempt that ended with SIGKILL. */
  unexplained: number;
  readonly hasOneSuspect: boolean;
}

/**
 * Detects out-of-memory kills for a worker that cannot create control groups. The kernel counts the
 * kills only for the worker's whole container or unit. So a kill is attributed to an attempt that
 * ended by SIGKILL, or that was running alone. Until a kill has been attributed, every attempt that
 * was running at the time is a possible victim.
 */
export class SharedMemoryLimit {
  readonly #cgroup: CgroupPath;
  /** For each running attempt, the kills since its start. */
  readonly #running = new Set<Kills[]>();
  #knownKills = 0;

  /**
   * The control group needs no memory limit of its own, because it also counts the kills that
   * happen when a parent group or the whole machine runs out of memory.
   */
  static open(cgroup = findOwnCgroup('memory')): SharedMemoryLimit | null {
    return cgroup === null ? null : new SharedMemoryLimit(cgroup);
  }

  private constructor(cgroup: CgroupPath) {
    this.#cgroup = cgroup;
  }

  create(): AttemptCgroup {
    this.#recordNewKills();
    const killsSinceStart: Kills[] = [];
    this.#running.add(killsSinceStart);

    return {
      directories: [],
      outOfMemory: (killed) => {
        this.#recordNewKills();
        const unmatched = killsSinceStart.findLast(({ unexplained }) => unexplained > 0);
        if (killed && unmatched !== undefined) unmatched.unexplained--;

        const diedDuringKills = killed && killsSinceStart.length > 0;
        const wasOnlySuspect = killsSinceStart.some(({ hasOneSuspect }) => hasOneSuspect);
        if (diedDuringKills || wasOnlySuspect) return 'node';
        return unmatched === undefined ? null : 'possibly';
      },
      remove: () => {
        this.#recordNewKills();
        this.#running.delete(killsSinceStart);
      },
    };
  }

  #recordNewKills(): void {
    const count = countOomKills(this.#cgroup.version, this.#cgroup.directory);
    if (count <= this.#knownKills) return;
    const kills = {
      unexplained: count - this.#knownKills,
      hasOneSuspect: this.#running.size === 1,
    };
    this.#knownKills = count;
    for (const killsSinceStart of this.#running) killsSinceStart.push(kills);
  }
}
