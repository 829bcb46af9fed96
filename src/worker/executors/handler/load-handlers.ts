// A module of its own, because applications' bundlers warn about an `import` of a computed path.
import { fileURLToPath } from 'node:url';
import type { Handlers } from '../../../protocol/handlers.ts';
import { packageName } from '../../../shared/package.ts';
import { safeString } from '../executor.ts';
import { isHandler } from './describe.ts';

/** Loads a module's handlers. Callers prefix error messages with the module's name. */
export async function loadHandlers(module: URL): Promise<Handlers> {
  let loaded: { readonly default?: unknown };
  try {
    loaded = (await import(module.href)) as typeof loaded;
  } catch (error) {
    const message = safeString(error instanceof Error ? error.message : error);
    // In the bundle, a handler thread has no file, and its URL may contain all of its code.
    const reason = message.replace(/ imported from (data:\S+|.*\[worker eval\])/, '');
    throw new Error(`could not be loaded: ${reason}${formatHint(error, module)}`, { cause: error });
  }

  // In a CommonJS project, tsx and tsc turn `export default` into `exports.default`.
  const exported = loaded.default as { __esModule?: unknown; default?: unknown } | undefined;
  const handlers = exported?.__esModule === true ? exported.default : exported;
  const isObject = typeof handlers === 'object' && handlers !== null;
  if (!isObject || !Object.values(handlers).every(isHandler))
    throw new Error(`its default export is not defineHandlers({...}) of ${packageName()}/worker`);
  return handlers as Handlers;
}

/** Returns advice to append to those errors of Node.js that do not say how to fix the problem. */
function formatHint(error: unknown, module: URL): string {
  const { code, message } = error as { readonly code?: string; readonly message?: string };
  if (code === 'ERR_UNKNOWN_FILE_EXTENSION' && /\.[mc]?tsx?$/.test(module.pathname))
    return '. Node.js cannot load this kind of TypeScript file: compile the file, and name the .js';
  if (code === 'ERR_UNKNOWN_FILE_EXTENSION')
    return '. A program with handlers in another language must be executable (chmod +x)';

  const isQuorateMissing = [packageName(), 'quorate'].some((name) =>
    message?.includes(`package '${name}'`),
  );
  if (code === 'ERR_MODULE_NOT_FOUND' && isQuorateMissing)
    return `. Quorate's package is called ${packageName()}. Install it in ${fileURLToPath(new URL('.', module))}, and import it under that name, or leave the import out: a plain object of functions will do, too`;
  return '';
}
