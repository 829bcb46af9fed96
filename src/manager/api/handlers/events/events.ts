import {
  type EventLogFilter,
  EventTail,
  positionSince,
} from '../../../../cluster/queries/events.ts';
import { toClusterTime } from '../../../../model/dates.ts';
import { type Event, type EventPosition, isBefore } from '../../../../model/event.ts';
import { CompactedError } from '../../../../protocol/errors.ts';
import type { EventLine, EventsEnd, EventView } from '../../../../protocol/events.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { formatPosition, mayRead, parsePosition, toEventFilter, toEventView } from './audit.ts';

/** How many events are read and sent at once. */
const BATCH_SIZE = 500;
/** A silent stream gets a heartbeat this often. */
const HEARTBEAT_MS = 5000;

const toCursor = (replica: Replica, position: EventPosition): string =>
  formatCursor(replica, formatPosition(position)) as string;

/** Streams the event log. Each reader has its own pace, as unread events stay in the log. */
export function eventHandlers({ replica, clock }: HandlersOptions) {
  /**
   * PERF: readers at the end of the log get the same events, so the lines are shared. Otherwise 20
   * readers cost a tenth more CPU time (`read` in bench/width.ts).
   */
  const views = new WeakMap<Event, EventView>();
  const toView = (event: Event, caller: Caller | null, isShared: boolean): EventView => {
    const cached = views.get(event);
    if (cached !== undefined) return cached;

    const cursor = toCursor(replica, { revision: event.revision, index: event.index + 1 });
    const view = Object.assign(toEventView(replica.state, event, caller), { cursor });
    // Do not cache a view that depends on the reader: not every reader may see the arguments of a
    // command, or the work of other queues.
    const isSameForAll = view.command === undefined && view.preemptedBy === undefined;
    if (isShared && isSameForAll) views.set(event, view);
    return view;
  };

  /**
   * Yields batches of events from `from` on, with heartbeats, and a last line that says why it
   * ends.
   */
  async function* streamLines(
    from: EventPosition,
    filter: EventLogFilter,
    query: QueryOf<'watchEvents'>,
    caller: Caller | null,
    signal: AbortSignal,
  ): AsyncGenerator<EventLine[]> {
    const { follow = 'yes' } = query;
    const sinceMs = toClusterTime(replica.state.clockSegments, query.since ?? 0);
    const end = (reason: EventsEnd, position: EventPosition): EventLine[] => [
      { type: 'end', reason, cursor: toCursor(replica, position) },
    ];

    let tail = new EventTail(replica.state.recorder.all, from, filter, replica.finished);
    yield [{ type: 'heartbeat', cursor: toCursor(replica, from) }];
    let heartbeatAt = clock.nowMs() + HEARTBEAT_MS;

    while (!signal.aborted) {
      await replica.work.yieldStream();
      const eventLog = replica.state.recorder.all;
      // A snapshot of the leader has replaced the state.
      if (tail.log !== eventLog)
        tail = new EventTail(eventLog, tail.position, filter, replica.finished);
      if (replica.isStopping) {
        yield end('shuttingDown', tail.position);
        return;
      }

      // While a snapshot is being installed, the log cannot be read, and only heartbeats are sent.
      if (!replica.isReplacing) {
        if (tail.isTruncated) {
          yield end('compacted', eventLog.begin);
          return;
        }

        const found = tail
          .next(BATCH_SIZE)
          .filter((event) => event.at >= sinceMs && mayRead(caller, event));
        if (found.length > 0) yield found.map((event) => toView(event, caller, tail.isSharing));
        if (!tail.atEnd) continue;
        if (follow === 'no') {
          yield end('upToDate', tail.position);
          return;
        }
      }

      if (clock.nowMs() >= heartbeatAt) {
        yield [{ type: 'heartbeat', cursor: toCursor(replica, tail.position) }];
        heartbeatAt = clock.nowMs() + HEARTBEAT_MS;
      }
      await replica.waiters.events.wait(Math.max(0, heartbeatAt - clock.nowMs()), signal);
    }
  }

  return implement({
    watchEvents: async ({ query }, { caller = null, signal }) => {
      // After this, the stream has every event that was committed before the request.
      await replica.read();
      return streamLines(findStart(replica, query), toEventFilter(query), query, caller, signal);
    },
  });
}

/** Where a stream begins. Throws a CompactedError if it cannot continue at the reader's cursor. */
function findStart(replica: Replica, { after, since }: QueryOf<'watchEvents'>): EventPosition {
  const { revision, recorder, clockSegments } = replica.state;
  const { begin } = recorder.all;
  // Without a cursor (`after`) or a time (`since`), the reader gets only future events.
  if (after === undefined)
    return since === undefined
      ? { revision: revision + 1, index: 0 }
      : positionSince(recorder.all, toClusterTime(clockSegments, since), replica.finished);

  const createExpiredError = (oldTimeline: string, currentTimeline: string, position: string) => {
    const seen = parsePosition(position);
    const timelineStart = { revision: recorder.timelineStart, index: 0 };
    const next = toCursor(replica, isBefore(seen, timelineStart) ? seen : timelineStart);
    return new CompactedError(
      `the cursor belongs to timeline ${oldTimeline}, and this is timeline ${currentTimeline}: the cluster continued from an older state, so some events that this reader has seen may be undone. Continue after ${next}`,
      next,
    );
  };

  const from = parsePosition(parseCursor(replica, after, createExpiredError) as string);
  if (!isBefore(from, begin)) return from;
  throw new CompactedError(
    `these events were deleted; the oldest ones begin after ${toCursor(replica, begin)}`,
    toCursor(replica, begin),
  );
}
