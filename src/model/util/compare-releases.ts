/** Compares the numbers of two releases, such as 1.9.0 and 1.10.0-rc.1. */
export const isOlderRelease = (release: string, than: string): boolean =>
  release.replace(/-.*/, '').localeCompare(than.replace(/-.*/, ''), 'en', { numeric: true }) < 0;
