import { QuorateError } from '../../protocol/errors.ts';
import { checkOptions } from '../check-options.ts';

/** @beta The options of `packFiles`. */
export interface PackOptions {
  /** The folder to which the paths are relative. Default: the current one. */
  readonly cwd?: string;
  /** Gets the paths that were left out, if any. By default, `.env` files cause a warning. */
  readonly onLeftOut?: (paths: readonly string[]) => void;
}

/**
 * Packs files and folders for the option `archive` of a task, array or workflow:
 * `client.submit({ run: ['python3', 'simulate.py'], archive: await packFiles('.') })`. Each attempt
 * gets its own copy as its working directory. The files keep their times, so repeating a submit
 * after a file was touched, or from another clone, gives `taskConflict`.
 *
 * A path inside `cwd` keeps its place. A file outside, or the content of a folder outside, goes to
 * the top. Unless you name them, these are left out: what git ignores, `.git`, `.env` files and the
 * folders that `--output-dir` has written. If you name a folder that git ignores, git's rules do not
 * apply inside it.
 *
 * @throws QuorateError bodyTooLarge above 8 MiB packed; invalidRequest for a path that cannot be
 * read, or a link out of the folder.
 * @beta
 */
export async function packFiles(
  paths: string | readonly string[],
  options: PackOptions = {},
): Promise<string> {
  checkOptions('packFiles', options, { cwd: true, onLeftOut: true });
  const { cwd = process.cwd(), onLeftOut } = options;
  const list = [paths].flat();
  // An unset variable must not stand for the whole folder.
  if (list.length === 0 || list.some((path) => typeof path !== 'string' || path === ''))
    throw new QuorateError('invalidRequest', "packFiles: expected paths, such as '.'");

  // Most programs send nothing, and need not load this.
  const [{ buildArchive }, { isEnvFile }] = await Promise.all([
    import('./pack.ts'),
    import('./select.ts'),
  ]);
  const { archive, leftOut } = await buildArchive({ paths: list, cwd });

  const envFiles = leftOut.filter(isEnvFile);
  if (onLeftOut !== undefined && leftOut.length > 0) onLeftOut(leftOut);
  else if (envFiles.length > 0)
    process.emitWarning(`packFiles has left out ${envFiles.join(', ')}: name a path to send it`);
  return archive;
}
