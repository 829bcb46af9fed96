/*
 * Repairs the event log after disk damage. The log is stored in records (*packs*) that must have
 * consecutive numbers, so the packs that have survived are numbered again from 1.
 */

import type { Event, EventPosition } from '../../model/event.ts';
import { EventReader, readEventPackHeader } from '../codec/event-reader.ts';
import {
  ALL_EVENTS_PREFIX,
  EVENT_LOG_KEY,
  type EventLogBounds,
  type EventLogRecord,
  eventPackKey,
  rangeOf,
  USER_EVENTS_PREFIX,
} from '../codec/records.ts';
import type { Records } from './records.ts';

/** Closes the gaps between the packs of events, and visits each event that is left, in order. */
export function reconcileEvents(records: Records, visit: (event: Event) => void): void {
  const stored = records.getEntity<EventLogRecord>(EVENT_LOG_KEY);
  records.setEntity<EventLogRecord>(EVENT_LOG_KEY, {
    all: renumber(records, ALL_EVENTS_PREFIX, visit),
    // This log has second copies of the events that users caused, so they are not visited again.
    users: renumber(records, USER_EVENTS_PREFIX, () => {}),
    timelineStart: stored?.timelineStart ?? 0,
  });
}

function renumber(records: Records, prefix: string, visit: (event: Event) => void): EventLogBounds {
  let begin: EventPosition | undefined;
  let end: EventPosition = { revision: 0, index: 0 };
  let next = 1;
  let bytes = 0;

  // `prefix` ends with a slash, which `rangeOf` adds by itself.
  for (const [key, value] of records.scan(rangeOf(prefix.slice(0, -1)))) {
    // Move the function that reads the record, so that its bytes need not stay in memory.
    const read = records.readers.get(key) as () => Uint8Array;
    records.set(key, null);
    records.readers.set(eventPackKey(prefix, next), read);
    next++;
    bytes += value.length;

    // The `end` in a pack's header is where the previous pack ended, and so where this pack begins.
    begin ??= readEventPackHeader(value).end;
    for (const event of new EventReader().read(value)) {
      visit(event);
      end = { revision: event.revision, index: event.index + 1 };
    }
  }
  return { first: 1, next, bytes, begin: begin ?? end, end };
}
