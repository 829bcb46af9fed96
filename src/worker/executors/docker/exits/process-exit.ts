import { readFileSync } from 'node:fs';
import { type Clock, pause } from '../../../../shared/clock.ts';
import { type FirstProcess, listFirstProcesses } from '../networks/namespaces.ts';

const POLL_MS = 250;

export interface ProcessTable {
  listFirstProcesses(): Promise<readonly FirstProcess[]>;
  /** Throws the errors of the file system. */
  readCgroup(pid: string): string;
}

const SYSTEM_TABLE: ProcessTable = {
  listFirstProcesses,
  readCgroup: (pid) => readFileSync(`/proc/${pid}/cgroup`, 'utf8'),
};

/** Notices the exits of containers without the help of the engine. */
export class ExitWatch {
  readonly #clock: Clock;
  readonly #table: ProcessTable;
  /**
   * All attempts lose their engine at once, so they share one search. With a search for each
   * container, a crowded worker could be too busy to renew its lease.
   */
  #search: Promise<readonly FirstProcess[]> | null = null;

  constructor(clock: Clock, table = SYSTEM_TABLE) {
    this.#clock = clock;
    this.#table = table;
  }

  /**
   * Resolves with true when the container has exited. Resolves with false when `signal` is aborted,
   * or if the container's process cannot be found. A missing process proves nothing, because a
   * worker that itself runs in a container does not see the processes of other containers.
   */
  async wait(containerId: string, signal: AbortSignal): Promise<boolean> {
    this.#search ??= this.#table.listFirstProcesses().finally(() => {
      this.#search = null;
    });

    // A sandbox inside the container, such as that of a browser, has a first process too. The
    // sandbox may end at any time, so the container has exited only when all of them are gone.
    const found = (await this.#search).filter(({ cgroup }) => cgroup.includes(containerId));
    if (found.length === 0) return false;

    while (!signal.aborted && found.some(({ pid }) => this.#mayBeRunning(pid, containerId)))
      await pause(this.#clock, POLL_MS, signal);
    return !signal.aborted;
  }

  #mayBeRunning(pid: string, containerId: string): boolean {
    try {
      // The control group tells the container's process from a later process with the same pid.
      return this.#table.readCgroup(pid).includes(containerId);
    } catch (error) {
      // Other errors, such as a lack of file descriptors, say nothing about the process.
      return !['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '');
    }
  }
}
