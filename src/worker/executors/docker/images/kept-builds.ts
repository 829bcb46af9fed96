/**
 * Keeps the local builds that services are pinned to. Suppose that a service runs `app:1`, and that
 * the user builds `app:1` again. The classic image store keeps the old image without a name, but in
 * the containerd store, BuildKit deletes it. A crashed instance could then never start again.
 *
 * So the worker gives the image a second name, `app-quorate-kept:1`. When a service begins to use
 * the new build, that name moves too. A tag that is moved in this way leaves the old image without
 * a name, where a rollback finds it until somebody runs `docker image prune`.
 */
import { normalizeImageName, splitImageName } from '../../../../protocol/image-name.ts';
import type { ImageDetails } from '../api-types.ts';
import type { DockerClient } from '../client.ts';
import { DockerApiError } from '../engine/errors.ts';
import { isInContainerdStore } from './image.ts';

const SUFFIX = '-quorate-kept';

/** The service can run without the second name, so a refusal of the engine is ignored. */
function ignoreRefusal(error: unknown): void {
  if (!(error instanceof DockerApiError)) throw error;
}

/** Does nothing if `name` has already moved on to another image. */
export async function keepBuild(
  docker: DockerClient,
  name: string,
  image: ImageDetails,
): Promise<void> {
  const { Id, RepoTags } = image;
  const ownName = normalizeImageName(name);
  const { repository, tag } = splitImageName(ownName);
  if (Id === undefined || tag === null || !isInContainerdStore(image)) return;

  const names = (RepoTags ?? []).map(normalizeImageName);
  const isKept = names.includes(`${repository}${SUFFIX}:${tag}`);
  if (isKept || !names.includes(ownName)) return;

  await docker.images.tag(Id, repository + SUFFIX, tag).catch(ignoreRefusal);
  await releaseRemovedBuilds(docker).catch(ignoreRefusal);
}

/** If the user has removed `app:1`, its second name must not keep the disk full. */
async function releaseRemovedBuilds(docker: DockerClient): Promise<void> {
  const names = new Set((await docker.images.list()).flatMap(({ RepoTags }) => RepoTags ?? []));
  for (const name of names) {
    const { repository, tag } = splitImageName(name);
    if (!repository.endsWith(SUFFIX)) continue;

    const firstName = `${repository.slice(0, -SUFFIX.length)}:${tag}`;
    if (!names.has(firstName)) await docker.images.remove(name).catch(ignoreRefusal);
  }
}
