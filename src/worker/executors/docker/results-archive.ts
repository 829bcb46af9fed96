import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ResultReader } from '../executor.js';
import { RESULTS_FILE, writeResults } from '../results.js';
import type { DockerClient } from './client.js';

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
    const { default: tar } = await import('tar-stream');
    const archive = tar.pack();
    const entry = archive.entry({ name: RESULTS_FILE, size, mode: 0o444 }, () =>
      archive.finalize(),
    );
    const content = file.createReadStream({ start: 0, autoClose: false });
    // The archive ends with an error if the file cannot be read, and so does the request.
    content.on('error', (error) => archive.destroy(error)).pipe(entry);
    await docker.extract(id, archive);
  } finally {
    await file.close();
  }
}
