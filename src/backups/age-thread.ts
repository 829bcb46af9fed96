/** Encrypts or decrypts its standard input to its standard output. An error ends the thread. */

import { once } from 'node:events';
import { ReadableStream } from 'node:stream/web';
import { workerData } from 'node:worker_threads';
import { Decrypter, Encrypter } from 'age-encryption';
import type { AgeJob } from './age.ts';

async function transform(
  job: AgeJob,
  input: ReadableStream<Uint8Array>,
): Promise<AsyncIterable<Uint8Array>> {
  if ('recipient' in job) {
    const encrypter = new Encrypter();
    encrypter.addRecipient(job.recipient);
    return encrypter.encrypt(input);
  }

  const decrypter = new Decrypter();
  if ('fileKey' in job)
    decrypter.addIdentity({ unwrapFileKey: () => Buffer.from(job.fileKey, 'hex') });
  else decrypter.addIdentity(job.identity);
  return decrypter.decrypt(input);
}

async function run(): Promise<void> {
  for await (const chunk of await transform(workerData, ReadableStream.from(process.stdin))) {
    if (!process.stdout.write(chunk)) await once(process.stdout, 'drain');
  }
}

run().catch((error: unknown) =>
  // What a rejection does depends on the flags of the process, but an exception always ends a
  // thread.
  process.nextTick(() => {
    throw error;
  }),
);
