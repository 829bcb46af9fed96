// A worker without any code for its shutdown.
import { Worker } from 'quorate-cluster';
import handlers from './handlers.js';

const { QUORATE_MANAGERS, QUORATE_WORKER_TOKEN } = process.env;
await new Worker({ managers: [QUORATE_MANAGERS], token: QUORATE_WORKER_TOKEN, handlers }).start();
