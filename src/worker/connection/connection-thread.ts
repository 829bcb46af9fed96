/** The entry point of the thread (thread.ts) that holds the connections of all workers here. */
import { workerData } from 'node:worker_threads';
import { hostConnections } from './host.ts';
import type { ThreadData } from './thread.ts';
import { openDialer } from './websocket.ts';

hostConnections(workerData as ThreadData, openDialer);
