/** Compares the numbers of two releases, such as 1.9.0 and 1.10.0-rc.1. */
export const isOlderRelease = (release: string, than: string): boolean =>
  // PERF: the first `localeCompare` of a process loads its tables, which takes about 10 ms.
  release !== than &&
  release.replace(/-.*/, '').localeCompare(than.replace(/-.*/, ''), 'en', { numeric: true }) < 0;
