import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { syncDirectorySync, writeAndSyncSync } from '../../../system/sync.ts';
import type { VolumeRef } from '../../model/volume.ts';
import { readMark, writeGeneration, writeMark } from './metadata-files.ts';
import type { VolumeRemovals } from './volume-removals.ts';

const STAGED = /^\.restore-(\d+)-(.+)$/;

/**
 * The directories that restores fill, named `.restore-EPOCH-NAME` after the attempt and the volume.
 * Such a directory gets its file `id` only when all its data is on the disk.
 */
export class StagedVolumes {
  /** The directory that has all volumes of the worker. */
  readonly volumesPath: string;
  readonly #removals: VolumeRemovals;
  /** The attempts of this process that have created such a directory. */
  readonly ownEpochs = new Set<number>();

  constructor(volumesPath: string, removals: VolumeRemovals) {
    this.volumesPath = volumesPath;
    this.#removals = removals;
  }

  /**
   * Creates an empty directory unless the attempt has it already, and returns the path for its
   * data.
   */
  create(epoch: number, name: string): string {
    const data = join(this.#getPath(epoch, name), 'data');
    if (this.ownEpochs.has(epoch) && fs.existsSync(data)) return data;

    this.ownEpochs.add(epoch);
    fs.mkdirSync(this.#getPath(epoch, name), { mode: 0o700 });
    fs.mkdirSync(data);
    fs.chmodSync(data, 0o755);
    return data;
  }

  /**
   * Makes the directory's data durable, and then writes the files `id`, `generation` and `cluster`,
   * which turn it into a volume. Generation 0 means that no task has written to it yet.
   */
  async complete(epoch: number, { name, id }: VolumeRef, cluster: string | null): Promise<void> {
    const directory = this.#getPath(epoch, name);
    // One sync of the file system is much faster than a sync of each of many small files.
    await promisify(execFile)('sync', process.platform === 'linux' ? ['-f', directory] : []);
    writeAndSyncSync(join(directory, 'id'), `${id}\n`);
    writeGeneration(directory, 0);
    if (cluster !== null) writeMark(directory, 'cluster', cluster);
    syncDirectorySync(directory);
    syncDirectorySync(this.volumesPath);
  }

  /** The complete directory of this volume, or null. */
  find({ name, id }: VolumeRef): string | null {
    const found = this.#list().find(
      (staged) => staged.name === name && readMark(join(staged.path, 'id')) === id,
    );
    return found?.path ?? null;
  }

  /**
   * Removes the directories of the attempts that `isOver` selects, except the directories of
   * `kept`.
   */
  remove(isOver: (epoch: number) => boolean, kept: readonly VolumeRef[] = []): void {
    const keptPaths = kept.map((volume) => this.find(volume));
    for (const { epoch, name, path } of this.#list()) {
      if (isOver(epoch) && !keptPaths.includes(path)) this.discard(epoch, name);
    }
  }

  /** Begins to remove one directory. */
  discard(epoch: number, name: string): void {
    const leftover = join(this.volumesPath, `.tmp-${name}-r${epoch}`);
    fs.renameSync(this.#getPath(epoch, name), leftover);
    this.#removals.begin(leftover);
  }

  /** Whether a directory of this attempt is still being removed. */
  isRemoving(epoch: number): boolean {
    return fs
      .readdirSync(this.volumesPath)
      .some((name) => name.startsWith('.tmp-') && name.endsWith(`-r${epoch}`));
  }

  #getPath(epoch: number, name: string): string {
    return join(this.volumesPath, `.restore-${epoch}-${name}`);
  }

  #list() {
    if (!fs.existsSync(this.volumesPath)) return [];
    return fs.readdirSync(this.volumesPath).flatMap((entry) => {
      const [, epoch, name] = STAGED.exec(entry) ?? [];
      if (name === undefined) return [];
      return { epoch: Number(epoch), name, path: join(this.volumesPath, entry) };
    });
  }
}
