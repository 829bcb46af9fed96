/** Quotes words for a POSIX shell. */

/** zsh replaces a word that begins with `=` by the path of a program. */
const PLAIN_WORD = /^(?!=.)[\w@%+=:,./-]+$/;
const CONTROL_CHARACTER = /\p{Cc}/u;

/** Quotes a word for the shell if necessary. */
export const shellQuote = (word: string): string =>
  PLAIN_WORD.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

type Word = string | number;

/**
 * Builds a command, or a part of one, that a person can paste into a shell. Each value becomes one
 * word, and a list becomes several. With the name `approve $5`, shell`quorate signal ${id} ${name}`
 * gives `quorate signal order-7 'approve $5'`.
 */
export function shell(
  texts: TemplateStringsArray,
  ...values: readonly (Word | readonly Word[])[]
): string {
  const quoted = values.map((value) => [value].flat().map(String).map(quoteVisibly).join(' '));
  return texts.map((text, index) => text + (quoted[index] ?? '')).join('');
}

/**
 * Terminals and pages show a tab or a line break as a space, so the pasted word would differ. The
 * quotes `$'...'` can spell such a character as its bytes.
 */
function quoteVisibly(word: string): string {
  if (!CONTROL_CHARACTER.test(word)) return shellQuote(word);

  // A shell without these quotes would end the word at `\'`, so a quote is spelled as a byte too.
  return `$'${word.replace(/[\p{Cc}'\\]/gu, toOctalBytes)}'`;
}

const toOctalBytes = (character: string): string =>
  [...new TextEncoder().encode(character)]
    .map((byte) => `\\${byte.toString(8).padStart(3, '0')}`)
    .join('');
