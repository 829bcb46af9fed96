/**
 * Finds the output of a container that has exited (../collect.ts). The engine cannot list a folder,
 * so it sends all that lies below the fixed beginning of each pattern, such as `out` in `out/*.csv`.
 */
import { posix } from 'node:path';
import type { Readable } from 'node:stream';
import { splitPattern } from '../../../model/options/collect.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { FolderEntry } from '../../../shared/folder-archive.ts';
import { readEntries } from '../../../shared/tar.ts';
import {
  FileSelection,
  getPatterns,
  hasWildcard,
  toCollectFailure,
  withFiles,
} from '../collect.ts';
import type { ExecutionOutcome, ExecutorHooks } from '../executor.ts';
import { CONTAINER_WORK_DIRECTORY } from '../work-directory.ts';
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

/** Adds the files to the outcome of a success, or makes it a failure. Rejects if the engine is down. */
export async function collectFromContainer(
  outcome: ExecutionOutcome,
  assignment: Assignment,
  hooks: ExecutorHooks,
  { docker, id }: Omit<Container, 'cwd'>,
): Promise<ExecutionOutcome> {
  const patterns = getPatterns(assignment);
  if (patterns.length === 0 || outcome.state !== 'succeeded') return outcome;

  const inspected = await docker.containers.inspect(id);
  const cwd = inspected.Config.WorkingDir || '/';
  const origin = { readSent: hooks.readSent, cwd: posix.relative(CONTAINER_WORK_DIRECTORY, cwd) };
  const entries = readOutput({ docker, id, cwd }, patterns, new FileSelection(patterns, origin));

  try {
    return await whileCopying(findDetourLink(inspected), () => withFiles(outcome, hooks, entries));
  } catch (error) {
    // The attempt collects again when the engine is back, instead of repeating its work.
    if (error instanceof DockerUnavailableError) throw error;
    return toCollectFailure(outcome, error as Error);
  }
}

/** The fixed beginnings of the patterns, without those that lie below another. */
function listBases(patterns: readonly string[]): string[][] {
  const bases: string[][] = [];
  const beginnings = patterns.map(splitPattern).map((names) => {
    const firstWildcard = names.findIndex(hasWildcard);
    return firstWildcard < 0 ? names : names.slice(0, firstWildcard);
  });

  for (const names of beginnings.toSorted((a, b) => a.length - b.length)) {
    const isCovered = bases.some((base) => base.every((name, index) => name === names[index]));
    if (!isCovered) bases.push(names);
  }
  return bases;
}

async function* readOutput(
  container: Container,
  patterns: readonly string[],
  selection: FileSelection,
): AsyncGenerator<FolderEntry> {
  const { docker, id, cwd } = container;
  for (const base of listBases(patterns)) {
    if (!(await existsWithoutLinks(container, base))) continue;

    const path = posix.join(cwd, ...base);
    const archive = await docker.archives.open(id, path);
    // Each name in the archive begins with the last name of the path, if the path has one.
    const skipped = path === '/' ? 0 : 1;
    const toPath = (name: string) => [...base, ...splitPattern(name).slice(skipped)].join('/');
    yield* selectEntries(archive, toPath, selection);
  }
  selection.checkComplete();
}

/** Throws at a link, because the engine would follow it. */
async function existsWithoutLinks({ docker, id, cwd }: Container, base: readonly string[]) {
  for (let length = 1; length <= base.length; length++) {
    const path = base.slice(0, length).join('/');
    const response = await docker.archives.head(id, posix.join(cwd, path));
    if (response === null) return false;

    const { mode = 0 } = getPathStat(response);
    if ((mode & MODE_SYMLINK) !== 0)
      throw new Error(`${path} is a link: let the command write a copy`);
  }
  return true;
}

async function* selectEntries(
  archive: Readable,
  toPath: (name: string) => string,
  selection: FileSelection,
): AsyncGenerator<FolderEntry> {
  for await (const { header, content } of readEntries(archive)) {
    const { type, size, mode, mtime } = header;
    const path = toPath(header.name);

    if (type === 'file') {
      if (await selection.selectFile(path, async () => ({ size, mtime })))
        yield { path, type, size, isExecutable: (mode & 0o100) !== 0, content };
    } else if (type === 'symlink') {
      await selection.checkLink(path, header.linkname ?? '');
    } else if (type !== 'directory') {
      selection.checkIrregular(path);
    }
  }
}
