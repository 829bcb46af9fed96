/**
 * Copies files into and out of a container as tar archives, because a mount would need a file
 * system that the worker shares with the engine. The *results* file tells a task the results of its
 * dependencies, and the task writes its own result into the *value* file. Users are looked up in
 * the same way, by copying /etc/passwd out.
 */
import { type FileHandle, mkdtemp, open, rm } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { type NewEntry, packArchive, readEntries } from '../../../shared/tar.ts';
import type { ResolvedFile } from '../../resources/attempt-resources.ts';
import { RESULTS_FILE } from '../results.ts';
import {
  checkValueSize,
  NO_VALUE,
  NOT_REGULAR,
  VALUE_FILE,
  type ValueFile,
} from '../value-file.ts';
import type { DockerClient } from './client.ts';

/**
 * Opens a temporary file that is already unlinked. The results are written to this file first,
 * because a tar entry must state its size before its content.
 */
export async function openResultsFile(): Promise<FileHandle> {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-results-'));
  return open(join(directory, RESULTS_FILE), 'wx+').finally(() =>
    rm(directory, { recursive: true }),
  );
}

/** Puts files that any user can read into a created container. */
export async function putFiles(
  docker: DockerClient,
  id: string,
  files: readonly ResolvedFile[],
): Promise<void> {
  if (files.length === 0) return;

  const entries = files.map(({ target, content }) => ({
    name: target.slice(1),
    mode: 0o444,
    content,
  }));
  await docker.archives.extract(id, await packArchive(entries));
}

/** Puts the results, and a value file that any user can write, into a created container's root. */
export async function putJobFiles(
  docker: DockerClient,
  id: string,
  results: FileHandle | null,
): Promise<void> {
  const entries: NewEntry[] = [{ name: VALUE_FILE, mode: 0o666 }];
  if (results !== null) {
    const { size } = await results.stat();
    // The caller closes the file. Destroying the stream would close it too, despite `autoClose`.
    const content = results
      .createReadStream({ start: 0, autoClose: false })
      .iterator({ destroyOnReturn: false });
    entries.push({ name: RESULTS_FILE, size, mode: 0o444, content });
  }

  // The archive ends with an error if the file cannot be read, and so does the request.
  await docker.archives.extract(id, await packArchive(entries));
}

/** The ids with which a created container will run. Throws the engine's errors. */
export async function findUser(docker: DockerClient, id: string) {
  const name = (await docker.containers.inspect(id)).Config.User || '0:0';
  const { uid, gid } = await lookUpOwner(docker, id, name);
  if (Number.isNaN(uid)) throw new Error(`its image has no user ${name.split(':')[0]}`);
  return { uid, gid: gid || 0 };
}

/**
 * Looks up `USER` or `USER:GROUP` in a container. A name that the container lacks gives NaN. The
 * default group is the user's own group, or 0 for a number that has no entry.
 */
export async function lookUpOwner(docker: DockerClient, id: string, owner: string) {
  const [user, group] = owner.split(':');

  // The lines of /etc/passwd begin with NAME:x:UID:GID, and those of /etc/group with NAME:x:GID.
  const lookUp = async (path: string, key = ''): Promise<string[]> => {
    const file = await fetchValueFile(docker, id, path);
    const entries = (Buffer.isBuffer(file) ? `${file}` : '')
      .split('\n')
      .map((line) => line.split(':'));
    return entries.find(([name, , number]) => key === name || key === number) ?? [];
  };

  const [, , uid = user, ownGid = '0'] = await lookUp('/etc/passwd', user);
  if (group === undefined) return { uid: Number(uid), gid: Number(ownGid) };

  const [, , gid = group] = await lookUp('/etc/group', group);
  return { uid: Number(uid), gid: Number(gid) };
}

/** Reads a small file of a container, by default its value file. Throws the engine's errors. */
export async function fetchValueFile(
  docker: DockerClient,
  id: string,
  path = `/${VALUE_FILE}`,
): Promise<ValueFile> {
  const readFirstEntry = async (archive: Readable): Promise<ValueFile> => {
    if (isIrregular(archive)) return NOT_REGULAR;
    for await (const { header, content } of readEntries(archive)) {
      const problem = header.type === 'file' ? checkValueSize(header.size) : NOT_REGULAR;
      return problem ?? (await buffer(content));
    }
    throw new Error(`it sent no ${path}`);
  };

  return (await docker.archives.read(id, path, readFirstEntry)) ?? NO_VALUE;
}

/** The bits of a mode that Go's io/fs calls ModeType. A regular file has none of them. */
const MODE_TYPE = 0x8f28_0000;

/**
 * Reads the response header that describes the archived path. Podman follows a symbolic link when
 * it builds an archive, so only this header shows whether the path is a link.
 */
export function getPathStat(archive: Readable): { mode?: number; linkTarget?: string } {
  const stat = (archive as IncomingMessage).headers['x-docker-container-path-stat'];
  return typeof stat === 'string' ? JSON.parse(`${Buffer.from(stat, 'base64')}`) : {};
}

const isIrregular = (archive: Readable): boolean =>
  ((getPathStat(archive).mode ?? 0) & MODE_TYPE) !== 0;
