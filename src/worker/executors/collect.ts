/**
 * Collects the files of a program or container that has exited with 0.
 *
 * Suppose that the task has the pattern `out/*.csv`. Its executor looks through the working
 * directory (exec/collect.ts, docker/collect.ts), and asks a `FileSelection` about each entry. The
 * selected files go into an archive on this node, and only then has the attempt succeeded.
 *
 * Patterns work as in a shell, so a wildcard does not match a leading dot. A pattern that matches a
 * folder selects everything in that folder. Links are never followed.
 */
import { posix } from 'node:path';
import { splitPattern } from '../../model/options/collect.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type FileStamp, type FolderEntries, getEntryTime } from '../../shared/folder-archive.ts';
import { codedFailure, type ExecutionOutcome, type ExecutorHooks } from './executor.ts';
import { isUntouched, type SentStamps } from './work-directory.ts';

const ANY_FOLDERS = '**';

export const getPatterns = ({ run }: Assignment): readonly string[] =>
  ('collect' in run && run.collect) || [];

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

/** What has been sent to the working directory. */
interface Origin {
  readonly readSent: ExecutorHooks['readSent'];
  /** The command's directory, relative to the top of the sent files. */
  readonly cwd: string;
  /** Saves reading the sent files again, if the executor still knows their stamps. */
  readonly stamps?: SentStamps;
}

/** Decides which entries of a working directory are output. Paths are relative to the command's. */
export class FileSelection {
  readonly #patterns: readonly { readonly text: string; readonly names: readonly string[] }[];
  readonly #origin: Origin;
  readonly #unmatched: Set<string>;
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

  mayHaveOutput(folder: string): boolean {
    const names = folder.split('/');
    return this.#patterns.some((pattern) => relate(pattern.names, names) !== 'none');
  }

  /** Whether a regular file is output. `stat` is called only if the answer depends on it. */
  async selectFile(path: string, stat: () => Promise<FileStamp>) {
    const patterns = this.#findPatterns(path, 'covers');
    if (patterns.length === 0 || (await this.#isAsSent(path, stat))) return false;

    for (const { text } of patterns) this.#unmatched.delete(text);
    return true;
  }

  async #isAsSent(path: string, stat: () => Promise<FileStamp>) {
    const stamps = this.#origin.stamps ?? (await this.#listSent()).stamps;
    const sent = stamps.get(posix.join(this.#origin.cwd, path));
    return sent !== undefined && isUntouched(sent, await stat());
  }

  /** Throws if a pattern asks for this symbolic link, or for something behind it. */
  async checkLink(path: string, target: string): Promise<void> {
    // Like a shell, `**` does not look behind links.
    const isOnTheWay = this.#findPatterns(path, 'leads').some(
      ({ names }) => !names.slice(0, path.split('/').length).includes(ANY_FOLDERS),
    );
    if (!isOnTheWay && this.#findPatterns(path, 'covers').length === 0) return;

    const { links } = await this.#listSent();
    if (links.get(posix.join(this.#origin.cwd, path)) !== target)
      throw new Error(`${path} is a link: let the command write a copy`);
  }

  /** Throws if a pattern asks for this entry, which is something like a pipe. */
  checkIrregular(path: string): void {
    if (this.#findPatterns(path, 'covers').length > 0)
      throw new Error(`${path} is not a regular file: let the command write a copy`);
  }

  /** Throws unless each pattern has selected a file. */
  checkComplete(): void {
    if (this.#unmatched.size === 0) return;
    const patterns = [...this.#unmatched].map((text) => JSON.stringify(text)).join(' or ');
    throw new Error(
      `the command has written no file that matches ${patterns} in its working directory`,
    );
  }

  #listSent(): ReturnType<typeof listSent> {
    this.#sent ??= listSent(this.#origin.readSent?.() ?? []);
    return this.#sent;
  }
}

async function listSent(entries: FolderEntries) {
  const stamps = new Map<string, FileStamp>();
  const links = new Map<string, string>();
  for await (const entry of entries) {
    if (entry.type === 'file')
      stamps.set(entry.path, { size: entry.size, mtime: getEntryTime(entry) });
    if (entry.type === 'symlink') links.set(entry.path, entry.target);
  }
  return { stamps, links };
}

/** Stores the files, and adds them to the outcome of a success. Rejects if that fails. */
export async function withFiles(
  outcome: ExecutionOutcome,
  { storeFiles }: Pick<ExecutorHooks, 'storeFiles'>,
  entries: FolderEntries,
): Promise<ExecutionOutcome> {
  if (storeFiles === undefined) throw new Error('this worker keeps no files');
  return { ...outcome, result: { ...outcome.result, files: await storeFiles(entries) } };
}

/** Turns a success into the failure that `withFiles` has caused. */
export function toCollectFailure({ result }: ExecutionOutcome, error: Error): ExecutionOutcome {
  const { payload: _payload, ...fields } = result;
  return codedFailure('collectFailed', error.message, fields);
}
