/*
 * The events on the overview. A failing queue can have thousands of events while a lost node has
 * one, so the failures of tasks are read and kept apart from the events of the cluster.
 */
import { useEffect, useState } from 'preact/hooks';
import type { AuditEvent } from '../protocol/schemas/events.ts';
import { callApi } from './api.ts';
import { follow } from './follow.ts';

/** The event types that are listed. Ordinary task events can come by the thousand per second. */
export const EVENT_TYPES = {
  cluster:
    'node.ready,node.draining,node.lost,node.removed,queue,cluster.paused,cluster.active,schedule.active,schedule.paused,schedule.removed,manager,timeline',
  failures: 'task.failed',
};

const MAX_ROWS = 6;
/** Failures get more rows only if the cluster's events leave some free. */
const FAILURE_ROWS = 2;
/** So many failures are read, in order to find several failing queues. */
const READ_FAILURES = 30;
const MAX_REQUESTS = 5;

const isFailure = ({ kind }: AuditEvent): boolean => kind === 'task';

const newestFirst = (a: AuditEvent, b: AuditEvent): number =>
  b.revision - a.revision || b.index - a.index;

/** Reads past events. It may take several requests, because a long search ends with a short page. */
export async function readEvents(input: {
  readonly type: string;
  readonly limit: number;
  readonly cursor?: string | undefined;
}): Promise<{ readonly events: AuditEvent[]; readonly next: string | null }> {
  const events: AuditEvent[] = [];
  let { cursor } = input;
  for (let requests = 1; ; requests++) {
    const query = { type: input.type, limit: input.limit - events.length, cursor };
    const page = await callApi('listAuditEvents', { query });
    events.push(...page.events);
    if (page.cursor === null || events.length >= input.limit || requests === MAX_REQUESTS)
      return { events, next: page.cursor };
    cursor = page.cursor;
  }
}

/** Returns recent events, newest first. A hidden page disconnects, and catches up when visible. */
export function useRecentEvents(loggedIn: boolean) {
  const [events, setEvents] = useState<readonly AuditEvent[]>([]);
  const [live, setLive] = useState(false);
  useEffect(() => {
    if (!loggedIn) return;

    const controller = new AbortController();
    const add = (more: readonly AuditEvent[]): void => setEvents((before) => merge(before, more));

    // Past events are optional.
    const addPastEvents = (type: string, limit: number): void =>
      void readEvents({ type, limit })
        .then((past) => add(past.events))
        .catch(() => {});

    // The past is read once the following has begun, so that no event falls between the two.
    let isFollowing = false;
    const onResponse = (isLive: boolean): void => {
      setLive(isLive);
      if (!isLive || isFollowing) return;
      isFollowing = true;
      addPastEvents(EVENT_TYPES.cluster, MAX_ROWS);
      addPastEvents(EVENT_TYPES.failures, READ_FAILURES);
    };

    const type = Object.values(EVENT_TYPES).join();
    void follow({ type }, { onEvents: add, live: onResponse }, controller.signal);
    return () => controller.abort();
  }, [loggedIn]);

  return { events, live };
}

/** Keeps the newest events of the cluster, and the newest failure of the last few failing queues. */
function merge(known: readonly AuditEvent[], more: readonly AuditEvent[]): AuditEvent[] {
  const all = [...more, ...known].sort(newestFirst);
  const keepNewest = (events: AuditEvent[], toKey: (event: AuditEvent) => unknown) =>
    [...Map.groupBy(events, toKey).values()].slice(0, MAX_ROWS).flatMap((same) => same.slice(0, 1));

  return [
    ...keepNewest(all.filter(isFailure), ({ queue }) => queue),
    ...keepNewest(
      all.filter((event) => !isFailure(event)),
      ({ revision, index }) => `${revision} ${index}`,
    ),
  ].sort(newestFirst);
}

/** Chooses the rows of the overview among the recent events. */
export function selectNews(events: readonly AuditEvent[]): AuditEvent[] {
  const others = events.filter((event) => !isFailure(event));
  const failures = events
    .filter(isFailure)
    .slice(0, Math.max(FAILURE_ROWS, MAX_ROWS - others.length));
  return [...failures, ...others].sort(newestFirst);
}
