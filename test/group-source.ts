/**
 * The source of a module that runs test files in one process. `tap` and the paths are specifiers.
 *
 * No test starts before all files are loaded. Otherwise tap may end when it has run the tests so
 * far, and would silently drop those of a file that still waits in a top-level `await`.
 */
export const formatGroup = (paths: readonly string[], tap = 'tap'): string =>
  `import t from ${JSON.stringify(tap)};
const loaded = (async () => {
  for (const path of ${JSON.stringify(paths)}) await import(path);
})();
t.waitOn(loaded);
await loaded;
// The runner kills a hung process. The shortest timeout of any file would apply to all of them.
t.setTimeout(0);
`;
