/** Starts the programs of this folder that make a benchmark's load. */
import { join } from 'node:path';
import { buildSync } from 'esbuild';
import { packageRoot } from '../../test/support/package-root.ts';
import { Remote } from '../../test/support/processes.ts';

export const findProgram = (name: string): string => join(import.meta.dirname, name);

/** Starts a program that uses the client and the workers of the build in `root`. */
export const startLoad = <Request, Reply>(
  name: string,
  root = packageRoot(),
  nodeFlags: readonly string[] = [],
): Remote<Request, Reply> => new Remote(process.execPath, [...nodeFlags, findProgram(name), root]);

/**
 * Returns the path of a copy in JavaScript, for a program whose own memory or start is measured.
 * To run TypeScript, Node.js loads a parser that takes about 10 MiB, which would count as Quorate's.
 */
export function compileProgram(name: string): string {
  const outfile = join(packageRoot(), '.out/bench', name.replace(/\.ts$/, '.mjs'));
  buildSync({
    entryPoints: [findProgram(name)],
    outfile,
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
  });
  return outfile;
}
