/** What a task runs, as text for the command line and the dashboard. */

import type { Run, WorkflowRun } from '../../model/task.ts';
import { describePayload } from '../../model/tasks/payload.ts';
import { shellQuote } from '../../model/text/shell.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';

export const formatWords = (words: readonly string[]): string => words.map(shellQuote).join(' ');

/** Takes the `run` of a view. For example `sha256sum 'a file'`, or `resize {"width":10}`. */
export function formatRun(view: unknown): string {
  const run = view as Run | WorkflowRun;
  if (run.type === 'workflow') return '(workflow)';
  if (run.type === 'exec') return formatWords(run.argv);
  if (run.type === 'container')
    return `[${run.image}] ${formatWords([...(run.entrypoint ?? []), ...(run.command ?? [])])}`.trim();

  const input = run.input == null ? describePayload(run) : stringifyJson(run.input);
  return input === null ? run.name : `${run.name} ${input}`;
}

/** A word of a shell: any sequence of plain characters, escaped characters and quoted texts. */
const WORD = /(?:[^\s'"\\|&;<>$`]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")+/gs;
/** Captures an escaped character, a text in single quotes, or a text in double quotes. */
const QUOTED = /\\(.)|'([^']*)'|"((?:[^"\\]|\\.)*)"/gs;

/**
 * The reverse of `formatWords`. Throws an Error if a quote is not closed, or if the line has a
 * character that only a shell could interpret, such as `|`.
 */
export function parseWords(line: string): string[] {
  // A backslash at the end of a line continues it.
  const joined = line.replace(QUOTED, (part) => (part === '\\\n' ? '' : part));

  // The first character that belongs to no word.
  const [stray] = joined.replace(WORD, '').trim();
  if (stray === undefined) return (joined.match(WORD) ?? []).map(unquote);

  const isUnclosed = `'"\\`.includes(stray);
  if (isUnclosed) throw new Error(`a ${stray} is not closed`);
  throw new Error(`there is no shell to interpret ${stray}: put it in quotes, or write sh -c '…'`);
}

function unquote(word: string): string {
  return word.replace(QUOTED, (_, escaped?: string, singleQuoted?: string, doubleQuoted = '') => {
    if (escaped !== undefined) return escaped;
    if (singleQuoted !== undefined) return singleQuoted;
    // Within double quotes, a backslash escapes only these four characters.
    return doubleQuoted.replace(/\\(["\\$`])/g, '$1');
  });
}
