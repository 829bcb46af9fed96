/** The page that goes further back than the recent events of the overview. */
import { ErrorMessage, Tabs } from '../components/common.tsx';
import { EventList } from '../components/event-list.tsx';
import { Pager } from '../components/pager.tsx';
import { NO_POLLING, useLoader } from '../hooks.ts';
import { EVENT_TYPES, readEvents } from '../recent-events.ts';
import { linkTo } from '../router.ts';
import type { ViewProps } from '../view-props.ts';

/** A search for rare events reads much of the log, so it is not repeated often. */
const POLL_MS = 30_000;
const PAGE_SIZE = 50;

export function Events({ query }: ViewProps) {
  const { cursor } = query;
  const showsFailures = query['of'] === 'failures';
  const type = showsFailures ? EVENT_TYPES.failures : EVENT_TYPES.cluster;
  const { response, error } = useLoader(
    readEvents,
    { type, limit: PAGE_SIZE, cursor },
    cursor === undefined ? POLL_MS : NO_POLLING,
  );

  return (
    <>
      <h1>Events</h1>
      <Tabs
        class="tabs"
        aria-label="Kinds of events"
        tabs={[
          ['The cluster', linkTo(['events']), !showsFailures],
          ['Failed tasks', linkTo(['events'], { of: 'failures' }), showsFailures],
        ]}
      />
      <ErrorMessage error={error} />
      {response === null && error === null && <p role="status">Loading…</p>}
      {response?.events.length === 0 && (
        <p class="quiet">
          {response.next === null ? 'None.' : 'None so far. The next page searches further back.'}
        </p>
      )}
      <EventList events={response?.events ?? []} />
      <Pager page="events" query={query} next={response?.next ?? null} />
    </>
  );
}
