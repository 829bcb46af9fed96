import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import type { EventView } from '../protocol/events.js';
import type { Overview } from '../protocol/overview-schemas.js';
import { linkTo, usePlace } from './router.js';
import { ask, type Refused, request } from './api.js';
import { follow } from './follow.js';
import { useAnswer, useRepeated } from './hooks.js';
import type { Seen } from './view-props.js';
import { duration, heardDate } from './text.js';
import { Enter } from './views/login.js';
import { Failures } from './views/failures.js';
import { Now } from './views/overview.js';
import { Schedules } from './views/schedules.js';
import { Task } from './views/task.js';
import { Tasks } from './views/tasks.js';

const LOOK_MS = 2000;
const EVENTS_KEPT = 30;
/**
 * The types of events that are listed. Ordinary events of tasks are not: there can be thousands a
 * second.
 */
const NEWS =
  'task.failed,node.ready,node.draining,node.lost,node.removed,handler,cluster.paused,cluster.active,schedule.active,schedule.paused,schedule.removed,manager,timeline';
/** Errors that another token can fix. */
const OUTSIDE: ReadonlySet<string> = new Set([
  'tokenMissing',
  'tokenUnknown',
  'tokenForeign',
  'roleMissing',
]);

const VIEWS = [
  { name: 'Now', path: [] },
  { name: 'Tasks', path: ['tasks'] },
  { name: 'Failures', path: ['failures'] },
  { name: 'Schedules', path: ['schedules'] },
] as const;

export function App() {
  const place = usePlace();
  const { overview, error, since, again } = useOverview();
  const caller = useAnswer('getCaller', {}, 0);
  const entered = overview !== null;
  const { events, live } = useNews(entered);
  if (error !== null && OUTSIDE.has(error.code))
    return (
      <Enter
        why={error}
        done={() => {
          caller.again();
          void again();
        }}
      />
    );
  if (overview === null)
    return (
      <main class="alone">
        <p role="status">{error === null ? 'Loading…' : `No answer yet: ${error.message}`}</p>
      </main>
    );
  const [view = '', id] = place.path;
  const seen: Seen = {
    overview,
    events,
    role: caller.answer?.role ?? (caller.answer === null ? 'read' : null),
    name: caller.answer?.name ?? '',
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
          {VIEWS.map(({ name, path }) => (
            <a
              key={name}
              href={linkTo(path)}
              aria-current={(path[0] ?? '') === view ? 'page' : undefined}
            >
              {name}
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
        {caller.answer?.role != null && <Leave name={caller.answer.name} />}
      </header>
      <Trouble error={error} since={since} managers={overview.cluster.managers} />
      <main id="content" tabIndex={-1}>
        {view === '' && <Now {...seen} />}
        {view === 'tasks' && id === undefined && <Tasks {...seen} query={place.query} />}
        {view === 'tasks' && id !== undefined && <Task {...seen} id={id} key={id} />}
        {view === 'failures' && <Failures {...seen} query={place.query} />}
        {view === 'schedules' && <Schedules {...seen} />}
        {!['', 'tasks', 'failures', 'schedules'].includes(view) && (
          <p>
            There is no such view. <a href={linkTo([])}>Now</a>
          </p>
        )}
      </main>
    </>
  );
}

function Leave({ name }: { readonly name: string }) {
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
function Trouble({
  error,
  since,
  managers,
}: {
  readonly error: Refused | null;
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
          <b>This manager does not answer.</b> {old} The page reconnects by itself.{' '}
          {others.length > 0 && (
            <>
              Other managers:{' '}
              {others.map(({ name, address }) => (
                <a key={name} href={`${address}/${location.hash}`}>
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
    readonly error: Refused | null;
  }>({ overview: null, error: null });
  const since = useRef(Date.now());
  const again = useCallback(async (): Promise<void> => {
    try {
      const overview = await ask('getOverview');
      heardDate(overview.at);
      since.current = Date.now();
      setState({ overview, error: null });
    } catch (failed) {
      const error = failed as Refused;
      const stale = OUTSIDE.has(error.code)
        ? null
        : await ask('getOverview', { query: { consistency: 'stale' } }).catch(() => null);
      setState((before) => ({ overview: stale ?? before.overview, error }));
    }
  }, []);
  useRepeated(again, LOOK_MS);
  return { ...state, since: since.current, again };
}

/**
 * Returns recent events, newest first. A hidden page has no connection, and continues after its
 * last event when it is visible again.
 */
function useNews(entered: boolean): {
  readonly events: readonly EventView[];
  readonly live: boolean;
} {
  const [events, setEvents] = useState<readonly EventView[]>([]);
  const [live, setLive] = useState(false);
  useEffect(() => {
    if (!entered) return;
    const over = new AbortController();
    const add = (some: readonly EventView[]): void =>
      setEvents((before) => {
        const last = before[0];
        const later = some.filter(
          ({ revision, index }) =>
            last === undefined ||
            revision > last.revision ||
            (revision === last.revision && index > last.index),
        );
        return [...later.slice(-EVENTS_KEPT).reverse(), ...before].slice(0, EVENTS_KEPT);
      });
    ask('listChanges', { query: { type: NEWS, limit: EVENTS_KEPT } })
      .then(({ events }) => add(events.map((change) => ({ ...change, cursor: '' })).reverse()))
      .catch(() => {})
      .finally(() => void follow({ type: NEWS }, { told: add, live: setLive }, over.signal));
    return () => over.abort();
  }, [entered]);
  return { events, live };
}
