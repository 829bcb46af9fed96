/** A module hook: given the source of a test, tap runs its compiled file. */
import type { ResolveHook } from 'node:module';

const ROOT = new URL('../../../', import.meta.url).href;

export const resolve: ResolveHook = (specifier, context, next) =>
  specifier.startsWith(`${ROOT}test/`) && specifier.endsWith('.ts')
    ? next(`${ROOT}dist/${specifier.slice(ROOT.length, -'.ts'.length)}.js`, context)
    : next(specifier, context);
