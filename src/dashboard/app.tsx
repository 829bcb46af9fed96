import { useEffect, useState } from 'preact/hooks';
import { type ApiError, callApi, getLoginHeaders } from './api.ts';
import { KnownNodes } from './components/task-state.tsx';
import { ConnectionBanner, useConnection } from './connection.tsx';
import { Frame } from './frame.tsx';
import { useLoader, useQuery } from './hooks.ts';
import { Page } from './page.tsx';
import { useRecentEvents } from './recent-events.ts';
import { CurrentCaller } from './rights.ts';
import { useLocation } from './router.ts';
import { syncClock } from './text.ts';
import type { ViewProps } from './view-props.ts';
import { Login } from './views/login.tsx';

const POLL_MS = 2000;
/** The caller's identity is polled, because the first request may fail. */
const CALLER_POLL_MS = 10_000;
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
        <CurrentCaller.Provider value={props}>
          <Page {...props} path={route.path} />
        </CurrentCaller.Provider>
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
