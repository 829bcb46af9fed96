// A module of its own, because applications' bundlers warn about an `import` of a computed path.
import type { Handlers } from '../../../protocol/handlers.ts';
import { packageName } from '../../../shared/package.ts';
import { isHandler } from './describe.ts';
import { explainLoadError } from './load-errors.ts';

/** Loads a module's handlers. Callers prefix error messages with the module's name. */
export async function loadHandlers(module: URL): Promise<Handlers> {
  let loaded: { readonly default?: unknown };
  try {
    loaded = (await import(module.href)) as typeof loaded;
  } catch (error) {
    throw new Error(`could not be loaded: ${explainLoadError(error, module)}`, { cause: error });
  }

  // In a CommonJS project, tsx and tsc turn `export default` into `exports.default`.
  const exported = loaded.default as { __esModule?: unknown; default?: unknown } | undefined;
  const handlers = exported?.__esModule === true ? exported.default : exported;
  const isObject = typeof handlers === 'object' && handlers !== null;
  if (!isObject || !Object.values(handlers).every(isHandler))
    throw new Error(`its default export is not defineHandlers({...}) of ${packageName()}/worker`);
  return handlers as Handlers;
}
