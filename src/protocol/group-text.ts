/** The wording about paused groups that managers and the command line share. */
import { formatWords } from './run-text.js';

/** Such as `group "acme" is paused`. */
export function formatPausedGroups([first, ...others]: readonly string[]): string {
  const group = `group ${JSON.stringify(first)}`;
  if (others.length === 0) return `${group} is paused`;
  return `${group} and ${others.length} more are paused`;
}

/** The command that resumes a group. A group may be any text, so it is quoted for a shell. */
export const formatResume = (queue: string, group: string): string =>
  formatWords(['quorate', 'queues', 'resume', queue, '--group', group]);
