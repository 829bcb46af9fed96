import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';

export const listNodeFlags = (): string =>
  [...process.execArgv, process.env['NODE_OPTIONS']].join(' ');

export const usesTsx = (): boolean => /--import[= ](\S*\/)?tsx(\/|\s|$)/.test(listNodeFlags());

/** Gives a thread the tsx of `--import tsx`, even if the thread skips the modules of `--import`. */
export async function registerTsxInThread(handlerModule: string): Promise<void> {
  if (!usesTsx()) return;

  try {
    await import(pathToFileURL(createRequire(handlerModule).resolve('tsx')).href);
  } catch {
    // The project has no tsx of its own, as under `npx tsx`. Its handlers may not need tsx.
  }
}
