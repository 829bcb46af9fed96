/**
 * Finds out whether other nodes could pull an image that this worker has not pulled itself. Most
 * releases of Docker's containerd store show no difference between a local build and an image that
 * somebody has pulled or pushed by hand, so the engine is made to ask the registry.
 */
import type { ContainerRun } from '../../../../model/task.ts';
import { splitImageName } from '../../../../protocol/image-name.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { ImageDetails } from '../api-types.ts';
import type { DockerClient } from '../client.ts';
import { isInContainerdStore, isSha256 } from './image.ts';
import { findRegistryLogin, toServerAddress } from './registry-login.ts';

/** A node without a route to the registry delays the first start of a version by this much. */
const REGISTRY_TIMEOUT_MS = 5000;

/** How a task has asked for its image. */
export interface ImageRequest {
  readonly run: ContainerRun;
  readonly registryLogin?: Assignment['registryLogin'];
}

/** False also if the registry does not respond, which leaves the image pinned to this node. */
export async function isInRegistry(
  docker: DockerClient,
  clock: Clock,
  { run, registryLogin }: ImageRequest,
  image: ImageDetails,
): Promise<boolean> {
  const isOriginUnknown = isInContainerdStore(image) && image.Identity == null;
  if (!isOriginUnknown || run.pull === 'never' || isSha256(run.image)) return false;

  const timeout = new AbortController();
  const timer = clock.after(REGISTRY_TIMEOUT_MS, () => timeout.abort());
  const { signal } = timeout;
  const name = `${splitImageName(run.image).repository}@${image.Id}`;
  try {
    if (registryLogin) {
      const { registry, username, password } = registryLogin;
      const login = { username, password, serveraddress: toServerAddress(registry) };
      if (await docker.images.canPull(name, login, signal)) return true;
    }

    const ownLogin = await findRegistryLogin(name, signal).catch(() => null);
    return !signal.aborted && (await docker.images.canPull(name, ownLogin, signal));
  } finally {
    timer.cancel();
  }
}
