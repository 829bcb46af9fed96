import { useCallback, useRef, useState } from 'preact/hooks';
import type { ErrorGroupView } from '../../protocol/overview-schemas.js';
import { linkTo } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { callApi, type ApiError } from '../api.js';
import { usePolling } from '../hooks.js';
import { Ago, ErrorMessage, TaskLink, ConfirmButton } from '../components/common.js';
import { ErrorView } from '../components/error-view.js';
import { count, pluralize, clusterNow, hasRole } from '../text.js';

const POLL_MS = 10_000;
/** Only the newest failures are read. */
const MAX_FAILURES = 20_000;
const SPANS = { '1h': 3_600_000, '6h': 21_600_000, '1d': 86_400_000, '7d': 604_800_000 } as const;
const SPAN_TEXT = {
  '1h': 'last hour',
  '6h': 'last 6 hours',
  '1d': 'last day',
  '7d': 'last 7 days',
} as const;

/** Adds a page to the groups: one group can be on several pages. */
function merge(groups: Map<string, ErrorGroupView>, page: readonly ErrorGroupView[]): void {
  for (const group of page) {
    const key = `${group.what}\n${group.error}`;
    const known = groups.get(key);
    groups.set(
      key,
      known === undefined
        ? group
        : {
            ...known,
            count: known.count + group.count,
            firstSeenAt: Math.min(known.firstSeenAt, group.firstSeenAt),
            lastSeenAt: Math.max(known.lastSeenAt, group.lastSeenAt),
            ids: [...known.ids, ...group.ids],
          },
    );
  }
}

export function Failures({
  role,
  query,
}: ViewProps & { readonly query: { readonly [name: string]: string } }) {
  const span =
    query['since'] !== undefined && query['since'] in SPANS
      ? (query['since'] as keyof typeof SPANS)
      : '1d';
  const { handler } = query;
  const [state, setState] = useState<{
    readonly groups: readonly ErrorGroupView[];
    readonly isComplete: boolean;
    readonly error: ApiError | null;
  } | null>(null);
  const sequence = useRef(0);
  const load = useCallback(async (): Promise<void> => {
    const ours = ++sequence.current;
    const groups = new Map<string, ErrorGroupView>();
    const since = Math.round(clusterNow() - SPANS[span]);
    let seen = 0;
    let cursor: string | null = null;
    try {
      do {
        const page: Awaited<ReturnType<typeof callApi<'listFailures'>>> = await callApi(
          'listFailures',
          {
            query: {
              since,
              ...(handler === undefined ? {} : { handler }),
              ...(cursor === null ? {} : { cursor }),
            },
          },
        );
        if (ours !== sequence.current) return;
        merge(groups, page.groups);
        seen += page.groups.reduce((sum, each) => sum + each.count, 0);
        cursor = page.cursor;
      } while (cursor !== null && seen < MAX_FAILURES);
      setState({
        groups: [...groups.values()].sort((a, b) => b.count - a.count),
        isComplete: cursor === null,
        error: null,
      });
    } catch (error) {
      setState((before) => ({
        groups: before?.groups ?? [],
        isComplete: before?.isComplete ?? true,
        error: error as ApiError,
      }));
    }
  }, [span, handler]);
  usePolling(load, POLL_MS);
  const total = state?.groups.reduce((sum, each) => sum + each.count, 0) ?? 0;
  return (
    <>
      <h1>Failures</h1>
      <nav class="spans" aria-label="Since">
        {(Object.keys(SPANS) as (keyof typeof SPANS)[]).map((each) => (
          <a
            key={each}
            href={linkTo(['failures'], { since: each, handler })}
            aria-current={each === span ? 'true' : undefined}
          >
            {SPAN_TEXT[each]}
          </a>
        ))}
        {handler !== undefined && <a href={linkTo(['failures'], { since: span })}>{handler} ×</a>}
      </nav>
      <ErrorMessage error={state?.error ?? null} />
      {state === null ? (
        <p role="status">Loading…</p>
      ) : state.groups.length === 0 ? (
        <p class="well">No task failed in the {SPAN_TEXT[span]}.</p>
      ) : (
        <>
          <p class="quiet">
            {pluralize(total, 'failure')} of {pluralize(state.groups.length, 'kind')}
            {state.isComplete ? '.' : '. There are older ones.'}
          </p>
          {state.groups.map((group) => (
            <GroupCard
              key={`${group.what}\n${group.error}`}
              group={group}
              canSubmit={hasRole(role, 'submit')}
              refresh={load}
            />
          ))}
        </>
      )}
    </>
  );
}

const CONCURRENCY = 6;
const SHOWN = 5;

function GroupCard({
  group,
  canSubmit,
  refresh,
}: {
  readonly group: ErrorGroupView;
  readonly canSubmit: boolean;
  readonly refresh: () => Promise<void>;
}) {
  const [latest, setRetried] = useState<{
    readonly done: number;
    readonly rejected: number;
    readonly of: number;
    readonly reason: string;
    readonly lastSeenAt: number;
  } | null>(null);
  // What failed again since then can be retried again.
  const retried = latest !== null && group.lastSeenAt <= latest.lastSeenAt ? latest : null;
  const retry = async (): Promise<void> => {
    const { ids, lastSeenAt } = group;
    const left = [...ids];
    const progress = { done: 0, rejected: 0, of: ids.length, reason: '', lastSeenAt };
    const work = async (): Promise<void> => {
      for (let id = left.shift(); id !== undefined; id = left.shift()) {
        try {
          await callApi('retryTask', { params: { id } });
          progress.done++;
        } catch (error) {
          progress.rejected++;
          progress.reason = (error as ApiError).message;
        }
        if ((progress.done + progress.rejected) % 20 === 0 || left.length === 0)
          setRetried({ ...progress });
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, work));
    setRetried({ ...progress });
    await refresh();
  };
  return (
    <article class="family">
      <b class="number">{count(group.count)}</b>
      <div>
        <h2>{group.what}</h2>
        <p>{group.error}</p>
        <details>
          <summary>
            {group.count > 1 && (
              <>
                First <Ago at={group.firstSeenAt} />, last{' '}
              </>
            )}
            <Ago at={group.lastSeenAt} />
          </summary>
          <ErrorView error={group.sample} />
          <ul>
            {group.ids.slice(0, SHOWN).map((id) => (
              <li key={id}>
                <TaskLink id={id} />
              </li>
            ))}
            {group.ids.length > SHOWN && (
              <li>and {pluralize(group.ids.length - SHOWN, 'other')}</li>
            )}
          </ul>
        </details>
        {retried !== null && (
          <p role="status">
            {count(retried.done)} of {count(retried.of)} wait for another try.
            {retried.rejected > 0 && ` ${count(retried.rejected)} were rejected: ${retried.reason}`}
          </p>
        )}
      </div>
      {canSubmit && retried === null && (
        <ConfirmButton
          text={group.count === 1 ? 'Try again' : `Try all ${count(group.count)} again`}
          act={() => void retry()}
        />
      )}
    </article>
  );
}
