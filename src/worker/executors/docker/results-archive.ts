import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import type { ResultReader } from '../executor.js';
import { RESULTS_FILE, writeResults } from '../results.js';
import type { DockerClient } from './client.js';

const BLOCK_BYTES = 512;

/** Copies the results to the root of a created container. A mount would need a shared file system. */
export async function copyResults(
  docker: DockerClient,
  id: string,
  read: ResultReader,
): Promise<void> {
  // An archive begins with the size, so the results go to a file first. It has no name.
  const directory = await mkdtemp(join(tmpdir(), 'quorate-results-'));
  const file = await open(join(directory, RESULTS_FILE), 'wx+').finally(() =>
    rm(directory, { recursive: true }),
  );
  try {
    await writeResults(read, file.fd);
    const { size } = await file.stat();
    async function* archive() {
      yield toHeader(size);
      yield* file.createReadStream({ start: 0, autoClose: false });
      yield Buffer.alloc((-size & (BLOCK_BYTES - 1)) + 2 * BLOCK_BYTES);
    }
    await docker.extract(id, Readable.from(archive(), { objectMode: false }));
  } finally {
    await file.close();
  }
}

/** The header of a read-only file in the ustar format (POSIX, pax). */
function toHeader(size: number): Buffer {
  const header = Buffer.alloc(BLOCK_BYTES);
  const writeOctal = (value: number, offset: number, digits: number): number =>
    header.write(value.toString(8).padStart(digits, '0'), offset);
  header.write(RESULTS_FILE);
  writeOctal(0o444, 100, 7);
  writeOctal(size, 124, 12);
  header.write('        0', 148);
  header.write('ustar\u000000', 257);
  const checksum = header.reduce((sum, byte) => sum + byte, 0);
  header[148 + writeOctal(checksum, 148, 6)] = 0;
  return header;
}
