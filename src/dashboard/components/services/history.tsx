import { useState } from 'preact/hooks';
import { summarizeError } from '../../../model/tasks/error-text.ts';
import type { AuditEvent } from '../../../protocol/schemas/events.ts';
import type { ServiceView } from '../../../protocol/schemas/services.ts';
import { useQuery } from '../../hooks.ts';
import { Ago, ErrorMessage, Section, TaskLink } from '../common.tsx';

const POLL_MS = 5000;
/** Other services may share the queue, so more events are read than will be shown. */
const READ_EVENTS = 200;
const SHOWN_EVENTS = 15;

const ACTIONS: { readonly [action: string]: string } = {
  upsertService: 'A definition was applied',
  scaleService: 'It was scaled',
  restartService: 'A restart was requested',
  rollbackService: 'A rollback was requested',
  removeService: 'Its removal was requested',
};
const ROLLOUTS: { readonly [state: string]: string } = {
  progressing: 'A rollout began',
  complete: 'The rollout completed',
  rollingBack: 'The rollout failed, and the rollback began',
  rolledBack: 'The rollback completed',
  failed: 'The rollout failed',
};

function describe({ kind, id, action, actor, after, node }: AuditEvent) {
  if (kind === 'instance')
    return (
      <>
        <TaskLink id={id} /> is {after}
        {node !== null && ` on ${node}`}
      </>
    );

  const request = ACTIONS[action];
  if (request === undefined) return ROLLOUTS[after ?? ''] ?? 'It was changed';
  return actor ? `${request} by ${actor}` : request;
}

/** The latest events of a service and its instances, together with its failures. */
export function History({
  service: { id, queue, createdAt, failures },
}: {
  readonly service: ServiceView;
}) {
  const [showsAll, setShowsAll] = useState(false);
  const query = {
    queue,
    type: 'service,instance.starting,instance.healthy,instance.unhealthy,instance.stopping',
    since: Math.floor(createdAt),
    limit: READ_EVENTS,
  };
  const { response, error } = useQuery('listAuditEvents', { query }, POLL_MS);

  // The id of an instance begins with the id of its service.
  const isAboutService = (event: AuditEvent) => event.id === id || event.id.startsWith(`${id}:`);
  const events = response?.events.filter(isAboutService) ?? [];
  const eventEntries = events.map((event) => ({
    key: `${event.revision} ${event.index}`,
    at: event.at,
    text: describe(event),
  }));
  const failureEntries = failures.map(({ instanceId, version, at, reason }) => ({
    key: `${instanceId} ${at}`,
    at,
    text: (
      <>
        <TaskLink id={instanceId} /> of version {version} <span class="error">failed</span>:{' '}
        {summarizeError(reason)}
      </>
    ),
  }));
  const entries = [...eventEntries, ...failureEntries].sort((a, b) => b.at - a.at);

  return (
    <Section title="Recent events">
      <ErrorMessage error={error} />
      {response !== null && entries.length === 0 && <p class="quiet">None lately.</p>}
      <ol class="service-events">
        {(showsAll ? entries : entries.slice(0, SHOWN_EVENTS)).map(({ key, at, text }) => (
          <li key={key}>
            <Ago at={at} />
            <p>{text}</p>
          </li>
        ))}
      </ol>
      {entries.length > SHOWN_EVENTS && (
        <button type="button" onClick={() => setShowsAll(!showsAll)}>
          {showsAll ? 'Show fewer events' : 'Show more events'}
        </button>
      )}
    </Section>
  );
}
