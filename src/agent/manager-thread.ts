/**
 * The entry point of an agent's thread, which handlers cannot block. It runs the manager once it
 * holds the directory's lock. For an embedded agent without peers, it also holds the connection of
 * the worker.
 */
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { limitHeapGrowth } from '../manager/heap-growth.js';
import { createFinder } from './installed.js';
import { keepChunks } from './keep-chunks.js';
import { AgentThread } from './thread.js';
import type { ThreadSetup } from './messages.js';

const setup = workerData as ThreadSetup;
if (import.meta.filename.endsWith('.cjs'))
  keepChunks(import.meta.filename, createFinder(setup.flags.dataDir ?? '.'));
if (setup.embedded === null) limitHeapGrowth();
// In a thread, `exit` ends only the thread. That frees its locks.
void new AgentThread(setup, parentPort as MessagePort).run().finally(() => process.exit());
