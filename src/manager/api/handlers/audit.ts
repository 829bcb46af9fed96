import { EventReader, readEventPackHeader } from '../../../cluster/codec/event-reader.js';
import {
  type EventLogFilter,
  matchesEvent,
  packMayMatch,
  findEventPack,
} from '../../../cluster/queries/events.js';
import { type Event, isBefore, type EventPosition, getEventType } from '../../../model/event.js';
import { EVENT_TYPES, EVENT_ACTIONS, type EventType } from '../../../model/event-types.js';
import type { ClusterState } from '../../../cluster/state/state.js';
import { toWallTime, toClusterTime } from '../../../model/dates.js';
import type { AuditEvent } from '../../../protocol/event-schemas.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { QueryOf } from '../../../protocol/http.js';
import { nearest } from '../../../protocol/nearest.js';
import type { Replica } from '../../replica/replica.js';
import type { Caller } from '../access/roles.js';
import type { Handlers } from '../api.js';
import { cursorAt, madeUp, placeOf } from './cursors.js';
import type { HandlersOptions } from './options.js';
import { untilConsistent, PAGE_DEFAULT } from './reads.js';

/**
 * The limit for the work of one page: 1 for each pack, and 1 for a thousand changes. A filter with
 * few matches gives short pages with a cursor, not slow ones.
 */
const COST_MAX = 64;

/** The record of changes, newest first. */
export function changeHandlers({ replica }: HandlersOptions): Pick<Handlers, 'listAuditEvents'> {
  return {
    listAuditEvents: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const place = placeOf(replica, query.cursor);
      const { events, next } = pageOfChanges(
        replica,
        query,
        caller ?? null,
        place === null ? END : positionOf(place),
      );
      return {
        events: events.map((change) => changeView(replica.state, change)),
        cursor: cursorAt(replica, next),
        revision: replica.state.revision,
      };
    },
  };
}

const END: EventPosition = { revision: Number.MAX_SAFE_INTEGER, index: 0 };

interface Page {
  readonly events: Event[];
  /** The cursor of the next page, or null after the last one. */
  readonly next: string | null;
}

/**
 * Returns changes before a position. Changes by people are kept for longer. Where the complete
 * record ends, the list continues with those.
 */
function pageOfChanges(
  { state, finished }: Replica,
  query: QueryOf<'listAuditEvents'>,
  caller: Caller | null,
  before: EventPosition,
): Page {
  const { all, users: people } = state.recorder;
  const { limit = PAGE_DEFAULT, of } = query;
  const sinceMs = toClusterTime(state.clockSegments, query.since ?? 0);
  const filter = filterOf(query);
  const events: Event[] = [];
  let position = before;
  let cost = 0;
  for (const log of of === 'people' ? [people] : [all, people]) {
    // Skip changes that are in both records, because they were returned from the first.
    if (log === people && of !== 'people' && isBefore(all.begin, position)) position = all.begin;
    for (
      let number = findEventPack(log, position.revision, finished);
      number >= log.first;
      number--
    ) {
      const pack = log.pack(number, finished);
      if (pack === null) continue;
      if (cost >= COST_MAX) return { events, next: placeText(position) };
      const found = packMayMatch(pack, filter) ? new EventReader().read(pack) : [];
      cost += 1 + found.length / 1000;
      for (let at = found.length - 1; at >= 0; at--) {
        const change = found[at] as Event;
        if (!isBefore(change, position)) continue;
        if (change.at < sinceMs) return { events, next: null };
        if (!matchesEvent(change, filter) || !mayRead(caller, change)) continue;
        events.push(change);
        if (events.length >= limit) return { events, next: placeText(change) };
      }
      const head = readEventPackHeader(pack);
      if (head.at < sinceMs) return { events, next: null };
      if (isBefore({ revision: head.revision, index: 0 }, position))
        position = { revision: head.revision, index: 0 };
    }
  }
  return { events, next: null };
}

type Asked = Pick<QueryOf<'listAuditEvents'>, 'actor' | 'action' | 'task' | 'node' | 'handler' | 'type'>;

/** Throws QuorateError invalidRequest for an unknown type or verb. */
export function filterOf({ actor, action, task, node, handler, type }: Asked): EventLogFilter {
  const types = type?.split(',');
  for (const each of types ?? []) known('type', each, EVENT_TYPES);
  if (action !== undefined) known('action', action, EVENT_ACTIONS);
  return { actor, action, task, node, handler, types };
}

function known(what: 'type' | 'action', word: string, all: readonly string[]): void {
  if (all.includes(word)) return;
  const meant = nearest(word, all);
  const remedy = meant === null ? `There are ${all.join(', ')}` : `Did you mean ${meant}?`;
  throw new QuorateError(
    'invalidRequest',
    `${what}: ${JSON.stringify(word)} is unknown. ${remedy}`,
  );
}

export const changeView = ({ clockSegments: stretches }: ClusterState, change: Event): AuditEvent => ({
  type: getEventType(change) as EventType,
  ...change,
  at: toWallTime(stretches, change.at),
});

/** Only admins see changes of tokens and authorities, as in their lists. */
export const mayRead = (caller: Caller | null, { kind }: Event): boolean =>
  caller === null || caller.role === 'admin' || !SECRET.has(kind);
const SECRET: ReadonlySet<string> = new Set([
  'token',
  'certificate',
  'ca',
  'cas',
  'recoveryKey',
]);

export const placeText = ({ revision, index }: EventPosition): string => `${revision}.${index}`;

export function positionOf(text: string): EventPosition {
  const [, revision, place] = /^(\d{1,16})\.(\d{1,10})$/.exec(text) ?? [];
  if (revision === undefined) throw madeUp(text);
  return { revision: Number(revision), index: Number(place) };
}
