/**
 * The entry point of an agent's thread, which handlers cannot block. It runs the manager once it
 * holds the directory's lock. For an embedded agent without peers, it also holds the connection of
 * the worker.
 */

import Module from 'node:module';
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { systemClock } from '../shared/clock.ts';
import { useCompileCache } from '../shared/compile-cache.ts';
import { adoptTrustedCas } from '../shared/trusted-cas.ts';
import { createFinder } from './installed.ts';
import type { ThreadSetup } from './messages.ts';
import { keepChunks } from './preload-bundle.ts';

/** Node.js would keep the compiled code in memory until the thread ends, and lose it in a crash. */
const FLUSH_CACHE_AFTER_MS = 3000;

const setup = workerData as ThreadSetup;
const isBundled = import.meta.filename.endsWith('.cjs');
if (isBundled) {
  keepChunks(import.meta.filename, createFinder(setup.flags.dataDir ?? '.'));
  // `quorate agent` changes V8's flags as it starts, and V8 would then reject the cached code.
  if (setup.embedded !== null) {
    useCompileCache(import.meta.dirname);
    systemClock.after(FLUSH_CACHE_AFTER_MS, () => Module.flushCompileCache?.());
  }
}

/** The imports come after `keepChunks`, so that they are loaded from memory. */
async function run(): Promise<void> {
  adoptTrustedCas(setup.cas);
  if (setup.embedded === null) (await import('../manager/heap-growth.ts')).limitHeapGrowth();
  const { AgentThread } = await import('./thread.ts');
  // In a thread, `exit` ends only the thread. That frees its locks.
  await new AgentThread(setup, parentPort as MessagePort).run().finally(() => process.exit());
}
void run();
