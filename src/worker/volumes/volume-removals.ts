import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { promisify } from 'node:util';
import {
  MAX_LEFTOVER_ERROR_CHARS,
  MAX_LEFTOVERS,
  type VolumeLeftover,
} from '../../model/volume.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';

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

/** A retry keeps the earlier error, because that is still what the user needs to know. */
type Removal =
  | { readonly phase: 'firstTry'; readonly error: null }
  | { readonly phase: 'failed'; readonly error: string; readonly failedAt: number }
  | { readonly phase: 'retrying'; readonly error: string };

/** Removes the directories of deleted volumes, and knows which of them are still on the disk. */
export class VolumeRemovals {
  readonly #options: VolumeRemovalsOptions;
  readonly #removalsByPath = new Map<string, Removal>();

  constructor(options: VolumeRemovalsOptions) {
    this.#options = options;
  }

  /** The latest directories that are still on the disk. */
  list(): VolumeLeftover[] {
    return [...this.#removalsByPath]
      .slice(-MAX_LEFTOVERS)
      .map(([path, { error }]) => ({ path, error }));
  }

  /** Begins to remove the directory at an absolute path. */
  begin(path: string): void {
    if (!existsSync(path)) return;
    const { clock, logger, onChange } = this.#options;
    const earlierError = this.#removalsByPath.get(path)?.error ?? null;
    if (earlierError === null) this.#removalsByPath.set(path, { phase: 'firstTry', error: null });
    else this.#removalsByPath.set(path, { phase: 'retrying', error: earlierError });

    const onFailure = ({ message }: Error): void => {
      const error = message.slice(0, MAX_LEFTOVER_ERROR_CHARS);
      this.#removalsByPath.set(path, { phase: 'failed', error, failedAt: clock.nowMs() });
      if (earlierError === null)
        logger.log('warn', `${path} could not be removed: remove it by hand`, { message });
    };
    void this.#remove(path)
      .then(() => this.#removalsByPath.delete(path), onFailure)
      .then(onChange);
  }

  /** Forgets the directories that somebody has removed by hand, and retries the others when due. */
  review(): void {
    const { clock, onChange } = this.#options;
    for (const [path, removal] of this.#removalsByPath) {
      if (removal.phase === 'firstTry') continue;
      if (!existsSync(path)) {
        this.#removalsByPath.delete(path);
        onChange();
      } else if (removal.phase === 'failed' && clock.nowMs() - removal.failedAt > RETRY_MS) {
        this.begin(path);
      }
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
