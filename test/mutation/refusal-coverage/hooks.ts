/** Module hooks that load instrumented code in place of compiled files. */
import type { InitializeHook, LoadHook } from 'node:module';

let sources: ReadonlyMap<string, string>;

export const initialize: InitializeHook<typeof sources> = (sourcesByUrl) => {
  sources = sourcesByUrl;
};

export const load: LoadHook = (url, context, next) => {
  const source = sources.get(url);
  return source === undefined
    ? next(url, context)
    : { format: 'module', source, shortCircuit: true };
};
