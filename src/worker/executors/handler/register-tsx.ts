import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';

const isAtLeast = (version: string): boolean =>
  process.versions.node.localeCompare(version, 'en', { numeric: true }) >= 0;

export const listNodeFlags = (): string =>
  [...process.execArgv, process.env['NODE_OPTIONS']].join(' ');

/** Gives a thread the tsx of `--import tsx`, even if the thread skips the modules of `--import`. */
export async function registerTsxInThread(handlerModule: string): Promise<void> {
  if (!/--import[= ](\S*\/)?tsx(\/|\s|$)/.test(listNodeFlags())) return;

  const locate = (name: string): URL => pathToFileURL(createRequire(handlerModule).resolve(name));
  try {
    await import(locate('tsx').href);

    // On older releases of Node.js, tsx registers its hooks for `import` only in the main thread.
    const registersItself = isAtLeast('24.11.1') || (isAtLeast('22.22.3') && !isAtLeast('23'));
    if (!registersItself)
      process.getBuiltinModule('node:module').register(locate('tsx/esm'), { data: {} });
  } catch {
    // The project has no tsx of its own, as under `npx tsx`. Its handlers may not need tsx.
  }
}
