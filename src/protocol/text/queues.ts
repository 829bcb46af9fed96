/** The wording about queues that managers, the command line and the dashboard share. */
import type { StartLimits } from '../../model/queue.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { SharedLimitView, StarvedBy } from '../schemas/queues.ts';

/** The command that resumes a group. A group may be any text, so it is quoted for a shell. */
export const formatResume = (queue: string, group: string): string =>
  shell`quorate queues resume ${queue} --group ${group}`;

/** Such as `20 of 20 running, 260 waiting`. A rate limit adds its recent use. */
export function formatSharedUse(
  { running, startsPerMinute, quotaUsed, backlog }: SharedLimitView,
  { concurrency, rateLimit }: StartLimits,
): string {
  const format = (number: number): string =>
    number.toLocaleString('en', { maximumFractionDigits: 1 });
  const parts = [
    `${format(running)}${concurrency === null ? '' : ` of ${format(concurrency)}`} running`,
  ];

  if (rateLimit !== null) {
    const { max, per } = rateLimit;
    parts.push(
      quotaUsed === null
        ? `${format(startsPerMinute)} of ${format((max * 60_000) / per)} starts a minute`
        : `${format(quotaUsed)} of the quota of ${format(max)} used`,
    );
  }
  return [...parts, `${format(backlog)} waiting`].join(', ');
}

/** Names the queue that holds the slots, and says what would help. */
export function formatStarvation(starvedBy: StarvedBy): string {
  const { queue, running, runningElsewhere, advisedConcurrency } = starvedBy;
  const cause = `Queue ${queue} holds the slots or other resources that these tasks need, with ${pluralize(running, 'running task')}.`;
  if (advisedConcurrency === null)
    return `${cause} There will be room when a running task ends, or if you add a worker.`;

  const price =
    runningElsewhere === undefined
      ? ''
      : ` That queue also runs ${pluralize(runningElsewhere, 'task')} elsewhere, and a limit would slow that work too. If that is too costly, add a worker that runs only the waiting tasks.`;
  return `${cause}${price} To keep room free once those tasks end, limit that queue: ${shell`quorate queues set ${queue} --concurrency ${advisedConcurrency}`}`;
}
