/** Reads the files below a directory of a container, which the engine sends as a tar archive. */
import { posix } from 'node:path';
import { addAbortSignal, type Readable } from 'node:stream';
import { type Header, readEntries } from '../../../../shared/tar.ts';
import type { DockerClient } from '../client.ts';
import { NO_TIMEOUT } from '../engine/connection.ts';
import { getPathStat } from '../results-archive.ts';

/** Called for each entry of an archive. A visitor does not have to read the entry's content. */
export type Visitor = (header: Header, content: AsyncIterable<Uint8Array>) => Promise<void>;

/** Visits a directory of a container, if it exists. Names and hard links are relative to it. */
export async function readDirectory(
  docker: DockerClient,
  id: string,
  path: string,
  signal: AbortSignal,
  visit: Visitor,
): Promise<void> {
  /** Returns a function that reads a whole archive, and waits for `onEntry` after each entry. */
  const forEachEntry = (onEntry: Visitor) => async (archive: Readable) => {
    for await (const { header, content } of readEntries(addAbortSignal(signal, archive)))
      await onEntry(header, content);
  };

  const isOutside = (name: string): boolean => name.split('/')[0] === '..';
  /** Hard links whose content came with a file outside of the directory. */
  const linksToOutside: Header[] = [];
  const readBelow = (root: string) =>
    forEachEntry(async (header, content) => {
      const name = posix.relative(root, `/${header.name}`);
      if (isOutside(name)) return;
      if (header.type !== 'link') return visit({ ...header, name }, content);
      const linkname = posix.relative(root, `/${header.linkname}`);
      if (isOutside(linkname)) linksToOutside.push({ ...header, name });
      else await visit({ ...header, name, linkname }, content);
    });

  if (!(await docker.isPodman())) {
    // With the slash, a link to a directory is followed.
    await docker.archives.read(id, `${path}/`, readBelow(`/${posix.basename(path)}`), NO_TIMEOUT);
    return;
  }

  // Podman's archive of a path has the wrong owners, and omits the files in a VOLUME. So read the
  // export of the whole container, which has neither problem.
  await docker.archives.readExport(id, readBelow(await resolveLinks(docker, id, path)));

  // Visit each link to the outside as an ordinary file, with the content of its target.
  for (const link of linksToOutside) {
    const read = forEachEntry(({ type, size }, content) =>
      visit({ ...link, type, size, linkname: '' }, content),
    );
    await docker.archives.read(id, `/${link.linkname}`, read, NO_TIMEOUT);
  }
}

/** Podman says where a path leads only if its last name is a link, so this asks about each name. */
async function resolveLinks(docker: DockerClient, id: string, path: string): Promise<string> {
  let resolved = '/';
  for (const name of path.split('/').filter(Boolean)) {
    const next = posix.join(resolved, name);
    const response = await docker.archives.head(id, next);
    resolved = (response && getPathStat(response).linkTarget) || next;
  }
  return resolved;
}
