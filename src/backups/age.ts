/*
 * The age format (https://age-encryption.org/v1), as streams. The library's cipher is JavaScript
 * that needs about a second for 50 MiB, so each stream gets its own thread, and Raft is not
 * delayed.
 */

import { pipeline } from 'node:stream/promises';
import { startAgeThread } from './start-age-thread.ts';

export type AgeJob =
  { readonly recipient: string } | { readonly identity: string } | { readonly fileKey: string };

/**
 * The library has rejected its input, for example because the ciphertext was changed or cut off.
 */
export class AgeError extends Error {
  override readonly name = 'AgeError';
}

/**
 * `recipient` is `age1...`. If `plain` throws, the result throws the same error and stays
 * incomplete.
 */
export const encrypt = (
  plain: AsyncIterable<Uint8Array>,
  recipient: string,
): AsyncIterable<Uint8Array> => runInThread({ recipient }, plain);

/**
 * `identity` is `AGE-SECRET-KEY-1...`. The result throws an AgeError, or the error of `encrypted`.
 */
export const decrypt = (
  encrypted: AsyncIterable<Uint8Array>,
  identity: string,
): AsyncIterable<Uint8Array> => runInThread({ identity }, encrypted);

/** Like `decrypt`, with the key from `openFileKey`, which opens no other file. */
export const decryptWithFileKey = (
  encrypted: AsyncIterable<Uint8Array>,
  fileKey: string,
): AsyncIterable<Uint8Array> => runInThread({ fileKey }, encrypted);

/** The thread's standard streams have backpressure, so a slow reader also slows down `input`. */
async function* runInThread(
  job: AgeJob,
  input: AsyncIterable<Uint8Array>,
): AsyncIterable<Uint8Array> {
  const thread = startAgeThread({
    workerData: job,
    stdin: true,
    stdout: true,
    // The thread must not load what the application preloads, which might write to stdout.
    execArgv: [],
    env: {},
  });
  const stdin = thread.stdin as NonNullable<typeof thread.stdin>;

  let failure: unknown = null;
  thread.once('error', (error: Error) => {
    // Errors of Node.js itself, such as a lack of memory, have a code, and say nothing about the
    // input.
    failure ??= 'code' in error ? error : new AgeError(error.message);
  });
  const exited = new Promise<number>((resolve) => thread.once('exit', resolve));
  pipeline(input, stdin).catch((error: unknown) => {
    failure ??= error;
    void thread.terminate();
  });

  try {
    yield* thread.stdout;
    const exitCode = await exited;
    if (failure !== null) throw failure;
    if (exitCode !== 0) throw new Error(`the thread for age has ended with the code ${exitCode}`);
  } finally {
    stdin.destroy();
    await thread.terminate();
  }
}
