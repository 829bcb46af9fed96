/**
 * Decides which entries of a working directory are collected (collect.ts).
 *
 * Patterns work as in a shell, so a wildcard does not match a leading dot. A pattern that matches a
 * folder selects everything in that folder.
 *
 * Links are never followed. A link such as `out/latest -> run-1` is left out if the files behind it
 * are collected under their own names. Any other link that a pattern asks for is an error, because
 * a result would be missing. Only the end of the search can tell the two apart.
 */
import { posix } from 'node:path';
import { splitPattern } from '../../model/options/collect.ts';
import {
  type FileStamp,
  type FolderEntries,
  getEntryTime,
  staysInside,
} from '../../shared/folder-archive.ts';
import { hashContent, type SentStamps } from './work-directory.ts';

const ANY_FOLDERS = '**';
/** Linux gives up after as many links. */
const MAX_HOPS = 40;

export const hasWildcard = (name: string): boolean => /[*?[{]/.test(name);

/**
 * `covers`: the pattern matches the path, or one of its parents. `leads`: the pattern may match
 * something below the path.
 */
type Relation = 'covers' | 'leads' | 'none';

function relate(pattern: readonly string[], names: readonly string[]): Relation {
  const [wanted, ...restOfPattern] = pattern;
  const [name, ...restOfNames] = names;
  if (wanted === undefined) return 'covers';
  if (name === undefined) return 'leads';

  if (wanted !== ANY_FOLDERS) {
    const matches = name === wanted || (hasWildcard(wanted) && posix.matchesGlob(name, wanted));
    return matches ? relate(restOfPattern, restOfNames) : 'none';
  }

  const here = relate(restOfPattern, names);
  if (here === 'covers' || name.startsWith('.')) return here;
  const deeper = relate(pattern, restOfNames);
  return deeper === 'none' ? here : deeper;
}

export const isCovered = (path: string, patterns: readonly string[]): boolean =>
  patterns.some((pattern) => relate(splitPattern(pattern), path.split('/')) === 'covers');

/** What has been sent to the working directory. */
export interface Origin {
  readonly readSent: () => FolderEntries;
  /** The command's directory, relative to the top of the sent files. */
  readonly cwd: string;
  /** Saves reading the sent files again, if the executor still knows their stamps. */
  readonly stamps?: SentStamps;
}

/** Paths are relative to the command's directory. */
export class FileSelection {
  /** The selected files, and the folders above them. */
  readonly #selected = new Set<string>();
  /** The targets of the links that a pattern asks for. */
  readonly #links = new Map<string, string>();
  /** Those of the links that the command has made. */
  readonly newLinks: string[] = [];
  readonly #patterns: readonly { readonly text: string; readonly names: readonly string[] }[];
  readonly #origin: Origin;
  readonly #unmatched: Set<string>;
  /** An entry, such as a pipe, that a pattern asks for and that cannot be collected. */
  #irregular: string | null = null;
  #sent: ReturnType<typeof listSent> | null = null;

  constructor(patterns: readonly string[], origin: Origin) {
    this.#patterns = patterns.map((text) => ({ text, names: splitPattern(text) }));
    this.#origin = origin;
    this.#unmatched = new Set(patterns);
  }

  #findPatterns(path: string, relation: Relation) {
    const names = path.split('/');
    return this.#patterns.filter((pattern) => relate(pattern.names, names) === relation);
  }

  /** The patterns that look behind a link. As in a shell, `**` does not. */
  #findPatternsThrough(path: string) {
    const depth = path.split('/').length;
    return this.#findPatterns(path, 'leads').filter(
      ({ names }) => !names.slice(0, depth).includes(ANY_FOLDERS),
    );
  }

  covers(path: string): boolean {
    return this.#findPatterns(path, 'covers').length > 0;
  }

  get isEmpty(): boolean {
    return this.#selected.size === 0;
  }

  mayHaveOutput(folder: string): boolean {
    const names = folder.split('/');
    return this.#patterns.some((pattern) => relate(pattern.names, names) !== 'none');
  }

  /** Whether a regular file is output. `isAsSent` is asked only about a path that was sent. */
  async selectFile(path: string, isAsSent: (sent: FileStamp) => Promise<boolean>) {
    if (this.#selected.has(path)) return true;
    const patterns = this.#findPatterns(path, 'covers');
    if (patterns.length === 0) return false;

    const stamps = this.#origin.stamps ?? (await this.#listSent()).stamps;
    const sent = stamps.get(posix.join(this.#origin.cwd, path));
    if (sent !== undefined && (await isAsSent(sent))) return false;

    for (const { text } of patterns) this.#unmatched.delete(text);
    for (let place = path; !this.#selected.has(place); place = posix.dirname(place))
      this.#selected.add(place);
    return true;
  }

  async noteLink(path: string, target: string): Promise<void> {
    if (!this.covers(path) && this.#findPatternsThrough(path).length === 0) return;

    this.#links.set(path, target);
    const { links } = await this.#listSent();
    if (links.get(posix.join(this.#origin.cwd, path)) !== target) this.newLinks.push(path);
  }

  noteIrregular(path: string): void {
    if (this.covers(path)) this.#irregular ??= path;
  }

  /** Whether all that the patterns ask of a link has been selected at its target. */
  #isRedundant(link: string): boolean {
    const target = resolveLink(link, this.#links);
    if (target === null || !this.#selected.has(target)) return false;
    if (this.covers(target)) return true;
    if (this.covers(link)) return false;

    // For example, `out/*/loss.csv` asks `out/latest` and `out/run-1` for the same file.
    const atTarget = this.#findPatternsThrough(target);
    const isAsDeep = link.split('/').length === target.split('/').length;
    return isAsDeep && this.#findPatternsThrough(link).every((wanted) => atTarget.includes(wanted));
  }

  /** Throws unless the selected files are all that the patterns ask for. */
  checkComplete(): void {
    if (this.#irregular !== null)
      throw new Error(`${this.#irregular} is not a regular file: let the command write a copy`);

    for (const link of this.newLinks) {
      if (!this.#isRedundant(link))
        throw new Error(
          `${link} is a link to ${this.#links.get(link)}: let the command write a copy, or make the link relative and collect its target too`,
        );
      for (const { text } of this.#findPatterns(link, 'covers')) this.#unmatched.delete(text);
    }

    if (this.#unmatched.size === 0) return;
    const patterns = [...this.#unmatched].map((text) => JSON.stringify(text)).join(' or ');
    throw new Error(
      `the command has written no file that matches ${patterns} in its working directory`,
    );
  }

  #listSent(): ReturnType<typeof listSent> {
    this.#sent ??= listSent(this.#origin.readSent());
    return this.#sent;
  }
}

/** Works out where a link leads, without a look at the disk. Returns null if that is not certain. */
function resolveLink(link: string, links: ReadonlyMap<string, string>): string | null {
  const names = link.split('/');
  let path = '.';
  for (let hops = 0; names.length > 0;) {
    const next = posix.join(path, names.shift() ?? '');
    const target = links.get(next);
    if (target === undefined) path = next;
    else if (++hops > MAX_HOPS || !staysInside(target, next.split('/').length - 1)) return null;
    else names.unshift(...target.split('/'));
  }
  return path;
}

async function listSent(entries: FolderEntries) {
  const stamps = new Map<string, FileStamp>();
  const links = new Map<string, string>();
  for await (const entry of entries) {
    if (entry.type === 'symlink') links.set(entry.path, entry.target);
    if (entry.type !== 'file') continue;
    const sha256 = await hashContent(entry.content);
    stamps.set(entry.path, { size: entry.size, mtime: getEntryTime(entry), sha256 });
  }
  return { stamps, links };
}
