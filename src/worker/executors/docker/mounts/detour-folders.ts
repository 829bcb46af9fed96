import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { type CleanerLock, lockAgainstCleaner } from '../../../../../system/cleaner-lock.ts';
import type { HostsFilesOptions } from '../networks/hosts-files.ts';

/**
 * The directories with the links of detour.ts, one for each attempt that needs a link. They are kept
 * beside the hosts files, because a container may outlive its worker. The methods are synchronous,
 * so that `prune` cannot remove the temporary directory while an attempt begins to use it.
 */
export class DetourFolders {
  readonly #worker: Pick<HostsFilesOptions, 'hostsDir'>;
  /** Only for a worker without a data directory. */
  #temporary: { readonly path: string; readonly lock: CleanerLock } | null = null;

  constructor(worker: Pick<HostsFilesOptions, 'hostsDir'>) {
    this.#worker = worker;
  }

  /** Creates the attempt's directory unless it exists, and returns its path. */
  open(epoch: number): string {
    const path = join(this.#findParent() ?? this.#createTemporary(), `${epoch}`);
    mkdirSync(path, { recursive: true, mode: 0o700 });
    return path;
  }

  /** Removes the directories of ended attempts. Never throws. */
  prune(shouldKeep: (epoch: number) => boolean): void {
    try {
      this.#removeEnded(shouldKeep);
    } catch {
      // The next sweep tries again.
    }
  }

  #removeEnded(shouldKeep: (epoch: number) => boolean): void {
    const parent = this.#findParent();
    if (parent === null || !existsSync(parent)) return;

    const names = readdirSync(parent);
    const ended = names.filter((name) => !shouldKeep(Number(name)));
    for (const name of ended) rmSync(join(parent, name), { recursive: true });
    if (ended.length < names.length) return;

    this.#temporary?.lock.release();
    this.#temporary = null;
    rmSync(parent, { recursive: true });
  }

  #findParent(): string | null {
    const { hostsDir } = this.#worker;
    return hostsDir === null ? (this.#temporary?.path ?? null) : resolve(hostsDir, '../detours');
  }

  #createTemporary(): string {
    const path = mkdtempSync(join(tmpdir(), 'quorate-detours-'));
    this.#temporary = { path, lock: lockAgainstCleaner(path) };
    return path;
  }
}
