import type { InstanceTemplate, Service } from './service.js';
import { volumesOf } from './volume.js';

export const MAX_IMAGE_VOLUMES = 8;
export const MAX_IMAGE_VOLUME_CHARS = 128;

/** Something that works, but probably not as intended. */
export interface ServiceWarning {
  /** Its kind, which does not change between releases. */
  readonly code: 'imageVolumeNotKept';
  /** What happens and what to do, for people. */
  readonly text: string;
}

const withoutTag = (image: string): string => image.replace(/(:[^/@]*)?(@.*)?$/, '');
const trimPath = (path: string): string => path.split('/').filter(Boolean).join('/');

/**
 * Warns of each VOLUME of the image at which the template mounts nothing. A mount above it does not
 * help, because the engine covers it with a volume of its own. Only a node sees the image, so this
 * relies on the latest version with the same repository that has run.
 */
export function listImageVolumeWarnings(
  { versions }: Service,
  { task }: InstanceTemplate,
): ServiceWarning[] {
  const { run } = task;
  if (run.type !== 'container') return [];
  const known = versions.findLast(
    ({ imageVolumes, template: { task: other } }) =>
      imageVolumes !== undefined &&
      other.run.type === 'container' &&
      withoutTag(other.run.image) === withoutTag(run.image),
  );
  const targets = [...volumesOf(task), ...(run.mounts ?? [])].map(({ target }) =>
    trimPath(target ?? ''),
  );
  return (known?.imageVolumes ?? [])
    .filter((path) => !targets.includes(trimPath(path)))
    .map((path) => ({
      code: 'imageVolumeNotKept',
      text: `its image has a VOLUME at ${path}, whose data is lost at each update or restart: to keep it, add a volume with that target`,
    }));
}
