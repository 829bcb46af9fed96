import { resolve } from 'node:path';
import type { Mount } from '../../model/task.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { describeConflict, getWritableMounts, type Writer, withParents } from './directories.ts';

/** Describes an assignment's writable mounts by their declared paths, without following links. */
export const toWriter = (assignment: Assignment): Writer => ({
  name: assignment.taskId,
  writes: getWritableMounts(assignment).map(toAccess),
});

const toAccess = ({ source, shared = false }: Mount) => ({
  path: source,
  isShared: shared,
  ids: withParents(resolve(source)),
});

/**
 * Lets only one instance of this worker write to a directory at a time. An instance holds its
 * directories until all its processes have ended, and keeps them across restarts in place. This
 * class only compares paths. The container executor also checks for links between paths, and for
 * the containers of other workers.
 */
export class DirectoryLocks {
  readonly #holders = new Set<Writer>();
  readonly #waiters = new Set<() => void>();

  /** Resolves when `writer` holds its directories, or when `signal` is aborted. */
  async acquire(
    writer: Writer,
    signal: AbortSignal,
    onWaiting: (reason: string) => void,
  ): Promise<void> {
    while (!signal.aborted) {
      const conflict = describeConflict(writer.writes, this.#holders);
      if (conflict === null) return this.keep(writer);
      onWaiting(conflict);

      await new Promise<void>((resume) => {
        const wake = (): void => {
          this.#waiters.delete(wake);
          signal.removeEventListener('abort', wake);
          resume();
        };
        this.#waiters.add(wake);
        signal.addEventListener('abort', wake);
      });
    }
  }

  /**
   * Checks whether an instance of `service` with these mounts would have to wait for an instance of
   * another service. Returns a message that names the other instance, or null.
   */
  describeConflictWithOthers(service: string, mounts: readonly Mount[]): string | null {
    // The task id of an instance begins with its service and a colon.
    const others = [...this.#holders].filter(({ name }) => !name.startsWith(`${service}:`));
    return describeConflict(mounts.filter(({ readOnly }) => !readOnly).map(toAccess), others);
  }

  /** Takes the directories without checking for conflicts, as for an instance that already runs. */
  keep(writer: Writer): void {
    if (writer.writes.length > 0) this.#holders.add(writer);
  }

  release(writer: Writer): void {
    if (this.#holders.delete(writer)) {
      for (const wake of [...this.#waiters]) wake();
    }
  }
}
