/** The client and the worker. Neither loads a native addon. */
export * from './client/index.js';
export * from './worker/index.js';
