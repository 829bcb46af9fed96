import { createHash } from 'node:crypto';
import { appendFileSync, createReadStream } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { defineHandlers } from '../../src/worker/index.ts';

/** The demo's handlers. `quorate worker --handlers` loads this file. */

/** Files larger than this many bytes are streamed. */
const MAX_WHOLE_FILE = 1 << 20;

const directory = process.env['QUORATE_DEMO_JOURNAL'];
const journal = directory === undefined ? null : join(directory, `${process.pid}.ndjson`);

/**
 * Appends to the worker's journal, which is independent of the managers. Each line is one write, so
 * it survives a SIGKILL.
 */
function note(what: 'begin' | 'end', taskId: string, epoch: number): void {
  if (journal !== null)
    appendFileSync(journal, `${JSON.stringify({ taskId, epoch, what, pid: process.pid })}\n`);
}

export default defineHandlers({
  sha256: async ({ path }: { readonly path: string }, { signal, epoch, taskId }) => {
    note('begin', taskId, epoch);
    const hash = createHash('sha256');
    if ((await stat(path)).size <= MAX_WHOLE_FILE) hash.update(await readFile(path, { signal }));
    else
      for await (const chunk of createReadStream(path, { signal, highWaterMark: 1 << 18 }))
        hash.update(chunk as Uint8Array);
    const sha256 = hash.digest('hex');
    note('end', taskId, epoch);
    return { sha256 };
  },
  probe: async () => null,
});
