import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** A control group with a limit on memory, in cgroup v1 or v2 (cgroups(7)). Needs root. */
export class MemoryGroup {
  readonly #own: string;
  readonly #path: string;

  /** Throws if this process may not create one. */
  constructor(name: string, limitBytes: number) {
    const groups = readFileSync('/proc/self/cgroup', 'utf8');
    const v1 = /^\d+:memory:(.*)$/m.exec(groups)?.[1];
    const isV1 = v1 !== undefined;
    this.#own = join(
      '/sys/fs/cgroup',
      isV1 ? `memory${v1}` : (/^0::(.*)$/m.exec(groups)?.[1] ?? ''),
    );

    // In cgroup v2, a group with processes cannot limit the memory of groups below it.
    this.#path = join(isV1 ? this.#own : dirname(this.#own), name);
    mkdirSync(this.#path);
    try {
      writeFileSync(
        join(this.#path, isV1 ? 'memory.limit_in_bytes' : 'memory.max'),
        `${limitBytes}`,
      );
    } catch (error) {
      this.remove();
      throw error;
    }
  }

  /** The processes that `spawn` starts are born in the group, so Node.js sizes their heaps by it. */
  within<Result>(spawn: () => Result): Result {
    writeFileSync(join(this.#path, 'cgroup.procs'), `${process.pid}`);
    try {
      return spawn();
    } finally {
      writeFileSync(join(this.#own, 'cgroup.procs'), `${process.pid}`);
    }
  }

  /** The processes in the group must have ended. */
  remove(): void {
    rmdirSync(this.#path);
  }
}
