import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';

const isAtLeast = (version: string): boolean =>
  process.versions.node.localeCompare(version, 'en', { numeric: true }) >= 0;

export const listNodeFlags = (): string =>
  [...process.execArgv, process.env['NODE_OPTIONS']].join(' ');

/** On older releases of Node.js, `--import tsx` takes effect only in the main thread. */
export function registerTsxInThread(handlerModule: string): void {
  const usesTsx = /--import[= ](\S*\/)?tsx(\/|\s|$)/.test(listNodeFlags());
  const registersItself = isAtLeast('24.11.1') || (isAtLeast('22.22.3') && !isAtLeast('23'));
  if (!usesTsx || registersItself) return;

  try {
    const hooks = pathToFileURL(createRequire(handlerModule).resolve('tsx/esm'));
    process.getBuiltinModule('node:module').register(hooks, { data: {} });
  } catch {
    // The project has no tsx of its own, as under `npx tsx`. Its handlers may not need tsx.
  }
}
