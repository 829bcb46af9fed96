/**
 * Decides which files are sent, and where they lie in the archive. A path inside the current folder
 * keeps its place, so that a command finds its files as it does here. A path that is named is always
 * sent, and a link that is named is followed. python/quorate/client/_files.py has the same rules.
 */
import { existsSync, lstatSync, type Stats } from 'node:fs';
import { readdir, realpath, stat } from 'node:fs/promises';
import { basename, dirname, isAbsolute, join, posix, relative, resolve, sep } from 'node:path';
import { MAX_ARCHIVE_ENTRIES, OUTPUT_MARK } from '../../model/tasks/archive.ts';
import { pace } from '../../shared/folder-archive.ts';
import { type IgnoreRules, loadRulesOfNamed } from './ignored.ts';

export const isEnvFile = (path: string): boolean => /(^|\/)\.env\.[^/]*$|\.env$/.test(path);

interface SelectedFile {
  readonly source: string;
  /** 0 for a folder. */
  readonly size: number;
  readonly mtime: Date;
}

export interface Selection {
  /** By the path in the archive. */
  readonly files: Map<string, SelectedFile>;
  /** The paths that were left out, each without what is below it. */
  readonly leftOut: string[];
}

/** `omitted` are absolute paths, which are left out without a word. Throws plain errors. */
export async function selectFiles(
  paths: readonly string[],
  cwd: string,
  omitted: readonly string[],
): Promise<Selection> {
  const named = new Set(paths.map((path) => resolve(cwd, path)));
  const selection: Selection = { files: new Map(), leftOut: [] };
  const { files, leftOut } = selection;

  function add(path: string, source: string, stats: Stats): void {
    const other = files.get(path)?.source ?? source;
    if (other !== source) throw new Error(`both ${other} and ${source} would become ${path}`);

    // Creating an omitted path changes the time of its parent, which must not change the archive.
    const mtime = omitted.some((each) => dirname(each) === source) ? new Date(0) : stats.mtime;
    files.set(path, { source, size: stats.isDirectory() ? 0 : stats.size, mtime });
  }

  async function addContent(path: string, directory: string, rules: IgnoreRules): Promise<void> {
    for (const name of await readdir(directory)) {
      const [inner, source] = [posix.join(path, name), join(directory, name)];
      // This bounds the search of a folder such as the home directory, which is refused anyway.
      if (files.size > MAX_ARCHIVE_ENTRIES) return;
      if (named.has(source) || omitted.includes(source)) continue;

      await pace();
      const stats = lstatSync(source);
      const isDirectory = stats.isDirectory();
      const isUnwanted =
        name === '.git' ||
        isEnvFile(name) ||
        rules.isIgnored(source, isDirectory) ||
        (isDirectory
          ? existsSync(join(source, OUTPUT_MARK))
          : !stats.isFile() && !stats.isSymbolicLink());
      if (isUnwanted) leftOut.push(inner);
      else add(inner, source, stats);
      if (isDirectory && !isUnwanted) await addContent(inner, source, await rules.enter(source));
    }
  }

  for (const source of named) {
    const stats = await stat(source);
    const place = relative(cwd, source);
    const isInside = place.split(sep)[0] !== '..' && !isAbsolute(place);
    const placeOfOutsider = stats.isDirectory() ? '' : basename(source);
    const path = isInside ? place.replaceAll(sep, '/') : placeOfOutsider;

    if (path !== '') add(path, await realpath(source), stats);
    if (stats.isDirectory())
      await addContent(path, source, await loadRulesOfNamed(source, isInside ? cwd : source));
  }
  leftOut.sort();
  return selection;
}
