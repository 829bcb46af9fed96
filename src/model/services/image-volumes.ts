/*
 * An image such as `postgres` declares its data directory with VOLUME. Unless the service mounts
 * something there, each new container starts with no data. So a worker refuses to start a new
 * version with such a path. A service that already runs with such a path only gets a warning,
 * because a refusal would save nothing, and could block an urgent update.
 */

import { listTmpfsTargets } from '../options/engine.ts';
import {
  type InstanceTemplate,
  isGoingBack,
  type Service,
  type ServiceVersion,
} from '../service.ts';
import { volumesOf } from '../volume.ts';

export const MAX_IMAGE_VOLUMES = 8;
export const MAX_IMAGE_VOLUME_CHARS = 128;

/** Something that works, but probably not as intended. */
export interface ServiceWarning {
  /** Its kind, which does not change between releases. */
  readonly code: 'imageVolumeNotKept';
  /** What happens and what to do, for people. */
  readonly text: string;
}

/** Removes the tag and the digest: `host:5000/db:16@sha256:...` becomes `host:5000/db`. */
const withoutTag = (image: string): string => image.replace(/(:[^/@]*)?(@.*)?$/, '');
/** `/var//lib` becomes `/var/lib/`. */
const toPrefix = (path: string): string => `/${path}/`.replace(/\/+/g, '/');
/** Images link `/var/run` to `/run`. */
const followLink = (path: string): string => toPrefix(path).replace(/^\/var\/run\//, '/run/');

/** A mount at `/var` hides the link, and so covers `/var/run` as it is written. */
const isCoveredBy = (path: string, covered: string): boolean =>
  toPrefix(path).startsWith(toPrefix(covered)) || followLink(path).startsWith(followLink(covered));

/** The paths for which the service says what becomes of their data. */
function listDeclaredPaths({ task, disposable = [] }: InstanceTemplate): string[] {
  const { run } = task;
  if (run.type !== 'container') return [];
  const mounted = [...volumesOf(task), ...(run.mounts ?? [])].flatMap(({ target }) => target ?? []);
  return [...mounted, ...listTmpfsTargets(run), ...disposable];
}

/** The paths of an image's VOLUME lines that are not within any of `coveredPaths`. */
export const listUncovered = (
  imageVolumes: readonly string[],
  coveredPaths: readonly string[],
): string[] =>
  imageVolumes.filter((path) => !coveredPaths.some((covered) => isCoveredBy(path, covered)));

/** Whether a worker's report may lack some paths, or the end of a path. */
const mayBeCut = (reported: readonly string[]): boolean =>
  reported.length >= MAX_IMAGE_VOLUMES ||
  reported.some((path) => path.length >= MAX_IMAGE_VOLUME_CHARS);

/**
 * The paths within which the image of a version may have a VOLUME, or null if the version is not
 * checked. A version that has run before is not checked, so a restart or a scaling never fails.
 */
export function listCoveredPaths(service: Service, version: ServiceVersion): string[] | null {
  const hasRun = ({ imageVolumes }: ServiceVersion): boolean => imageVolumes !== undefined;
  const isContainer = version.template.task.run.type === 'container';
  if (!isContainer || hasRun(version) || isGoingBack(service)) return null;

  const earlier = service.versions.filter(hasRun);
  const running = earlier.find(({ number }) => number === service.stableVersion) ?? earlier.at(-1);
  // The paths that are missing from the report may have been uncovered all along.
  if (mayBeCut(running?.imageVolumes ?? [])) return null;

  const alreadyUncovered =
    running === undefined
      ? []
      : listUncovered(running.imageVolumes ?? [], listDeclaredPaths(running.template));
  return [...listDeclaredPaths(version.template), ...alreadyUncovered];
}

export const describeRefusal = (image: string, paths: readonly string[]): string =>
  `image ${image} has a VOLUME at ${paths.join(' and ')}, whose data would be lost at each update or restart. Add a volume with that target, or if the data may be lost, add disposable: ${JSON.stringify(paths)}`;

/**
 * Lists the paths that the image declares with VOLUME, but that the template does not cover.
 * Only a node can inspect an image. So this function uses the paths that were reported for the
 * service's latest version that has run an image from the same repository.
 */
export function listUnkeptPaths({ versions }: Service, template: InstanceTemplate): string[] {
  const { run } = template.task;
  if (run.type !== 'container') return [];

  const inspectedVersion = versions.findLast(
    ({ imageVolumes, template: { task: other } }) =>
      imageVolumes !== undefined &&
      other.run.type === 'container' &&
      withoutTag(other.run.image) === withoutTag(run.image),
  );

  return listUncovered(inspectedVersion?.imageVolumes ?? [], listDeclaredPaths(template));
}

export const describeUnkeptPath = (path: string): string =>
  `its image has a VOLUME at ${path}, whose data is lost at each update or restart: to keep it, save what is there now, and add a volume with that target. If the data may be lost, list the path in disposable`;

export const listImageVolumeWarnings = (
  service: Service,
  template: InstanceTemplate,
): ServiceWarning[] =>
  listUnkeptPaths(service, template).map((path) => ({
    code: 'imageVolumeNotKept',
    text: describeUnkeptPath(path),
  }));
