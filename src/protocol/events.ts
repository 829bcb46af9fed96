import type { AuditEvent } from './schemas/events.ts';

/** The lines of GET /v1/events. This file has no schemas, so that clients need not load them. */

/** An event. A stream with `after: cursor` continues after it, on any manager. */
export type EventView = AuditEvent & { readonly cursor: string };

/**
 * Why a manager ends a stream. Another stream can continue from the cursor of the last line. After
 * `compacted`, the events before that cursor are lost.
 */
export type EventsEnd = 'shuttingDown' | 'slow' | 'compacted' | 'upToDate';

/** A line of the stream. A heartbeat means that all events before its cursor have been sent. */
export type EventLine =
  | EventView
  | { readonly type: 'heartbeat'; readonly cursor: string }
  | { readonly type: 'end'; readonly reason: EventsEnd; readonly cursor: string };

export const isEvent = (line: EventLine): line is EventView => 'revision' in line;
