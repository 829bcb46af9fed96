import { packageVersion } from './package.ts';

/**
 * Returns the first `value` that any copy of this release has given for `name`. A process has
 * several copies if a development server loads a module again, or if only a part of the package is
 * bundled.
 */
export function getProcessWide<Value>(name: string, value: Value): Value {
  const globals = globalThis as Record<symbol, Value>;
  const key = Symbol.for(`quorate.${name}.${packageVersion()}`);
  globals[key] ??= value;
  return globals[key];
}
