/** What a worker keeps of a success since 0.15.0: the files that it has collected, and its log. */
import { globSync, readFileSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../../src/client/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { pinTo } from './machine-story.ts';

/** More output than a result holds, and it compresses to almost nothing. */
const LOG_LINES = 50_000;
/** The log of a failure would be gone at this age, but that of a success stays. */
const AGE_MS = 2 * 86_400_000;

export async function playBatchStory(client: QuorateClient, nodes: readonly string[]) {
  // Fixtures are read for years, and a worker deletes the files of a task that is gone.
  await client.queues.upsert('batch', { retention: { succeeded: '36500d' } });

  for (const node of nodes) {
    const script = `mkdir out; echo "made on ${node}" > out/text; yes | head -n ${LOG_LINES}`;
    const { id } = await client.submit({
      id: `batch-${node}`,
      run: { type: 'exec', argv: ['sh', '-c', script], collect: ['out'] },
      constraints: pinTo(node),
      queue: 'batch',
    });
    const { state, result } = await client.waitFor(id);
    if (state !== 'succeeded') throw new Error(`${id} has failed: ${result?.error}`);
  }
}

/** Workers keep logs and files for a week after their last change, so they get a fixed age. */
export function setAgeOfBatchFiles(folder: string): void {
  const changedAt = new Date(Date.now() - AGE_MS);
  for (const file of globSync('**/*-batch-*', { cwd: folder }))
    utimesSync(join(folder, file), changedAt, changedAt);
}

export async function checkBatchStory(t: Test, client: QuorateClient, nodes: readonly string[]) {
  for (const node of nodes) {
    const folder = join(temporary(t), 'files');
    t.same(await client.saveFiles(`batch-${node}`, folder), ['out/text']);
    t.equal(readFileSync(join(folder, 'out/text'), 'utf8'), `made on ${node}\n`);

    let log = '';
    for await (const { bytes } of client.logs(`batch-${node}`)) log += Buffer.from(bytes);
    t.ok(log === 'y\n'.repeat(LOG_LINES), `${node} has the whole log of its success`);
  }
}
