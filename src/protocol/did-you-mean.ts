import { distance as editDistance } from 'fastest-levenshtein';
import { findOurName } from './field-synonyms.ts';

/** Returns the most similar known word, or null if none is close. Ignores case and separators. */
export function nearest(word: string, known: readonly string[]): string | null {
  const target = normalize(word);
  const ourName = findOurName(target, known);
  if (ourName !== null) return ourName;

  let found: string | null = null;
  // At most a third of the letters may differ.
  let minDistance = Math.floor(target.length / 3) + 1;
  for (const candidate of known) {
    const name = normalize(candidate);
    const edits = editDistance(target, name);
    // Two swapped letters take two edits, but are one typo. An abbreviation also counts as one.
    const isSwap = edits === 2 && sortLetters(name) === sortLetters(target);
    const isAbbreviation = target.length > 3 && name.startsWith(target);
    const distance = isSwap || isAbbreviation ? 1 : edits;
    if (distance >= minDistance) continue;
    minDistance = distance;
    found = candidate;
  }

  return found;
}

/** A suggestion to append to a message about an unknown word. Empty if no known word is close. */
export function didYouMean(word: string, known: readonly string[]): string {
  const found = nearest(word.slice(0, MAX_WORD_CHARS), known);
  return found === null ? '' : `; did you mean ${found}?`;
}
const MAX_WORD_CHARS = 128;

const normalize = (word: string): string => word.toLowerCase().replace(/[^a-z0-9]/g, '');
const sortLetters = (word: string): string => [...word].sort().join('');
