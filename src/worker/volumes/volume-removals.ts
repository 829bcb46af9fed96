import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { promisify } from 'node:util';
import {
  MAX_LEFTOVER_ERROR_CHARS,
  MAX_LEFTOVERS,
  type VolumeLeftover,
} from '../../model/volume.js';
import type { Clock } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';

/** A removal may have failed only because the container engine was down. */
const RETRY_MS = 600_000;

export interface VolumeRemovalsOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called when a removal has ended, well or badly. */
  readonly onChange: () => void;
  /** Lets the container engine, if there is one, remove `data` from the directory of a volume. */
  readonly removeAsEngine?: (path: string) => Promise<void> | undefined;
}

/** Removes the directories of deleted volumes, and knows which of them are still on the disk. */
export class VolumeRemovals {
  readonly #options: VolumeRemovalsOptions;
  /** By path. The failure is null while the removal is under way. */
  readonly #failures = new Map<string, { error: string; at: number } | null>();

  constructor(options: VolumeRemovalsOptions) {
    this.#options = options;
  }

  /** The latest directories that are still on the disk. */
  list(): VolumeLeftover[] {
    return [...this.#failures]
      .slice(-MAX_LEFTOVERS)
      .map(([path, failure]) => ({ path, error: failure?.error ?? null }));
  }

  /** Begins to remove the directory at an absolute path. */
  begin(path: string): void {
    if (!existsSync(path)) return;
    const { clock, logger, onChange } = this.#options;
    // During a retry, the earlier failure is still what the user needs to know. Its time is set to
    // infinity, so that `review` does not begin a second retry.
    const earlier = this.#failures.get(path);
    this.#failures.set(path, earlier ? { ...earlier, at: Number.POSITIVE_INFINITY } : null);

    const onFailure = ({ message }: Error): void => {
      const error = message.slice(0, MAX_LEFTOVER_ERROR_CHARS);
      this.#failures.set(path, { error, at: clock.nowMs() });
      if (!earlier)
        logger.log('warn', `${path} could not be removed: remove it by hand`, { message });
    };
    void this.#remove(path)
      .then(() => this.#failures.delete(path), onFailure)
      .then(onChange);
  }

  /** Forgets the directories that somebody has removed by hand, and retries the others when due. */
  review(): void {
    const { clock, onChange } = this.#options;
    for (const [path, failure] of this.#failures) {
      if (failure === null) continue;
      if (!existsSync(path)) {
        this.#failures.delete(path);
        onChange();
      } else if (clock.nowMs() - failure.at > RETRY_MS) this.begin(path);
    }
  }

  async #remove(path: string): Promise<void> {
    const find = (...args: string[]) => promisify(execFile)('find', [path, '-xdev', ...args]);
    // A program that is still inside can swap a directory for a link, and Node.js would then delete
    // the files behind it. So root uses find, which walks by descriptors, and enters no mount.
    if (process.getuid?.() === 0) {
      await find('-delete');
      return;
    }

    const removeAll = () => rm(path, { recursive: true, force: true });
    const tryToRemove = () =>
      removeAll().then(
        () => true,
        () => false,
      );
    if (await tryToRemove()) return;

    // Some programs make their own directories read-only, as Go does with its cache of modules.
    const ownReadOnlyDirectories = [
      '-type',
      'd',
      '-user',
      `${process.getuid?.()}`,
      '!',
      '-perm',
      '-700',
    ];
    await find(...ownReadOnlyDirectories, '-exec', 'chmod', 'u+rwx', '{}', ';').catch(() => {});
    if (await tryToRemove()) return;

    // What a container has created belongs to the container's user.
    await this.#options.removeAsEngine?.(path);
    await removeAll();
  }
}
