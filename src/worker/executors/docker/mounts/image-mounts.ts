/**
 * Prepares the mounts of a container for its image (docs/decisions/services.md#volumes-and-images).
 * Empty volumes get the image's files (fill.ts), and the image's VOLUME lines are kept from hiding
 * data.
 *
 * Three things are called a volume here:
 *
 * - A task's *volume* (`volumes`) is a directory that Quorate manages. In contrast, the task's
 *   `mounts` name paths on the worker's machine. Both have the type `Mount`.
 * - A *VOLUME* (`imageVolumes`, `NestedVolume`) is a path that the image's Dockerfile declares.
 * - An *anonymous volume* is the storage that the engine creates for a VOLUME without a mount.
 *
 * Suppose that a task mounts /data, and its image declares VOLUME /data/db. The engine would hide
 * the `db` directory behind an anonymous volume, which is deleted with the container. There are two
 * remedies:
 *
 * - The directory gets a mount of its own, so that the engine creates no anonymous volume.
 * - If that is not safe, the task's volume is mounted late, which means on top of the anonymous
 *   volume (late-mounts.ts).
 */

import { constants, type Stats } from 'node:fs';
import { lstat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { isWithin } from '../../../../cluster/queries/services/services.ts';
import type { Mount } from '../../../../model/task.ts';
import type { RestoredFile, UserIds } from '../../../resources/attempt-resources.ts';
import { DockerApiError } from '../engine/errors.ts';
import { PolicyError } from '../policy.ts';
import { type FillOptions, fillDirectory, fillVolume } from './fill.ts';
import { type LateMounts, prepareLateMounts } from './late-mounts.ts';
import { putRestoredFile } from './restored-file.ts';
import { classifyPath } from './volume-files.ts';

export interface ImageMountOptions extends FillOptions {
  readonly image: string;
  readonly mounts: readonly Mount[];
  readonly tmpfsTargets: readonly string[];
  /**
   * A `beforeRollout` task mounts its volumes read-only, but still prepares them for the instance
   * that follows.
   */
  readonly isBeforeRollout: boolean;
  /**
   * These are written after the image's files, because only an empty volume takes the image's
   * owner.
   */
  readonly restoredFiles?: readonly RestoredFile[] | undefined;
}

/** A VOLUME of the image that lies inside one of the task's mounts. */
interface NestedVolume {
  /** The path of the VOLUME in the container, such as /data/db. */
  readonly target: string;
  /** The innermost mount that contains that path, such as /data. */
  readonly outer: Mount;
  /** The path relative to the mount, such as `db`. */
  readonly name: string;
}

/**
 * Fills the mounts, and returns the remedies: the mounts to be `added` to the container, and those
 * to be mounted `late`. Throws PolicyError, and the engine's errors.
 */
export async function prepareMounts(
  options: ImageMountOptions,
): Promise<{ readonly added: Mount[]; readonly late: LateMounts | null }> {
  const { docker, image, volumes, mounts } = options;
  if (volumes.length + mounts.length === 0) return { added: [], late: null };

  const { Id, Config } = await docker.images.inspect(image);
  if (Id === undefined) throw new DockerApiError(404, `no such image: ${image}`);

  for (const volume of volumes) {
    if (mayFill(options, volume))
      await inTurn(volume.source, () => fillVolume(options, volume, Id));
  }

  const innermostFirst = [...volumes, ...mounts].sort((a, b) => b.target.length - a.target.length);
  const imageVolumes = Object.keys(Config?.Volumes ?? {}).map((path) => posix.resolve('/', path));
  const added: Mount[] = [];
  const lateVolumes: Mount[] = [];
  for (const nested of findNestedVolumes(imageVolumes, innermostFirst, options.tmpfsTargets)) {
    const { target, outer, name } = nested;
    if (mayFill(options, outer) && (await inspectPath(outer, name)) !== 'unsafe')
      await inTurn(outer.source, () => fillDirectory(options, outer, target));

    const remedy = await chooseRemedy(options, nested);
    if (remedy === 'ownMount') added.push({ ...outer, source: join(outer.source, name), target });
    else if (remedy === 'lateMount') lateVolumes.push(outer);
  }

  for (const file of options.restoredFiles ?? []) await putRestoredFile(options, file);

  return { added, late: await mountLate(lateVolumes, innermostFirst, imageVolumes) };
}

async function mountLate(
  lateVolumes: readonly Mount[],
  allMounts: readonly Mount[],
  imageVolumes: readonly string[],
): Promise<LateMounts | null> {
  // This volume only serves to find the directory in which the worker keeps all volumes.
  const [anyVolume] = lateVolumes;
  if (anyVolume === undefined) return null;

  // Any mount that contains a late volume must be mounted late too. Otherwise the engine would
  // create the VOLUME's mount point inside that mount.
  const lateTargets = allMounts
    .map(({ target }) => target)
    .filter((target) => lateVolumes.some((volume) => isWithin(volume.target, target)));
  return prepareLateMounts(anyVolume, lateTargets, imageVolumes);
}

const mayFill = ({ isBeforeRollout, volumes }: ImageMountOptions, mount: Mount): boolean =>
  !mount.readOnly || (isBeforeRollout && volumes.includes(mount));

function findNestedVolumes(
  imageVolumes: readonly string[],
  innermostFirst: readonly Mount[],
  tmpfsTargets: readonly string[],
): NestedVolume[] {
  const nested: NestedVolume[] = [];
  for (const target of new Set(imageVolumes.toSorted())) {
    const outer = innermostFirst.find((mount) => isWithin(target, mount.target));
    if (outer === undefined) continue;

    const name = posix.relative(outer.target, target);
    const hasOwnMount = name === '' || tmpfsTargets.includes(target);
    if (!hasOwnMount) nested.push({ target, outer, name });
  }
  return nested;
}

/** Decides how to keep a VOLUME from hiding data. Throws PolicyError if there is no safe way. */
async function chooseRemedy(
  { volumes, policy, execUser }: ImageMountOptions,
  { target, outer, name }: NestedVolume,
): Promise<'ownMount' | 'lateMount' | 'none'> {
  const isVolume = volumes.includes(outer);

  // The engine follows symbolic links in the source of a mount. So if the policy restricts mounts,
  // no other task must be able to replace this directory with a link. Only volumes are guarded: by
  // allowing a mount, the worker's operator has accepted that risk.
  const isGuarded = policy.mounts !== null && isVolume;
  // A task keeps other writers out only if it writes to the volume itself, without `shared`. While
  // this task merely reads, another task may be the volume's writer.
  const mayHaveOtherWriters = outer.readOnly || outer.shared;
  if (isGuarded && mayHaveOtherWriters) return 'lateMount';

  const found = await inspectPath(outer, name, isGuarded ? execUser : null);
  if (found === 'directory') return 'ownMount';
  if (isVolume) return 'lateMount';
  // A directory that does not exist has no data to hide.
  if (found === 'missing') return 'none';
  throw new PolicyError(
    'mountNotAllowed',
    `the image's VOLUME ${target} would hide a part of ${outer.target}, and cannot be kept there because its path has a link, a file or an unreadable directory: choose another target, or add a mount with exactly that one`,
  );
}

function canWrite(user: UserIds, { uid, gid, mode }: Stats): boolean {
  // An owner can always change the mode.
  if (uid === user.uid) return true;
  const writeBit = user.groups.includes(gid) ? constants.S_IWGRP : constants.S_IWOTH;
  return (mode & writeBit) !== 0;
}

/**
 * Inspects the path `name` inside a mount. The path is unsafe if one of its components is not known
 * to be a directory, or if `user` could replace a component.
 */
async function inspectPath(
  mount: Mount,
  name: string,
  user: UserIds | null = null,
): Promise<'directory' | 'missing' | 'unsafe'> {
  let path = mount.source;
  for (const part of name.split('/')) {
    // The slash makes lstat follow a link, which the mount's source itself may be.
    const parent = await lstat(`${path}/`);
    if (user && canWrite(user, parent)) return 'unsafe';

    path = join(path, part);
    const found = await classifyPath(path);
    if (found !== 'directory') return found;
  }
  return 'directory';
}

/** For each directory, the last copy in the queue of copies into that directory. */
const turns = new Map<string, Promise<unknown>>();

/**
 * Runs `work` after all earlier work on the same directory. Containers that share a directory often
 * start together, and none of them may run while another is still filling the directory.
 */
async function inTurn(path: string, work: () => Promise<unknown>): Promise<void> {
  const previous = turns.get(path);
  const turn = previous === undefined ? work() : previous.then(work, work);
  turns.set(path, turn);
  await turn.finally(() => {
    if (turns.get(path) === turn) turns.delete(path);
  });
}
