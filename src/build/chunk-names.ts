/** Users' compilers need no option for an import that names a `.js` file. */
export const toJavaScript = (path: string): string => path.replace(/\.ts$/, '.js');

/**
 * Names a chunk after its main module and the release, as in `check-input.0.7.0.cjs`. The release
 * keeps a running process from loading a chunk of another release after its package has been
 * replaced.
 */
export const nameChunk = (name: string, release: string): string => `${name}.${release}.cjs`;
