import { hash } from 'node:crypto';
import { appendFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Handlers } from '../../src/worker/index.ts';

/**
 * The demo's handlers. `quorate worker --handlers` loads this file. It imports only types from the
 * sources, because the workers run a bundle.
 */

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

export default {
  sha256: async ({ path }: { readonly path: string }, { signal, epoch, taskId }) => {
    note('begin', taskId, epoch);
    const sha256 = hash('sha256', await readFile(path, { signal }));
    note('end', taskId, epoch);
    return { sha256 };
  },
  probe: async () => null,
} satisfies Handlers;
