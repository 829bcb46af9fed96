/** What an operator must check in a restored cluster, however it was restored. */

import { type AtMostOnceCounts, RESTORE_REASON } from '../model/tasks/attempts.ts';
import { pluralize } from '../model/text/counts.ts';
import { shell } from '../model/text/shell.ts';

/** This does not apply to an independent copy, which gets new tokens and a new recovery key. */
export const LOST_CHANGES_CHECK =
  'Repeat the changes that you made after the backup. If you revoked a token in that time, the token is valid again. If you replaced the recovery key, and have not chosen a new key in this restore, new backups use the old key until you run quorate backup key again.';

/** Returns one paragraph for each check. `counts` is absent if the tasks were not counted. */
export function listTaskChecks(counts: AtMostOnceCounts | undefined): string[] {
  const { pending = 0, running = 0 } = counts ?? {};
  const checks = [
    'A task that ran after the backup will run again. If you know that its work is done, end it with quorate cancel --force ID. Without --force, a handler with steps would undo that work.',
    'A task that was undone after the backup will continue its work, and so may ship an order that you have refunded. End such a task with quorate cancel --force ID too.',
    pending > 0 &&
      `The backup has ${pluralize(pending, 'pending task')} with maxAttempts: 1. Even such a task will run a second time if it ran after the backup. List them with: quorate tasks --at-most-once --state pending --limit 0`,
    running > 0 &&
      `The backup has ${pluralize(running, 'running task')} with maxAttempts: 1. Such a task now fails, although it may have succeeded, so check its work before you retry it. List them with: ${shell`quorate tasks --at-most-once --text ${RESTORE_REASON} --limit 0`}`,
    'Signals that were sent after the backup are lost. Send them again with quorate signal before you resume, or their waits may time out.',
  ];
  return checks.filter((check) => check !== false);
}
