/* Copies files of an image into a mount (docs/decisions/services.md#volumes-and-images). */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { addAbortSignal, type Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { Headers } from 'tar-stream';
import type { Mount } from '../../../../model/model.js';
import type { DockerClient } from '../client.js';
import { findUser, getPathStat } from '../results-archive.js';
import { createParents } from './volume-files.js';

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
  const { default: tar } = await import('tar-stream');
  const volume = { ...mount, target: HELPER_TARGET };
  const prefix = posix.relative(mount.target, path);
  const ended = new AbortController();
  const abort = (): void => ended.abort();

  // An engine locks a container while reading or writing its files, so use one container to read
  // from and another to write to.
  const from = await createHelper(null);
  let to: string | undefined;
  try {
    to = await createHelper(volume);
    const user = await findUser(docker, from);
    await createParents(docker, to, [{ target: posix.join(HELPER_TARGET, prefix), volume }]);

    signal.throwIfAborted();
    signal.addEventListener('abort', abort);

    const output = tar.pack();
    let directory: Permissions | null = null;
    let hasFiles = false;
    let top = { ...user, mode: 0o755 };
    const copy: Visitor = async (header, content) => {
      const { name, type, size, mtime, linkname, uid = 0, gid = 0, mode = 0 } = header;
      if (name === '' && type === 'directory') {
        directory = { uid, gid, mode: mode & 0o7777 };
        top = { ...(user.uid === 0 ? { uid, gid } : user), mode };
      }
      if (name === '' || !COPIED_TYPES.includes(`${type}`)) return;

      if (!hasFiles) await beforeCopy();
      hasFiles = true;
      const copied = {
        name: posix.join(prefix, name),
        type,
        size,
        mtime,
        ...(keepsOwners ? { uid, gid } : user),
        mode: type === 'directory' ? mode : mode & 0o777,
        linkname: type === 'link' ? posix.join(prefix, linkname as string) : linkname,
      };
      await new Promise((resolve, reject) =>
        content.pipe(output.entry(copied, resolve).on('error', reject)),
      );
    };

    await Promise.all([
      docker.extractUntil(to, output, HELPER_TARGET, ended.signal),
      readDirectory(docker, from, path, ended.signal, copy).then(() => {
        if (prefix !== '') output.entry({ name: prefix, type: 'directory', ...top });
        output.finalize();
      }),
    ]);
    return { user, directory, hasFiles };
  } finally {
    abort();
    signal.removeEventListener('abort', abort);
    await Promise.all([docker.remove(from), to && docker.remove(to)]);
  }
}

/** Whether a directory that the worker may not read is known to be empty. */
export async function isEmptyForEngine(
  { docker, signal, createHelper }: ImageSource,
  source: string,
): Promise<boolean> {
  const { nlink, mode: ownMode } = await stat(source);
  // PERF: most file systems count subdirectories in the links of their parent.
  if (nlink > 2) return false;

  const id = await createHelper({ source, target: HELPER_TARGET, readOnly: false });
  const { default: tar } = await import('tar-stream');
  const hasOnlyItself = (archive: Readable) =>
    new Promise<boolean>((resolve, reject) => {
      let count = 0;
      const entries = tar.extract().on('entry', ({ name, mode = 0 }, content, next) => {
        content.on('error', reject).resume();
        // An engine might show the bare mount point instead of the mounted directory. Compare the
        // modes to tell the two apart.
        const isItself =
          posix.resolve('/', name) === HELPER_TARGET && (mode & 0o777) === (ownMode & 0o777);
        if (++count > 1 || !isItself) resolve(false);
        else next();
      });
      entries.on('error', reject).on('finish', () => resolve(count === 1));
      addAbortSignal(signal, archive).on('error', reject).pipe(entries);
    });

  try {
    return (await docker.readArchive(id, HELPER_TARGET, hasOnlyItself)) === true;
  } finally {
    await docker.remove(id);
  }
}

/** Called for each entry of an archive. A visitor does not have to read the entry's content. */
type Visitor = (header: Headers, content: Readable) => Promise<void>;

/** Visits a directory of a container, if it exists. Names and hard links are relative to it. */
async function readDirectory(
  docker: DockerClient,
  id: string,
  path: string,
  signal: AbortSignal,
  visit: Visitor,
): Promise<void> {
  const { default: tar } = await import('tar-stream');
  const forEachEntry = (onEntry: Visitor) => (archive: Readable) =>
    new Promise<void>((resolve, reject) => {
      const entries = tar.extract().on('entry', (header, content, next) => {
        onEntry(header, content.on('error', reject)).then(() => {
          content.resume();
          next();
        }, reject);
      });
      entries.on('error', reject).on('finish', resolve);
      addAbortSignal(signal, archive).on('error', reject).pipe(entries);
    });

  const isOutside = (name: string): boolean => name.split('/')[0] === '..';
  /** Hard links whose content came with a file outside of the directory. */
  const unresolved: Headers[] = [];
  const readBelow = (root: string) =>
    forEachEntry(async (header, content) => {
      const name = posix.relative(root, `/${header.name}`);
      if (isOutside(name)) return;
      if (header.type !== 'link') return visit({ ...header, name }, content);
      const linkname = posix.relative(root, `/${header.linkname}`);
      if (isOutside(linkname)) unresolved.push({ ...header, name });
      else await visit({ ...header, name, linkname }, content);
    });

  // With the slash, a link to a directory is followed.
  if (!(await docker.isPodman()))
    return void (await docker.readArchive(
      id,
      `${path}/`,
      readBelow(`/${posix.basename(path)}`),
      null,
    ));

  // Podman's archive of a path has the wrong owners, and omits the files in a VOLUME. So read the
  // export of the whole container, which has neither problem.
  const readStat = (archive: Readable) =>
    finished(addAbortSignal(signal, archive).resume()).then(() => getPathStat(archive));
  const found = await docker.readArchive(id, path, readStat, null);
  await docker.readExport(id, readBelow(found?.linkTarget || path));

  for (const { linkname, ...header } of unresolved) {
    const read = forEachEntry(({ type, size }, content) =>
      visit({ ...header, type, size }, content),
    );
    await docker.readArchive(id, `/${linkname}`, read, null);
  }
}
