/**
 * The files that a worker loads at run time. In the published library, src/build/library.ts
 * replaces this module with one that contains them, so that they survive an application's bundler.
 */
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';

export const THREADS = [
  'connection/connection-thread.js',
  'executors/handler/handler-thread.js',
] as const;

/** Resolves an asset's URL. In the bundled command, all files are in one folder. */
const locate = (path: string): URL =>
  new URL(import.meta.url.endsWith('/assets.js') ? `../${path}` : basename(path), import.meta.url);

export const startThread = (path: (typeof THREADS)[number], options: WorkerOptions): Thread =>
  new Thread(locate(path), options);

/** The text of a Perl program. `path` is relative to src/worker. */
export const readScript = (path: `${string}.pl`): string => readFileSync(locate(path), 'utf8');
