import { statSync } from 'node:fs';
import { relative } from 'node:path';

/** Users' compilers need no option for an import that names a `.js` file. */
export const toJavaScript = (path: string): string => path.replace(/\.ts$/, '.js');

/** The package of a bundled file, or the folder of one of our own, such as `manager` or `raft`. */
function getArea(id: string): string {
  const path = relative('.', id).replaceAll('\\', '/');
  // Captures `base` in node_modules/@scure/base/index.js, or `manager` in src/manager/open.ts.
  const found = /.*node_modules\/(?:@[^/]+\/)?([^/]+)|^(?:src\/)?([\w-]+)/.exec(path);
  const [, packageName, ownFolder] = found ?? [];
  return packageName ?? ownFolder ?? 'bundler';
}

/**
 * Names a chunk for the stack traces of users: where most of its code comes from, its main module,
 * and the release, as in `client-check-input.0.7.0.cjs`. The release keeps a running process from
 * loading a chunk of another release after its package has been replaced.
 */
export function nameChunk(name: string, moduleIds: readonly string[], release: string): string {
  const bytes = new Map<string, number>();
  for (const id of moduleIds) {
    const isGeneratedByBundler = id.startsWith('\0');
    const size = isGeneratedByBundler ? 0 : (statSync(id, { throwIfNoEntry: false })?.size ?? 0);
    bytes.set(getArea(id), (bytes.get(getArea(id)) ?? 0) + size);
  }

  const [largest] = [...bytes].sort(([, a], [, b]) => b - a);
  const area = largest?.[0] ?? name;
  const fullName = name.startsWith(area) ? name : `${area}-${name}`;
  return `${fullName}.${release}.cjs`;
}
