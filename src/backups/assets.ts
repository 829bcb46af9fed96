/**
 * In the published bundle, src/build/library.ts replaces this module with one that contains the
 * threads' code, so that the code survives an application's bundler.
 */
import { Worker as Thread, type WorkerOptions } from 'node:worker_threads';

export const startAgeThread = (options: WorkerOptions): Thread =>
  new Thread(new URL('./age-thread.js', import.meta.url), options);

export const startS3Thread = (options: WorkerOptions): Thread =>
  new Thread(new URL('./s3-thread.js', import.meta.url), options);
