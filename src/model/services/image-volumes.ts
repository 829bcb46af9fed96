/*
 * Warns about data that a service will lose. An image such as `postgres` declares its data
 * directory with VOLUME. Unless the service mounts something there, each new container starts with
 * no data.
 */

import { listTmpfsTargets } from '../options/engine.js';
import type { InstanceTemplate, Service } from '../service.js';
import { volumesOf } from '../volume.js';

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
/** `/var//lib/` becomes `var/lib`. */
const trimPath = (path: string): string => path.split('/').filter(Boolean).join('/');

/** The paths at which a container has volumes and mounts. */
function listTargets({ task }: InstanceTemplate): string[] {
  const mounts = task.run.type === 'container' ? (task.run.mounts ?? []) : [];
  return [...volumesOf(task), ...mounts].flatMap(({ target }) => target ?? []);
}

/**
 * Lists the paths that the image declares with VOLUME, but that no volume, mount or tmpfs covers.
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

  const targets = listTargets(template).map(trimPath);
  const temporary = listTmpfsTargets(run);
  const isCovered = (path: string): boolean =>
    temporary.includes(path) ||
    targets.some((target) => `${trimPath(path)}/`.startsWith(`${target}/`));

  const declaredPaths = inspectedVersion?.imageVolumes ?? [];
  return declaredPaths.filter((path) => !isCovered(path));
}

export const describeUnkeptPath = (path: string): string =>
  `its image has a VOLUME at ${path}, whose data is lost at each update or restart: to keep it, save what is there now, and add a volume with that target`;

export const listImageVolumeWarnings = (
  service: Service,
  template: InstanceTemplate,
): ServiceWarning[] =>
  listUnkeptPaths(service, template).map((path) => ({
    code: 'imageVolumeNotKept',
    text: describeUnkeptPath(path),
  }));
