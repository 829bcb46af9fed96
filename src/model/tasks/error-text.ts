/** Writes the error of an attempt as text for people. Nothing reads these texts back. */
import type { AttemptResult, SerializedError, StackFrame } from '../task.ts';

/** The error of a result: a text, plus structured errors if the worker has reported any. */
export type ErrorReport = Pick<AttemptResult, 'error' | 'errors'>;

/** One error in a chain of causes, or one member of an AggregateError in that chain. */
export interface RelatedError {
  readonly relation: 'thrown' | 'cause' | 'member';
  /** Such as `TypeError: fetch failed`. May have several lines. */
  readonly title: string;
  readonly frames: readonly StackFrame[];
}

/**
 * Lists the thrown error, followed by its members and causes. If none of these errors has a stack,
 * the result's `error` text already says everything, so only that text is returned.
 */
export function listErrors({ error, errors }: ErrorReport): [RelatedError, ...RelatedError[]] {
  const related = errors.flatMap((link, index) =>
    listWithMembers(link, index === 0 ? 'thrown' : 'cause'),
  );
  const hasStack = related.some(({ frames }) => frames.length > 0);
  if (hasStack) return related as [RelatedError];
  return [{ relation: 'thrown', title: error ?? '', frames: [] }];
}

function listWithMembers(
  error: SerializedError,
  relation: RelatedError['relation'],
): RelatedError[] {
  const members = (error.members ?? []).flatMap((member) => listWithMembers(member, 'member'));
  return [{ relation, title: formatTitle(error), frames: error.frames ?? [] }, ...members];
}

const PREFIXES = { thrown: '', cause: 'caused by: ', member: 'including: ' } as const;

/** The error and its causes with their stacks, much as Node.js prints them. */
export const formatErrorChain = (report: ErrorReport): string =>
  listErrors(report)
    .map(({ relation, title, frames }) => PREFIXES[relation] + formatStack(title, frames))
    .join('\n');

export const formatStack = (title: string, frames: readonly StackFrame[] = []): string =>
  [title, ...frames.map((frame) => `    at ${formatFrame(frame)}`)].join('\n');

export function formatFrame({ functionName, file, line, column }: StackFrame): string {
  const location = [file, line, column].filter((part) => part !== null).join(':');
  return functionName === '' ? location : `${functionName} (${location})`;
}

/** Whether the text has this code as a word. The path in "GET /orders/404 failed" does not count. */
export const mentions = (text: string, code: string | number): boolean =>
  text.split(/[^\w/-]+/).includes(String(code));

/** The name and message, followed by the HTTP status unless the message has that already. */
export function formatTitle({ name, message, status }: SerializedError): string {
  const title = [name, message].filter((part) => part !== '').join(': ');
  return status === undefined || mentions(message, status) ? title : `${title} (status ${status})`;
}

/** The words that `formatErrorChain` writes between the fields of an error. */
const ADDED_WORDS = `at status ${Object.values(PREFIXES).join('')}`.toLowerCase();

/**
 * Returns the words of a search text that must appear in the record of a matching task. A user may
 * search for part of a printed stack, so the words that only printing adds are left out.
 */
export const listStoredWords = (text: string): string[] =>
  text.split(/[\s:()]+/).filter((word) => !ADDED_WORDS.includes(word.toLowerCase()));

/** Removes the stack lines from a message that quotes the stack of another error. */
export const omitStacks = (message: string): string => message.replace(/\r?\n {4}at .*/g, '');

/**
 * In an error message, this heading precedes the output of a process, such as a traceback. The line
 * breaks of that output must be preserved.
 */
export const OUTPUT_HEADING = '. Its output:\n';

const MAX_SUMMARY_CHARS = 500;

/** The text of an error on one line: the form for sentences and lists. */
export function summarizeError(text: string): string {
  const line = omitStacks(text).trim().replace(/\s+/g, ' ');
  return line.length > MAX_SUMMARY_CHARS ? `${line.slice(0, MAX_SUMMARY_CHARS - 1)}…` : line;
}
