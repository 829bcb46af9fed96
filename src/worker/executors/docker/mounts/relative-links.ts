/**
 * Lets Docker copy files to and from a container that has a mount or a VOLUME behind an absolute
 * symbolic link of its image. For example, Debian's images link /var/run to /run, and a task mounts
 * /var/run/postgresql.
 *
 * Docker 28.5.2 runs such a container, but refuses every copy, whichever file it concerns. It does
 * accept relative links. So after a refusal, the container is created again:
 *
 * 1. In a container without mounts, /var/run is replaced by a link to `../run`.
 * 2. That container is committed as a temporary image, from which the real container is created.
 * 3. The temporary image is removed. The container keeps its files, and has a label with the id of
 *    the original image, which is the id that `ContainerCalls` reports.
 *
 * It would be simpler to give the engine the target /run/postgresql, but the path of a VOLUME cannot
 * be changed.
 */
import { posix } from 'node:path';
import { type NewEntry, packArchive } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';
import { ORIGINAL_IMAGE_LABEL } from '../engine/containers.ts';
import { DockerApiError, engineSays } from '../engine/errors.ts';
import { readEntry } from '../images/executables.ts';
import { listImageVolumes } from '../images/image.ts';

/** Linux follows no more links than this in one path. */
const MAX_LINKS = 40;

/** The body of the engine's `POST /containers/create`, with the fields that matter here. */
export interface CreateRequest {
  readonly Image: string;
  readonly Entrypoint?: readonly string[];
  readonly Cmd?: readonly string[];
  readonly Labels: { readonly [label: string]: string };
  readonly [field: string]: unknown;
}

export const isRefusedLink = (error: unknown): boolean =>
  error instanceof DockerApiError && engineSays(error, /path escapes from parent/);

/** Throws the engine's error if it cannot copy files to or from this container. */
export async function checkCopying(docker: DockerClient, id: string): Promise<void> {
  // Docker prepares the mounts before it looks for the path, so the path does not have to exist.
  await readEntry(docker, id, '/.quorate-missing');
}

/**
 * Like `containers.create`, but the links on the way to `targets` and to the image's VOLUMEs are
 * relative. `helperLabels` are for the container of step 1.
 */
export async function createWithRelativeLinks(
  docker: DockerClient,
  name: string,
  request: CreateRequest,
  targets: readonly string[],
  helperLabels: CreateRequest['Labels'],
): Promise<string> {
  const original = await docker.images.inspect(request.Image);
  if (original.Id === undefined) throw new DockerApiError(404, `no such image: ${request.Image}`);
  const imageVolumes = listImageVolumes(original);

  const helperName = `${name}.links`;
  await docker.containers.remove(helperName);
  const helper = await docker.containers.create(helperName, {
    Image: original.Id,
    // The temporary image inherits this command, so it must not be a placeholder.
    Entrypoint: request.Entrypoint,
    Cmd: request.Cmd,
    Labels: helperLabels,
    HostConfig: {
      NetworkMode: 'none',
      // A tmpfs takes the place of a VOLUME, and Docker does not mount a tmpfs for a copy.
      Tmpfs: Object.fromEntries(imageVolumes.map((path) => [path, ''])),
    },
  });

  let image: string | undefined;
  try {
    const links: NewEntry[] = [];
    for (const path of [...targets, ...imageVolumes])
      links.push(...(await listRelativeLinks(docker, helper, path)));
    await docker.archives.extract(helper, await packArchive(links));
    image = await docker.containers.commit(helper);

    const Labels = { ...request.Labels, [ORIGINAL_IMAGE_LABEL]: original.Id };
    return await docker.containers.create(name, { ...request, Image: image, Labels });
  } finally {
    if (image !== undefined) await docker.images.remove(image, { force: true });
    await docker.containers.remove(helper);
  }
}

/** Follows `path` in a container, and returns a relative replacement for each link on the way. */
async function listRelativeLinks(
  docker: DockerClient,
  id: string,
  path: string,
): Promise<NewEntry[]> {
  const links: NewEntry[] = [];
  const names = path.split('/');
  // This path never has a link in it, so `..` leads to its parent.
  let directory = '/';

  while (names.length > 0 && links.length < MAX_LINKS) {
    const [name = ''] = names.splice(0, 1);
    const file = posix.resolve(directory, name);
    const destination = name === '' ? null : await readEntry(docker, id, file);
    if (typeof destination !== 'string') {
      directory = file;
      continue;
    }

    const toRoot = posix.relative(directory, '/') || '.';
    const linkname = posix.isAbsolute(destination) ? toRoot + destination : destination;
    links.push({ name: file.slice(1), type: 'symlink', linkname });
    names.unshift(...linkname.split('/'));
  }
  return links;
}
