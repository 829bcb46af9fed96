/* Copies files of an image into a mount (docs/decisions/services.md#volumes-and-images). */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { addAbortSignal, type Readable } from 'node:stream';
import type { Mount } from '../../../../model/task.ts';
import { type ArchiveWriter, createArchive, readEntries } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';
import { findUser } from '../results-archive.ts';
import { readDirectory, type Visitor } from './read-directory.ts';
import { createParents, findMissingParents } from './volume-files.ts';

export interface ImageSource {
  readonly docker: DockerClient;
  readonly signal: AbortSignal;
  /** Creates a container of the image that is never started, with at most one, writable mount. */
  createHelper(mount: Mount | null): Promise<string>;
}

export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

export interface Permissions extends Owner {
  readonly mode: number;
}

export interface CopyResult {
  /** The user of the container. */
  readonly user: Owner;
  /** The directory in the image, or null if the image has none at that path. */
  readonly directory: Permissions | null;
  /** Whether anything was copied. */
  readonly hasFiles: boolean;
}

/** Where a helper container has its mount. No image declares a VOLUME that would hide this path. */
export const HELPER_TARGET = '/.quorate-mount';
/**
 * Device files are not copied, because the programs of the node could use them. The setuid bits of
 * files are dropped for the same reason.
 */
const COPIED_TYPES = ['file', 'directory', 'symlink', 'link'];

/**
 * Copies the image's files below `path` to the same place in the mount, which must contain `path`.
 * The engine does the writing, so that a symbolic link cannot lead to files of the node.
 *
 * Unless `keepsOwners` is set, all copies belong to the container's user. The mount's own directory
 * is not changed. `beforeCopy` is called before the first file is written.
 */
export async function copyImageFiles(
  { docker, signal, createHelper }: ImageSource,
  mount: Mount,
  path: string,
  keepsOwners: boolean,
  beforeCopy: () => Promise<void>,
): Promise<CopyResult> {
  const archive = await createArchive();
  const volume = { ...mount, target: HELPER_TARGET };
  const prefix = posix.relative(mount.target, path);
  const ended = new AbortController();
  const abort = (): void => ended.abort();

  // An engine locks a container while reading or writing its files, so use one container to read
  // from and another to write to.
  const reader = await createHelper(null);
  let writer: string | undefined;
  try {
    writer = await createHelper(volume);
    const user = await findUser(docker, reader);
    const directory = { target: posix.join(HELPER_TARGET, prefix), volume };
    await createParents(docker, writer, await findMissingParents([directory]));

    signal.throwIfAborted();
    signal.addEventListener('abort', abort);

    const repacker = new Repacker(archive, { prefix, user, keepsOwners, beforeCopy });
    await Promise.all([
      docker.archives.extractUntil(writer, archive.stream, HELPER_TARGET, ended.signal),
      readDirectory(docker, reader, path, ended.signal, repacker.add).then(() => repacker.end()),
    ]);
    return { user, directory: repacker.directory, hasFiles: repacker.hasFiles };
  } finally {
    abort();
    archive.stream.destroy();
    signal.removeEventListener('abort', abort);
    await Promise.all([
      docker.containers.remove(reader),
      writer && docker.containers.remove(writer),
    ]);
  }
}

interface RepackOptions {
  /** The path of the copied directory inside the mount, or '' for the mount itself. */
  readonly prefix: string;
  readonly user: Owner;
  readonly keepsOwners: boolean;
  beforeCopy(): Promise<void>;
}

/** Packs the entries of the image's directory into the archive that is extracted into the mount. */
class Repacker {
  /** This and `hasFiles` are the findings for `CopyResult`. They are final after the last `add`. */
  directory: CopyResult['directory'] = null;
  hasFiles = false;
  readonly #archive: ArchiveWriter;
  readonly #options: RepackOptions;
  /** The permissions for the directory at `prefix`. */
  #topPermissions: Permissions;

  constructor(archive: ArchiveWriter, options: RepackOptions) {
    this.#archive = archive;
    this.#options = options;
    this.#topPermissions = { ...options.user, mode: 0o755 };
  }

  readonly add: Visitor = async (header, content) => {
    const { prefix, user, keepsOwners, beforeCopy } = this.#options;
    const { name, type, size, mtime, linkname, uid, gid, mode } = header;

    // The top entry is the copied directory itself. It is only noted here, and `end` writes it.
    const isTop = name === '';
    if (isTop && type === 'directory') {
      this.directory = { uid, gid, mode: mode & 0o7777 };
      // The container's user must be able to write to the directory. Root can, whoever owns it.
      const owner = user.uid === 0 ? { uid, gid } : user;
      this.#topPermissions = { ...owner, mode };
    }
    if (isTop || !COPIED_TYPES.includes(type)) return;

    if (!this.hasFiles) await beforeCopy();
    this.hasFiles = true;

    await this.#archive.add({
      name: posix.join(prefix, name),
      type,
      size: type === 'file' ? size : 0,
      mtime,
      ...(keepsOwners ? { uid, gid } : user),
      mode: type === 'directory' ? mode : mode & 0o777,
      linkname: type === 'link' ? posix.join(prefix, linkname) : linkname,
      content,
    });
  };

  async end(): Promise<void> {
    const { prefix } = this.#options;
    if (prefix !== '')
      await this.#archive.add({ name: prefix, type: 'directory', ...this.#topPermissions });
    this.#archive.end();
  }
}

/** Whether a directory that the worker may not read is known to be empty. */
export async function isEmptyForEngine(
  { docker, signal, createHelper }: ImageSource,
  source: string,
): Promise<boolean> {
  const { nlink, mode: ownMode } = await stat(source);
  // PERF: in most file systems a directory has two links, and one more for each subdirectory.
  if (nlink > 2) return false;

  const id = await createHelper({ source, target: HELPER_TARGET, readOnly: false });
  const hasOnlyItself = async (archive: Readable): Promise<boolean> => {
    let count = 0;
    for await (const { header } of readEntries(addAbortSignal(signal, archive))) {
      // An engine might show the bare mount point instead of the mounted directory. Compare the
      // modes to tell the two apart.
      const hasOwnMode = (header.mode & 0o777) === (ownMode & 0o777);
      const isItself = posix.resolve('/', header.name) === HELPER_TARGET && hasOwnMode;
      count += 1;
      if (count > 1 || !isItself) return false;
    }
    return count === 1;
  };

  try {
    return (await docker.archives.read(id, HELPER_TARGET, hasOnlyItself)) === true;
  } finally {
    await docker.containers.remove(id);
  }
}
