const toNumbers = (release: string): number[] =>
  release
    .replace(/[-+].*/, '')
    .split('.')
    .map(Number);

/**
 * Compares the numbers of two releases, such as 1.9.0 and 1.10.0-rc.1.
 *
 * PERF: `localeCompare` could do this, but its first call in a process takes about 15 ms.
 */
export function isOlderRelease(release: string, than: string): boolean {
  if (release === than) return false;

  const own = toNumbers(release);
  const differences = toNumbers(than).map((number, index) => (own[index] ?? 0) - number);
  return (differences.find((difference) => difference !== 0) ?? 0) < 0;
}
