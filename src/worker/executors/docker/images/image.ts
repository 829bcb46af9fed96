/** Reads what an image says about itself, and pins a container to one exact image. */
import { posix } from 'node:path';
import {
  MAX_IMAGE_VOLUME_CHARS,
  MAX_IMAGE_VOLUMES,
} from '../../../../model/services/image-volumes.ts';
import { LOCAL_IMAGE_PREFIX } from '../../../../model/services/local-images.ts';
import type { ContainerRun } from '../../../../model/task.ts';
import { omitDefaultRegistry, splitImageName } from '../../../../protocol/image-name.ts';
import type { StartedContainer } from '../../executor.ts';
import type { ImageDetails } from '../api-types.ts';

const NANOSECONDS_PER_MS = 1e6;

/** Returns a run that uses the image with this digest, even if the tag has moved since. */
export function pinImage(run: ContainerRun, digest: string | null | undefined): ContainerRun {
  if (digest == null) return run;

  // An image that was built or loaded on the node is pinned by its id, which no registry serves.
  if (digest.startsWith(LOCAL_IMAGE_PREFIX)) {
    if (run.pull === 'always') return run;
    return { ...run, image: digest.slice(LOCAL_IMAGE_PREFIX.length), pull: 'never' };
  }

  const image = `${splitImageName(run.image).repository}@${digest}`;
  // A digest always names the same image, so there is no need to pull if the engine has the image.
  return { ...run, image, pull: run.pull === 'never' ? 'never' : 'missing' };
}

export const isSha256 = (text: string): boolean => /^sha256:[0-9a-f]{64}$/.test(text);

const toShortName = (name: string): string => omitDefaultRegistry(splitImageName(name).repository);

/** Only Docker's containerd image store uses an image's digest as its id. */
export const isInContainerdStore = ({ Id, RepoDigests }: ImageDetails): boolean =>
  (RepoDigests ?? []).some((reference) => splitImageName(reference).digest === Id);

/**
 * Returns the image's digest in the repository of `name`. An image without such a digest is
 * identified by its local id instead. Returns null if there is no valid digest or id. `wasPulled`
 * says whether this worker has pulled the image from that repository.
 */
export function findDigest(name: string, image: ImageDetails, wasPulled = false): string | null {
  const digest = splitImageName(name).digest ?? findRegistryDigest(name, image, wasPulled);
  if (digest !== null) return isSha256(digest) ? digest : null;
  return isSha256(image.Id ?? '') ? LOCAL_IMAGE_PREFIX + image.Id : null;
}

function findRegistryDigest(name: string, image: ImageDetails, wasPulled: boolean): string | null {
  const isSameRepository = (other = ''): boolean => toShortName(other) === toShortName(name);

  // The containerd store lists a digest for every image, even if no registry has that image.
  if (isInContainerdStore(image)) {
    const isInRegistry = image.Identity?.Pull?.some(({ Repository }) =>
      isSameRepository(Repository),
    );
    return wasPulled || isInRegistry ? (image.Id ?? null) : null;
  }

  // Podman also gives a digest to locally built images, under a name that no registry serves.
  const pulled = image.RepoDigests?.find(
    (reference) => !reference.startsWith('localhost/') && isSameRepository(reference),
  );
  return splitImageName(pulled ?? '').digest;
}

/** The image's HEALTHCHECK, with the defaults of the Dockerfile reference; or null. */
export function findHealthCheck({ Config }: ImageDetails): StartedContainer['healthCheck'] {
  const { Test, Interval, Timeout, Retries, StartPeriod = 0 } = Config?.Healthcheck ?? {};
  const [form, ...words] = Test ?? [];
  if (form !== 'CMD' && form !== 'CMD-SHELL') return null;
  return {
    type: 'command',
    argv: form === 'CMD' ? words : [...(Config?.Shell ?? ['/bin/sh', '-c']), ...words],
    interval: Interval ? Interval / NANOSECONDS_PER_MS : 30_000,
    timeout: Timeout ? Timeout / NANOSECONDS_PER_MS : 30_000,
    failureThreshold: Retries || 3,
    startPeriod: StartPeriod / NANOSECONDS_PER_MS,
  };
}

/** The absolute paths of the image's VOLUME lines, sorted. */
export const listImageVolumes = ({ Config }: ImageDetails): string[] =>
  Object.keys(Config?.Volumes ?? {})
    .map((path) => posix.resolve('/', path))
    .sort();

/** As much of `listImageVolumes` as fits into the status of an instance. */
export const listReportedVolumes = (image: ImageDetails): string[] =>
  listImageVolumes(image)
    .slice(0, MAX_IMAGE_VOLUMES)
    .map((path) => path.slice(0, MAX_IMAGE_VOLUME_CHARS));

/** The TCP ports of the image's EXPOSE lines. */
export const listExposedPorts = ({ Config }: ImageDetails): number[] =>
  Object.keys(Config?.ExposedPorts ?? {}).flatMap((key) =>
    /^\d+(\/tcp)?$/.test(key) ? Number.parseInt(key, 10) : [],
  );
