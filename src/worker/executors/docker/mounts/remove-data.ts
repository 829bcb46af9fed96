import { createHash } from 'node:crypto';
import { packArchive } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';
import { HELPER_TARGET } from './image-files.ts';

/**
 * Lets the engine remove the directory `data` of a deleted volume, whose files belong to the users
 * of containers. The node may have no image with `rm` in it, so nothing is run. Instead, the engine
 * extracts an empty file in the place of the directory, which removes the directory first.
 */
export async function removeData(docker: DockerClient, volumePath: string): Promise<void> {
  const key = createHash('sha256').update(volumePath).digest('hex').slice(0, 16);

  // The name is the same on every try, so if the worker is killed here, the next try cleans up.
  const name = `quorate-remover-${key}`;
  const image = `localhost/${name}`;
  const cleanUp = async (): Promise<void> => {
    await docker.containers.remove(name);
    await docker.images.remove(image);
  };

  await cleanUp();
  try {
    await docker.images.import(image, await packArchive([{ name: key }]));
    // Whatever is mounted inside the volume is not its data, and must stay out of the engine's
    // reach.
    const BindOptions = { NonRecursive: true };
    const id = await docker.containers.create(name, {
      Image: image,
      Cmd: ['unused'],
      HostConfig: {
        NetworkMode: 'none',
        Mounts: [{ Type: 'bind', Source: volumePath, Target: HELPER_TARGET, BindOptions }],
      },
    });
    const { signal } = new AbortController();
    await docker.archives.extractUntil(
      id,
      await packArchive([{ name: 'data' }]),
      HELPER_TARGET,
      signal,
    );
  } finally {
    await cleanUp();
  }
}
