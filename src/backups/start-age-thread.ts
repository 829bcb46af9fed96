/**
 * In the published bundle, src/build/bundle.ts replaces this module with a module that contains
 * the thread's code, so that the code survives an application's bundler.
 */
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';

export const startAgeThread = (options: WorkerOptions): Thread =>
  new Thread(new URL('./age-thread.ts', import.meta.url), options);
