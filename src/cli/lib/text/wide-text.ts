/** Measures and cuts text beyond ASCII. table.ts loads this file only when it meets such text. */
export { default as truncate } from 'cli-truncate';
export { default as stringWidth } from 'string-width';
