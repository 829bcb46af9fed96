import { createHash } from 'node:crypto';
import { existsSync, readdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import { connectToHolder, type FolderLock, lockFolder } from '../../../system/folder-lock.ts';

/** Says which volumes belong to this worker, if several processes share a directory for volumes. */
export interface VolumeShare {
  /**
   * The owner locks the directory against unrelated workers, and takes every volume that `keeps`
   * does not mention.
   */
  readonly isOwner: boolean;
  /** By volume name: true if this worker must take the volume, and false if it must free it. */
  readonly keeps: Map<string, boolean>;
  /** The volumes that this worker must delete on behalf of other nodes. */
  readonly deleted: readonly { readonly name: string; readonly id: string }[];
}

const LOCKS = '.locks';

/** Whether a process has this lock, or was killed while it had it. */
export const isUnreleased = (lock: string): boolean =>
  existsSync(lock) && readdirSync(lock).length > 0;

/** Whether any process has locked a single volume of this directory. */
export async function hasLockedVolume(directory: string): Promise<boolean> {
  const locks = join(directory, LOCKS);
  if (!existsSync(locks)) return false;

  for (const name of readdirSync(locks)) {
    // The holder of a lock listens on a socket for as long as the holder lives.
    const socket = await connectToHolder(join(locks, name));
    if (socket) {
      socket.destroy();
      return true;
    }
  }
  return false;
}

/** The locks of single volumes, by which the processes of an embedded agent share a directory. */
export class VolumeLocks {
  readonly directory: string;
  readonly #onKilled: () => void;
  readonly #held = new Map<string, FolderLock>();

  /** `onKilled` is called when a lock is taken from a process that was killed. */
  constructor(directory: string, onKilled: () => void) {
    this.directory = directory;
    this.#onKilled = onKilled;
  }

  get names(): string[] {
    return [...this.#held.keys()];
  }

  has(name: string): boolean {
    return this.#held.has(name);
  }

  /**
   * Locks a volume. Resolves to false if it is locked already, and rejects if the directory cannot
   * be used.
   */
  async take(name: string): Promise<boolean> {
    const wasKilled = isUnreleased(this.#getPath(name));
    const lock = await lockFolder(this.#getPath(name));
    if (lock === null) return false;
    if (wasKilled) this.#onKilled();
    this.#held.set(name, lock);
    return true;
  }

  async release(name: string): Promise<void> {
    const lock = this.#held.get(name);
    this.#held.delete(name);
    await lock?.release();
    try {
      // If the volume is gone, the folder of its lock is no longer needed.
      if (!existsSync(join(this.directory, name))) rmdirSync(this.#getPath(name));
    } catch {
      // Another process has taken or removed the lock's folder.
    }
  }

  /** Uses a hash, because the volume's name may be too long for the path of a socket. */
  #getPath(name: string): string {
    return join(
      this.directory,
      LOCKS,
      createHash('sha256').update(name).digest('hex').slice(0, 12),
    );
  }
}
