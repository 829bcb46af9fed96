/* Copies files of an image into a mount (docs/decisions/services.md#volumes-and-images). */
import { posix } from 'node:path';
import { addAbortSignal, type Readable } from 'node:stream';
import type { Mount } from '../../../model/model.js';
import type { DockerClient } from './client.js';
import { findUser } from './results-archive.js';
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

/** No VOLUME of the image covers a part of a mount at this path. */
const HELPER_TARGET = '/.quorate-mount';
/** A device file would be usable by the programs of the node. So would setuid, which is dropped. */
const COPIED_TYPES = ['file', 'directory', 'symlink', 'link'];

/**
 * Copies what the image has below `path`, which lies in the mount, to the same place there. The
 * engine writes it, so that no link leads to files of the node. Unless `keepsOwners`, all belongs to
 * the container's user. Returns the owner for `path`: that user, or the image's if the user is root.
 */
export async function copyImageFiles(
  { docker, signal, createHelper }: ImageSource,
  mount: Mount,
  path: string,
  keepsOwners: boolean,
): Promise<Owner> {
  const { default: tar } = await import('tar-stream');
  const volume = { ...mount, target: HELPER_TARGET };
  const prefix = posix.relative(mount.target, path);
  /** Each name in the archive begins with that of the directory. */
  const rebase = (name: string): string => posix.join(prefix, ...name.split('/').slice(1));
  // An engine locks a container while it reads or writes its files, so the copy needs two.
  const from = await createHelper(null);
  let to: string | undefined;
  try {
    const id = await createHelper(volume);
    to = id;
    const user = await findUser(docker, from);
    let owner = user;
    await createParents(docker, id, [{ target: posix.join(HELPER_TARGET, prefix), volume }]);
    const output = tar.pack();
    const addDirectory = (mode: number): void => {
      if (prefix !== '') output.entry({ name: prefix, type: 'directory', mode, ...owner });
    };
    const ended = new AbortController();
    const copy = (input: Readable) =>
      new Promise<void>((resolve, reject) => {
        const entries = tar.extract().on('entry', (header, content, next) => {
          const { type, size, mtime, uid = 0, gid = 0, mode = 0 } = header;
          const name = rebase(header.name);
          const isTop = name === (prefix || '.');
          if (isTop && user.uid === 0) owner = { uid, gid };
          if (isTop) addDirectory(mode);
          content.on('error', reject);
          if (isTop || !COPIED_TYPES.includes(`${type}`))
            return void content.on('end', next).resume();
          const copied = {
            ...{ name, type, size, mtime, ...(keepsOwners ? { uid, gid } : user) },
            mode: type === 'directory' ? mode : mode & 0o777,
            linkname: type === 'link' ? rebase(header.linkname as string) : header.linkname,
          };
          content.pipe(output.entry(copied, next).on('error', reject));
        });
        entries.on('error', reject).on('finish', () => output.finalize());
        addAbortSignal(signal, input).on('error', reject).pipe(entries);
        docker.extractUntil(id, output, HELPER_TARGET, ended.signal).then(resolve, reject);
      });
    // With the slash, a link to a directory is followed.
    const found = await docker
      .readArchive(from, `${path}/`, copy, null)
      .finally(() => ended.abort());
    if (found === null && prefix !== '') {
      addDirectory(0o755);
      output.finalize();
      await docker.extract(id, output, HELPER_TARGET);
    }
    return owner;
  } finally {
    await Promise.all([docker.remove(from), to && docker.remove(to)]);
  }
}
