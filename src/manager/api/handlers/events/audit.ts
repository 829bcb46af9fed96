/**
 * Lists past events, newest first. The state has two event logs: `all` has every event, and `users`
 * has only the changes that people have made. Both are stored in packs, which are records of many
 * consecutive events.
 */

import { EventReader, readEventPackHeader } from '../../../../cluster/codec/event-reader.ts';
import { EVENT_ACTIONS } from '../../../../cluster/commands/table.ts';
import {
  type EventLogFilter,
  findEventPack,
  matchesEvent,
  packMayMatch,
} from '../../../../cluster/queries/events.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { HIDDEN } from '../../../../model/access/credentials.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import { toClusterTime, toWallTime } from '../../../../model/dates.ts';
import {
  type Event,
  type EventPosition,
  getEventType,
  isBefore,
  mergePostponements,
} from '../../../../model/event.ts';
import { EVENT_TYPES, type EventType } from '../../../../model/event-types.ts';
import type { Preemptor } from '../../../../model/tasks/preemption.ts';
import { nearest } from '../../../../protocol/did-you-mean.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { AuditEvent } from '../../../../protocol/schemas/events.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import { formatCursor, invalidCursor, parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { DEFAULT_PAGE_SIZE, untilConsistent } from '../read-consistency.ts';

/**
 * The work limit of a page, so that a filter with few matches gives short pages instead of slow
 * ones. Reading a pack costs 1, and so does checking EVENTS_PER_COST events.
 */
const MAX_PAGE_COST = 64;
const EVENTS_PER_COST = 1000;

export function auditHandlers({ replica }: HandlersOptions) {
  return implement({
    listAuditEvents: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);

      const offset = parseCursor(replica, query.cursor);
      const { events, next } = readEventPage(
        replica,
        query,
        caller,
        offset === null ? END : parsePosition(offset),
      );

      return {
        events: events.map((event) => toEventView(replica.state, event, caller)),
        cursor: formatCursor(replica, next),
        revision: replica.state.revision,
      };
    },
  });
}

/** A position after every event, from which the first page reads backwards. */
const END: EventPosition = { revision: Number.MAX_SAFE_INTEGER, index: 0 };

interface Page {
  readonly events: Event[];
  /** The cursor of the next page, or null after the last one. */
  readonly next: string | null;
}

/**
 * Reads a page of the events before a position. The events of users are kept for longer than the
 * full log, so the page continues with those events when the full log is exhausted.
 */
function readEventPage(
  { state, finished }: Replica,
  query: QueryOf<'listAuditEvents'>,
  caller: Caller | null,
  before: EventPosition,
): Page {
  const { all, users } = state.recorder;
  const { limit = DEFAULT_PAGE_SIZE, of } = query;
  const sinceMs = toClusterTime(state.clockSegments, query.since ?? 0);
  const filter = toEventFilter(query);

  const onlyUsers = of === 'users';
  // No pack is skipped for a scoped caller, or the cursor would reveal what other queues contain.
  const maySkipPacks = caller?.queues === undefined;

  const events: Event[] = [];
  let position = before;
  let cost = 0;
  for (const log of onlyUsers ? [users] : [all, users]) {
    // Skip events that are in both logs, because they were returned from the full log.
    const followsFullLog = log === users && !onlyUsers;
    if (followsFullLog && isBefore(all.begin, position)) position = all.begin;

    const newestPack = findEventPack(log, position.revision, finished);
    for (let packNumber = newestPack; packNumber >= log.first; packNumber--) {
      const pack = log.pack(packNumber, finished);
      if (pack === null) continue;
      if (cost >= MAX_PAGE_COST) return { events, next: formatPosition(position) };

      const isSkipped = maySkipPacks && !packMayMatch(pack, filter);
      const packEvents = isSkipped ? [] : mergePostponements(new EventReader().read(pack));
      cost += 1 + packEvents.length / EVENTS_PER_COST;

      for (let index = packEvents.length - 1; index >= 0; index--) {
        const event = packEvents[index] as Event;
        if (!isBefore(event, position)) continue;
        if (event.at < sinceMs) return { events, next: null };
        if (!matchesEvent(event, filter) || !mayRead(caller, event)) continue;
        events.push(event);
        if (events.length >= limit) return { events, next: formatPosition(event) };
      }

      // This pack is exhausted, so move the position to its start, where the next page can
      // continue.
      const head = readEventPackHeader(pack);
      if (head.at < sinceMs) return { events, next: null };
      const packStart = { revision: head.revision, index: 0 };
      if (isBefore(packStart, position)) position = packStart;
    }
  }
  return { events, next: null };
}

/** Throws QuorateError invalidRequest for an unknown type or action. */
export function toEventFilter(query: QueryOf<'listAuditEvents' | 'watchEvents'>): EventLogFilter {
  const { actor, action, task, node, handler, queue, type } = query;
  const types = type?.split(',');
  for (const item of types ?? []) requireKnown('type', item, EVENT_TYPES);
  if (action !== undefined) requireKnown('action', action, EVENT_ACTIONS);
  return { actor, action, task, node, handler, queue, types };
}

function requireKnown(subject: 'type' | 'action', value: string, all: readonly string[]): void {
  if (all.includes(value)) return;
  const suggestion = nearest(value, all);
  const hint = suggestion === null ? `There are ${all.join(', ')}` : `Did you mean ${suggestion}?`;
  throw new QuorateError(
    'invalidRequest',
    `${subject}: ${JSON.stringify(value)} is unknown. ${hint}`,
  );
}

/**
 * Converts a stored event for the API. Usually `before` and `after` are the states around a change.
 * But four kinds of event store a detail in `before`: why a run was skipped, the version of a
 * secret, the command of an exec, and who has preempted a task. The view moves that detail to a
 * field of its own. `otherQueues` serves only `mayRead`, and is left out.
 */
export const toEventView = (
  { clockSegments }: ClusterState,
  { otherQueues: _, ...event }: Event,
  caller: Caller | null,
): AuditEvent => ({
  type: getEventType(event) as EventType,
  ...event,
  ...(event.after === 'skipped' ? { before: null, reason: event.before as string } : null),
  ...(event.kind === 'secret' && event.before
    ? { before: null, version: Number(event.before) }
    : null),
  ...(event.after === 'exec' ? { before: null, command: toCommand(event, caller) } : null),
  ...(event.after === 'preempted'
    ? { before: null, after: null, preemptedBy: toPreemptor(event, caller) }
    : null),
  at: toWallTime(clockSegments, event.at),
});

function toPreemptor({ before }: Event, caller: Caller | null): Preemptor | null {
  const by = JSON.parse(before as string) as Preemptor;
  return inScope(scopeOf(caller), by.queue) ? by : null;
}

/** Arguments can be passwords, so they are hidden as the values of `env` are. */
function toCommand({ before, actor }: Event, caller: Caller | null): string[] {
  const words = JSON.parse(before as string) as string[];
  const seesAll = caller === null || caller.role === 'admin' || caller.name === actor;
  const hasArguments = words.length > 1;
  return hasArguments && !seesAll ? [words[0] as string, HIDDEN] : words;
}

/** Whether the caller may see the event. Only admins see the events of tokens and certificates. */
export function mayRead(caller: Caller | null, { kind, queue, otherQueues }: Event): boolean {
  if (caller?.queues !== undefined) {
    const isVisible = (name: string): boolean => inScope(scopeOf(caller), name);
    return queue !== null && isVisible(queue) && (otherQueues?.every(isVisible) ?? true);
  }
  return caller === null || caller.role === 'admin' || !ADMIN_ONLY_KINDS.has(kind);
}

const ADMIN_ONLY_KINDS: ReadonlySet<string> = new Set([
  'token',
  'certificate',
  'ca',
  'recoveryKey',
]);

export const formatPosition = ({ revision, index }: EventPosition): string =>
  `${revision}.${index}`;

export function parsePosition(text: string): EventPosition {
  const [, revision, offset] = /^(\d{1,16})\.(\d{1,10})$/.exec(text) ?? [];
  if (revision === undefined) throw invalidCursor(text);
  return { revision: Number(revision), index: Number(offset) };
}
