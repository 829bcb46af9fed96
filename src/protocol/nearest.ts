import { distance as editDistance } from 'fastest-levenshtein';

/**
 * Returns the known word that is most similar to `word`, or null if none is similar. Ignores case
 * and separators.
 */
export function nearest(word: string, known: readonly string[]): string | null {
  const wanted = bare(word);
  let found: string | null = null;
  // At most a third of the letters may differ.
  let least = Math.floor(wanted.length / 3) + 1;
  for (const each of known) {
    const name = bare(each);
    const distance = wanted.length > 3 && name.startsWith(wanted) ? 1 : editDistance(wanted, name);
    if (distance >= least) continue;
    least = distance;
    found = each;
  }
  return found;
}

const bare = (word: string): string => word.toLowerCase().replace(/[^a-z0-9]/g, '');
