/** A module hook: given the source of a test, tap runs what compile.js has just made of it. */

const ROOT = new URL('../../../', import.meta.url).href;

export const resolve = (specifier, context, next) =>
  specifier.startsWith(`${ROOT}test/`) && specifier.endsWith('.ts')
    ? next(`${ROOT}dist/${specifier.slice(ROOT.length, -'.ts'.length)}.js`, context)
    : next(specifier, context);
