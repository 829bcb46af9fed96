/**
 * The cursors of lists, which have the form `TIMELINE:POSITION`. A new timeline begins when a
 * cluster is recovered or restored, and the positions of the old timeline then lose their meaning.
 */

import {
  compareTimelines,
  formatTimeline,
  parseTimeline,
} from '../../../protocol/cluster-timeline.ts';
import { fieldError, QuorateError } from '../../../protocol/errors.ts';
import type { Replica } from '../../replica/replica.ts';

/** Returns null after the last page. */
export const formatCursor = ({ members }: Replica, position: string | null): string | null =>
  position === null ? null : `${formatTimeline(members.book.timeline)}:${position}`;

/**
 * The cursor's position, or null for the start. Throws if it is from another timeline.
 * `createExpiredError` builds the error for a timeline that this manager cannot continue.
 */
export function parseCursor(
  { members }: Replica,
  cursor: string | undefined,
  createExpiredError = cursorExpired,
): string | null {
  if (cursor === undefined) return null;

  const { timeline } = members.book;
  const ours = formatTimeline(timeline);
  if (cursor.startsWith(`${ours}:`)) return cursor.slice(ours.length + 1);

  const [text = ''] = cursor.split(':', 1);
  const theirs = parseTimeline(text);
  if (theirs === null || !cursor.includes(':')) throw invalidCursor(cursor);
  if (compareTimelines(timeline, theirs) === 'newer')
    throw new QuorateError(
      'staleTimeline',
      `the cursor belongs to timeline ${text}, and this manager is still in timeline ${ours}: ask another one`,
    );
  throw createExpiredError(text, ours, cursor.slice(text.length + 1));
}

const cursorExpired = (timeline: string, ours: string, _position: string): QuorateError =>
  new QuorateError(
    'cursorExpired',
    `the list was begun in timeline ${timeline} of the cluster, and this is timeline ${ours}: begin again without a cursor`,
  );

/** The name after which a list that is sorted by name continues. It is empty at the start. */
export function parseNameCursor(replica: Replica, cursor: string | undefined, prefix: string) {
  const position = parseCursor(replica, cursor) ?? prefix;
  if (!position.startsWith(prefix)) throw invalidCursor(position);
  return position.slice(prefix.length);
}

export const invalidCursor = (cursor: string): QuorateError =>
  fieldError(
    ['cursor'],
    `${JSON.stringify(cursor.slice(0, 64))} is not a valid cursor: begin again without one`,
    'query',
  );

/** The numbers of a position such as `3.17`. */
export function parsePosition(position: string | null): number[] {
  if (position === null) return [];
  if (!/^\d{1,9}(\.\d{1,9})*$/.test(position)) throw invalidCursor(position);
  return position.split('.').map(Number);
}
