import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import type { EventView } from '../protocol/events.js';
import type { Overview } from '../protocol/overview-schemas.js';
import { PAGES } from '../protocol/pages.js';
import { Page } from './page.js';
import { linkTo, useLocation } from './router.js';
import { callApi, type ApiError, request } from './api.js';
import { follow } from './follow.js';
import { useQuery, usePolling } from './hooks.js';
import type { ViewProps } from './view-props.js';
import { duration, syncClock } from './text.js';
import { Login } from './views/login.js';

const POLL_MS = 2000;
const MAX_EVENTS = 30;
/** The event types that are listed. Ordinary task events can come by the thousand per second. */
const EVENT_TYPES =
  'task.failed,node.ready,node.draining,node.lost,node.removed,queue,cluster.paused,cluster.active,schedule.active,schedule.paused,schedule.removed,manager,timeline';
/** Errors that another token can fix. */
const AUTH_ERRORS: ReadonlySet<string> = new Set([
  'tokenMissing',
  'tokenInvalid',
  'tokenWrongCluster',
  'permissionDenied',
]);

export function App() {
  const route = useLocation();
  const { overview, error, since, refresh } = useOverview();
  const caller = useQuery('whoAmI', {}, 0);
  const loggedIn = overview !== null;
  const { events, live } = useRecentEvents(loggedIn);
  if (error !== null && AUTH_ERRORS.has(error.code))
    return (
      <Login
        error={error}
        done={() => {
          caller.refresh();
          void refresh();
        }}
      />
    );
  if (overview === null)
    return (
      <main class="alone">
        <p role="status">{error === null ? 'Loading…' : `No response yet: ${error.message}`}</p>
      </main>
    );
  const [view = ''] = route.path;
  const props: ViewProps = {
    overview,
    events,
    query: route.query,
    role: caller.response?.role ?? (caller.response === null ? 'read' : null),
    name: caller.response?.name ?? '',
  };
  const leader = overview.cluster.managers.find(
    ({ serverId }) => serverId === overview.cluster.leader,
  );
  return (
    <>
      <button
        type="button"
        class="skip"
        onClick={() => document.getElementById('content')?.focus()}
      >
        Skip to content
      </button>
      <header>
        <a class="name" href={linkTo([])}>
          <img src="/icon.svg" alt="" width="20" height="20" />{' '}
          <span>{overview.cluster.clusterId}</span>
        </a>
        <nav aria-label="Views">
          {PAGES.map(({ title, path }) => (
            <a key={path} href={`/${path}`} aria-current={path === view ? 'page' : undefined}>
              {title}
            </a>
          ))}
        </nav>
        <span class={`state ${error === null && live ? 'good' : 'warn'}`}>
          <i aria-hidden="true" />
          {error !== null
            ? 'not live'
            : live
              ? leader === undefined
                ? 'live, no leader'
                : `live, ${leader.name} leads`
              : 'connecting'}
        </span>
        {caller.response?.role != null && <LogoutButton name={caller.response.name} />}
      </header>
      <StaleBanner error={error} since={since} managers={overview.cluster.managers} />
      <main id="content" tabIndex={-1}>
        <Page {...props} path={route.path} />
      </main>
    </>
  );
}

function LogoutButton({ name }: { readonly name: string }) {
  return (
    <button
      type="button"
      class="plain"
      title="End this login"
      onClick={() =>
        void request('DELETE', '/session').then(
          () => location.reload(),
          (error: Error) => alert(`You are still logged in: ${error.message}`),
        )
      }
    >
      {name}: log out
    </button>
  );
}

/** Warns that the page shows old data. */
function StaleBanner({
  error,
  since,
  managers,
}: {
  readonly error: ApiError | null;
  readonly since: number;
  readonly managers: Overview['cluster']['managers'];
}) {
  if (error === null) return <div role="status" />;
  const old = `What you see is ${duration(Date.now() - since)} old.`;
  const others = managers.filter(({ address }) => new URL(address).host !== location.host);
  return (
    <div role="status" class="trouble">
      {error.code === 'unreachable' ? (
        <>
          <b>This manager does not respond.</b> {old} The page reconnects by itself.{' '}
          {others.length > 0 && (
            <>
              Other managers:{' '}
              {others.map(({ name, address }) => (
                <a key={name} href={`${address}${location.pathname}${location.search}`}>
                  {name}
                </a>
              ))}
            </>
          )}
        </>
      ) : (
        <>
          <b>There is no leader.</b> {old} An election takes about a second. Running tasks continue,
          and nothing is lost. {error.code === 'noLeader' ? '' : error.message}
        </>
      )}
    </div>
  );
}

/** Reads the overview from the leader, or without one from the manager of this page. */
function useOverview() {
  const [state, setState] = useState<{
    readonly overview: Overview | null;
    readonly error: ApiError | null;
  }>({ overview: null, error: null });
  const since = useRef(Date.now());
  const refresh = useCallback(async (): Promise<void> => {
    try {
      const overview = await callApi('getOverview');
      syncClock(overview.at);
      since.current = Date.now();
      setState({ overview, error: null });
    } catch (failed) {
      const error = failed as ApiError;
      const stale = AUTH_ERRORS.has(error.code)
        ? null
        : await callApi('getOverview', { query: { consistency: 'stale' } }).catch(() => null);
      setState((before) => ({ overview: stale ?? before.overview, error }));
    }
  }, []);
  usePolling(refresh, POLL_MS);
  return { ...state, since: since.current, refresh };
}

/** Returns recent events, newest first. A hidden page disconnects, and catches up when visible. */
function useRecentEvents(loggedIn: boolean): {
  readonly events: readonly EventView[];
  readonly live: boolean;
} {
  const [events, setEvents] = useState<readonly EventView[]>([]);
  const [live, setLive] = useState(false);
  useEffect(() => {
    if (!loggedIn) return;
    const controller = new AbortController();
    const add = (some: readonly EventView[]): void =>
      setEvents((before) => {
        const last = before[0];
        const later = some.filter(
          ({ revision, index }) =>
            last === undefined ||
            revision > last.revision ||
            (revision === last.revision && index > last.index),
        );
        return [...later.slice(-MAX_EVENTS).reverse(), ...before].slice(0, MAX_EVENTS);
      });
    callApi('listAuditEvents', { query: { type: EVENT_TYPES, limit: MAX_EVENTS } })
      .then(({ events }) => add(events.map((change) => ({ ...change, cursor: '' })).reverse()))
      .catch(() => {})
      .finally(
        () =>
          void follow({ type: EVENT_TYPES }, { onEvents: add, live: setLive }, controller.signal),
      );
    return () => controller.abort();
  }, [loggedIn]);
  return { events, live };
}
