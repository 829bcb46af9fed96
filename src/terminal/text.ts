/** Makes untrusted text safe for a terminal. */
import { summarizeError } from '../model/tasks/error-text.ts';

// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what must not reach the terminal
const ESCAPES = /\u001b\[[0-9;?]*[ -/]*[@-~]|[\u0000-\u001f\u007f-\u009f]/g;

/** Replaces control characters and escape sequences, including colours, with spaces. */
export const sanitize = (text: string): string => text.replace(ESCAPES, ' ');

/** The error of a task on one line, without its stack. */
export const formatErrorLine = (text: string): string => sanitize(summarizeError(text));
