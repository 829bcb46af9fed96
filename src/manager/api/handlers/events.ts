import { type EventLogFilter, EventTail, positionSince } from '../../../cluster/queries/events.js';
import { type Event, isBefore, type EventPosition } from '../../../model/event.js';
import { toClusterTime } from '../../../model/dates.js';
import type { EventLine, EventsEnd, EventView } from '../../../protocol/events.js';
import { CompactedError, QuorateError } from '../../../protocol/errors.js';
import type { QueryOf } from '../../../protocol/http.js';
import { stoppingError } from '../../replica/errors.js';
import type { Replica } from '../../replica/replica.js';
import type { Caller } from '../access/roles.js';
import type { Handlers } from '../api.js';
import { changeView, filterOf, mayRead, placeText, positionOf } from './audit.js';
import { cursorAt, placeOf } from './cursors.js';
import type { HandlersOptions } from './options.js';

/** How many changes are read and sent at once. */
const CHANGES_AT_ONCE = 500;
/** A silent stream gets a heartbeat this often. */
const BEAT_MS = 5000;

/**
 * Streams the record of changes, on every manager with the state. Each reader has its own pace,
 * because unread changes stay in the record.
 */
export function eventHandlers({ replica, clock }: HandlersOptions): Pick<Handlers, 'watchEvents'> {
  const cursor = (at: EventPosition): string => cursorAt(replica, placeText(at)) as string;
  /** PERF: readers at the end of the record get the same changes, so the lines are shared. */
  const views = new WeakMap<Event, EventView>();
  const viewOf = (change: Event): EventView => {
    const known = views.get(change);
    if (known !== undefined) return known;
    const view = {
      ...changeView(replica.state, change),
      cursor: cursor({ revision: change.revision, index: change.index + 1 }),
    };
    views.set(change, view);
    return view;
  };

  async function* lines(
    from: EventPosition,
    filter: EventLogFilter,
    query: QueryOf<'watchEvents'>,
    caller: Caller | null,
    signal: AbortSignal,
  ): AsyncGenerator<EventLine[]> {
    const { follow = 'yes' } = query;
    const sinceMs = toClusterTime(replica.state.clockSegments, query.since ?? 0);
    const end = (reason: EventsEnd, at: EventPosition): EventLine[] => [
      { type: 'end', reason, cursor: cursor(at) },
    ];
    let tail = new EventTail(replica.state.recorder.all, from, filter, replica.finished);
    yield [{ type: 'beat', cursor: cursor(from) }];
    let beatAtMs = clock.nowMs() + BEAT_MS;
    while (!signal.aborted) {
      const { all } = replica.state.recorder;
      // A snapshot of the leader has replaced the state.
      if (tail.log !== all) tail = new EventTail(all, tail.position, filter, replica.finished);
      if (replica.isStopping) {
        yield end('shuttingDown', tail.position);
        return;
      }
      if (!replica.isReplacing) {
        if (tail.isTruncated) {
          yield end('compacted', all.begin);
          return;
        }
        const found = tail
          .next(CHANGES_AT_ONCE)
          .filter((change) => change.at >= sinceMs && mayRead(caller, change));
        if (found.length > 0) yield found.map(viewOf);
        if (!tail.atEnd) {
          // Let other work run.
          await new Promise<void>((resolve) => clock.soon(resolve));
          continue;
        }
        if (follow === 'no') {
          yield end('upToDate', tail.position);
          return;
        }
      }
      if (clock.nowMs() >= beatAtMs) {
        yield [{ type: 'beat', cursor: cursor(tail.position) }];
        beatAtMs = clock.nowMs() + BEAT_MS;
      }
      await replica.waiters.events.wait(Math.max(0, beatAtMs - clock.nowMs()), signal);
    }
  }

  return {
    watchEvents: async ({ query }, { caller = null, signal }) => {
      if (replica.isStopping) throw stoppingError();
      if (replica.isWitness)
        throw new QuorateError(
          'noLeader',
          'this manager is a witness, which has no record of changes: ask another one',
        );
      // After this, the stream has every change that was committed before the request.
      await replica.read();
      return lines(beginOf(replica, query, cursor), filterOf(query), query, caller, signal);
    },
  };
}

/** Where the stream begins. */
function beginOf(
  replica: Replica,
  { after, since }: QueryOf<'watchEvents'>,
  cursor: (at: EventPosition) => string,
): EventPosition {
  const { revision, recorder: history, clockSegments: stretches } = replica.state;
  const { begin } = history.all;
  if (after === undefined)
    return since === undefined
      ? { revision: revision + 1, index: 0 }
      : positionSince(history.all, toClusterTime(stretches, since), replica.finished);
  const place = placeOf(replica, after, (timeline, ours, theirs) => {
    const [seen, began] = [positionOf(theirs), { revision: history.timelineStart, index: 0 }];
    const text = `the cursor belongs to timeline ${timeline}, and this is timeline ${ours}: the cluster continued from an older state, so some events that this reader has seen may be undone`;
    return new CompactedError(
      `${text}. Continue after ${cursor(isBefore(seen, began) ? seen : began)}`,
      cursor(isBefore(seen, began) ? seen : began),
    );
  });
  const from = positionOf(place as string);
  if (!isBefore(from, begin)) return from;
  throw new CompactedError(
    `these events were deleted; the oldest ones begin after ${cursor(begin)}`,
    cursor(begin),
  );
}
