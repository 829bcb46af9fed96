/**
 * The files that a worker loads at run time. In the published bundle, src/build/bundle.ts
 * replaces this module with one that contains them, so that they survive an application's bundler.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';
import { packageRoot } from '../../shared/package.ts';

export const THREADS = [
  'connection/connection-thread.ts',
  'executors/handler/handler-thread.ts',
] as const;

const locate = (path: string): URL => new URL(`../${path}`, import.meta.url);

interface ThreadOptions extends WorkerOptions {
  /** In the bundle, a thread loads the modules of `--import` only if this is true. */
  readonly loadsImports?: boolean;
}

export const startThread = (path: (typeof THREADS)[number], options: ThreadOptions): Thread =>
  new Thread(locate(path), options);

/** The text of a Perl program. `path` is relative to src/worker. */
export const readScript = (path: `${string}.pl`): string => readFileSync(locate(path), 'utf8');

/** The Python package and the program that starts it, by their paths in python/. */
export function readPythonFiles(): Readonly<Record<string, string>> {
  const folder = join(packageRoot(), 'python');
  const paths = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => /^quorate.*(\.py|py\.typed)$/.test(path))
    .sort();
  return Object.fromEntries(paths.map((path) => [path, readFileSync(join(folder, path), 'utf8')]));
}
