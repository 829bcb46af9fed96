/** What a task runs, as text for the command line and the dashboard. */
import { stringifyJson } from '../model/json-numbers.js';
import type { Run, WorkflowRun } from '../model/model.js';
import { describePayload } from '../model/payload.js';

/** Quotes a word for the shell if necessary. */
export const shellQuote = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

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

const WORD = /(?:[^\s'"\\|&;<>$`]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")+/gs;
const QUOTED = /\\(.)|'([^']*)'|"((?:[^"\\]|\\.)*)"/gs;

/**
 * The reverse of `formatWords`. Throws an Error if a quote is not closed, or if the line has a
 * character that only a shell could interpret, such as `|`.
 */
export function parseWords(line: string): string[] {
  // A backslash at the end of a line continues it.
  const joined = line.replace(QUOTED, (part) => (part === '\\\n' ? '' : part));

  const [stray] = joined.replace(WORD, '').trim();
  if (stray !== undefined)
    throw new Error(
      `'"\\`.includes(stray)
        ? `a ${stray} is not closed`
        : `there is no shell to interpret ${stray}: put it in quotes, or write sh -c '…'`,
    );

  return (joined.match(WORD) ?? []).map((word) =>
    word.replace(
      QUOTED,
      (_, escaped?: string, single?: string, double = '') =>
        escaped ?? single ?? double.replace(/\\(["\\$`])/g, '$1'),
    ),
  );
}
