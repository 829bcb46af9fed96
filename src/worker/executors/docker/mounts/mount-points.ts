import { lstat, stat } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services.js';
import type { Mount } from '../../../../model/model.js';
import type { DockerClient } from '../client.js';
import { findUser } from '../results-archive.js';
import { HELPER_TARGET } from './image-files.js';
import { createParents } from './volume-files.js';

/**
 * Creates what is missing in a volume to mount `mounts` in it. The engine cannot do so for a
 * `beforeRollout`, which has the volume read-only. `createWriter` returns a container that has only
 * the volume, writable. It is never started, and keeps links from leading to files of the node.
 */
export async function createMountPoints(
  docker: DockerClient,
  volume: Mount,
  mounts: readonly { readonly source?: string; readonly target: string }[],
  createWriter: (volume: Mount) => Promise<string>,
): Promise<void> {
  const moved = { ...volume, target: HELPER_TARGET };
  for (const { source, target } of mounts) {
    if (!isWithin(target, volume.target)) continue;
    const name = relative(volume.target, target);
    const code = await lstat(join(volume.source, name)).then(
      () => null,
      (error: NodeJS.ErrnoException) => error.code,
    );
    if (code !== 'ENOENT') continue;
    const type = source === undefined || (await stat(source)).isDirectory() ? 'directory' : 'file';
    const id = await createWriter(moved);
    try {
      await createParents(docker, id, [{ target: join(HELPER_TARGET, name), volume: moved }]);
      const { default: tar } = await import('tar-stream');
      const archive = tar.pack();
      archive.entry({ name, type, ...(await findUser(docker, id)) }, '');
      archive.finalize();
      await docker.extract(id, archive, HELPER_TARGET);
    } finally {
      await docker.remove(id);
    }
  }
}
