/**
 * Finds the output of a container that has exited (../collect.ts). The engine cannot list a folder,
 * so it sends all that lies below the fixed beginning of each pattern, such as `out` in `out/*.csv`.
 */
import { posix } from 'node:path';
import { splitPattern } from '../../../model/options/collect.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { FileStamp, FolderEntry } from '../../../shared/folder-archive.ts';
import { readEntries } from '../../../shared/tar.ts';
import { collectFiles, getPatterns, mayHaveFiles } from '../collect.ts';
import type { ExecutionOutcome, ExecutorHooks } from '../executor.ts';
import { type FileSelection, hasWildcard } from '../file-selection.ts';
import {
  CONTAINER_WORK_DIRECTORY,
  hashContent,
  isUntouched,
  SENT_MODE_BITS,
} from '../work-directory.ts';
import type { DockerClient } from './client.ts';
import { DockerUnavailableError } from './engine/errors.ts';
import { findDetourLink, whileCopying } from './mounts/detour.ts';
import { getPathStat } from './results-archive.ts';

/** The bit of a mode that Go's io/fs calls ModeSymlink. */
const MODE_SYMLINK = 0x0800_0000;

interface Container {
  readonly docker: DockerClient;
  readonly id: string;
  readonly cwd: string;
}

/** See `collectFiles`. Rejects if the engine is down. */
export async function collectFromContainer(
  outcome: ExecutionOutcome,
  assignment: Assignment,
  hooks: ExecutorHooks,
  { docker, id }: Omit<Container, 'cwd'>,
): Promise<ExecutionOutcome> {
  const patterns = getPatterns(assignment);
  if (patterns.length === 0 || !mayHaveFiles(outcome)) return outcome;

  const inspected = await docker.containers.inspect(id);
  const cwd = inspected.Config.WorkingDir || '/';
  const source = {
    patterns,
    cwd: posix.relative(CONTAINER_WORK_DIRECTORY, cwd),
    read: (selection: FileSelection) => readOutput({ docker, id, cwd }, patterns, selection),
    // The attempt collects again when the engine is back, instead of repeating its work.
    isOutage: (error: unknown) => error instanceof DockerUnavailableError,
  };
  return whileCopying(findDetourLink(inspected), () => collectFiles(outcome, source, hooks));
}

async function* readOutput(
  container: Container,
  patterns: readonly string[],
  selection: FileSelection,
): AsyncGenerator<FolderEntry> {
  const found = await Array.fromAsync(patterns, (pattern) => findBase(container, pattern));
  const read: string[][] = [];
  for (const base of found.filter((base) => base !== null).sort((a, b) => a.length - b.length)) {
    if (read.some((above) => above.every((name, index) => name === base[index]))) continue;
    read.push(base);
    yield* selectEntries(container, base, selection);
  }
}

/**
 * The fixed beginning of a pattern, or null if it does not exist. It ends before a link, because the
 * engine would follow that.
 */
async function findBase({ docker, id, cwd }: Container, pattern: string): Promise<string[] | null> {
  const base: string[] = [];
  for (const name of splitPattern(pattern)) {
    if (hasWildcard(name)) break;
    const response = await docker.archives.head(id, posix.join(cwd, ...base, name));
    if (response === null) return null;

    const { mode = 0 } = getPathStat(response);
    if ((mode & MODE_SYMLINK) !== 0) break;
    base.push(name);
  }
  return base;
}

async function* selectEntries(
  container: Container,
  base: readonly string[],
  selection: FileSelection,
): AsyncGenerator<FolderEntry> {
  const { docker, id, cwd } = container;
  const source = posix.join(cwd, ...base);
  // Each name in the archive begins with the last name of the source, if the source has one.
  const skipped = source === '/' ? 0 : 1;
  const later: string[] = [];

  for await (const { header, content } of readEntries(await docker.archives.open(id, source))) {
    const { type, size, mode, mtime } = header;
    const path = [...base, ...splitPattern(header.name).slice(skipped)].join('/');

    if (type === 'file') {
      let wasRead = false;
      const isAsSent = async (sent: FileStamp): Promise<boolean> => {
        const hasSentMode = (mode & SENT_MODE_BITS) === SENT_MODE_BITS;
        if (!hasSentMode || !isUntouched(sent, { size, mtime })) return false;
        wasRead = true;
        return (await hashContent(content)) === sent.sha256;
      };
      if (!(await selection.selectFile(path, isAsSent))) continue;

      if (wasRead) later.push(path);
      else yield { path, type, size, isExecutable: (mode & 0o100) !== 0, content };
    } else if (type === 'link') {
      if (selection.covers(path)) later.push(path);
    } else if (type === 'symlink') {
      await selection.noteLink(path, header.linkname ?? '');
    } else if (type !== 'directory') {
      selection.noteIrregular(path);
    }
  }

  // An archive has a file's content only once, and under the first of its names. The rest is fetched
  // afterwards, because the engine locks the container while it sends an archive.
  for (const path of later) {
    // Podman takes a path for a pattern, and would send another file.
    if (/[*?[\\]/.test(path) && (await docker.isPodman())) selection.noteIrregular(path);
    else yield* selectEntries(container, path.split('/'), selection);
  }
}
