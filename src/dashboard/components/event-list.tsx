import { isUserActor } from '../../model/event.ts';
import { PAGES } from '../../protocol/dashboard-pages.ts';
import type { AuditEvent } from '../../protocol/schemas/events.ts';
import { capitalize, describeEvent, formatDateTime, formatShortDateTime } from '../text.ts';
import { PageLink, TaskLink } from './common.tsx';

/** Only a user's name is worth showing. Without tokens, every user is called `anybody`. */
function showsActor({ kind, action, actor }: AuditEvent): boolean {
  // The actor of a join is the token that the new manager has used.
  if (actor === null || kind === 'task' || action === 'joinCluster') return false;
  return isUserActor(actor) && actor !== 'anybody';
}

export const EventList = ({ events }: { readonly events: readonly AuditEvent[] }) => (
  <ol class="news">
    {events.map((event) => (
      <li key={`${event.revision}.${event.index}`}>
        <time dateTime={new Date(event.at).toISOString()} title={formatDateTime(event.at)}>
          {formatShortDateTime(event.at)}
        </time>
        <span>
          <Subject event={event} /> {describeEvent(event)}
          {event.kind === 'task' && event.node !== null && ` on ${event.node}`}
          {showsActor(event) && <small> by {event.actor}</small>}
        </span>
      </li>
    ))}
  </ol>
);

/** What an event is about, with a link if that has a page. */
function Subject({ event: { kind, id, handler } }: { readonly event: AuditEvent }) {
  if (kind === 'cluster') return <>The cluster</>;
  if (kind === 'task')
    return (
      <>
        {handler ?? 'Task'} <TaskLink id={id} />
      </>
    );

  const page = PAGES.find(({ path, detail }) => detail && path === `${kind}s`);
  return (
    <>
      {capitalize(kind)} {page === undefined ? id : <PageLink page={page.path} id={id} />}
    </>
  );
}
