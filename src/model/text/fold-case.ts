/**
 * Returns the form in which two texts are equal if they differ only in case. `toLowerCase` alone
 * writes Σ differently at the end of a word, so a part of a word could differ from the whole word.
 */
export const foldCase = (text: string): string => text.toLowerCase().replaceAll('ς', 'σ');
