/**
 * The entry point of an agent's thread, which handlers cannot block. It runs the manager once it
 * holds the directory's lock. For an embedded agent without peers, it also holds the connection of
 * the worker.
 */
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { openCodeCache } from '../shared/chunk-loader.ts';
import { systemClock } from '../shared/clock.ts';
import { createFinder } from './installed.ts';
import type { ThreadSetup } from './messages.ts';
import { keepChunks } from './preload-bundle.ts';

/** By then the first tasks have usually run, so the cache will contain their code too. */
const SAVE_CACHE_AFTER_MS = 3000;

const setup = workerData as ThreadSetup;
const isBundled = import.meta.filename.endsWith('.cjs');
if (isBundled) {
  // `quorate agent` changes V8's flags as it starts, and V8 would then reject the cached code.
  const cache = setup.embedded && openCodeCache(import.meta.dirname, 'agent');
  keepChunks(import.meta.filename, createFinder(setup.flags.dataDir ?? '.'), cache);
  if (cache !== null) systemClock.after(SAVE_CACHE_AFTER_MS, () => cache.save());
}

/** The imports come after `keepChunks`, so that they go through the cache. */
async function run(): Promise<void> {
  if (setup.embedded === null) (await import('../manager/heap-growth.ts')).limitHeapGrowth();
  const { AgentThread } = await import('./thread.ts');
  // In a thread, `exit` ends only the thread. That frees its locks.
  await new AgentThread(setup, parentPort as MessagePort).run().finally(() => process.exit());
}
void run();
