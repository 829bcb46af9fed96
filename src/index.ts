/** The client and the worker. Neither loads a native addon. */
export * from './client/index.ts';
export * from './worker/index.ts';
