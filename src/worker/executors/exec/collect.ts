/** Finds the output of a program in its working directory (../collect.ts). */
import { lstat, readdir, readlink } from 'node:fs/promises';
import { join, posix, relative } from 'node:path';
import { type FolderEntry, readFile } from '../../../shared/folder-archive.ts';
import { collectFiles } from '../collect.ts';
import type { ExecutionOutcome, ExecutorHooks } from '../executor.ts';
import type { FileSelection } from '../file-selection.ts';
import { isUntouched } from '../work-directory.ts';
import type { AttemptPlan } from './attempt.ts';
import type { WorkDirectory } from './program.ts';

/** See `collectFiles`. Never rejects. */
export function collectFromProgram(
  outcome: ExecutionOutcome,
  { program, settings, work }: AttemptPlan,
  hooks: ExecutorHooks,
): Promise<ExecutionOutcome> {
  // A program that collects always has a working directory of its own.
  const { path, sent } = work as WorkDirectory;
  const directory = program.cwd ?? path;
  const read = (selection: FileSelection) => readOutput(directory, selection, program.user?.uid);
  const source = { patterns: settings.collect, cwd: relative(path, directory), stamps: sent, read };
  return collectFiles(outcome, source, hooks);
}

/**
 * Yields the selected files. With `uid`, they must belong to that user, because another program
 * can swap a folder for a link meanwhile, and so lead a worker that is root to anybody's files.
 */
async function* readOutput(
  directory: string,
  selection: FileSelection,
  uid: number | undefined,
): AsyncGenerator<FolderEntry> {
  async function* readFolder(folder: string): AsyncGenerator<FolderEntry> {
    for (const entry of await readdir(join(directory, folder), { withFileTypes: true })) {
      const path = posix.join(folder, entry.name);
      const source = join(directory, path);

      if (entry.isDirectory()) {
        if (selection.mayHaveOutput(path)) yield* readFolder(path);
      } else if (entry.isFile()) {
        if (
          await selection.selectFile(path, async (sent) => isUntouched(sent, await lstat(source)))
        )
          yield* readFile(source, path, uid);
      } else if (entry.isSymbolicLink()) {
        await selection.noteLink(path, await readlink(source));
      } else {
        selection.noteIrregular(path);
      }
    }
  }

  yield* readFolder('');
}
