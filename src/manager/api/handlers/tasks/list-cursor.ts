/**
 * The position in a list of tasks. list.ts describes the two parts of such a list.
 *
 * Unfinished tasks are ordered by `queuedSeq`, a rising number that a task gets when it is
 * submitted or retried. Finished tasks are ordered by `finishedSeq`, which a task gets when it
 * finishes. A cursor's `seq` is the last such number that the list has covered.
 */

import { invalidCursor } from '../cursors.ts';

/** The `seq` of a cursor at the beginning of its part, in either order. */
export const START_SEQ = 0;

/**
 * `a:<seq>:<queuedSeq>`: the unfinished tasks after `seq`. `queuedSeq` is the state's counter from
 * when the list began. A task that was retried later has a higher `queuedSeq`, and is not found
 * among the unfinished tasks.
 */
export interface UnfinishedCursor {
  readonly part: 'unfinished';
  readonly seq: number;
  readonly queuedSeq: number;
}

/**
 * `f:<seq>:<queuedSeq>:<finishedSeq>`: the finished tasks after `seq`. `finishedSeq` is the state's
 * counter from when this part of the list began.
 */
export interface FinishedCursor {
  readonly part: 'finished';
  readonly seq: number;
  readonly queuedSeq: number;
  readonly finishedSeq: number;
}
export type ListCursor = UnfinishedCursor | FinishedCursor;

export const formatListCursor = (position: ListCursor): string =>
  position.part === 'unfinished'
    ? `a:${position.seq}:${position.queuedSeq}`
    : `f:${position.seq}:${position.queuedSeq}:${position.finishedSeq}`;

/** Without a cursor, a new list begins at the state's counter `currentQueuedSeq`. */
export function parseListCursor(cursor: string | null, currentQueuedSeq: number): ListCursor {
  if (cursor === null) return { part: 'unfinished', seq: START_SEQ, queuedSeq: currentQueuedSeq };

  const [part, ...fields] = cursor.split(':');
  const isSeq = (field: string) => /^\d{1,16}$/.test(field) && Number.isSafeInteger(Number(field));
  if (!fields.every(isSeq)) throw invalidCursor(cursor);

  const [seq = 0, queuedSeq = 0, finishedSeq = 0] = fields.map(Number);
  if (part === 'a' && fields.length === 2) return { part: 'unfinished', seq, queuedSeq };
  if (part === 'f' && fields.length === 3) return { part: 'finished', seq, queuedSeq, finishedSeq };
  throw invalidCursor(cursor);
}
