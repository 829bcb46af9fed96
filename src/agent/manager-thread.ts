/**
 * The entry point of an agent's thread, which handlers cannot block. It runs the manager once it
 * holds the directory's lock. For an embedded agent without peers, it also holds the connection of
 * the worker.
 */
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import { keepChunks } from './keep-chunks.js';
import { AgentThread } from './thread.js';
import type { ThreadSetup } from './messages.js';

if (import.meta.filename.endsWith('.cjs')) keepChunks(import.meta.filename);
// In a thread, `exit` ends only the thread. That frees its locks.
void new AgentThread(workerData as ThreadSetup, parentPort as MessagePort)
  .run()
  .finally(() => process.exit());
