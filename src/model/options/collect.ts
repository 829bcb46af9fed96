/** The option `collect`, whose patterns name the files that a program or container hands back. */

import { option, type Problem } from './option.ts';
import { list, text } from './types.ts';

/** Each `**` and each pair of braces multiplies the work of a worker that matches the pattern. */
const MAX_BRANCHES = 4;

/** The names in a pattern: `./out/*.csv` has `out` and `*.csv`. The pattern `.` has none. */
export const splitPattern = (pattern: string): string[] =>
  pattern.split('/').filter((name) => name !== '' && name !== '.');

function checkPattern(pattern: string): Problem | null {
  const refuse = (reason: string): Problem => ({
    path: [],
    reason: `${JSON.stringify(pattern)} ${reason}`,
  });

  if (pattern.startsWith('/') || splitPattern(pattern).includes('..'))
    return refuse('leads out of the working directory: write a relative pattern without ..');
  if (/\{[^}]*(\/|\.\.)/.test(pattern))
    return refuse('has / or .. between braces: write several patterns');
  if ((pattern.match(/\*\*|\{/g)?.length ?? 0) > MAX_BRANCHES)
    return refuse(`has more than ${MAX_BRANCHES} of ** and {: write several patterns`);
  return null;
}

const PATTERN = {
  ...text({ minLength: 1, maxLength: 256, pattern: '^[^\\x00]*$' }),
  check: checkPattern,
};

export const COLLECT = option(list(PATTERN, 32), {
  default: [],
  description:
    "The files and folders that the node keeps, as shell patterns within the command's working directory. Unless the command fails, each pattern must match a file",
  see: 'batch-jobs.md#collect-files',
  syntax: 'pattern',
  since: 12,
  preview: true,
});
