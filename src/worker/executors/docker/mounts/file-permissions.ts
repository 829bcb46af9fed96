/**
 * Gives the files of a service their `mode` and `owner`. The engine does the writing, because the
 * worker may not be root, and because a rootless engine maps the ids of a container to other ids.
 */
import { basename, dirname } from 'node:path';
import type { Mount } from '../../../../model/task.ts';
import { packArchive } from '../../../../shared/tar.ts';
import type { ResolvedFile } from '../../../resources/attempt-resources.ts';
import type { DockerClient } from '../client.ts';
import { lookUpOwner } from '../results-archive.ts';
import { HELPER_TARGET, type Owner } from './image-files.ts';
import type { VolumeFile } from './volume-files.ts';

/** Returns the ids of the owners that the files name. Throws if the container lacks one of them. */
export async function findOwners(
  docker: DockerClient,
  id: string,
  files: readonly ResolvedFile[],
): Promise<Map<string, Owner>> {
  const owners = new Map<string, Owner>();
  for (const { target, owner } of files) {
    if (owner === undefined || owners.has(owner)) continue;
    const ids = await lookUpOwner(docker, id, owner);
    const [user, group] = owner.split(':');
    // An id is NaN if the container does not know that name.
    const missing = Number.isNaN(ids.uid) ? `user ${user}` : `group ${group}`;
    if (Number.isNaN(ids.uid) || Number.isNaN(ids.gid))
      throw new Error(
        `its image has no ${missing}, which is named as the owner of ${target}: correct the name, or use a number`,
      );
    owners.set(owner, ids);
  }
  return owners;
}

/**
 * Writes files with their permissions into the created container `id`. A file in a volume is
 * mounted from the node, so it is replaced there, through a container that `createWriter` returns.
 */
export async function putFilesWithPermissions(
  docker: DockerClient,
  id: string,
  files: readonly (ResolvedFile | VolumeFile)[],
  createWriter: (mount: Mount) => Promise<string>,
): Promise<void> {
  const owners = await findOwners(docker, id, files);

  for (const file of files) {
    const { target, content, mode = '0444', owner = '' } = file;
    const isInVolume = 'source' in file;
    const name = isInVolume ? basename(file.source) : target.slice(1);
    const header = { name, mode: Number.parseInt(mode, 8), ...owners.get(owner) };
    const archive = await packArchive([{ ...header, content }]);

    if (isInVolume) {
      const source = dirname(file.source);
      const writer = await createWriter({ source, target: HELPER_TARGET, readOnly: false });
      await docker.archives
        .extractWithOwners(writer, archive, HELPER_TARGET)
        .finally(() => docker.containers.remove(writer));
    } else {
      await docker.archives.extractWithOwners(id, archive, '/');
    }
  }
}
