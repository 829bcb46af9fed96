import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { basename, join } from 'node:path';
import { packageRoot } from '../support/package-root.ts';
import type { Edit, Mutant } from './mutant.ts';

/** Node.js resolves links, so code behind a link would import the originals and miss the bug. */
const COPIED = ['package.json', 'raft', 'system', 'storage', 'src', 'test', 'bench'];

/** Returns the source with the bug applied. Throws unless the text occurs exactly once. */
export function mutated(source: string, { file, find, replace }: Edit, id: string): string {
  const count = source.split(find).length - 1;
  if (count !== 1)
    throw new Error(
      `mutant ${id} does not apply any more: in ${file} its text occurs ${count} times instead of once. Update the mutant to match the code`,
    );
  return source.replace(find, () => replace);
}

export const readSource = (file: string): string => readFileSync(join(packageRoot(), file), 'utf8');

/** Returns the changed sources by file. Throws unless every edit of the mutant applies. */
export function applied(mutant: Mutant): Map<string, string> {
  const changed = new Map<string, string>();
  for (const edit of mutant.edits)
    changed.set(
      edit.file,
      mutated(changed.get(edit.file) ?? readSource(edit.file), edit, mutant.id),
    );
  for (const [file, text] of changed)
    if (text === readSource(file))
      throw new Error(`mutant ${mutant.id} changes nothing in ${file}`);
  return changed;
}

/** A copy of the sources to break. The originals are never touched. */
export class Slot {
  readonly directory: string;
  /** The environment for the processes that run in this copy. */
  readonly env: NodeJS.ProcessEnv;
  #broken: readonly string[] = [];

  constructor(directory: string) {
    this.directory = directory;
    this.env = {
      ...process.env,
      // The package has no bug, so tests must start the command from the sources.
      TEST_PACKAGE: '0',
      NODE_COMPILE_CACHE: join(directory, 'compile-cache'),
    };

    mkdirSync(directory, { recursive: true });
    const filter = (path: string): boolean => basename(path) !== 'node_modules';
    for (const name of readdirSync(packageRoot()).filter((name) => !name.startsWith('.'))) {
      const [original, copy] = [join(packageRoot(), name), join(directory, name)];
      if (COPIED.includes(name)) cpSync(original, copy, { recursive: true, filter });
      else symlinkSync(original, copy);
    }
  }

  /** Applies the mutant, without checking its types. */
  break(mutant: Mutant): void {
    this.restore();
    const changed = applied(mutant);
    this.#broken = [...changed.keys()];
    for (const [file, text] of changed) {
      checkCode(mutant, file, text);
      writeFileSync(join(this.directory, file), text);
    }
  }

  restore(): void {
    for (const file of this.#broken) writeFileSync(join(this.directory, file), readSource(file));
    this.#broken = [];
  }
}

/** A file that cannot be loaded could fail a checker, although the checker has detected nothing. */
function checkCode({ id }: Mutant, file: string, text: string): void {
  try {
    stripTypeScriptTypes(text);
  } catch (error) {
    throw new Error(`mutant ${id} does not compile: ${file}: ${(error as Error).message}`);
  }
}
