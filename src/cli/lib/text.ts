/** Makes untrusted text safe for a terminal. */

// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what must not reach the terminal
const ESCAPES = /\u001b\[[0-9;?]*[ -/]*[@-~]|[\u0000-\u001f\u007f-\u009f]/g;

/** Replaces control characters and escape sequences, including colours, with spaces. */
export const sanitize = (text: string): string => text.replace(ESCAPES, ' ');

/** The first line, which in a stack is the message. */
export const firstLine = (text: string): string => sanitize(/^[^\r\n]*/.exec(text)?.[0] ?? '');

/** Quotes a word for the shell if necessary. */
export const shellQuote = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
