import { describeRefusal, listUncovered } from '../../../../model/services/image-volumes.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { DockerClient } from '../client.ts';
import { PolicyError } from '../policy.ts';
import { listImageVolumes } from './image.ts';

/**
 * Throws PolicyError if a new version of a service would lose the data in a VOLUME of its image.
 * `localName` is the engine's name for the image. Also throws the engine's errors.
 */
export async function refuseUncoveredVolumes(
  docker: DockerClient,
  { run, instance, preflight }: Assignment,
  localName: string,
): Promise<void> {
  const coveredPaths = (instance ?? preflight)?.coveredPaths;
  if (coveredPaths === undefined || run.type !== 'container') return;

  const imageVolumes = listImageVolumes(await docker.images.inspect(localName));
  const paths = listUncovered(imageVolumes, coveredPaths);
  if (paths.length > 0)
    throw new PolicyError('imageVolumeNotKept', describeRefusal(run.image, paths));
}
