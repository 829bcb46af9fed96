import { resolve } from 'node:path';
import type { Mount } from '../../model/model.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import { findConflict, getWritableMounts, type Writer, withParents } from './directories.js';

/** Its writable mounts, by their paths as they are written. */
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
 * Lets one instance of this worker at a time write to a directory. It keeps the directory until
 * nothing of it runs, also between restarts in place. The container executor adds what only the
 * machine knows: links between paths, and the containers of other workers.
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
      const conflict = findConflict(writer.writes, this.#holders);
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

  /** Says for which instance of another service one with these mounts would wait, or returns null. */
  findOtherService(service: string, mounts: readonly Mount[]): string | null {
    const others = [...this.#holders].filter(({ name }) => !name.startsWith(`${service}:`));
    return findConflict(mounts.filter(({ readOnly }) => !readOnly).map(toAccess), others);
  }

  /** For an instance that runs already. */
  keep(writer: Writer): void {
    if (writer.writes.length > 0) this.#holders.add(writer);
  }

  release(writer: Writer): void {
    if (this.#holders.delete(writer)) for (const wake of [...this.#waiters]) wake();
  }
}
