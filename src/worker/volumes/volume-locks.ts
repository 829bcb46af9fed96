import { createHash } from 'node:crypto';
import { existsSync, readdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import { connectToHolder, type FolderLock, lockFolder } from '../../../system/folder-lock.js';

/** The part of a worker in a directory for volumes that several processes use. */
export interface VolumeShare {
  /** The owner locks the directory against other workers, and takes the volumes that `keeps` lacks. */
  readonly isOwner: boolean;
  /** Whether this worker must have a volume, by name. */
  readonly keeps: Map<string, boolean>;
  /** What it must delete for other nodes. */
  readonly deleted: readonly { readonly name: string; readonly id: string }[];
}

const LOCKS = '.locks';

/** Whether a process has this lock, or was killed while it had it. */
export const isUnreleased = (lock: string): boolean =>
  existsSync(lock) && readdirSync(lock).length > 0;

/** Whether any process has locked a single volume of this directory. */
export async function hasLockedVolume(directory: string): Promise<boolean> {
  const locks = join(directory, LOCKS);
  for (const name of existsSync(locks) ? readdirSync(locks) : [])
    if ((await connectToHolder(join(locks, name)))?.destroy()) return true;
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

  /** Resolves to false if it is locked. Rejects if the directory cannot be used. */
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
      if (!existsSync(join(this.directory, name))) rmdirSync(this.#getPath(name));
    } catch {
      // Another process has taken or removed it.
    }
  }

  /** The name itself may be too long for the path of a socket. */
  #getPath(name: string): string {
    return join(
      this.directory,
      LOCKS,
      createHash('sha256').update(name).digest('hex').slice(0, 12),
    );
  }
}
