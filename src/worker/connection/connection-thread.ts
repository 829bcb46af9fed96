/** The entry point of the thread (thread.ts) that holds the connections of all workers here. */
import { workerData } from 'node:worker_threads';
import { hostConnections } from './host.js';
import type { ThreadData } from './thread.js';
import { openDialer } from './websocket.js';

hostConnections(workerData as ThreadData, openDialer);
