/** The wording about queues that managers, the command line and the dashboard share. */
import { pluralize } from '../model/counts.js';
import { formatWords } from './run-text.js';
import type { StarvedBy } from './schemas/queues.js';

/** The command that resumes a group. A group may be any text, so it is quoted for a shell. */
export const formatResume = (queue: string, group: string): string =>
  formatWords(['quorate', 'queues', 'resume', queue, '--group', group]);

/** Names the queue that holds the slots, and says what would help. */
export function formatStarvation({ queue, running, advisedConcurrency }: StarvedBy): string {
  const cause = `Queue ${queue} holds the slots or other resources that these tasks need, with ${pluralize(running, 'running task')}.`;
  if (advisedConcurrency === null)
    return `${cause} There will be room when a running task ends, or if you add a worker.`;
  return `${cause} To keep room free once those tasks end, limit that queue: quorate queues set ${queue} --concurrency ${advisedConcurrency}`;
}
