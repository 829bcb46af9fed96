import { useEffect, useState } from 'preact/hooks';
import type { EventView } from '../protocol/events.ts';
import { type ApiError, callApi, getLoginHeaders } from './api.ts';
import { KnownNodes } from './components/task-state.tsx';
import { ConnectionBanner, useConnection } from './connection.tsx';
import { follow } from './follow.ts';
import { Frame } from './frame.tsx';
import { useLoader, useQuery } from './hooks.ts';
import { Page } from './page.tsx';
import { useLocation } from './router.ts';
import { syncClock } from './text.ts';
import type { ViewProps } from './view-props.ts';
import { Login } from './views/login.tsx';

const POLL_MS = 2000;
/** The caller's identity is polled, because the first request may fail. */
const CALLER_POLL_MS = 10_000;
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

const readLogin = (): string => getLoginHeaders()['authorization'] ?? '';

/** The root of the dashboard. Each login gets a new `Session`, so nothing that it loads outlives it. */
export function App() {
  const [login, setLogin] = useState(readLogin);
  const onLoginChange = (): void => setLogin(readLogin());

  // Another tab can change the login, also while the browser has put this page into its history.
  useEffect(() => {
    addEventListener('storage', onLoginChange);
    addEventListener('pageshow', onLoginChange);
    return () => {
      removeEventListener('storage', onLoginChange);
      removeEventListener('pageshow', onLoginChange);
    };
  }, []);

  return <Session key={login} onLogin={onLoginChange} />;
}

/** Loads what all views need, and shows the login or a page. */
function Session({ onLogin }: { readonly onLogin: () => void }) {
  const route = useLocation();
  const { response, error: failure, refresh } = useLoader(readOverview, {}, POLL_MS);
  const overview = response?.overview ?? null;
  const error = failure ?? response?.leaderError ?? null;
  const caller = useQuery('whoAmI', {}, CALLER_POLL_MS);
  const loggedIn = overview !== null;
  const { events, live } = useRecentEvents(loggedIn);
  const needsLogin = error !== null && AUTH_ERRORS.has(error.code);
  const connection = useConnection(needsLogin ? null : error, response?.respondedAt ?? null, live);

  if (needsLogin)
    return (
      <>
        <ConnectionBanner connection={connection} cluster={null} />
        <Login error={error} done={onLogin} />
      </>
    );

  // Views wait for the caller's permissions, so that they request nothing that is forbidden.
  const awaitsCaller =
    caller.response === null && (caller.error === null || AUTH_ERRORS.has(caller.error.code));
  if (overview === null || awaitsCaller)
    return (
      <>
        <ConnectionBanner connection={connection} cluster={null} />
        <main class="alone">
          <p role="status">{error === null ? 'Loading…' : `No response yet: ${error.message}`}</p>
        </main>
      </>
    );

  const props: ViewProps = {
    overview,
    refreshOverview: refresh,
    events,
    query: route.query,
    // If the caller is unknown, offer no actions. The role is null if the cluster needs no tokens.
    role: caller.response === null ? 'read' : caller.response.role,
    scope: caller.response?.queues,
    controlsQueues: caller.response?.controlsQueues === true,
  };
  return (
    <Frame
      cluster={overview.cluster}
      path={route.path}
      login={caller.response?.role == null ? null : caller.response.name}
      connection={connection}
    >
      <KnownNodes.Provider value={overview.nodes}>
        <Page {...props} path={route.path} />
      </KnownNodes.Provider>
    </Frame>
  );
}

/** When the leader last responded to this page, which tells the user how old the data is. */
let respondedAt: number | null = null;

/** Asks the leader for the overview. If that fails, asks the manager that served this page. */
async function readOverview() {
  try {
    const overview = await callApi('getOverview');
    syncClock(overview.at);
    respondedAt = Date.now();
    return { overview, respondedAt, leaderError: null };
  } catch (failed) {
    const leaderError = failed as ApiError;
    if (AUTH_ERRORS.has(leaderError.code)) throw leaderError;

    const stale = callApi('getOverview', { query: { consistency: 'stale' } });
    return {
      overview: await stale.catch(() => Promise.reject(leaderError)),
      respondedAt,
      leaderError,
    };
  }
}

/** Returns recent events, newest first. A hidden page disconnects, and catches up when visible. */
function useRecentEvents(loggedIn: boolean) {
  const [events, setEvents] = useState<readonly EventView[]>([]);
  const [live, setLive] = useState(false);
  useEffect(() => {
    if (!loggedIn) return;

    const controller = new AbortController();
    const add = (more: readonly EventView[]): void => setEvents((before) => merge(before, more));

    // Past events come from the audit log, without cursors. They are optional.
    const addPastEvents = (): void =>
      void callApi('listAuditEvents', { query: { type: EVENT_TYPES, limit: MAX_EVENTS } })
        .then((past) => add(past.events.map((event) => ({ ...event, cursor: '' }))))
        .catch(() => {});

    // The past is read once the following has begun, so that no event falls between the two.
    let isFollowing = false;
    const onResponse = (isLive: boolean): void => {
      setLive(isLive);
      if (isLive && !isFollowing) addPastEvents();
      isFollowing ||= isLive;
    };

    void follow({ type: EVENT_TYPES }, { onEvents: add, live: onResponse }, controller.signal);
    return () => controller.abort();
  }, [loggedIn]);

  return { events, live };
}

/** The newest events of both lists, each once, newest first. */
function merge(known: readonly EventView[], more: readonly EventView[]): EventView[] {
  const byPosition = new Map(
    [...more, ...known].map((one) => [`${one.revision} ${one.index}`, one]),
  );
  return [...byPosition.values()]
    .sort((a, b) => b.revision - a.revision || b.index - a.index)
    .slice(0, MAX_EVENTS);
}
