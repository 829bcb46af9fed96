import { stat } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services/services.ts';
import type { Mount } from '../../../../model/task.ts';
import { packArchive } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';
import { findUser } from '../results-archive.ts';
import { HELPER_TARGET } from './image-files.ts';
import { classifyPath, createParents, findMissingParents } from './volume-files.ts';

/**
 * Creates the missing mount points for those `mounts` that lie inside a volume. The engine cannot
 * create them for a `beforeRollout` task, which mounts the volume read-only.
 *
 * `createWriter` returns a container whose only mount is the volume, writable. That container is
 * never started. Writing through it keeps symbolic links from leading to files of the node.
 */
export async function createMountPoints(
  docker: DockerClient,
  volume: Mount,
  mounts: readonly { readonly source?: string; readonly target: string }[],
  createWriter: (volume: Mount) => Promise<string>,
): Promise<void> {
  const helperMount = { ...volume, target: HELPER_TARGET };
  for (const { source, target } of mounts) {
    if (!isWithin(target, volume.target)) continue;
    const name = relative(volume.target, target);
    const isMissing = (await classifyPath(join(volume.source, name))) === 'missing';
    if (!isMissing) continue;

    const isTmpfs = source === undefined;
    const type = isTmpfs || (await stat(source)).isDirectory() ? 'directory' : 'file';
    const id = await createWriter(helperMount);
    try {
      const mountPoint = { target: join(HELPER_TARGET, name), volume: helperMount };
      await createParents(docker, id, await findMissingParents([mountPoint]));
      const archive = await packArchive([{ name, type, ...(await findUser(docker, id)) }]);
      await docker.archives.extract(id, archive, HELPER_TARGET);
    } finally {
      await docker.containers.remove(id);
    }
  }
}
